//! The week for which an idle queue keeps its messages.

use super::*;

#[test]
fn the_reported_time_ends_with_the_protection_and_a_consumer_restarts_both() {
    let mut queue = Bed::new(settings(), 1).queue;
    let week = 7 * 24 * 3_600_000;
    let at = |queue: &Queue, now| (queue.kept_for(now), queue.needed(now).len());
    queue.note_consumer(0);
    assert_eq!(at(&queue, week - 1), (Some(1), 1));
    assert_eq!(at(&queue, week + 1), (Some(0), 0));
    queue.note_consumer(week + 1);
    assert_eq!(at(&queue, week + 1), (Some(week), 1));
}

#[test]
fn a_consumer_that_gets_nothing_still_polls_the_queue() {
    let mut bed = Bed::with(settings(), 0);
    bed.pass(60_000);
    assert!(!bed.queue.is_polled(bed.now));
    assert_eq!(bed.taken(1), []);
    assert!(bed.queue.is_polled(bed.now));
}

#[test]
fn a_paused_queue_keeps_its_messages_for_longer_than_a_week() {
    let mut queue = Bed::new(settings(), 1).queue;
    let year = 365 * 24 * 3_600_000;
    queue.set_paused(true);
    assert_eq!((queue.kept_for(year), queue.needed(year).len()), (None, 1));
    queue.settings.keep_unfinished = false;
    assert!(queue.needed(year).is_empty());
}
