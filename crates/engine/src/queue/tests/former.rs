//! What is finished stays so when its topic leaves the queue, or the queue is deleted.

use super::*;

fn at(offset: u64) -> Position {
    Position {
        topic: TOPIC,
        partition: P0,
        offset: Offset(offset),
    }
}

/// Messages 0, 2, 3 and 6 are accepted, dying, cancelled while running and cancelled. Message 1 is in flight, and 4
/// waits for a retry.
fn mixed() -> (Bed, Vec<Lease>) {
    let mut bed = Bed::with(settings(), 8);
    bed.queue = bed.queue.clone().with_outcomes();
    bed.shadow = bed.queue.stored();
    let leases = bed.take(5);
    bed.say(leases[0].token, Action::Accept).unwrap();
    bed.say(leases[2].token, reject("no")).unwrap();
    bed.say(leases[4].token, release(None)).unwrap();
    for offset in [3, 6] {
        let (_, changes) = bed.queue.cancel_job(at(offset), 0).unwrap();
        bed.write(changes);
    }
    (bed, leases)
}

impl Bed {
    /// Continues with a queue that was written as a whole.
    fn load(&mut self, queue: &Queue) {
        self.shadow = serde_json::from_value(durable(queue)).unwrap();
        assert_eq!(self.shadow, queue.stored());
        self.fail_over();
    }

    fn remove_topic(&mut self) {
        let other = Settings {
            topics: [name("other")].into(),
            ..settings()
        };
        let mut queue = self.queue.clone();
        let removed = queue.configure_keeping_finished(other, &shapes(TOPIC, 1), &[], 0);
        assert!(removed.unwrap().1);
        self.load(&queue);
    }

    fn add_topic(&mut self, start: u64) {
        let topics = shapes(TOPIC, 1);
        let changes = self.queue.configure(settings(), &topics, &[at(start)], 0);
        self.write(changes.unwrap());
        self.queue.assert_invariants();
    }

    fn take_all(&mut self) -> Vec<u64> {
        let rounds = std::iter::from_fn(|| Some(self.take(10)).filter(|it| !it.is_empty()));
        rounds.flatten().map(|it| it.offset.0).collect()
    }
}

fn endings(status: impl Fn(Position) -> Option<JobStatus>) -> Vec<(u64, Outcome)> {
    let ending = |offset| match status(at(offset))?.status {
        Status::Ended(outcome) => Some((offset, outcome)),
        _ => None,
    };
    (0..8).filter_map(ending).collect()
}

const ENDINGS: [(u64, Outcome); 4] = [
    (0, Outcome::Accepted),
    (2, Outcome::Dead),
    (3, Outcome::Cancelled),
    (6, Outcome::Cancelled),
];

#[test]
fn a_topic_that_returns_delivers_only_its_unfinished_messages_from_its_start_on() {
    for (start, expected) in [(0, &[1, 4, 5, 7][..]), (5, &[5, 7])] {
        let (mut bed, leases) = mixed();
        bed.remove_topic();
        let former = endings(|at| bed.queue.former_job_status(at, 0, NOON));
        assert_eq!(former, ENDINGS);
        bed.add_topic(start);
        assert_eq!(bed.take_all(), expected);
        assert!(bed.say(leases[1].token, Action::Accept).is_err());
        let mut ended = endings(|at| bed.queue.job_status(at, 0, NOON));
        ended.retain(|it| start <= it.0 || it.1 != Outcome::Skipped);
        assert_eq!(ended, ENDINGS);
    }
}

#[test]
fn the_heir_of_a_deleted_queue_starts_over_only_with_a_reset() {
    let (mut bed, leases) = mixed();
    bed.load(&bed.queue.remains(NOON).unwrap());
    let former = endings(|at| bed.queue.former_job_status(at, 0, NOON));
    assert_eq!(former, ENDINGS);
    let heir = Queue::new(0, settings(), &BTreeMap::new(), &[]).unwrap();
    let mut heir = heir.with_outcomes();
    heir.inherit(&bed.queue);
    bed.load(&heir);
    bed.add_topic(0);
    assert_eq!(bed.take_all(), [1, 4, 5, 7]);
    assert!(bed.say(leases[1].token, Action::Accept).is_err());
    let changes = bed.queue.reset(vec![at(0)], 0).unwrap();
    bed.write(changes);
    assert_eq!(bed.take_all(), [0, 1, 2, 4, 5, 7]);
}

#[test]
fn nothing_remains_of_what_is_unfinished_truncated_or_deleted() {
    let mut unfinished = Bed::with(settings(), 3);
    assert_eq!(unfinished.take_all(), [0, 1, 2]);
    assert_eq!(unfinished.queue.remains(NOON), None);

    let (mut bed, _) = mixed();
    bed.remove_topic();
    let mut queue = bed.queue.clone();
    let changes = queue.follow(&BTreeMap::new(), &[], 0);
    assert_eq!(changes, [Change::Unfollowed(TOPIC)]);
    assert!(!queue.has_former_topics());

    let (mut queue, ends) = (
        bed.queue.clone(),
        [(TOPIC, [(P0, Offset(3))].into())].into(),
    );
    assert_eq!([(); 2].map(|()| queue.cut_detached(&ends)), [true, false]);
    bed.load(&queue);
    bed.add_topic(0);
    assert_eq!(bed.take_all(), [1, 3, 4, 5, 6, 7]);
}

#[test]
fn beyond_its_bound_a_queue_tells_from_where_it_knows_its_unfinished_messages() {
    let mut queue = Queue::new(7, settings(), &shapes(TOPIC, 1), &[]).unwrap();
    let most = bounds::ends() as u64;
    let gaps = (0..3 * most).flat_map(|it| [2 * it, 2 * it + 1]);
    let unseen = Vec::from_iter(gaps.chain([6 * most]));
    queue.edit(Slot(0, 0)).unwrap().share.unseen = unseen.into();
    let remains = queue.remains(NOON).unwrap();
    assert_eq!(remains.forgotten_cancellations(), [at(4 * most + 1)]);
    let is_finished = |offset| remains.former_job_status(at(offset), 0, NOON).is_some();
    let around = [0, 1, 2].map(|it| is_finished(4 * most + it));
    assert_eq!(around, [false, true, false]);
}
