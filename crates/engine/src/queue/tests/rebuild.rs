//! What a new coordinator delivers before it has read all parked messages from the log.

use super::parking::{MODES, bed, budget, drain};
use super::*;

const DAY_MS: u64 = 86_400_000;
/// Three blocks of offsets and a bit.
const PENDING: u64 = 12_500;
/// The records of one read.
const READ: usize = 5_000;

fn after(ms: u64) -> Option<Timestamp> {
    Some(Timestamp(NOON.0 + ms as i64))
}

/// A queue that has parked a message for each offset, due after these milliseconds. Its key is the offset plus one.
fn pending((key_ordered, latest_per_key): (bool, bool), due: impl Fn(u64) -> u64) -> Bed {
    let mut bed = bed(key_ordered, latest_per_key, &budget(1_000_000, 10));
    for offset in 0..PENDING {
        bed.logs[0].append(Some(offset + 1), after(due(offset)));
    }
    assert_eq!(bed.taken(1), []);
    bed
}

fn fail_over(bed: &mut Bed) {
    bed.fail_over();
    bed.queue.allow_parking(&budget(1_000_000, 10));
    bed.indexed = 0;
}

/// Accepts the next message. Returns its offset, and the number of reads for the index since the failover.
fn next(bed: &mut Bed) -> (u64, usize) {
    let lease = bed.take(1)[0];
    bed.say(lease.token, Action::Accept).unwrap();
    (lease.offset.0, bed.indexed.div_ceil(READ))
}

#[test]
fn a_message_that_is_due_soon_needs_no_index_although_every_block_has_an_earlier_one() {
    for mode in MODES {
        let mut bed = pending(mode, |offset| match offset {
            12_400 => 60_000,
            _ => DAY_MS + offset * 7_919 % DAY_MS,
        });
        fail_over(&mut bed);
        bed.pass(60_000);
        assert_eq!(next(&mut bed), (12_400, 1), "{mode:?}");
    }
}

#[test]
fn the_block_that_falls_due_first_is_read_first() {
    // With `key_ordered` alone, an earlier block may have the key.
    for mode in MODES.into_iter().filter(|it| *it != (true, false)) {
        let mut bed = pending(mode, |offset| match offset {
            12_400 => DAY_MS,
            _ => 30 * DAY_MS,
        });
        fail_over(&mut bed);
        bed.pass(DAY_MS);
        // One read finds it, and the next goes with its delivery.
        assert_eq!(
            (next(&mut bed), bed.queue.is_rebuilding()),
            ((12_400, 2), true)
        );
    }
}

#[test]
fn a_newer_record_is_delivered_at_once_and_replaces_a_parked_message_across_failovers() {
    shrink([("scan_messages", 1_000)]);
    for key_ordered in [false, true] {
        let mut bed = pending((key_ordered, true), |_| DAY_MS);
        fail_over(&mut bed);
        let [replaced, cancelled, renewed] = [12_400, 12_401, 12_402];
        bed.logs[0].append(Some(replaced + 1), None);
        let tombstone = bed.logs[0].append(Some(cancelled + 1), None);
        bed.logs[0].messages.get_mut(&tombstone).unwrap().kind = CandidateKind::Tombstone;
        bed.logs[0].append(Some(renewed + 1), after(2 * DAY_MS));
        assert_eq!(next(&mut bed), (PENDING, 1));
        assert!(bed.queue.is_rebuilding());
        assert!(!bed.queue.is_scanning());

        fail_over(&mut bed);
        assert_eq!(bed.taken(1), []);
        assert_eq!(bed.counts()["delayed"], PENDING - 2);
        assert_eq!(bed.queue.exits().replaced, 3);
        let share = &durable(&bed.queue)["topics"]["0"]["shares"][0];
        assert_eq!(share["n"]["k"], Value::Null);
    }
}

#[test]
fn scans_wait_for_the_index_beyond_their_notes_and_for_a_redriven_copy() {
    for (noted_keys, kind) in [
        (1, CandidateKind::Message(None)),
        (9, CandidateKind::Redriven),
    ] {
        shrink([("noted_keys", noted_keys)]);
        let mut bed = pending((false, true), |_| DAY_MS);
        fail_over(&mut bed);
        bed.logs[0].append(Some(PENDING + 1), None);
        let last = bed.logs[0].append(Some(PENDING), None);
        bed.logs[0].messages.get_mut(&last).unwrap().kind = kind;
        assert_eq!(next(&mut bed).0, PENDING);
        assert!(!bed.queue.is_rebuilding());
        // The copy is older than the parked message of its key.
        let rest = (kind != CandidateKind::Redriven).then_some(last);
        assert_eq!(drain(&mut bed), Vec::from_iter(rest));
    }
}

#[test]
fn a_truncation_revives_no_replaced_message_and_lets_no_lost_record_replace_a_new_one() {
    shrink([("scan_messages", 1_000)]);
    let mut bed = pending((false, true), |_| DAY_MS);
    fail_over(&mut bed);
    let key = Some(12_400 + 1);
    bed.logs[0].append(None, None);
    bed.logs[0].append(key, after(DAY_MS));
    assert_eq!(next(&mut bed).0, PENDING);

    bed.logs[0].messages.split_off(&PENDING);
    bed.logs[0].end = PENDING;
    let end = Position {
        topic: TOPIC,
        partition: P0,
        offset: Offset(PENDING),
    };
    let changes = bed.queue.cut(vec![end], bed.now);
    bed.write(changes);
    bed.logs[0].append(key, after(DAY_MS / 2));
    bed.logs[0].append(None, None);
    assert_eq!(next(&mut bed).0, PENDING + 1);
    assert!(bed.queue.is_rebuilding());

    fail_over(&mut bed);
    assert_eq!(bed.taken(1), []);
    assert_eq!(bed.counts()["delayed"], PENDING);
    bed.pass(DAY_MS / 2);
    assert_eq!(drain(&mut bed), [PENDING]);
}

#[test]
fn the_due_times_of_an_index_are_noted_within_their_limit() {
    shrink([("noted_blocks", 2)]);
    let mut bed = Bed::new(settings(), 1);
    bed.queue.allow_parking(&budget(1_000_000, 10));
    for _ in 0..PENDING {
        bed.logs[0].append(None, after(DAY_MS));
    }
    assert_eq!([bed.taken(1), bed.taken(1)], [[], []]);
    let notes = durable(&bed.queue)["topics"]["0"]["shares"][0]["n"].take();
    let due = after(DAY_MS);
    assert_eq!(notes, json!({"e": {"0": due, "1": due}}));
}

#[test]
fn an_ordered_queue_delivers_a_new_key_at_once_and_holds_back_a_parked_one() {
    shrink([("scan_messages", 1_000)]);
    let mut bed = pending((true, false), |offset| match offset {
        12_400 => DAY_MS,
        _ => 2 * DAY_MS,
    });
    fail_over(&mut bed);
    let behind = bed.logs[0].append(Some(12_400 + 1), None);
    let new = bed.logs[0].append(Some(PENDING + 1), None);
    assert_eq!(
        (next(&mut bed), bed.queue.is_rebuilding()),
        ((new, 1), true)
    );
    assert_eq!(bed.taken(1), []);
    bed.pass(DAY_MS);
    assert_eq!(drain(&mut bed), [12_400, behind]);
}
