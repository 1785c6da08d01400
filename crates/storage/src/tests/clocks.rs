//! Logs whose clocks, or whose producers' clocks, were ahead.

use super::sim::SimDisk;
use super::upkeep::{append, open};
use super::*;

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

#[test]
fn one_second_of_a_leaders_clock_in_the_future_does_not_keep_a_log_for_ever() {
    const LATE: i64 = 10 * 365 * 24 * 3_600_000;
    let disk = SimDisk::default();
    let options = LogOptions {
        retention_ms: Some(1_000),
        segment_ms: 2_000,
        ..small_segments(2_000)
    };
    let (mut log, _) = open(&disk, options);
    // Two records in each segment.
    for clock in [0, 100, LATE, 300, 400, 500, 600] {
        append(&mut log, &[vec![b'x'; 700]], clock, clock);
    }
    let mut starts = Vec::new();
    for time in [900, 1_400, 1_600, 5_000] {
        log.enforce_retention(Timestamp(time), Offset(u64::MAX))
            .unwrap();
        starts.push(log.log_start().0);
    }
    assert_eq!(starts, [0, 2, 6, 7]);
    // While somebody writes on, too.
    for clock in (8_000..40_000).step_by(300) {
        append(&mut log, &[vec![b'x'; 700]], clock, clock);
        log.enforce_retention(Timestamp(clock), Offset(u64::MAX))
            .unwrap();
    }
    assert!(
        log.reader().stats().segments < 16,
        "{:?}",
        log.reader().stats()
    );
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
