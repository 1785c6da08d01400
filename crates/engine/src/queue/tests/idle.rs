//! Queues without a consumer, and what retention and compaction keep for a queue.

use super::exits::at;
use super::*;

#[test]
fn a_consumer_that_gets_nothing_still_polls_the_queue() {
    let mut bed = Bed::with(settings(), 0);
    bed.pass(60_000);
    assert!(!bed.queue.is_polled(bed.now));
    assert_eq!(bed.taken(1), []);
    assert!(bed.queue.is_polled(bed.now));
}

#[test]
fn an_idle_queue_needs_its_messages_until_it_gives_them_up() {
    let mut bed = Bed::with(settings(), 2);
    let token = bed.take(1)[0].token;
    bed.say(token, Action::Accept).unwrap();
    bed.pass(365 * 24 * 3_600_000);
    let needs = |queue: &Queue| [queue.needed(), queue.needed_by_compaction()];
    assert_eq!(needs(&bed.queue), [[at(1)], [at(1)]]);
    bed.queue.settings.keep_unfinished = false;
    assert_eq!(needs(&bed.queue), [[], []]);
}

#[test]
fn with_latest_per_key_compaction_spares_only_messages_in_flight() {
    let mut bed = Bed::with(settings(), 3);
    let leases = bed.take(2);
    bed.queue.latest_per_key = true;
    assert_eq!(bed.queue.needed_by_compaction(), [at(0)]);
    bed.queue.latest_per_key = false;
    for lease in leases {
        bed.say(lease.token, Action::Accept).unwrap();
    }
    bed.queue.latest_per_key = true;
    assert_eq!(bed.queue.needed_by_compaction(), []);
    assert_eq!(bed.queue.needed(), [at(2)]);
}
