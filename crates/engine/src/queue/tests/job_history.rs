//! Timeouts, the history of jobs, and the search for them.

use std::num::NonZeroU32;

use super::jobs::at;
use super::parking::budget;
use super::*;

fn bed(messages: u64) -> Bed {
    let mut bed = Bed::with(settings(), messages);
    for queue in [&mut bed.queue, &mut bed.shadow] {
        assert!(queue.keep_outcomes() && queue.keep_history());
    }
    bed.queue.allow_parking(&budget(1_000_000, 100_000));
    bed
}

impl Bed {
    fn set_timeout(&mut self, lease: &Lease, ms: u32) {
        let change = self
            .queue
            .set_timeouts([(lease.token, NonZeroU32::new(ms).unwrap())], self.now);
        self.write(Vec::from_iter(change));
    }

    fn job_status(&self, lease: &Lease) -> JobStatus {
        self.queue
            .job_status(at(lease), self.now, self.wall)
            .unwrap()
    }

    fn complete(&mut self, lease: &Lease) {
        let (_, changes) =
            self.queue
                .complete(&[(lease.token, Action::Accept)], self.now, self.wall);
        self.write(changes);
    }
}

const RENEW: Action = Action::Renew { lock_ms: 30_000 };

#[test]
fn only_a_new_timeout_or_a_failover_moves_a_deadline() {
    let mut bed = bed(1);
    let lease = bed.take(1)[0];
    bed.set_timeout(&lease, 1_000);
    bed.run_for(900);
    bed.set_timeout(&lease, 1_100);
    bed.say(lease.token, RENEW).unwrap();
    bed.run_for(1_099);
    bed.fail_over();
    bed.run_for(1_999);
    bed.say(lease.token, RENEW).unwrap();
    assert_eq!(bed.job_status(&lease).times.started, Some(NOON));
    bed.run_for(1);
    assert_eq!(bed.say(lease.token, RENEW), Err(LockLost));
    assert_eq!(
        bed.queue.loss_of(lease.token, bed.now),
        Some(Loss::TimedOut)
    );

    bed.queue.allow_parking(&budget(1_000, 100));
    bed.run_for(1_000);
    let (next, started) = (bed.take(1)[0], bed.wall);
    bed.run_for(20_000);
    let job = bed.job_status(&next);
    assert_eq!(
        (job.status, job.times.started, job.last_error.as_deref()),
        (
            Status::InFlight(2),
            Some(started),
            Some(Lapse::Timeout.error())
        )
    );
}

#[test]
fn a_job_that_dies_of_an_expired_lock_says_so_until_a_reset() {
    let mut bed = bed(1);
    let leases = [(); 3].map(|()| {
        let lease = bed.take(1)[0];
        bed.run_for(100_000);
        lease
    });
    bed.fail_over();
    assert_eq!(
        bed.job_status(&leases[2]).last_error.as_deref(),
        Some(Lapse::Lock.error())
    );
    let changes = bed.queue.reset(vec![at(&leases[2])], bed.now).unwrap();
    bed.write(changes);
    assert!(bed.queue.share(Slot::default()).unwrap().history.is_empty());
}

#[test]
fn results_in_any_order_take_one_range_and_a_plain_acceptance_is_none() {
    let mut bed = bed(40);
    let leases = bed.take(40);
    leases
        .iter()
        .rev()
        .step_by(2)
        .for_each(|it| bed.complete(it));
    assert_eq!(bed.queue.outcome_bytes(), 0);
    bed.say(leases[0].token, Action::Accept).unwrap();
    bed.fail_over();
    assert_eq!(
        [0, 1, 2].map(|it| bed.job_status(&leases[it]).had_result),
        [false, true, false]
    );
}

#[test]
fn the_stack_traces_of_a_queue_are_bounded_and_the_errors_stay() {
    let mut bed = bed(400);
    let (leases, stack) = (bed.take(400), shorten_stack(&"é".repeat(10_000)));
    for lease in &leases {
        bed.queue
            .note_failure(lease.token, "no", Some(&stack), bed.wall);
    }
    let rejections = Vec::from_iter(leases.iter().map(|it| (it.token, reject("no"))));
    let (_, changes) = bed.queue.acknowledge(&rejections, bed.now, bed.wall);
    bed.write(changes);
    let count = |has: &dyn Fn(&Lease) -> bool| leases.iter().filter(|it| has(it)).count();
    assert_eq!(count(&|it| bed.job_status(it).last_error.is_some()), 400);
    assert_eq!(
        count(&|it| bed.queue.stack_of(it.token, "no").is_some()),
        256
    );
    assert_eq!(
        count(&|it| bed.shadow.stack_of_letter(it.token).is_some()),
        126
    );
    let changes = bed
        .queue
        .buried(&Vec::from_iter(leases.iter().map(|it| it.token)), bed.now);
    bed.write(changes);
    assert!(
        bed.queue
            .share(Slot::default())
            .unwrap()
            .history
            .stacks
            .is_empty()
    );
}

#[test]
fn rejections_wait_until_their_stack_traces_have_room_or_they_can_wait_no_longer() {
    let mut bed = bed(400);
    let rejections = Vec::from_iter(bed.take(400).iter().map(|it| crate::queue::Rejection {
        token: it.token,
        reason: "no".into(),
        stack: "x".repeat(8192),
    }));
    let reject = |bed: &mut Bed, from: usize, waited_ms: u64| {
        let (results, changes) =
            (bed.queue).reject(&rejections[from..], waited_ms, bed.now, bed.wall);
        bed.write(changes);
        assert!(results.iter().all(Result::is_ok));
        let applied = rejections[from..][..results.len()].iter();
        let traced = applied.filter(|it| bed.shadow.stack_of_letter(it.token).is_some());
        (results.len(), traced.count())
    };
    assert_eq!(reject(&mut bed, 0, 0), (126, 126));
    assert_eq!(reject(&mut bed, 126, 5_000), (0, 0));
    let copied = Vec::from_iter(rejections[..126].iter().map(|it| it.token));
    let changes = bed.queue.buried(&copied, bed.now);
    bed.write(changes);
    assert_eq!(reject(&mut bed, 126, 5_000), (126, 126));
    bed.queue.note_copy(Some("the topic is full".into()));
    assert_eq!(reject(&mut bed, 252, 5_000), (148, 0));
}

#[test]
fn a_search_passes_a_billion_waiting_jobs_in_one_step() {
    let mut bed = bed(5);
    let leases = bed.take(5);
    bed.complete(&leases[0]);
    bed.say(leases[1].token, reject("no")).unwrap();
    bed.cancel_job(&leases[2]);
    bed.say(leases[3].token, release(None)).unwrap();
    let end = Position {
        offset: Offset(1_000_000_000),
        ..at(&leases[0])
    };
    for (lease, phase) in leases.iter().zip([
        Phase::Done,
        Phase::Dead,
        Phase::Cancelled,
        Phase::Retrying,
        Phase::Running,
    ]) {
        let (jobs, before) = (
            vec![(lease.offset, bed.job_status(lease).status)],
            Offset::ZERO,
        );
        assert_eq!(
            bed.queue.find_jobs(end, &[phase], 10, bed.now, bed.wall),
            FoundJobs {
                jobs,
                before,
                known_from: Offset::ZERO
            }
        );
    }
}

#[test]
fn the_history_keeps_the_job_that_has_ended_last_whatever_its_offset_is() {
    shrink([("queue_ends", 20)]);
    let mut bed = bed(4);
    let leases = bed.take(4);
    for lease in leases.iter().rev() {
        bed.run_for(1);
        bed.say(lease.token, reject("no")).unwrap();
    }
    let has_end = |it: usize| bed.job_status(&leases[it]).times.ended.is_some();
    assert_eq!([0, 1, 2, 3].map(has_end), [true, true, false, false]);
}

#[test]
fn a_due_retry_keeps_its_age_through_a_failover() {
    let mut bed = bed(1);
    let lease = bed.take(1)[0];
    bed.say(lease.token, release(None)).unwrap();
    bed.run_for(20_000);
    for _ in 0..2 {
        let due = bed.queue.due_messages(&BTreeMap::new(), bed.now, bed.wall);
        assert_eq!(
            (due.oldest_retry_ms, due.demand.has_worker),
            (Some(19_000), false)
        );
        bed.fail_over();
    }
}

#[test]
fn busy_workers_may_double_within_half_a_minute_of_their_rate() {
    let rate = KeyRate {
        deliveries: NonZeroU32::MIN,
        period_ms: 1_000,
    };
    assert_eq!([0, 20, 100].map(|busy| rate.headroom(busy)), [1, 20, 30]);
}

impl Bed {
    /// Fails the next job, which is due again at once.
    fn fail_with_stack(&mut self) -> Lease {
        let lease = self.take(1)[0];
        self.queue
            .note_failure(lease.token, "first", Some("stack"), self.wall);
        self.say(lease.token, release(Some(0))).unwrap();
        lease
    }

    /// A job's attempt, its error, and whether that has a stack trace.
    fn failure(&self, lease: &Lease) -> (u32, Option<String>, bool) {
        let job = self.job_status(lease);
        (job.token.attempt(), job.last_error, job.has_stack)
    }
}

#[test]
fn a_failure_without_a_reason_does_not_show_an_earlier_error() {
    for verdict in [release(None), release(Some(5)), reject("")] {
        let mut bed = bed(1);
        bed.fail_with_stack();
        let second = bed.take(1)[0];
        assert_eq!(bed.failure(&second), (2, Some("first".into()), true));
        bed.say(second.token, verdict).unwrap();
        assert_eq!(bed.failure(&second), (2, None, false));
    }
}

#[test]
fn a_cancelled_job_keeps_its_attempt_and_its_latest_error() {
    let mut waiting = bed(1);
    let first = waiting.fail_with_stack();
    waiting.cancel_job(&first);
    assert_eq!(waiting.failure(&first), (1, Some("first".into()), true));
    assert_eq!(waiting.queue.stack_of(first.token, "first"), Some("stack"));

    let mut running = bed(1);
    running.fail_with_stack();
    let second = running.take(1)[0];
    running.cancel_job(&second);
    assert_eq!(running.say(second.token, release(None)), Err(LockLost));
    assert_eq!(running.failure(&second), (2, Some("first".into()), true));

    let mut lapsed = bed(1);
    lapsed.fail_with_stack();
    let second = lapsed.take(1)[0];
    lapsed.run_for(100_000);
    lapsed.cancel_job(&second);
    assert_eq!(
        lapsed.failure(&second),
        (2, Some(Lapse::Lock.error().into()), false)
    );
}

#[test]
fn a_dying_job_keeps_its_expired_lock_for_its_letter_although_its_times_are_forgotten() {
    shrink([("queue_ends", 20)]);
    let mut bed = bed(4);
    let mut leases = Vec::new();
    for _ in 0..3 {
        leases = bed.take(4);
        bed.run_for(100_000);
    }
    bed.fail_over();
    let (job, error) = (bed.job_status(&leases[0]), Some(Lapse::Lock.error()));
    assert_eq!(
        (
            job.times.ended,
            job.last_error.as_deref(),
            bed.queue.lapse_of_letter(job.token)
        ),
        (None, error, error)
    );
}

#[test]
fn one_partition_may_have_all_the_retries_that_a_queue_remembers() {
    shrink([("queue_ends", 100)]);
    let mut bed = bed(12);
    let leases = bed.take(12);
    let changes = bed.queue.follow(&shapes(TOPIC, 5), &[], bed.now);
    bed.write(changes);
    for (lease, time) in leases.iter().zip(0..) {
        bed.say(lease.token, reject("no")).unwrap();
        let retry = RetriedAs {
            original: NOON,
            copy: (P0, Offset(100), Timestamp(time)),
        };
        let changes = bed.queue.note_retry(at(lease), retry, bed.now);
        bed.write(changes);
    }
    bed.fail_over();
    let linked = leases
        .iter()
        .filter(|it| bed.job_status(it).retried_as.is_some());
    assert_eq!(
        Vec::from_iter(linked.map(|it| it.offset.0)),
        Vec::from_iter(2..12)
    );
}
