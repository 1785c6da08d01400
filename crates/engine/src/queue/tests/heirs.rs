//! With `latest_per_key`, a record inherits the turn of the due message that it replaces.

use super::fair::{limits, set};
use super::parking::{budget, parked};
use super::*;

const DEPTH: u64 = 30;
const BUSY: u64 = 1_000_000;

/// A backlog of other keys, most of which are parked with a `threshold`.
fn bed(is_fair: bool, threshold: Option<usize>) -> Bed {
    let mut bed = Bed::new(settings(), 1);
    bed.queue = bed.queue.with_latest_per_key(true);
    if let Some(threshold) = threshold {
        bed.queue.allow_parking(&budget(10_000, threshold));
    }
    set(
        &mut bed,
        if is_fair {
            limits(0, 0)
        } else {
            Fairness::default()
        },
    );
    (1..=DEPTH).for_each(|key| write(&mut bed, key));
    bed
}

fn write(bed: &mut Bed, key: u64) {
    bed.logs[0].append(Some(key), None);
    bed.queue.grown(TOPIC, P0, Offset(bed.logs[0].end));
}

/// The key of the next message, which is accepted.
fn work(bed: &mut Bed) -> u64 {
    let lease = bed.take(1)[0];
    bed.say(lease.token, Action::Accept).unwrap();
    bed.queue.assert_invariants();
    bed.logs[0].messages[&lease.offset.0].key.unwrap()
}

#[test]
fn a_key_that_is_written_often_runs_in_every_other_round_of_a_steady_backlog() {
    for (is_fair, threshold) in [false, true].map(|it| [(it, None), (it, Some(2))]).concat() {
        // At 1, the newer record is also there whenever the turn has come.
        for every in [1, 7, 10] {
            let (mut bed, mut has_parked) = (bed(is_fair, threshold), false);
            let ran = Vec::from_iter((0..10 * DEPTH).map(|job| {
                write(&mut bed, DEPTH + 1 + job);
                if job % every == 0 {
                    write(&mut bed, BUSY);
                }
                has_parked |= parked(&bed) != 0;
                work(&mut bed)
            }));
            let waits = ran.split(|key| *key == BUSY).map(<[u64]>::len);
            let case = format!("fair: {is_fair}, parks from {threshold:?}, every {every}");
            assert!(waits.max() < Some(3 * DEPTH as usize), "{case}: {ran:?}");
            assert_eq!(has_parked, threshold.is_some(), "{case}");
        }
    }
}

#[test]
fn a_key_that_is_written_before_every_scan_holds_up_no_other() {
    for is_fair in [false, true] {
        let (mut bed, mut delivered) = (bed(is_fair, None), 0);
        for job in 0..6 * DEPTH {
            if job % 3 == 0 {
                write(&mut bed, DEPTH + 1 + job);
            }
            write(&mut bed, BUSY);
            let reserved = bed.reserve(1).unwrap();
            for lease in bed.acquire(&reserved) {
                bed.say(lease.token, Action::Accept).unwrap();
                delivered += 1;
            }
        }
        assert!(2 * DEPTH < delivered, "fair: {is_fair}: {delivered}");
    }
}
