//! Rewinding a queue, and ending its pauses.

use super::parking::{bed, budget, drain, parked};
use super::*;

const MODES: [(bool, bool); 4] = [(false, false), (true, false), (false, true), (true, true)];

fn position(offset: u64) -> Position {
    Position {
        topic: TOPIC,
        partition: P0,
        offset: Offset(offset),
    }
}

/// A bed with 30 retries, most of them parked.
fn with_retries((key_ordered, latest_per_key): (bool, bool)) -> Bed {
    shrink([("queue_messages", 10), ("scan_messages", 2)]);
    let mut bed = bed(key_ordered, latest_per_key, &budget(1_000, 2));
    for key in 1..=30 {
        let offset = bed.logs[0].append(Some(key), None);
        bed.queue.grown(TOPIC, P0, Offset(offset + 1));
        let token = bed.take(9)[0].token;
        bed.say(token, release(Some(600_000))).unwrap();
        bed.pass(1_000);
    }
    assert!(15 < parked(&bed));
    bed
}

fn sorted(mut offsets: Vec<u64>) -> Vec<u64> {
    offsets.sort_unstable();
    offsets
}

#[test]
fn ended_pauses_free_parked_retries_too_also_after_a_failover() {
    for (modes, fails_over) in MODES.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let mut bed = with_retries(modes);
        bed.logs[0].append(Some(99), Some(Timestamp(NOON.0 + 3_600_000)));
        assert_eq!(drain(&mut bed), [0; 0]);
        assert!(bed.queue.end_pauses(bed.now, bed.wall));
        bed.shadow = bed.queue.stored();
        if fails_over {
            bed.fail_over();
        }
        assert_eq!(sorted(drain(&mut bed)), Vec::from_iter(0..30), "{modes:?}");
        assert!(!bed.queue.end_pauses(bed.now, bed.wall));
    }
}

#[test]
fn a_rewind_keeps_cancellations_and_earlier_messages_and_skips_nothing() {
    for modes in MODES {
        let mut bed = with_retries(modes);
        for key in 31..=34 {
            bed.logs[0].append(Some(key), None);
        }
        assert_eq!(sorted(drain(&mut bed)), [30, 31, 32, 33]);
        let (_, changes) = bed.queue.cancel_permanently(position(28), bed.now).unwrap();
        bed.write(changes);
        let is_finished = |offset| bed.queue.finished_token(position(offset)).is_some();
        assert_eq!(
            Vec::from_iter((0..40).filter(|it| is_finished(*it))),
            [30, 31, 32, 33]
        );

        bed.logs[0].append(Some(35), None);
        for from in [35, 27] {
            bed.queue.rewind(vec![position(from)], bed.now);
        }
        bed.shadow = bed.queue.stored();
        assert_eq!(
            sorted(drain(&mut bed)),
            [27, 29, 30, 31, 32, 33, 34],
            "{modes:?}"
        );
        bed.pass(600_000);
        assert_eq!(sorted(drain(&mut bed)), Vec::from_iter(0..27), "{modes:?}");
    }
}
