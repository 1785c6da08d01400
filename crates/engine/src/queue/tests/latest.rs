//! Replacing and cancelling by key.

use pilgrimage_core::types::limits::QUEUE_MESSAGES;

use super::*;

fn bed() -> Bed {
    let mut bed = Bed::new(
        Settings {
            max_deliveries: 1_000,
            backoff_ms: 0,
            ..settings()
        },
        1,
    );
    bed.queue = bed.queue.with_latest_per_key(true);
    bed.shadow = bed.queue.clone();
    bed
}

/// Appends a record without telling the queue.
fn append(bed: &mut Bed, key: u64, delay: i64, is_tombstone: bool, is_redriven: bool) -> u64 {
    let offset = bed.logs[0].append(Some(key), Some(Timestamp(bed.wall.0 + delay)));
    let message = bed.logs[0].messages.get_mut(&offset).unwrap();
    *message = message.scanned(is_tombstone, is_redriven);
    offset
}

#[test]
fn a_tombstone_behind_a_long_backlog_cancels_a_due_message() {
    let mut bed = bed();
    append(&mut bed, 1, 10, false, false);
    assert_eq!(bed.taken(1), []);
    for _ in 0..12_000 {
        append(&mut bed, 2, 0, false, false);
    }
    append(&mut bed, 1, 0, true, false);
    bed.pass(10);
    assert_eq!(bed.taken(9), [(12_000, 1)]);
}

#[test]
fn a_failed_scan_delivers_nothing() {
    let mut bed = bed();
    append(&mut bed, 1, 10, false, false);
    assert_eq!(bed.taken(1), []);
    bed.pass(10);
    let mut reserved = bed.reserve(1).unwrap();
    reserved.1[0] = None;
    assert_eq!(bed.acquire(&reserved), []);
    bed.pass(1_000);
    assert_eq!(bed.taken(1), [(0, 1)]);
}

#[test]
fn a_redriven_letter_does_not_replace_a_newer_message() {
    let mut bed = bed();
    for (key, is_redriven) in [(1, false), (1, true), (2, true)] {
        append(&mut bed, key, 0, false, is_redriven);
    }
    assert_eq!(bed.taken(9), [(0, 1), (2, 1)]);
}

#[test]
fn the_retry_of_a_cancelled_job_is_delivered_although_its_worker_still_has_it() {
    let mut bed = bed();
    append(&mut bed, 1, 0, false, false);
    let running = bed.take(1)[0];
    assert_eq!(bed.cancel_job(&running), Cancellation::Cancelled);
    let retry = append(&mut bed, 1, 0, false, true);
    bed.queue.grown(TOPIC, P0, Offset(retry + 1));
    assert_eq!(bed.taken(9), [(retry, 1)]);
}

#[test]
fn a_full_queue_delivers_no_replaced_message() {
    let mut bed = bed();
    for (key, delay) in [(1, 0), (2, 10), (3, 10), (4, 10)] {
        append(&mut bed, key, delay, false, false);
    }
    let in_flight = bed.take(9)[0].token;
    bed.queue.agenda.messages += QUEUE_MESSAGES;
    for _ in 0..12_000 {
        append(&mut bed, 5, 0, false, false);
    }
    for key in [1, 2, 5] {
        append(&mut bed, key, 0, true, false);
    }
    let replacement = append(&mut bed, 3, 0, false, false);
    bed.pass(10);
    assert_eq!(bed.taken(9), [(3, 1)]);
    assert_eq!(bed.queue.replaced(), BTreeSet::from([in_flight]));
    bed.say(in_flight, release(Some(0))).unwrap();
    assert_eq!((bed.taken(9), bed.queue.is_full()), (vec![], true));
    bed.queue.agenda.messages -= QUEUE_MESSAGES;
    assert_eq!(bed.taken(9), [(replacement, 1)]);
}

#[test]
fn a_queue_that_fills_up_again_scans_ahead_for_its_new_messages() {
    let mut bed = bed();
    for _ in 0..6_000 {
        append(&mut bed, 1, 0, false, false);
    }
    append(&mut bed, 1, 0, true, false);
    bed.queue.agenda.messages = QUEUE_MESSAGES;
    assert_eq!(bed.taken(9), []);
    bed.queue.agenda.messages -= 1;
    assert_eq!(bed.taken(9), []);
    assert_eq!(bed.counts(), json!({"done": 6_001}));
}

#[test]
fn the_last_redriven_letter_of_a_key_is_delivered() {
    let mut bed = bed();
    append(&mut bed, 1, 0, false, true);
    append(&mut bed, 1, 0, false, true);
    assert_eq!(bed.taken(9), [(1, 1)]);
    // Also while an earlier letter is in flight.
    append(&mut bed, 1, 0, false, true);
    bed.queue.grown(TOPIC, P0, Offset(3));
    assert_eq!(bed.taken(9), [(2, 1)]);
}

#[test]
fn a_copy_waits_for_the_rest_of_a_pause_that_began_while_the_clock_was_ahead() {
    let mut bed = bed();
    append(&mut bed, 1, 0, false, false);
    let token = bed.take(1)[0].token;
    bed.wall.0 += YEAR_MS;
    bed.say(token, release(Some(5_000))).unwrap();
    bed.wall.0 -= YEAR_MS;
    bed.pass(1_000);
    let offset = append_copy(&mut bed, 1);
    assert_eq!(bed.taken(1), []);
    bed.pass(3_999);
    assert_eq!(bed.taken(1), []);
    bed.pass(1);
    assert_eq!(bed.taken(1), [(offset, 1)]);
}

/// Appends a copy that replaces the message of its key.
fn append_copy(bed: &mut Bed, key: u64) -> u64 {
    let offset = append(bed, key, 0, false, false);
    let copy = bed.logs[0].messages.get_mut(&offset).unwrap();
    *copy = copy.replacing(false);
    bed.queue.grown(TOPIC, P0, Offset(offset + 1));
    offset
}

#[test]
fn a_copy_that_is_scanned_while_the_clock_is_wrong_waits_for_the_rest_of_the_pause() {
    for (error, copies) in [(YEAR_MS, 1), (-YEAR_MS, 1), (YEAR_MS, 2)] {
        let mut bed = bed();
        append(&mut bed, 1, 0, false, false);
        let token = bed.take(1)[0].token;
        bed.say(token, release(Some(5_000))).unwrap();
        bed.pass(1_000);
        bed.wall.0 += error;
        let offsets = Vec::from_iter((0..copies).map(|_| append_copy(&mut bed, 1)));
        assert_eq!(bed.taken(1), []);
        bed.wall.0 -= error;
        bed.pass(3_999);
        assert_eq!(bed.taken(1), []);
        bed.pass(1);
        assert_eq!(bed.taken(1), [(offsets[copies - 1], 1)]);
    }
}

#[test]
fn a_copy_of_a_paused_message_keeps_its_key_from_other_partitions() {
    let ordered = Settings {
        key_ordered: true,
        ..settings()
    };
    let mut bed = Bed::new(ordered, 2);
    bed.queue = bed.queue.with_latest_per_key(true);
    bed.shadow = bed.queue.clone();
    append(&mut bed, 1, 0, false, false);
    let token = bed.take(1)[0].token;
    bed.say(token, release(Some(5_000))).unwrap();
    bed.logs[1].append(Some(1), None);
    bed.queue.grown(TOPIC, P1, Offset(1));
    assert_eq!(bed.taken(9), []);
    let copy = append_copy(&mut bed, 1);
    assert_eq!(bed.taken(9), []);
    bed.pass(5_000);
    let leases = bed.take(9);
    let places = Vec::from_iter(leases.iter().map(|it| (it.partition, it.offset.0)));
    assert_eq!((places, bed.taken(9)), (vec![(P0, copy)], vec![]));
    bed.say(leases[0].token, Action::Accept).unwrap();
    assert_eq!(bed.take(9)[0].partition, P1);
}

#[test]
fn a_letter_that_is_cancelled_before_its_scan_leaves_the_message_of_its_key() {
    let mut bed = bed();
    let message = append(&mut bed, 1, 0, false, false);
    let letter = append(&mut bed, 1, 0, false, true);
    let mut offsets = Ranges::default();
    offsets.insert(letter..letter + 1);
    let cancelled = Change::Moved(vec![(Slot(0, 0), vec![(Step::Cancelled, offsets)])]);
    bed.queue.apply(&cancelled, bed.now);
    bed.write(vec![cancelled]);
    assert_eq!(bed.taken(9), [(message, 1)]);
}

#[test]
fn a_scan_leaves_a_queue_provisional_and_a_cancellation_does_not() {
    let mut bed = bed();
    bed.queue = bed.queue.with_outcomes();
    bed.queue.mark_provisional();
    bed.shadow = bed.queue.clone();
    append(&mut bed, 1, 0, false, false);
    let offset = Offset(append(&mut bed, 1, 0, false, false));
    let reservation = bed.queue.reserve_scans(false, bed.now).unwrap();
    let found = vec![Some(bed.logs[0].read(&reservation.reads[0]))];
    bed.acquire(&(reservation, found));
    assert!(!bed.written.is_empty() && bed.queue.is_provisional());
    let (topic, partition) = (TOPIC, P0);
    let position = Position {
        topic,
        partition,
        offset,
    };
    let (_, changes) = bed.queue.cancel(position, bed.now).unwrap();
    bed.write(changes);
    assert!(!bed.queue.is_provisional());
}
