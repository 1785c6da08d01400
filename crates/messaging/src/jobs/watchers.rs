//! Tells the callers on this node when the jobs that they wait for end (PROTOCOL Q35).
//!
//! Each queue has one task. It passes on the results that the coordinator announces, and polls the states of all awaited
//! jobs, which notices every other ending and every announcement that was missed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep, timeout};

use super::requests::{JobStatuses, ReadJobs};
use super::state::is_final;
use crate::GroupError;
use crate::budget::{Budget, Holder, Share};
use crate::coordinators::Coordinators;
use crate::read::Reader;
use pilgrimage_core::tuning::threshold;
use pilgrimage_core::types::{Code, GroupName, Offset, Partition, TopicId, TopicName};
use pilgrimage_engine::queue::{JobStatus, Outcome, Phase, Position, Status, Token};
use pilgrimage_node::coordinator::AnnouncedResult;
use pilgrimage_node::node::Node;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How often it is checked whether the records of waiting jobs were deleted.
const TRIM_INTERVAL: Duration = Duration::from_secs(1);
/// The jobs of one request, so that the coordinator serves others in between.
pub(super) const JOBS_PER_REQUEST: usize = 1_000;
/// A poll is followed by this pause for each of its jobs, which bounds its share of the CPU.
const PAUSE_PER_JOB: Duration = Duration::from_micros(10);
/// A queue's task outlasts its last caller, because the next one would have to connect to the coordinator again.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// The updates that a watcher has not taken yet. A later poll repeats what does not fit.
const UNREAD_UPDATES: usize = 1024;

/// The results that are kept for submissions in progress, and the largest value among them.
const EARLY_RESULTS: usize = 512;
const EARLY_VALUE_BYTES: usize = 256;

/// What a coordinator has said of a job.
#[derive(Clone)]
pub(super) struct PolledStatus {
    /// None if the queue does not consume the job's topic.
    pub(super) status: Option<JobStatus>,
    pub(super) dead_letter: Option<TopicName>,
    pub(super) has_uncopied_results: bool,
}

impl PolledStatus {
    /// Corrects it for another queue's copy, which the coordinator recognises only when it reads the record.
    pub(super) fn exclude(&mut self) {
        if let Some(job) = &mut self.status
            && matches!(
                job.status,
                Status::Undelivered(_) | Status::Ended(Outcome::Cancelled | Outcome::Skipped)
            )
        {
            job.status = Status::Ended(Outcome::Excluded);
        }
    }
}

pub(super) enum JobUpdate {
    /// The job is done. With the memory of its result.
    Announced(
        AnnouncedResult,
        #[expect(dead_code, reason = "it is only held")] Share,
    ),
    /// The job has ended, has begun or failed an attempt, or has entered or left its queue. None if there is no such queue.
    Polled(Option<PolledStatus>),
    /// The job's record was deleted while no queue of that name consumed it.
    Deleted,
}

/// An update of the job with this index among those of a watcher.
pub(super) type Notification = Box<(u32, Position, JobUpdate)>;

struct Subscriber {
    sender: mpsc::Sender<Notification>,
    /// For the results that it has not taken yet.
    budget: Budget,
    /// If it follows the attempts of one job, the latest that it knows.
    attempt: Option<Option<(Token, Option<Phase>)>>,
}

/// An offset, the number of its subscriber, and its index there.
type Awaited = (Offset, u32, u32);

/// The callers of one queue.
struct QueueWatch {
    /// With whether the queue lacked the job when it was last polled.
    jobs: BTreeMap<(TopicId, Partition), BTreeMap<Awaited, bool>>,
    /// Where the logs of those jobs began a moment ago.
    starts: BTreeMap<(TopicId, Partition), Offset>,
    subscribers: BTreeMap<u32, Subscriber>,
    next_subscriber: u32,
    /// The subscribers that have no job yet. A job can end before its write has returned its position.
    expectant: BTreeSet<u32>,
    /// The latest results that nobody awaited while there were such subscribers, each with `next_subscriber` at that time.
    early: VecDeque<(u32, AnnouncedResult)>,
    needed_at: Instant,
}

pub(crate) struct Watchers {
    node: Arc<Node>,
    coordinators: Arc<Coordinators>,
    reader: Arc<Reader>,
    queues: Mutex<BTreeMap<GroupName, QueueWatch>>,
}

/// One caller's subscription to some jobs of a queue.
pub(super) struct Watcher {
    watchers: Arc<Watchers>,
    queue: GroupName,
    number: u32,
    pub(super) updates: mpsc::Receiver<Notification>,
}

impl Watcher {
    /// Watches jobs, each under its index, until they have ended.
    pub(super) fn add(&self, jobs: impl IntoIterator<Item = (u32, Position)>) {
        if let Some(watch) = self.watchers.queues().get_mut(&self.queue) {
            for (index, at) in jobs {
                let awaited = watch.jobs.entry((at.topic, at.partition)).or_default();
                awaited.insert((at.offset, self.number, index), false);
            }
            watch.catch_up(self.number);
        }
    }
}

impl Drop for Watcher {
    /// The next poll removes its jobs.
    fn drop(&mut self) {
        if let Some(watch) = self.watchers.queues().get_mut(&self.queue) {
            watch.subscribers.remove(&self.number);
            watch.catch_up(self.number);
            watch.needed_at = Instant::now();
        }
    }
}

impl QueueWatch {
    /// Calls `tell` for each subscriber of a job. It returns whether that one is done with the job.
    fn visit(
        &mut self,
        at: Position,
        mut tell: impl FnMut(&mut Subscriber, u32, &mut bool) -> bool,
    ) {
        let Some(jobs) = self.jobs.get_mut(&(at.topic, at.partition)) else {
            return;
        };
        let all = (at.offset, 0, 0)..=(at.offset, u32::MAX, u32::MAX);
        let told = jobs.extract_if(all, |(_, number, index), is_missing| {
            (self.subscribers.get_mut(number)).is_none_or(|it| tell(it, *index, is_missing))
        });
        told.for_each(drop);
    }

    fn on_announced(&mut self, mut result: AnnouncedResult) {
        if !self.announce(&result) && !self.expectant.is_empty() {
            if self.early.len() == EARLY_RESULTS {
                self.early.pop_front();
            }
            result.value.take_if(|it| EARLY_VALUE_BYTES < it.len());
            self.early.push_back((self.next_subscriber, result));
        }
    }

    /// Gives a subscriber that has got its jobs the results that have come since it subscribed.
    fn catch_up(&mut self, number: u32) {
        if !self.expectant.remove(&number) {
            return;
        }
        let early = std::mem::take(&mut self.early);
        for (_, result) in early.iter().rev().take_while(|it| number < it.0) {
            self.announce(result);
        }
        if !self.expectant.is_empty() {
            self.early = early;
        }
    }

    /// Returns whether anybody awaits the job.
    fn announce(&mut self, result: &AnnouncedResult) -> bool {
        let mut is_awaited = false;
        self.visit(result.at, |subscriber, index, _| {
            is_awaited = true;
            let mut result = result.clone();
            let share = subscriber
                .budget
                .try_take(result.value.as_deref().map_or(0, str::len));
            // Without memory, the caller reads the value from its topic.
            result.value.take_if(|_| share.is_err());
            let (at, update) = (
                result.at,
                JobUpdate::Announced(result, share.unwrap_or_default()),
            );
            subscriber
                .sender
                .try_send(Box::new((index, at, update)))
                .is_ok()
        });
        is_awaited
    }

    fn on_polled(&mut self, at: Position, mut reading: Option<PolledStatus>) {
        let is_deleted = self
            .starts
            .get(&(at.topic, at.partition))
            .is_some_and(|start| at.offset < *start);
        // The queue itself finds that out only at its next acquire.
        if let Some(job) = reading.as_mut().and_then(|it| it.status.as_mut())
            && is_deleted
            && matches!(job.status, Status::Undelivered(_) | Status::Retrying(..))
        {
            job.status = Status::Ended(Outcome::Expired);
        }
        let status = reading.as_ref().and_then(|it| it.status.as_ref());
        let is_gone = is_deleted && status.is_none();
        let (has_ended, attempt) = (
            is_gone || status.is_some_and(|it| is_final(it.status)),
            status.map(|it| (it.token, it.status.phase())),
        );
        self.visit(at, |subscriber, index, was_missing| {
            let is_update = has_ended
                || *was_missing != status.is_none()
                || subscriber.attempt.is_some_and(|known| known != attempt);
            let notification = || {
                Box::new(match is_gone {
                    true => (index, at, JobUpdate::Deleted),
                    false => (index, at, JobUpdate::Polled(reading.clone())),
                })
            };
            if !is_update || subscriber.sender.try_send(notification()).is_err() {
                return false;
            }
            *was_missing = status.is_none();
            subscriber.attempt = subscriber.attempt.map(|_| attempt);
            has_ended
        });
    }

    /// The jobs that somebody still waits for.
    fn awaited(&mut self) -> Vec<Position> {
        let mut positions = Vec::new();
        self.jobs.retain(|&(topic, partition), jobs| {
            jobs.retain(|(_, number, _), _| self.subscribers.contains_key(number));
            positions.extend(jobs.keys().map(|&(offset, ..)| Position {
                topic,
                partition,
                offset,
            }));
            !jobs.is_empty()
        });
        positions.dedup();
        positions
    }
}

impl Watchers {
    pub(crate) fn new(
        node: &Arc<Node>,
        coordinators: &Arc<Coordinators>,
        reader: &Arc<Reader>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            coordinators: coordinators.clone(),
            reader: reader.clone(),
            queues: Mutex::default(),
        })
    }

    fn queues(&self) -> MutexGuard<'_, BTreeMap<GroupName, QueueWatch>> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Subscribes to a queue. A watcher of one job may also follow its attempts.
    pub(super) fn watch(
        self: &Arc<Self>,
        queue: &GroupName,
        budget: Budget,
        follows_attempts: bool,
    ) -> Watcher {
        let mut queues = self.queues();
        let watch = queues.entry(queue.clone()).or_insert_with(|| {
            let (tasks, running) = (self.node.tasks(), self.clone().run(queue.clone()));
            let (stop, holder) = (tasks.stopping(), Holder::default().task("job polls"));
            tasks.spawn_for_request("job-polls", async move {
                stop.run_until_cancelled(holder.scope(running)).await;
            });
            QueueWatch {
                jobs: BTreeMap::new(),
                starts: BTreeMap::new(),
                subscribers: BTreeMap::new(),
                next_subscriber: 0,
                expectant: BTreeSet::new(),
                early: VecDeque::new(),
                needed_at: Instant::now(),
            }
        });
        let (sender, updates) = mpsc::channel(if follows_attempts { 2 } else { UNREAD_UPDATES });
        let number = watch.next_subscriber;
        watch.next_subscriber = number.wrapping_add(1);
        let subscriber = Subscriber {
            sender,
            budget,
            attempt: follows_attempts.then_some(None),
        };
        watch.subscribers.insert(number, subscriber);
        watch.expectant.insert(number);
        Watcher {
            watchers: self.clone(),
            queue: queue.clone(),
            number,
            updates,
        }
    }

    /// Reads the states of jobs from their coordinator. Without a queue, those that it had not finished are none.
    pub(super) async fn read(
        &self,
        queue: &GroupName,
        jobs: Vec<Position>,
    ) -> Result<Vec<Option<PolledStatus>>, GroupError> {
        let count = jobs.len();
        match self
            .coordinators
            .request(queue, ReadJobs(queue.clone(), jobs))
            .await
        {
            Ok(JobStatuses {
                statuses,
                dead_letter,
                has_uncopied_results,
                is_deleted,
            }) => Ok(Vec::from_iter(statuses.into_iter().map(|status| {
                (status.is_some() || !is_deleted).then(|| PolledStatus {
                    status,
                    dead_letter: dead_letter.clone(),
                    has_uncopied_results,
                })
            }))),
            Err(error) if error.code() == Code::GroupNotFound => Ok(vec![None; count]),
            Err(error) => Err(error),
        }
    }

    async fn run(self: Arc<Self>, queue: GroupName) {
        let is_due = Notify::new();
        tokio::select! {
            biased;
            () = self.relay(&queue, &is_due) => {}
            () = self.poll(&queue, &is_due) => {}
            () = self.follow_starts(&queue) => {}
        }
    }

    /// Notes where the awaited logs begin. It runs beside the polls, which a slow leader must not delay, and never returns.
    async fn follow_starts(&self, queue: &GroupName) {
        let mut starts = BTreeMap::new();
        loop {
            // A start counts only after this pause, in which a worker that had read a job has also locked it.
            sleep(TRIM_INTERVAL).await;
            let logs = self.queues().get_mut(queue).map(|watch| {
                watch.starts = std::mem::take(&mut starts);
                Vec::from_iter(watch.jobs.keys().copied())
            });
            for (topic, partition) in logs.unwrap_or_default() {
                let Some(name) = self
                    .node
                    .view()
                    .topic_by_id(topic)
                    .map(|it| it.name.clone())
                else {
                    // A deleted topic has lost all its records.
                    starts.insert((topic, partition), Offset(u64::MAX));
                    continue;
                };
                if let Ok(Ok((start, _))) =
                    timeout(TRIM_INTERVAL, self.reader.bounds(&name, partition)).await
                {
                    starts.insert((topic, partition), start);
                }
            }
        }
    }

    /// Passes announcements on, and asks for a poll when some may be missing. It never returns.
    async fn relay(&self, queue: &GroupName, poll: &Notify) {
        let mut after = None;
        loop {
            let announced = self.coordinators.announcements(queue, after).await;
            after = announced.as_ref().map(|it| it.end);
            match announced.map(|it| it.results) {
                Some(Some(results)) => {
                    if let Some(watch) = self.queues().get_mut(queue) {
                        results.into_iter().for_each(|it| watch.on_announced(it));
                    }
                }
                Some(None) => poll.notify_one(),
                None => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Returns once the queue has had no callers for a while, and has left the table.
    async fn poll(&self, queue: &GroupName, is_due: &Notify) {
        loop {
            let _ = timeout(POLL_INTERVAL, is_due.notified()).await;
            let Some(jobs) = self.awaited(queue) else {
                return;
            };
            for some in jobs.chunks(threshold("polled_jobs", 1, JOBS_PER_REQUEST)) {
                // The callers go on waiting through a failover.
                let Ok(readings) = self.read(queue, some.to_vec()).await else {
                    break;
                };
                if let Some(watch) = self.queues().get_mut(queue) {
                    (some.iter().zip(readings)).for_each(|(at, it)| watch.on_polled(*at, it));
                }
            }
            let pause = PAUSE_PER_JOB * jobs.len() as u32;
            drop(jobs);
            // A timer takes a millisecond at least.
            if Duration::from_millis(1) <= pause {
                sleep(pause).await;
            }
        }
    }

    fn awaited(&self, queue: &GroupName) -> Option<Vec<Position>> {
        let mut queues = self.queues();
        let watch = queues.get_mut(queue)?;
        if watch.subscribers.is_empty() && IDLE_TIMEOUT <= watch.needed_at.elapsed() {
            queues.remove(queue);
            return None;
        }
        Some(watch.awaited())
    }
}
