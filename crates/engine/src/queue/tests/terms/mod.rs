//! Unique jobs, expiry and children, one promise at a time.

mod sim;

use super::*;

/// A job to submit. Its times are in milliseconds from then.
#[derive(Debug, Clone, Copy, Default)]
struct Job {
    name: Option<u64>,
    key: Option<u64>,
    delay: Option<i64>,
    max_delay: Option<i64>,
    expires: Option<i64>,
    children: Option<u32>,
}

fn named(name: u64) -> Job {
    Job {
        name: Some(name),
        ..Job::default()
    }
}

fn position(partition: usize, offset: u64) -> Position {
    Position {
        topic: TOPIC,
        partition: Partition(partition as u32),
        offset: Offset(offset),
    }
}

impl Bed {
    fn with_terms(settings: Settings, partitions: u32, fairness: Fairness) -> Self {
        let mut bed = Self::new(settings, partitions);
        bed.queue = bed.queue.with_outcomes();
        bed.queue.set_fairness(fairness);
        bed.queue.allow_terms(|| [7; 16]);
        bed.shadow = bed.queue.clone();
        bed
    }

    /// Appends a job, a millisecond after the last one.
    fn submit_to(&mut self, partition: usize, job: Job) -> u64 {
        self.pass(1);
        let after = |span: Option<i64>| span.map(|it| Timestamp(self.wall.0 + it));
        let terms = Terms {
            submitted_at: self.wall,
            name: job.name.map(|it| [it, 0]),
            deadline: after(job.max_delay),
            expires_at: after(job.expires.map(|it| it + job.delay.unwrap_or(0))),
            children: job.children,
            is_copy: false,
        };
        let offset = self.logs[partition].append(job.key, after(job.delay));
        if terms.name.is_some() || terms.expires_at.is_some() || terms.children.is_some() {
            self.logs[partition].terms.insert(offset, terms);
        }
        offset
    }

    fn submit(&mut self, job: Job) -> u64 {
        self.submit_to(0, job)
    }

    /// Tells the queue where its logs end, as every consumer of unique jobs does.
    fn report_ends(&mut self) {
        for (partition, log) in (0..).zip(&self.logs) {
            (self.queue).grown(TOPIC, Partition(partition), Offset(log.end));
        }
    }

    fn next_job(&mut self) -> Option<Lease> {
        self.report_ends();
        self.take(1).pop()
    }

    /// Accepts all jobs that are due, one at a time, and returns their offsets.
    fn work(&mut self) -> Vec<u64> {
        let mut offsets = Vec::new();
        while let Some(lease) = self.next_job() {
            self.say(lease.token, Action::Accept).unwrap();
            offsets.push(lease.offset.0);
        }
        offsets
    }

    /// Scans as a node does without a consumer.
    fn scan(&mut self) {
        self.queue.advance(self.now, self.wall);
        while let Some(reservation) = self.queue.reserve_scans(false, self.now) {
            let reads = reservation.reads.iter();
            let found = reads.map(|it| Some(self.logs[it.partition.0 as usize].read(it)));
            self.acquire(&(reservation.clone(), found.collect()));
            if !self.queue.is_scanning() {
                break;
            }
        }
    }

    fn cancel_scanned(&mut self, at: Position) -> Cancellation {
        self.scan();
        let terms = self.logs[at.partition.0 as usize].terms.get(&at.offset.0);
        if self.queue.must_scan_for(terms.and_then(|it| it.name)) {
            self.scan();
        }
        let (outcome, changes) = self.queue.cancel_job(at, self.now).unwrap();
        self.write(changes);
        outcome
    }

    fn job_at(&self, at: Position) -> JobStatus {
        self.queue.job_status(at, self.now, self.wall).unwrap()
    }
}

/// A plain and a fair queue.
fn beds() -> [Bed; 2] {
    [false, true].map(|fair| {
        let fairness = Fairness {
            fair,
            ..Fairness::default()
        };
        Bed::with_terms(settings(), 1, fairness)
    })
}

#[test]
fn a_name_runs_once_with_its_newest_value_in_its_oldest_place_also_after_a_failover() {
    for mut bed in beds() {
        for job in [named(1), named(2), Job::default(), named(1), named(2)] {
            bed.submit(job);
        }
        bed.submit(named(1));
        bed.scan();
        let waiting = bed.queue.describe(bed.now, bed.wall)[0].counts;
        assert_eq!(waiting.unseen + waiting.waiting, 3);
        let first = bed.job_at(position(0, 0));
        assert_eq!(first.status, Status::Ended(Outcome::Replaced));
        assert_eq!(first.successor.unwrap().0, position(0, 5));
        bed.fail_over();
        assert_eq!(bed.work(), [5, 4, 2]);
    }
}

#[test]
fn submits_during_a_run_cause_one_more_run_after_it() {
    for mut bed in beds() {
        bed.submit(named(1));
        let running = bed.next_job().unwrap();
        for _ in 0..3 {
            bed.submit(named(1));
            assert_eq!(bed.next_job(), None);
        }
        bed.fail_over();
        assert_eq!(bed.next_job(), None);
        bed.say(running.token, Action::Accept).unwrap();
        assert!(bed.queue.has_messages(bed.now, bed.wall));
        assert_eq!(bed.work(), [3]);
    }
}

#[test]
fn a_fair_queue_runs_no_older_value_while_another_consumer_reads_the_newest() {
    let [_, mut bed] = beds();
    bed.submit(named(1));
    bed.report_ends();
    let ahead = bed.reserve(0).unwrap();
    bed.acquire(&ahead);
    bed.scan();
    let newest = bed.submit(named(1));
    bed.report_ends();
    let _slow_read = bed.reserve(0).unwrap();
    // One slice of reading ahead ends. The next begins by forgetting where the logs end.
    bed.pass(5_000);
    assert!(bed.reserve(0).is_none());
    bed.pass(5_000);
    assert_eq!(bed.work(), [newest]);
}

#[test]
fn a_name_that_is_submitted_before_every_read_still_runs() {
    for mut bed in beds() {
        let mut has_run = false;
        for _ in 0..6 {
            bed.submit(named(1));
            bed.report_ends();
            let reserved = bed.reserve(1).unwrap();
            has_run |= !bed.acquire(&reserved).is_empty();
        }
        assert!(has_run);
    }
}

#[test]
fn a_delay_moves_the_due_time_up_to_the_deadline_of_the_first_submit() {
    for mut bed in beds() {
        let debounced = Job {
            delay: Some(10_000),
            max_delay: Some(30_000),
            ..named(1)
        };
        for _ in 0..4 {
            bed.submit(debounced);
            bed.pass(7_000);
            bed.fail_over();
            assert_eq!(bed.next_job(), None);
        }
        let last = bed.submit(debounced);
        bed.pass(2_000);
        assert_eq!(bed.work(), [last]);
    }
}

#[test]
fn cancelling_the_waiting_job_runs_no_older_value() {
    for mut bed in beds() {
        let [first, _, last] = [0; 3].map(|_| bed.submit(named(1)));
        assert_eq!(
            bed.cancel_scanned(position(0, first)),
            Cancellation::Finished
        );
        assert_eq!(
            bed.cancel_scanned(position(0, last)),
            Cancellation::Cancelled
        );
        let told = bed.queue.take_replacements().pop().unwrap();
        assert_eq!(told.replaced.0, position(0, first));
        assert_eq!(told.successor.0, position(0, last));
        bed.fail_over();
        assert!(bed.work().is_empty());
    }
}

#[test]
fn a_deleted_anchor_leads_to_the_job_that_runs() {
    for mut bed in beds() {
        let [first, last] = [0; 2].map(|_| bed.submit(named(1)));
        bed.scan();
        bed.logs[0].trim(last);
        assert_eq!(bed.work(), [last]);
        let told = bed.queue.take_replacements();
        let told = Vec::from_iter(told.iter().map(|it| (it.replaced.0, it.successor.0)));
        assert_eq!(told, [(position(0, first), position(0, last))]);
    }
}

#[test]
fn only_the_first_attempt_can_be_too_late_and_that_is_no_loss() {
    for (mut bed, scans) in beds().into_iter().zip([true, false]) {
        let expiring = Job {
            expires: Some(500),
            ..Job::default()
        };
        let [retried, late] = [0; 2].map(|_| bed.submit(expiring));
        let lease = bed.next_job().unwrap();
        bed.say(lease.token, release(Some(1_000))).unwrap();
        bed.pass(1_000);
        if !scans {
            assert_eq!(bed.work(), [retried]);
        }
        bed.scan();
        let status = bed.job_at(position(0, late)).status;
        assert_eq!(status, Status::Ended(Outcome::Expired));
        assert_eq!(bed.queue.exits().expired, 1);
        assert_eq!(bed.counts().get("expired"), None);
    }
}

fn spawn(bed: &mut Bed, count: u32) -> Children {
    (0..count).for_each(|_| _ = bed.submit(Job::default()));
    let join = Job {
        children: Some(count),
        ..Job::default()
    };
    let before = position(0, bed.submit(join));
    Children { before, count }
}

#[test]
fn a_join_waits_without_a_place_until_its_children_have_ended_in_any_way() {
    let fairness = Fairness {
        concurrency: 1.try_into().ok(),
        ..Fairness::default()
    };
    let mut bed = Bed::with_terms(settings(), 1, fairness);
    let children = spawn(&mut bed, 3);
    for action in [release(Some(5_000)), reject("bad"), Action::Accept] {
        let lease = bed.next_job().unwrap();
        bed.say(lease.token, action).unwrap();
    }
    let other = bed.submit(Job::default());
    assert_eq!(bed.work(), [other]);
    assert_eq!(bed.queue.ended_children(children), 2);
    bed.fail_over();
    assert_eq!(bed.queue.results_needed_since(), Some(Timestamp(0)));
    bed.scan();
    assert_eq!(
        bed.queue.results_needed_since(),
        Some(Timestamp(NOON.0 + 4))
    );
    bed.pass(5_000);
    assert_eq!(bed.work(), [0, 3]);
    assert_eq!(bed.queue.results_needed_since(), None);
}

#[test]
fn cancelling_a_join_cancels_its_children_and_no_other_job() {
    for mut bed in beds() {
        let earlier = bed.submit(Job {
            delay: Some(1_000),
            ..Job::default()
        });
        let children = spawn(&mut bed, 3);
        let running = bed.next_job().unwrap();
        assert_eq!(bed.cancel_scanned(children.before), Cancellation::Cancelled);
        assert_eq!(bed.queue.ended_children(children), 3);
        assert_eq!(bed.say(running.token, Action::Accept), Err(LockLost));
        bed.pass(1_000);
        assert_eq!(bed.work(), [earlier]);
    }
}
