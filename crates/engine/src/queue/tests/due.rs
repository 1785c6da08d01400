//! Many messages that fall due at once.

use super::*;

/// Every other one of 2,000 delayed messages is due.
fn scattered(is_latest: bool) -> Bed {
    let mut bed = Bed::new(settings(), 1);
    bed.queue = bed.queue.with_latest_per_key(is_latest);
    bed.shadow = bed.queue.clone();
    for n in 0..2_000 {
        bed.logs[0].append(None, Some(Timestamp(NOON.0 + 1 + n % 2 * 1_000_000)));
    }
    assert_eq!(bed.taken(2_000), []);
    bed.pass(1);
    bed
}

#[test]
fn scattered_due_messages_fill_an_acquire() {
    assert_eq!(scattered(false).take(700).len(), 700);
}

#[test]
fn due_and_new_messages_take_turns() {
    for is_latest in [false, true] {
        let mut bed = scattered(is_latest);
        bed.logs[0].fill(100);
        bed.queue.grown(TOPIC, P0, Offset(2_100));
        let offsets = [(); 8].map(|()| bed.taken(1)[0].0);
        assert_eq!(offsets, [0, 2, 4, 6, 2_000, 8, 2_001, 10]);
    }
}

#[test]
fn a_full_queue_says_so_and_still_delivers_what_falls_due() {
    for is_latest in [false, true] {
        let mut bed = Bed::new(
            Settings {
                key_ordered: true,
                ..settings()
            },
            1,
        );
        bed.queue = bed.queue.with_latest_per_key(is_latest);
        bed.shadow = bed.queue.clone();
        bed.logs[0].append(Some(1), Some(Timestamp(NOON.0 + 1)));
        assert_eq!((bed.taken(1), bed.queue.is_full()), (vec![], false));
        bed.queue.agenda.messages = pilgrimage_core::types::limits::QUEUE_MESSAGES;
        bed.logs[0].fill(1);
        bed.queue.grown(TOPIC, P0, Offset(2));
        assert_eq!((bed.taken(1), bed.queue.is_full()), (vec![], true));
        bed.pass(1);
        assert_eq!(bed.taken(1), [(0, 1)]);
    }
}
