//! A delayed job runs at once on request, wherever the queue keeps it.

use super::parking::{bed, budget, drain, parked};
use super::*;

const LATER: Option<Timestamp> = Some(Timestamp(NOON.0 + 3_600_000));

fn run_now(bed: &mut Bed, offset: u64) -> Promotion {
    let at = Position {
        topic: TOPIC,
        partition: P0,
        offset: Offset(offset),
    };
    let (promotion, changes) = bed.queue.run_now(at, bed.now, bed.wall).unwrap();
    bed.write(changes);
    promotion
}

#[test]
fn an_unread_a_tracked_and_a_parked_job_each_run_once_also_after_a_failover() {
    for (is_ordered, is_latest) in [(false, false), (true, false), (false, true)] {
        for (is_read, fails_over) in [(false, false), (true, false), (true, true)] {
            let budget = budget(100, 2);
            let mut bed = bed(is_ordered, is_latest, &budget);
            for key in 1..=10 {
                bed.logs[0].append(Some(key), LATER);
            }
            if is_read {
                assert_eq!(drain(&mut bed), [0; 0]);
                assert_ne!(parked(&bed), 0);
            } else if is_ordered || is_latest {
                assert_eq!(run_now(&mut bed, 8), Promotion::Unreached);
                continue;
            }
            for offset in [0, 8, 8] {
                assert_eq!(run_now(&mut bed, offset), Promotion::Due);
            }
            if fails_over {
                bed.fail_over();
                bed.queue.allow_parking(&budget);
            }
            assert_eq!(drain(&mut bed), [0, 8]);
            assert_eq!(run_now(&mut bed, 8), Promotion::Due);
            bed.pass(3_600_000);
            let mut rest = drain(&mut bed);
            rest.sort_unstable();
            assert_eq!(rest, [1, 2, 3, 4, 5, 6, 7, 9]);
        }
    }
}

#[test]
fn a_job_does_not_overtake_an_earlier_one_of_its_key() {
    let mut bed = bed(true, false, &budget(100, 2));
    for _ in 0..6 {
        bed.logs[0].append(Some(1), LATER);
    }
    assert_eq!(drain(&mut bed), [0; 0]);
    assert_eq!(run_now(&mut bed, 5), Promotion::Unreached);
    assert_eq!(run_now(&mut bed, 1), Promotion::Due);
    assert_eq!(drain(&mut bed), [0; 0]);
    assert_eq!(run_now(&mut bed, 0), Promotion::Due);
    assert_eq!(drain(&mut bed), [0, 1]);
}

#[test]
fn a_backoff_and_a_pause_end_but_a_lock_does_not() {
    let mut bed = Bed::with(settings(), 3);
    let leases = bed.take(3);
    bed.say(leases[0].token, release(None)).unwrap();
    bed.say(leases[1].token, release(Some(60_000))).unwrap();
    assert_eq!(bed.taken(3), []);
    for offset in 0..3 {
        assert_eq!(run_now(&mut bed, offset), Promotion::Due);
    }
    assert_eq!(bed.taken(3), [(0, 2), (1, 2)]);
    bed.say(leases[2].token, Action::Accept).unwrap();
}
