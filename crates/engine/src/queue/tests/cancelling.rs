//! Cancelling single messages, and finding the delayed ones.

use super::*;
use Cancellation::{Cancelled, Finished, InFlight, TooScattered};

const LATER: Timestamp = Timestamp(NOON.0 + 60_000);

fn position(offset: u64) -> Position {
    Position {
        topic: TOPIC,
        partition: P0,
        offset: Offset(offset),
    }
}

impl Bed {
    fn cancel(&mut self, offset: u64) -> Cancellation {
        let (outcome, changes) = self.queue.cancel(position(offset), self.now).unwrap();
        self.write(changes);
        outcome
    }

    /// The delayed messages, found in stretches of one.
    fn delayed(&self) -> Vec<(u64, Timestamp, u32)> {
        let (mut found, mut from) = (Vec::new(), 0);
        while from < self.logs[0].end {
            let outlook = self.queue.outlook(position(from), 1, self.now, self.wall);
            let outlook = outlook.unwrap();
            for (offset, message) in self.logs[0].messages.range(from..outlook.until.0) {
                let delay = outlook.delay(message.offset, deliver_at(message), self.wall);
                assert!(delay.is_none() || outlook.first().unwrap() <= message.offset);
                found.extend(delay.map(|(due, attempt)| (*offset, due, attempt)));
            }
            from = outlook.until.0;
        }
        found
    }
}

#[test]
fn a_message_is_cancelled_unless_it_is_in_flight_or_finished() {
    let mut bed = Bed::with(settings(), 7);
    let leases = bed.take(4);
    bed.say(leases[0].token, Action::Accept).unwrap();
    bed.say(leases[1].token, reject("no")).unwrap();
    bed.say(leases[2].token, release(Some(5))).unwrap();
    assert_eq!(
        [0, 1, 2, 3, 5, 5].map(|offset| bed.cancel(offset)),
        [Finished, Finished, Cancelled, InFlight, Cancelled, Finished]
    );
    assert_eq!(bed.taken(10), [(4, 1), (6, 1)]);

    bed.pass(bed.queue.settings().lock_ms.into());
    assert_eq!(bed.cancel(3), Cancelled);
    assert_eq!(bed.say(leases[3].token, release(None)), Err(LockLost));
}

#[test]
fn a_message_that_a_transaction_holds_is_in_flight_beyond_its_lock() {
    let mut bed = Bed::with(settings(), 1);
    let requests = [(bed.take(1)[0].token, Action::Accept)];
    let changes = bed.queue.prepare(1, undecided(1), &requests, 0, NOON);
    bed.write(changes);
    bed.pass(3_600_000);
    assert_eq!(bed.cancel(0), InFlight);
}

#[test]
fn a_message_that_is_cancelled_while_a_consumer_reads_it_is_not_delivered() {
    let mut bed = Bed::with(settings(), 3);
    let reserved = bed.reserve(3).unwrap();
    assert_eq!(bed.cancel(1), Cancelled);
    let offsets: Vec<u64> = bed
        .acquire(&reserved)
        .iter()
        .map(|it| it.offset.0)
        .collect();
    assert_eq!(offsets, [0, 2]);
    assert_eq!(bed.counts(), json!({"in_flight": 2, "finished_ahead": 1}));
}

#[test]
fn delayed_messages_are_found_before_and_after_a_consumer_has_reached_them() {
    let mut bed = Bed::with(settings(), 1);
    for _ in 0..4 {
        bed.logs[0].append(None, Some(LATER));
    }
    bed.cancel(2);
    let scheduled = [(1, LATER, 0), (3, LATER, 0), (4, LATER, 0)];
    assert_eq!(bed.delayed(), scheduled);
    let token = bed.take(10)[0].token;
    assert_eq!(bed.delayed(), scheduled);
    bed.say(token, release(Some(5))).unwrap();
    assert_eq!(bed.delayed()[0], (0, Timestamp(NOON.0 + 5), 1));
    bed.pass(60_000);
    assert_eq!(bed.delayed(), []);
}

#[test]
fn the_gaps_among_unseen_messages_are_bounded() {
    let mut queue = Queue::new(7, settings(), &shapes(TOPIC, 1_000), &[]).unwrap();
    let mut cancel = |offset| queue.cancel(position(offset), 0).unwrap().0;
    assert!((1..100).all(|gap| cancel(10 * gap) == Cancelled));
    assert_eq!([5, 11].map(cancel), [TooScattered, Cancelled]);
}

#[test]
fn a_reset_is_refused_below_the_cancellations_that_the_queue_remembers() {
    let mut bed = Bed::new(settings(), 1_000);
    for offset in (0..=200).step_by(2) {
        let (outcome, changes) = bed.queue.cancel_permanently(position(offset), 0).unwrap();
        assert_eq!(outcome, Cancelled);
        bed.queue.cancel(position(offset + 1), 0).unwrap();
        assert_eq!(changes.len(), 2);
    }
    let allowed = [0, 1].map(|offset| bed.queue.check_reset(&[position(offset)]).is_ok());
    assert_eq!(allowed, [false, true]);
    bed.queue.reset(vec![position(1)], 0).unwrap();
    let again = [1, 2, 200].map(|offset| bed.queue.cancel(position(offset), 0).unwrap().0);
    assert_eq!(again, [Cancelled, Finished, Finished]);
}

#[test]
fn a_removed_topic_keeps_its_cancellations_unless_it_is_truncated_or_deleted() {
    let (mut bed, topics) = (Bed::with(settings(), 4), shapes(TOPIC, 1));
    for offset in [1, 3] {
        bed.queue.cancel_permanently(position(offset), 0).unwrap();
    }
    let other = Settings {
        topics: [name("other")].into(),
        ..settings()
    };
    let removed = bed
        .queue
        .configure_keeping_cancellations(other, &topics, &[], 0);
    assert!(removed.unwrap().1);
    let mut deleted = bed.queue.clone();
    let changes = deleted.follow(&BTreeMap::new(), &[], 0);
    assert_eq!(changes, [Change::Unfollowed(TOPIC)]);
    assert!(deleted.detached.is_empty());

    let ends = [(TOPIC, [(P0, Offset(3))].into())].into();
    assert!(bed.queue.cut_detached(&ends));
    bed.shadow = serde_json::from_value(durable(&bed.queue)).unwrap();
    let changes = bed.queue.configure(settings(), &topics, &[], 0).unwrap();
    bed.write(changes);
    let delivered = [bed.taken(10), bed.taken(10)].concat();
    assert_eq!(delivered, [(0, 1), (2, 1), (3, 1)]);
}
