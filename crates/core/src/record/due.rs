//! When a message of a queue is to be delivered, as its headers say it.

use super::terms::TermCheck;
use super::{InvalidRecord, Record};
use crate::types::{
    EPOCH_SECONDS, Timestamp, TimestampType, TopicSettings, is_other_notation, parse_span,
    parse_stored_span, parse_time,
};

/// The header of a record that says when it is to be delivered at the earliest: milliseconds since
/// the epoch, a date, or RFC 3339.
pub const DELIVER_AT: &str = "deliver-at";
/// The same, counted from the record's own time: a duration such as `90s`, or a number of milliseconds that does not
/// look like seconds.
pub const DELIVER_AFTER: &str = "deliver-after";
/// The start of 9999, the last year that RFC 3339 can name.
const FAR_FUTURE: Timestamp = Timestamp(253_370_764_800_000);

/// When a message with this header is due, by its own time; none if the header is another one, or says
/// nothing that can be understood.
pub fn due(name: &str, value: &[u8], sent: Timestamp) -> Option<Timestamp> {
    let text = std::str::from_utf8(value).ok()?;
    let millis = match name {
        // HTTP writes names as it likes.
        _ if name.eq_ignore_ascii_case(DELIVER_AT) => text.parse().ok().or_else(|| {
            let time = text.parse::<jiff::Timestamp>();
            let exact = time.ok().map(|time| time.as_millisecond());
            // Earlier releases stored times with unknown zones, and ignored those.
            let without_zone = || parse_time(text.split_once('[')?.0, sent);
            exact.or_else(|| {
                parse_time(text, sent)
                    .or_else(without_zone)
                    .map(|time| time.0)
            })
        })?,
        _ if name.eq_ignore_ascii_case(DELIVER_AFTER) => {
            let plain = text.parse().ok().filter(|after| 0 <= *after);
            let after =
                plain.or_else(|| i64::try_from(parse_stored_span(text)?.as_millis()).ok())?;
            sent.0.saturating_add(after)
        }
        _ => return None,
    };
    Some(Timestamp(millis))
}

/// Whether the header of this name says when a message is due.
pub fn says_when(name: &str) -> bool {
    let is = |other: &&str| name.eq_ignore_ascii_case(other);
    [DELIVER_AT, DELIVER_AFTER].iter().any(is)
}

/// Validates the delivery time of a record that is appended to a topic with these `settings` at `now`.
pub(super) fn check_due_on_append<'a>(
    headers: impl Iterator<Item = (&'a str, &'a [u8])>,
    timestamp: Timestamp,
    settings: &TopicSettings,
    now: Timestamp,
) -> Result<(), InvalidRecord> {
    let sent = match settings.timestamp_type {
        TimestampType::Append => now,
        _ => timestamp,
    };
    check_due(headers, sent, now, settings.retention_ms)
}

/// Refuses a record whose delivery time is unreadable, is in seconds, or comes after retention has deleted
/// the record. `deliver-after` counts from `sent`, and retention from `appended`.
pub(super) fn check_due<'a>(
    headers: impl Iterator<Item = (&'a str, &'a [u8])>,
    sent: Timestamp,
    appended: Timestamp,
    retention_ms: Option<u64>,
) -> Result<(), InvalidRecord> {
    let mut terms = TermCheck::default();
    for (name, value) in headers {
        terms.add(name, value)?;
        if !says_when(name) {
            continue;
        }
        let header = || name.to_owned();
        let Some(due) = due(name, value, sent).filter(|_| is_clear(name, value, sent)) else {
            return Err(InvalidRecord::Due { header: header() });
        };
        let kept = retention_ms.and_then(|kept| i64::try_from(kept).ok());
        if kept.is_some_and(|kept| appended.0.saturating_add(kept) < due.0) {
            return Err(too_late(name, due.0.saturating_sub(sent.0)));
        }
    }
    terms.finish()
}

/// The refusal of a delay beyond the retention. A delay of decades is a time since the epoch, for which
/// a longer retention is the wrong advice.
fn too_late(name: &str, delay_ms: i64) -> InvalidRecord {
    const YEAR_MS: i64 = 365 * 86_400_000;
    let years = delay_ms / YEAR_MS;
    let header = name.to_owned();
    match years < 30 || !name.eq_ignore_ascii_case(DELIVER_AFTER) {
        true => InvalidRecord::DueTooLate { header },
        false => InvalidRecord::DelayIsTime { header, years },
    }
}

/// Whether the value of a delivery header has only one likely meaning.
fn is_clear(name: &str, value: &[u8], sent: Timestamp) -> bool {
    let Ok(text) = std::str::from_utf8(value) else {
        return false;
    };
    match (name.eq_ignore_ascii_case(DELIVER_AT), text.parse::<i64>()) {
        (true, Ok(_)) => !is_other_notation(text),
        (true, Err(_)) => parse_time(text, sent).is_some(),
        (false, Ok(number)) => !looks_like_seconds(number),
        (false, Err(_)) => parse_span(text).is_some(),
    }
}

/// Whether a delay without a unit is under a second, or is a round time in seconds but none in milliseconds.
fn looks_like_seconds(delay: i64) -> bool {
    const FIVE_MINUTES: i64 = 300;
    const WEEK: i64 = 7 * 24 * 3_600;
    let is_round = delay % FIVE_MINUTES == 0 && delay <= WEEK;
    (1..1_000).contains(&delay) || (is_round && delay % 500 != 0)
}

impl Record {
    /// Whether it has a delivery header that is no time at all.
    pub fn has_unreadable_due(&self, now: Timestamp) -> bool {
        let mut headers = self.headers.iter();
        headers.any(|(name, value)| says_when(name) && due(name, value, now).is_none())
    }

    /// Rewrites the delivery times that only earlier releases accepted, such as `5M`, as queues read them.
    pub fn with_clear_due(mut self, sent: Timestamp) -> Self {
        for (name, value) in &mut self.headers {
            if says_when(name) && !is_clear(name, value, sent) {
                let at = due(name, value, sent).unwrap_or(sent);
                let text = match name.eq_ignore_ascii_case(DELIVER_AT) {
                    true => at.min(FAR_FUTURE).rfc3339(),
                    false => format!("{}ms", at.0.saturating_sub(sent.0)),
                };
                *value = text.into();
            }
        }
        self
    }
}

/// Refuses a record's timestamp that looks like seconds since the epoch, with the message of `deliver-at`.
pub fn check_millis(timestamp: Timestamp) -> Result<(), String> {
    match EPOCH_SECONDS.contains(&timestamp.0) {
        true => Err(format!("timestamp must be {}", expected_due(DELIVER_AT))),
        false => Ok(()),
    }
}

/// The values that a header accepts, for an error message.
pub(super) fn expected_due(header: &str) -> &'static str {
    match header.eq_ignore_ascii_case(DELIVER_AT) {
        true => {
            "a time such as 2026-12-24 or 2026-12-24T18:00:00Z, or milliseconds since the epoch \
             (multiply seconds by 1000)"
        }
        false => {
            "a duration with a unit, such as 90ms, 90s, 5m, 12h or 7d; write months as days, not with M"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 86_400_000;
    /// 2026-12-26.
    const NOW: Timestamp = Timestamp(20_813 * DAY);

    fn check(name: &str, value: &str, days: i64, kind: TimestampType) -> Result<(), InvalidRecord> {
        let settings = TopicSettings {
            retention_ms: Some(7 * 86_400_000),
            timestamp_type: kind,
            ..TopicSettings::default()
        };
        let headers = std::iter::once((name, value.as_bytes()));
        check_due_on_append(headers, Timestamp(NOW.0 + days * DAY), &settings, NOW)
    }

    #[test]
    fn a_time_that_an_earlier_release_accepted_is_rewritten_with_its_meaning() {
        for (name, stored, written) in [
            (DELIVER_AFTER, "5M", "300000ms"),
            (DELIVER_AFTER, "5m", "5m"),
            (DELIVER_AFTER, "90", "90ms"),
            (
                DELIVER_AT,
                "2026-12-28T09:00[Tokyo]",
                "2026-12-28T09:00:00Z",
            ),
            (DELIVER_AT, "20261228", "1970-01-01T05:37:41.228Z"),
            ("size", "5M", "5M"),
        ] {
            let record = |value: &str| Record::text("x").with_header(name, value.to_owned());
            assert_eq!(record(stored).with_clear_due(NOW), record(written));
            assert!(check(name, written, 0, TimestampType::default()).is_ok());
        }
    }

    #[test]
    fn a_number_that_reads_like_seconds_is_refused() {
        let is_valid = |value| check("Deliver-After", value, 0, TimestampType::default()).is_ok();
        for value in ["1", "90", "+90", "999", "1800", "3600", "86400", "604800"] {
            assert!(!is_valid(value), "{value}");
        }
        for value in [
            "0", "90ms", "90s", "1000", "1500", "90000", "3600000", "608400",
        ] {
            assert!(is_valid(value), "{value}");
        }
    }

    #[test]
    fn retention_counts_from_the_append() {
        let (own, append) = (TimestampType::default(), TimestampType::Append);
        for (name, value, days, kind, is_valid) in [
            (DELIVER_AT, "2026-12-28", -2_000, own, true),
            (DELIVER_AT, "2027-01-28", 30, own, false),
            (DELIVER_AFTER, "1h", 30, own, false),
            (DELIVER_AFTER, "1h", 30, append, true),
            (DELIVER_AFTER, "1M", 0, own, false),
            (DELIVER_AT, "20261228", 0, own, false),
            (DELIVER_AT, "2026-12-28T09:00[Tokyo]", 0, own, false),
            (DELIVER_AFTER, "8d", -30, append, false),
        ] {
            let checked = check(name, value, days, kind);
            assert_eq!(checked.is_ok(), is_valid, "{name} {value} {days}");
        }
    }

    #[test]
    fn a_time_that_is_given_as_a_delay_is_named_as_the_mistake() {
        let refusal = |name: &str, value: &str| {
            let checked = check(name, value, 0, TimestampType::default());
            checked.unwrap_err().to_string()
        };
        for value in [NOW.0.to_string(), format!("{}ms", NOW.0)] {
            let said = refusal(DELIVER_AFTER, &value);
            assert!(said.contains("a delay of 57 years"), "{said}");
            assert!(said.contains(DELIVER_AT), "{said}");
        }
        for (name, value) in [(DELIVER_AFTER, "400d"), (DELIVER_AT, "2099-01-01")] {
            let said = refusal(name, value);
            assert!(said.contains("beyond the topic's retention"), "{said}");
        }
    }

    #[test]
    fn a_delivery_time_is_a_date_or_milliseconds_but_not_seconds() {
        let date = due(DELIVER_AT, b"2026-12-28", NOW);
        assert_eq!(date, Some(Timestamp(NOW.0 + 2 * DAY)));
        let kind = TimestampType::default();
        assert!(check(DELIVER_AT, "1798300000000", 0, kind).is_ok());
        let refused = check(DELIVER_AT, "1798300000", 0, kind).unwrap_err();
        assert!(refused.to_string().contains("multiply seconds"));
        // A record that is stored already keeps its meaning.
        assert_eq!(
            due(DELIVER_AFTER, b"1M", NOW),
            Some(Timestamp(NOW.0 + 60_000))
        );
        let stored = due(DELIVER_AT, b"1798300000", NOW);
        assert_eq!(stored, Some(Timestamp(1_798_300_000)));
    }
}
