//! Due times, clock changes and missed times.

use serde_json::{Value, json};

use super::{CATCH_UP, MissedTimes, Plan, SKIPS, Timestamp, Timetable, Timing};

fn at(text: &str) -> Timestamp {
    Timestamp(text.parse::<jiff::Timestamp>().unwrap().as_millisecond())
}

fn timing(mut settings: Value) -> Result<Timing, String> {
    (settings["topic"], settings["record"]) = (json!("t"), json!({}));
    let settings = serde_json::from_str(&settings.to_string()).unwrap();
    Timing::of(&settings, at("2026-01-01T00:00Z")).map_err(|it| it.detail)
}

#[track_caller]
fn assert_due(cron: &str, zone: &str, from: &str, expected: &[&str]) {
    let timing = timing(json!({"cron": cron, "timezone": zone})).unwrap();
    let timetable = timing.parse().unwrap();
    let times = std::iter::successors(Some(at(from)), |time| timetable.after(*time));
    let times = times.skip(1).take(expected.len()).map(Timestamp::rfc3339);
    let expected = expected.iter().map(|time| at(time).rfc3339());
    assert_eq!(Vec::from_iter(times), Vec::from_iter(expected), "{cron}");
}

#[test]
fn cron_is_understood_as_people_type_it() {
    // 2 January 2026 is a Friday.
    for (cron, expected) in [
        ("  0   9 * *\tmon-Fri \r\n", "2026-01-05T09:00Z"),
        ("@daily", "2026-01-03T00:00Z"),
        ("0 9 */1 * MON", "2026-01-05T09:00Z"),
        ("0 9 15 * */1", "2026-01-15T09:00Z"),
        ("cron(0 9 ? * 6L *)", "2026-01-30T09:00Z"),
        ("0 0 9 13 * FRI", "2026-02-13T09:00Z"),
        ("@Hourly", "2026-01-02T11:00Z"),
        ("*/15 * * * *", "2026-01-02T10:15Z"),
        ("0/15 * * * ?", "2026-01-02T10:15Z"),
        ("05 04 * * 7", "2026-01-04T04:05Z"),
        ("0 0 * * 0", "2026-01-04T00:00Z"),
        ("0 0 1 mar *", "2026-03-01T00:00Z"),
        ("0 0 L * *", "2026-01-31T00:00Z"),
        ("0 0 20 * MON", "2026-01-05T00:00Z"),
        ("0 0 29 2 *", "2028-02-29T00:00Z"),
    ] {
        assert_due(cron, "utc", "2026-01-02T10:00:00.5Z", &[expected]);
    }
    assert_due(
        "0 0 29 2 *",
        "UTC",
        "2096-03-01T00:00Z",
        &["2104-02-29T00:00Z"],
    );
    assert_due(
        "* * * * *",
        "UTC",
        "2026-01-02T09:59:59.999Z",
        &["2026-01-02T10:00Z"],
    );
    assert_eq!(
        timing(json!({"cron": " 0  9 * * * ", "timezone": "europe/berlin"})),
        timing(json!({"cron": "0 9 * * *", "timezone": "Europe/Berlin"}))
    );
}

#[test]
fn a_bad_timing_is_refused_with_its_cause() {
    for (settings, cause) in [
        (json!({}), "exactly one"),
        (json!({"cron": "@daily", "every": "1s"}), "exactly one"),
        (json!({"every": "1h", "timezone": "UTC"}), "only to cron"),
        (json!({"every": "999ms"}), "from 1s"),
        (json!({"every": "60"}), "from 1s"),
        (json!({"every": "367d"}), "to 366d"),
        (json!({"cron": ""}), "has 0"),
        (json!({"every": "1M"}), "@monthly"),
        (
            json!({"cron": "TZ=Asia/Tokyo @daily", "timezone": "UTC"}),
            "names the zone",
        ),
        (json!({"cron": "@reboot"}), "@hourly"),
        (json!({"cron": "60 * * * *"}), "minute \"60\""),
        (json!({"cron": "0 22-2 * * *"}), "hour \"22-2\""),
        (json!({"cron": "*/0 * * * *"}), "is not valid"),
        (json!({"cron": "0 9 * * 1–5"}), "ASCII"),
        // The hour that is skipped on the last Sunday of March.
        (
            json!({"cron": "* 2 * 3 0L", "timezone": "Europe/Berlin"}),
            "never due",
        ),
        (json!({"cron": "0 0 30 2 *"}), "never due"),
        (json!({"cron": "@daily", "timezone": "Berlin"}), "IANA"),
    ] {
        let why = timing(settings).unwrap_err();
        assert!(why.contains(cause), "{why}");
    }
}

#[test]
fn a_fixed_time_that_clocks_jump_over_is_due_when_they_jump() {
    let from = "2026-03-28T12:00+01";
    let (jump, next_day) = ("2026-03-29T03:00+02", "2026-03-30T02:30+02");
    assert_due("30 2 * * *", "Europe/Berlin", from, &[jump, next_day]);
    assert_due(
        "30 2 * * *",
        "Europe/Berlin",
        "2026-03-29T01:59:59+01",
        &[jump],
    );
    assert_due(
        "0 2,3 * * *",
        "Europe/Berlin",
        from,
        &[jump, "2026-03-30T02:00+02"],
    );
    assert_due("0 9 * * *", "Europe/Berlin", from, &["2026-03-29T09:00+02"]);
    let hourly = ["2026-03-29T01:30+01", "2026-03-29T03:30+02"];
    assert_due(
        "30 * * * *",
        "Europe/Berlin",
        "2026-03-29T01:00+01",
        &hourly,
    );
    // Here the day has no midnight.
    let days = ["2026-09-06T01:00-03", "2026-09-07T00:00-03"];
    assert_due("@daily", "America/Santiago", "2026-09-05T12:00-04", &days);
}

#[test]
fn in_a_repeated_hour_a_fixed_time_is_due_once_and_a_wildcard_twice() {
    let (zone, from) = ("America/New_York", "2026-11-01T01:00-04");
    let (first, second) = ("2026-11-01T01:30-04", "2026-11-01T01:30-05");
    let next_day = "2026-11-02T01:30-05";
    assert_due("30 1 * * *", zone, from, &[first, next_day]);
    assert_due("30 1 * * *", zone, "2026-11-01T01:10-05", &[next_day]);
    assert_due(
        "30 * * * *",
        zone,
        from,
        &[first, second, "2026-11-01T02:30-05"],
    );
    assert_due(
        "0 12 * * *",
        zone,
        from,
        &["2026-11-01T12:00-05", "2026-11-02T12:00-05"],
    );
}

#[test]
fn missed_times_are_written_or_counted_as_the_schedule_says() {
    use MissedTimes::{All, Latest, Skip};
    let minutes = |count: i64| Timestamp(count * 60_000);
    let plan = |missed, minute, late_ms: i64| {
        let now = Timestamp(minutes(minute).0 + late_ms);
        Timetable::EveryMs(60_000).plan(missed, minutes(0), now)
    };
    let expect = |skipped: i64, due: Option<i64>| Plan {
        skipped: (0 < skipped).then(|| (skipped as u64, minutes(skipped))),
        due: due.map(minutes),
    };
    for missed in [All, Latest, Skip] {
        assert_eq!(plan(missed, -5, 0), expect(0, None));
        assert_eq!(plan(missed, 1, -1), expect(0, None));
        assert_eq!(plan(missed, 1, 0), expect(0, Some(1)));
        assert_eq!(plan(missed, 1, 5_000), expect(0, Some(1)));
        assert_eq!(plan(missed, 1_000_000, 0), expect(SKIPS as i64, None));
    }
    assert_eq!(plan(All, 3, 5_001), expect(0, Some(1)));
    assert_eq!(plan(All, CATCH_UP as i64 + 7, 5_001), expect(7, Some(8)));
    assert_eq!(plan(Latest, 3, 5_001), expect(2, Some(3)));
    assert_eq!(plan(Skip, 3, 5_001), expect(3, None));
    assert_eq!(plan(Skip, 3, 0), expect(2, Some(3)));
}

#[test]
fn a_forecast_keeps_the_local_time_when_the_clocks_change() {
    let timing = timing(json!({"cron": "0 9 * * MON-FRI", "timezone": "Europe/Berlin"})).unwrap();
    assert_eq!(
        timing.forecast(at("2026-03-25T12:00Z")).unwrap(),
        [
            "2026-03-26T09:00:00+01:00",
            "2026-03-27T09:00:00+01:00",
            "2026-03-30T09:00:00+02:00",
            "2026-03-31T09:00:00+02:00",
            "2026-04-01T09:00:00+02:00",
        ]
    );
}
