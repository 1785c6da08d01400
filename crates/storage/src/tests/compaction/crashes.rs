//! Crashes and disk errors at every step of a compaction.

use super::*;

/// A log with several segments, of which the first are compacted and hold expired tombstones.
fn prepared(seed: u64) -> (SimDisk, Workload) {
    let (disk, mut work) = (SimDisk::default(), Workload::new(seed));
    let mut log = reopen(&disk, small_segments(1_500));
    work.append(&mut log, 8);
    run(&mut log, KEEP_TOMBSTONES, 0).unwrap();
    work.append(&mut log, 10);
    log.close().unwrap();
    (disk, work)
}

fn compact_under(disk: &SimDisk, faults: Faults) -> (PartitionLog, bool) {
    let mut log = reopen(disk, small_segments(4_000));
    disk.set_faults(faults);
    let is_done = run(&mut log, RULES, 0).is_ok();
    (log, is_done)
}

fn check_recovery(disk: &SimDisk, work: &Workload) {
    let mut log = reopen(disk, small_segments(4_000));
    assert_eq!(log.log_end().0, work.history.len() as u64);
    work.check(&log);
    assert_valid(disk);
    compact(&mut log);
    assert_eq!(entries(&log), live(&work.history));
    assert_eq!(log.reader().stats().segments, 2);
}

fn crash_everywhere(seed: u64, modes: impl Fn(u64) -> Vec<Crash>) {
    let (start, work) = prepared(seed);
    for step in 0.. {
        let disk = start.crash(Crash::KeepAll);
        let faults = Faults {
            halt_after: Some(step),
            ..Faults::default()
        };
        let (_log, is_done) = compact_under(&disk, faults);
        for mode in modes(step) {
            check_recovery(&disk.crash(mode), &work);
        }
        if is_done {
            return assert!(50 < step, "only {step} steps");
        }
    }
}

#[test]
fn a_crash_at_any_step_leaves_old_or_new_segments() {
    crash_everywhere(0, |step| vec![Crash::KeepAll, Crash::Tear512(step)]);
}

#[test]
#[ignore = "soak: every crash mode for several logs"]
fn every_crash_at_any_step_leaves_old_or_new_segments() {
    for seed in 1..5 {
        crash_everywhere(seed, |step| {
            let random = [Crash::KeepPrefix, Crash::RandomSubset, Crash::Tear512];
            let mut modes = random.map(|mode| mode(step + seed)).to_vec();
            modes.extend([Crash::DropAll, Crash::KeepAll]);
            modes
        });
    }
}

#[test]
fn a_failed_flush_or_a_full_disk_loses_nothing() {
    let (start, work) = prepared(2);
    for step in 0.. {
        let mut is_done = true;
        for faults in [
            Faults {
                fail_sync_after: Some(step),
                ..Faults::default()
            },
            Faults {
                short_write_after: Some((step, 10)),
                ..Faults::default()
            },
        ] {
            let disk = start.crash(Crash::KeepAll);
            let (log, succeeded) = compact_under(&disk, faults);
            is_done &= succeeded;
            work.check(&log);
            check_recovery(&disk.crash(Crash::RandomSubset(step)), &work);
        }
        if is_done {
            return assert!(10 < step, "only {step} steps");
        }
    }
}
