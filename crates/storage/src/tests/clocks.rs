//! Logs whose clocks, or whose producers' clocks, were wrong.

use super::sim::SimDisk;
use super::upkeep::{append, open};
use super::*;
use pilgrimage_core::types::Cutoff;

#[test]
fn one_record_from_the_future_does_not_keep_a_log_for_ever() {
    const LATE: i64 = 10 * 365 * 24 * 3_600_000;
    let disk = SimDisk::default();
    let options = LogOptions {
        retention_ms: Some(1_000),
        ..small_segments(2_000)
    };
    let (mut log, _) = open(&disk, options);
    // Two records in each segment.
    for (i, time) in [0, LATE, 200, 300, 400, 500, LATE, 700, 800, 900]
        .into_iter()
        .enumerate()
    {
        append(&mut log, &[vec![b'x'; 700]], time, 100 * i as i64);
    }
    let mut starts = Vec::new();
    for time in [900, 1_400, 1_600, 1_950, 5_000] {
        log.enforce_retention(Timestamp(time), Offset(u64::MAX))
            .unwrap();
        starts.push(log.log_start().0);
    }
    assert_eq!(starts, [0, 4, 6, 8, 8]);
}

const DAY: i64 = 24 * 3_600_000;

fn kept_for_a_second() -> LogOptions {
    LogOptions {
        retention_ms: Some(1_000),
        segment_ms: 2_000,
        ..small_segments(2_000)
    }
}

/// Where the log starts after retention has run at each of these times.
fn starts<const N: usize>(log: &mut PartitionLog, times: [i64; N]) -> [u64; N] {
    times.map(|time| {
        log.enforce_retention(Timestamp(time), Offset(u64::MAX))
            .unwrap();
        log.log_start().0
    })
}

#[test]
fn one_second_of_a_leaders_clock_in_the_future_does_not_keep_a_log_for_ever() {
    let (mut log, _) = open(&SimDisk::default(), kept_for_a_second());
    // Two records in each segment. Append times stay in the future, as they do while the clock is not trusted.
    for clock in [0, 100, 3650 * DAY, 300, 400, 500, 600] {
        append(&mut log, &[vec![b'x'; 700]], clock, clock);
    }
    assert_eq!(
        starts(&mut log, [900, 1_400, 1_950, 5_000, 6_100]),
        [0, 2, 6, 6, 7]
    );
    // While writes go on, too.
    for clock in (8_000..40_000).step_by(300) {
        append(&mut log, &[vec![b'x'; 700]], clock, clock);
        starts(&mut log, [clock]);
    }
    let stats = log.reader().stats();
    assert!(stats.segments < 16, "{stats:?}");
}

#[test]
fn append_times_fall_to_the_present_and_later_appends_date_the_future_ones() {
    let disk = SimDisk::default();
    let (mut log, _) = open(&disk, kept_for_a_second());
    log.let_times_fall(true);
    for clock in [3650 * DAY, 100, 200, 300] {
        append(&mut log, &[vec![b'x'; 700]], clock, clock);
    }
    // A small step back leaves them as they are.
    assert_eq!(log.append_time(Timestamp(-5_000)), Timestamp(300));
    drop(log);
    let (mut log, recovery) = open(&disk, kept_for_a_second());
    assert_eq!((recovery.corrupt, log.log_end()), (vec![], Offset(4)));
    assert_eq!(log.reader().last_append_time(), Some(Timestamp(300)));
    assert_eq!(starts(&mut log, [1_200, 1_201]), [0, 3]);
}

#[test]
fn a_slow_clock_deletes_nothing_early_before_or_after_its_correction() {
    let (mut log, _) = open(&SimDisk::default(), kept_for_a_second());
    log.let_times_fall(true);
    let (right, slow) = (400 * DAY, 398 * DAY);
    // The producer's timestamps are a year old.
    for clock in [right, right, right, slow] {
        append(&mut log, &[vec![b'x'; 700]], 1, clock);
    }
    let times = [slow, slow + 900, right + 900, right + 1_001];
    assert_eq!(starts(&mut log, times), [0, 0, 0, 4]);
}

#[test]
fn a_hold_or_a_missing_time_deletes_nothing_by_age_and_starts_no_segments() {
    let (mut log, _) = open(&SimDisk::default(), kept_for_a_second());
    let held = Cutoff::held(Timestamp(30 * DAY), Timestamp(DAY + 500));
    for (cutoff, segments) in [(None, 1), (None, 1), (Some(held), 3)] {
        append(&mut log, &[vec![b'x'; 700]], DAY, DAY);
        log.apply_retention(cutoff, Offset(u64::MAX)).unwrap();
        let stats = log.reader().stats();
        assert_eq!((log.log_start(), stats.segments), (Offset(0), segments));
    }
    assert_eq!(log.reader().oldest_segment_time(), Some(Timestamp(DAY)));
}

#[test]
fn records_are_kept_from_their_append_whatever_their_own_time() {
    let options = LogOptions {
        retention_ms: Some(1_000),
        ..small_segments(2_000)
    };
    let disk = SimDisk::default();
    let (mut log, _) = open(&disk, options);
    for _ in 0..3 {
        append(&mut log, &[vec![b'x'; 700]], 1, 50_000);
    }
    // The first of these is behind the leader's clock.
    let starts = [49_990, 50_900, 51_100].map(|now| {
        log.enforce_retention(Timestamp(now), Offset(u64::MAX))
            .unwrap();
        log.log_start().0
    });
    assert_eq!(starts, [0, 0, 2]);
}
