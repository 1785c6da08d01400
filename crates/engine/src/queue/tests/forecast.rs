//! What wakes a consumer that waits.

use super::*;

/// Whether the event wakes a consumer that has found nothing before it.
fn wakes(bed: &mut Bed, event: impl FnOnce(&mut Bed)) -> bool {
    assert_eq!(bed.taken(1), []);
    let before = bed.queue.forecast(bed.now, bed.wall);
    event(bed);
    before.is_outdated_by(&bed.queue.forecast(bed.now, bed.wall), true)
}

/// A queue whose locks are too short for their progress to be stored.
fn with_short_locks(messages: u64) -> Bed {
    let settings = Settings {
        lock_ms: 800,
        max_in_flight: 1,
        ..settings()
    };
    let mut bed = Bed::with(settings, messages);
    bed.queue.grown(TOPIC, P0, Offset(messages));
    bed
}

#[test]
fn an_acknowledgement_wakes_a_consumer_only_if_it_frees_a_message() {
    let release = Action::Release { delay_ms: Some(0) };
    for (messages, action, is_woken) in [
        (1, Action::Accept, false),
        (2, Action::Accept, true),
        (1, release, true),
    ] {
        let mut bed = with_short_locks(messages);
        let token = bed.take(1)[0].token;
        let acknowledge = |bed: &mut Bed| bed.say(token, action).unwrap();
        assert_eq!(wakes(&mut bed, acknowledge), is_woken);
    }
}

#[test]
fn a_reservation_wakes_a_consumer_if_it_comes_back_or_becomes_a_short_lock() {
    let mut bed = with_short_locks(1);
    let reserved = bed.reserve(1).unwrap();
    assert!(wakes(&mut bed, |bed| bed.queue.abandon(&reserved.0)));
    let reserved = bed.reserve(1).unwrap();
    assert!(wakes(&mut bed, |bed| drop(bed.acquire(&reserved))));
    assert!(bed.queue.forecast(bed.now, bed.wall).until <= 800);
}

#[test]
fn resuming_and_new_partitions_wake_a_consumer() {
    let mut bed = with_short_locks(1);
    bed.queue.set_paused(true);
    assert!(wakes(&mut bed, |bed| {
        bed.queue.follow(&shapes(TOPIC, 2), &[], bed.now);
    }));
    assert!(wakes(&mut bed, |bed| {
        bed.queue.set_paused(false);
    }));
}

#[test]
fn a_sleeping_consumer_asks_again_while_the_queue_still_counts_as_polled() {
    let mut bed = with_short_locks(0);
    assert_eq!(bed.taken(1), []);
    let until = bed.queue.forecast(bed.now, bed.wall).until;
    assert!(bed.queue.is_polled(until + 1_000));
    assert!(!wakes(&mut bed, |bed| bed.pass(1_000)));
}
