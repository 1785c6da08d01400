//! Snoozes, the cancellation of running messages, last errors, and the limits and urgent topics of a whole queue.

use super::fair::{fair, keys, limits, set, write};
use super::parking::budget;
use super::*;

const HOUR_MS: u64 = 3_600_000;

pub(super) fn at(lease: &Lease) -> Position {
    Position {
        topic: lease.topic,
        partition: lease.partition,
        offset: lease.offset,
    }
}

/// Limits for the whole queue. 0 is none.
fn overall(concurrency: u32, rate: u32) -> Fairness {
    let all = limits(concurrency, rate);
    Fairness {
        concurrency: all.key_concurrency,
        rate: all.key_rate,
        ..Fairness::default()
    }
}

impl Bed {
    fn snooze(&mut self, lease: &Lease, delay_ms: u64, whole_key: bool) -> Result<(), LockLost> {
        let snooze = Snooze {
            token: lease.token,
            delay_ms,
            whole_key,
        };
        let (answers, changes) = self.queue.snooze(&[snooze], self.now, self.wall);
        self.write(changes);
        answers[0]
    }

    pub(super) fn cancel_job(&mut self, lease: &Lease) -> Cancellation {
        let (outcome, changes) = self.queue.cancel_job(at(lease), self.now).unwrap();
        self.write(changes);
        outcome
    }

    fn job(&self, lease: &Lease) -> (Status, Option<String>) {
        let job = self
            .queue
            .job_status(at(lease), self.now, self.wall)
            .unwrap();
        (job.status, job.last_error)
    }
}

#[test]
fn snoozes_spend_no_delivery_and_lengthen_no_backoff_also_after_a_failover() {
    let mut bed = Bed::with(settings(), 1);
    for attempt in 1..=5 {
        let lease = bed.take(1)[0];
        assert_eq!(lease.attempt, attempt);
        assert_eq!(
            [bed.snooze(&lease, 0, false), bed.snooze(&lease, 0, false)],
            [Ok(()); 2]
        );
        bed.fail_over();
    }
    for (backoff_ms, is_last) in [(1_000, false), (2_000, false), (0, true)] {
        let lease = bed.take(1)[0];
        assert_eq!(
            bed.queue
                .note_failure(lease.token, "broken", None, bed.wall),
            is_last
        );
        bed.say(lease.token, release(None)).unwrap();
        assert_eq!(
            bed.queue
                .note_failure(lease.token, "broken", None, bed.wall),
            is_last
        );
        let expected = match is_last {
            true => Status::Dying(8),
            false => Status::Retrying(lease.attempt, Timestamp(bed.wall.0 + backoff_ms as i64)),
        };
        assert_eq!(bed.job(&lease).0, expected);
        bed.run_for(backoff_ms);
    }
}

#[test]
fn a_snooze_for_the_whole_key_holds_back_that_key_alone_until_it_ends_or_is_cancelled() {
    let mut bed = fair(limits(0, 0), &budget(1_000, 100));
    write(&mut bed, P0, 1, 3);
    let first = bed.take(1)[0];
    bed.snooze(&first, 5_000, true).unwrap();
    write(&mut bed, P1, 2, 2);
    assert_eq!(keys(&mut bed, 10), [2, 2]);
    bed.fail_over();
    bed.pass(4_999);
    assert_eq!(keys(&mut bed, 10), [0; 0]);
    bed.pass(1);
    let leases = bed.take(2);
    assert_eq!(leases.len(), 2);

    bed.snooze(&leases[0], 5_000, true).unwrap();
    assert_eq!(keys(&mut bed, 10), [0; 0]);
    assert_eq!(bed.cancel_job(&leases[0]), Cancellation::Cancelled);
    assert_eq!(keys(&mut bed, 10), [1]);
}

#[test]
fn a_job_that_is_snoozed_without_a_delay_keeps_its_turn_a_few_times() {
    let mut bed = fair(overall(2, 0), &budget(1_000, 100));
    (1..=20).for_each(|key| write(&mut bed, P0, key, 1));
    let offsets = [(); 7].map(|()| {
        let lease = bed.take(1)[0];
        bed.snooze(&lease, 0, false).unwrap();
        lease.offset.0
    });
    assert_eq!(offsets, [0, 0, 0, 0, 0, 0, 1]);
}

#[test]
fn a_job_whose_last_lock_expires_does_not_die_of_an_earlier_error() {
    let mut bed = Bed::with(settings(), 1);
    bed.queue.allow_parking(&budget(1_000, 100));
    for _ in 0..2 {
        let lease = bed.take(1)[0];
        bed.queue
            .note_failure(lease.token, "earlier", None, bed.wall);
        bed.say(lease.token, release(Some(0))).unwrap();
    }
    let last = bed.take(1)[0];
    assert_eq!(bed.job(&last).1.as_deref(), Some("earlier"));
    bed.run_for(HOUR_MS);
    assert_eq!(
        bed.job(&last),
        (Status::Dying(3), Some("it was never accepted".into()))
    );
}

#[test]
fn a_job_that_dies_of_its_snoozes_says_so() {
    shrink([("snoozes", 2)]);
    let mut bed = Bed::with(settings(), 1);
    let [.., last] = [(); 5].map(|()| {
        let lease = bed.take(1)[0];
        let answers = [(); 2].map(|()| bed.snooze(&lease, 0, false));
        assert_eq!(answers, [Ok(()); 2]);
        lease
    });
    bed.fail_over();
    let error = "it has used up its 2 snoozes, and further ones count as deliveries";
    assert_eq!(bed.job(&last), (Status::Dying(5), Some(error.into())));
}

#[test]
fn a_key_rests_for_an_hour_at_most() {
    let mut bed = fair(limits(0, 0), &budget(1_000, 100));
    write(&mut bed, P0, 1, 2);
    let first = bed.take(1)[0];
    bed.snooze(&first, 5 * HOUR_MS, true).unwrap();
    assert_eq!(bed.queue.due_in(bed.now, bed.wall), Some(HOUR_MS));
    bed.pass(HOUR_MS);
    assert_eq!(bed.taken(10), [(1, 1)]);
}

#[test]
fn a_cancelled_job_keeps_its_slot_until_its_worker_lets_go_and_is_never_accepted() {
    let mut bed = fair(overall(1, 0), &budget(1_000, 100));
    write(&mut bed, P0, 0, 3);
    let first = bed.take(5)[0];
    assert_eq!(
        [bed.cancel_job(&first), bed.cancel_job(&first)],
        [Cancellation::Cancelled, Cancellation::Finished]
    );
    assert_eq!(bed.job(&first), (Status::Ended(Outcome::Cancelled), None));
    assert_eq!(
        bed.queue
            .refused(&[(first.token, Action::Accept)], bed.wall),
        1
    );
    assert_eq!(
        bed.say(first.token, Action::Renew { lock_ms: 1_000 }),
        Err(LockLost)
    );
    assert_eq!(bed.taken(5), []);
    assert_eq!(bed.say(first.token, Action::Accept), Err(LockLost));
    assert_eq!(bed.job(&first).0, Status::Ended(Outcome::Cancelled));

    let second = bed.take(5)[0];
    bed.cancel_job(&second);
    bed.fail_over();
    bed.run_for(60_000);
    assert_eq!(bed.taken(5), [(2, 1)]);
    assert_eq!(bed.counts(), json!({"done": 2, "in_flight": 1}));
}

#[test]
fn a_transactions_hold_is_not_cancelled() {
    let mut bed = Bed::with(settings(), 1);
    let lease = bed.take(1)[0];
    let held = bed.queue.prepare(
        1,
        undecided(1),
        &[(lease.token, Action::Accept)],
        bed.now,
        bed.wall,
    );
    bed.write(held);
    assert_eq!(bed.cancel_job(&lease), Cancellation::InFlight);
}

#[test]
fn the_limits_of_a_queue_hold_across_keys_and_partitions_and_for_a_late_renewal() {
    let mut bed = fair(overall(2, 0), &budget(1_000, 100));
    write(&mut bed, P0, 0, 3);
    write(&mut bed, P1, 7, 3);
    let expired = bed.take(10);
    assert_eq!((expired.len(), bed.taken(10)), (2, vec![]));
    bed.pass(30_000);
    assert_eq!(bed.take(10).len(), 2);
    assert_eq!(
        bed.say(expired[0].token, Action::Renew { lock_ms: 1_000 }),
        Err(LockLost)
    );

    set(&mut bed, overall(0, 2));
    assert_eq!((bed.take(10).len(), bed.taken(10)), (1, vec![]));
    assert_eq!(
        bed.queue.due_in(bed.now, bed.wall).map(|it| it.max(500)),
        Some(500)
    );
    bed.pass(499);
    assert_eq!(bed.taken(10), []);
    bed.pass(1);
    assert_eq!(bed.take(10).len(), 1);
}

#[test]
fn the_latest_errors_are_remembered_until_their_jobs_end() {
    shrink([("last_errors", 2)]);
    let mut bed = Bed::with(settings(), 3);
    bed.queue.allow_parking(&budget(1_000, 100));
    let leases = bed.take(3);
    for lease in &leases {
        bed.queue.note_failure(
            lease.token,
            &format!("error {}", lease.offset),
            None,
            bed.wall,
        );
    }
    bed.say(leases[2].token, Action::Accept).unwrap();
    let errors = Vec::from_iter(leases.iter().map(|it| bed.job(it).1));
    assert_eq!(errors, [None, Some("error 1".into()), None]);
}

#[test]
fn a_job_is_a_suspect_once_its_lock_expires_again_until_it_fails_in_order() {
    let most = Settings {
        max_deliveries: 5,
        ..settings()
    };
    let mut bed = Bed::with(most, 1);
    bed.queue.allow_parking(&budget(1_000, 100));
    let next = |bed: &mut Bed| {
        bed.pass(HOUR_MS);
        let lease = bed.take(1)[0];
        let marks = bed.queue.marks_of(lease.token);
        (lease, marks.map(|it| (it.failures, it.is_suspect)))
    };
    assert_eq!(next(&mut bed).1, None);
    assert_eq!(next(&mut bed).1, Some((0, false)));
    let (lease, marks) = next(&mut bed);
    assert_eq!(marks, Some((0, true)));
    bed.snooze(&lease, 0, false).unwrap();
    let (lease, marks) = next(&mut bed);
    assert_eq!(marks, Some((0, true)));
    bed.queue
        .note_failure(lease.token, "broken", None, bed.wall);
    bed.say(lease.token, release(None)).unwrap();
    assert_eq!(next(&mut bed).1, Some((1, false)));
}

#[test]
fn an_urgent_job_goes_before_the_backlog_of_its_own_key_although_that_fills_the_queue() {
    shrink([("queue_messages", 32), ("scan_messages", 8)]);
    assert_urgent_jobs_go_first(false, 1_000, 100);
}

#[test]
fn an_urgent_job_goes_first_in_a_queue_with_latest_per_key() {
    assert_urgent_jobs_go_first(true, 20, 5);
}

fn assert_urgent_jobs_go_first(latest_per_key: bool, backlog: u64, urgent_jobs: usize) {
    let urgent = TopicId(Uuid::from_u128(2));
    let mut topics = shapes(TOPIC, 1);
    topics.insert(
        name("now"),
        Shape {
            id: urgent,
            partitions: 1,
        },
    );
    let settings = Settings {
        topics: topics.keys().cloned().collect(),
        ..settings()
    };
    let queue = Queue::new(1, settings, &topics, &[]).unwrap();
    let mut queue = queue.with_latest_per_key(latest_per_key);
    queue.allow_parking(&budget(64, 4));
    queue.set_fairness(Fairness {
        has_urgent: true,
        ..overall(1, 0)
    });
    queue.set_urgent([name("now")].into(), &topics);
    let mut logs = BTreeMap::from([(TOPIC, Log::default()), (urgent, Log::default())]);
    let mut work = |topic: TopicId, jobs: u64, count: usize| {
        let log = logs.get_mut(&topic).unwrap();
        (0..jobs).for_each(|job| _ = log.append(Some(1 + job % 50), None));
        queue.grown(topic, P0, Offset(log.end));
        let mut worked = Vec::new();
        while worked.len() < count {
            queue.make_room(0, NOON);
            queue.unpark(0, NOON);
            let reservation = queue.reserve(5, 0, NOON).unwrap();
            let found = Vec::from_iter(
                reservation
                    .reads
                    .iter()
                    .map(|it| Some(logs[&it.topic].read(it))),
            );
            for lease in queue
                .acquire(&reservation, &found, &[], None, 0, NOON)
                .unwrap()
                .0
            {
                queue.acknowledge(&[(lease.token, Action::Accept)], 0, NOON);
                worked.push(lease.topic);
            }
            queue.assert_invariants();
        }
        worked
    };
    assert_eq!(work(TOPIC, backlog, 3), [TOPIC; 3]);
    assert_eq!(
        work(urgent, urgent_jobs as u64, urgent_jobs + 1),
        [vec![urgent; urgent_jobs], vec![TOPIC]].concat()
    );
}

#[test]
fn snoozes_and_cancellations_have_these_stored_forms() {
    let mut bed = fair(overall(2, 0), &budget(1_000, 100));
    write(&mut bed, P0, 1, 2);
    let leases = bed.take(2);
    bed.written.clear();
    bed.snooze(&leases[0], 5, true).unwrap();
    bed.cancel_job(&leases[1]);
    let steps = Vec::from_iter(
        bed.written
            .iter()
            .map(|it| json!(it)["moved"][0][1][0][0].clone()),
    );
    assert_eq!(
        steps,
        [
            json!({"snoozed": [5, NOON.0 + 5, true]}),
            json!("interrupted")
        ]
    );
    let share = &durable(&bed.queue)["topics"]["0"]["shares"][0];
    let paused = json!([0, 1, 1, {"p": {"m": 5, "t": NOON.0 + 5}}, 1, {"n": 1, "k": true}]);
    assert_eq!(
        (&share["o"], &share["i"]),
        (
            &json!([paused, [0, 1, 1, {"l": {"m": 30_000}}, 1]]),
            &json!([1])
        )
    );
}
