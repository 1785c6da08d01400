//! Follows many jobs of a queue for one request, and returns each once it has ended.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::locate::{Located, Origin};
use super::watchers::{JOBS_PER_REQUEST, JobUpdate, Watcher};
use super::{FollowedJob, JobError, JobLabels, Jobs};
use crate::budget::Share;
use crate::queues::results::records::results_topic;
use crate::{Authenticated, GroupError};
use pilgrimage_api::v1::{Job, JobId};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, Offset, Partition, TopicName};
use pilgrimage_engine::queue::Position;

/// What an awaited job takes here and in the table of watchers, besides its key.
const JOB_BYTES: usize = 192;

/// A job that has ended, or why it cannot be followed.
pub type Ending = Result<Job, (JobId, Arc<JobError>)>;

/// Says by a queue's dead-notification topic whether the caller may see why jobs have failed.
pub type SeesErrors<'a> = &'a (dyn Fn(Option<&TopicName>) -> bool + Sync);

/// What the description of a job needs reads for.
enum Task {
    Update(Position, Box<JobUpdate>),
    /// Its record is gone, so only its result can tell.
    Gone,
    Failed(Arc<JobError>),
}

/// The endings of the jobs of one request.
pub struct JobEndings {
    jobs: Arc<Jobs>,
    queue: GroupName,
    results: TopicName,
    /// Each job with its labels, until it is returned.
    awaited: Vec<Option<(JobId, JobLabels)>>,
    /// For the jobs that have a successor in their place, the id that was asked for and the successor's position.
    asked: BTreeMap<u32, (JobId, Position)>,
    user: Option<Arc<Authenticated>>,
    left: usize,
    /// The indexes of the jobs whose records and states are not read yet.
    unread: VecDeque<u32>,
    tasks: VecDeque<(u32, Task)>,
    watcher: Watcher,
    shares: Vec<Share>,
}

impl Jobs {
    /// Begins to listen to a queue, for so many jobs. A result that is stored after this call is not missed.
    pub fn endings(
        self: &Arc<Self>,
        queue: &GroupName,
        count: usize,
        user: Option<Arc<Authenticated>>,
    ) -> Result<JobEndings, JobError> {
        Ok(JobEndings {
            jobs: self.clone(),
            queue: queue.clone(),
            results: results_topic(queue).map_err(GroupError::from)?,
            awaited: Vec::with_capacity(count),
            asked: BTreeMap::new(),
            user,
            left: 0,
            unread: VecDeque::new(),
            tasks: VecDeque::new(),
            shares: vec![self.waits.take(count * JOB_BYTES)?],
            watcher: self.watchers.watch(queue, self.waits.for_results(), false),
        })
    }
}

impl JobEndings {
    fn push(&mut self, id: JobId, labels: JobLabels) -> u32 {
        self.awaited.push(Some((id, labels)));
        self.left += 1;
        self.awaited.len() as u32 - 1
    }

    /// Adds a job that may have ended long ago, or may not exist.
    pub fn add_earlier(&mut self, id: JobId) {
        let index = self.push(id, JobLabels::default());
        self.unread.push_back(index);
    }

    /// Adds jobs that were just appended with these labels, which saves reading them.
    pub fn add_new(&mut self, new: Vec<(JobId, JobLabels)>) {
        let topic = new
            .first()
            .and_then(|it| self.jobs.node.find_topic(&it.0.topic));
        let bytes = new.iter().map(|it| it.1.bytes()).sum();
        let Some(topic) = topic.filter(|_| self.charge(bytes).is_ok()) else {
            return new.into_iter().for_each(|(id, _)| self.add_earlier(id));
        };
        let positions = new.into_iter().map(|(id, labels)| {
            let at = Position {
                topic: topic.entry.id,
                partition: Partition(id.partition),
                offset: Offset(id.offset),
            };
            (self.push(id, labels), at)
        });
        let positions = Vec::from_iter(positions);
        self.watcher.add(positions);
    }

    fn charge(&mut self, label_bytes: usize) -> Result<(), JobError> {
        if label_bytes != 0 {
            let held = self.jobs.waits.take(label_bytes)?;
            self.shares.push(held);
        }
        Ok(())
    }

    /// Whether all jobs were returned.
    pub fn is_over(&self) -> bool {
        self.left == 0
    }

    /// Whether [`step`](Self::step) has something to do.
    pub fn has_work(&self) -> bool {
        !self.tasks.is_empty() || !self.unread.is_empty()
    }

    /// Waits for an update, and returns its ending if that needs no read. Safe to cancel.
    pub async fn wait(&mut self) -> Option<Ending> {
        let notification = self.watcher.updates.recv().await?;
        self.on_update(notification.0, notification.1, notification.2)
    }

    /// The next ending that has arrived, and needs no read.
    pub fn next_announced(&mut self) -> Option<Ending> {
        while let Ok(notification) = self.watcher.updates.try_recv() {
            if let Some(ending) = self.on_update(notification.0, notification.1, notification.2) {
                return Some(ending);
            }
        }
        None
    }

    fn on_update(&mut self, index: u32, at: Position, update: JobUpdate) -> Option<Ending> {
        if !matches!(&update, JobUpdate::Announced(it, _) if it.value.is_some() && !it.has_progress)
        {
            self.tasks
                .push_back((index, Task::Update(at, Box::new(update))));
            return None;
        }
        let mut job = self.followed(index, Some(at))?;
        job.on_update(update);
        self.finish(index, Ok(job.as_asked(job.summary())))
    }

    /// None if it was returned already, or a successor has taken its place.
    fn followed(&self, index: u32, at: Option<Position>) -> Option<FollowedJob> {
        let (id, labels) = self.awaited.get(index as usize)?.clone()?;
        let names = (self.queue.clone(), self.results.clone());
        let origin = Origin {
            labels,
            ..Origin::default()
        };
        let asked = self.asked.get(&index);
        if asked.zip(at).is_some_and(|(asked, at)| asked.1 != at) {
            return None;
        }
        let mut job = FollowedJob::new(&self.jobs, names, id, at, origin);
        (job.asked, job.user) = (asked.map(|it| it.0.clone()), self.user.clone());
        Some(job)
    }

    /// Awaits the successor that a job has become, if it has.
    fn await_successor(&mut self, index: u32, job: FollowedJob) {
        if let Some((asked, at)) = job.asked.zip(job.at)
            && self
                .asked
                .insert(index, (asked, at))
                .is_none_or(|it| it.1 != at)
        {
            self.awaited[index as usize] = Some((job.id, job.origin.labels));
            self.watcher.add([(index, at)]);
        }
    }

    fn finish(&mut self, index: u32, job: Result<Job, Arc<JobError>>) -> Option<Ending> {
        let (id, _) = self.awaited.get_mut(index as usize)?.take()?;
        let id = self.asked.remove(&index).map_or(id, |it| it.0);
        self.left -= 1;
        Some(job.map_err(|error| (id, error)))
    }

    /// Reads what one job needs, or else the next unread ones.
    #[boxed]
    pub async fn step(&mut self, sees_errors: SeesErrors<'_>) -> Option<Ending> {
        let Some((index, task)) = self.tasks.pop_front() else {
            self.read_next().await;
            return None;
        };
        let mut job = match task {
            Task::Failed(error) => return self.finish(index, Err(error)),
            Task::Gone => self.followed(index, None)?,
            Task::Update(at, update) => {
                let mut job = self.followed(index, Some(at))?;
                job.on_update(*update);
                job
            }
        };
        let following = async {
            job.check_exists().await?;
            job.follow_successors(false).await
        };
        let described = match following.await {
            Ok(_) if !job.is_final() => {
                self.await_successor(index, job);
                return None;
            }
            Ok(_) => job.describe(sees_errors(job.dead_letter()), false).await,
            Err(error) => Err(error),
        };
        self.finish(index, described.map_err(Arc::new))
    }

    async fn read_next(&mut self) {
        let count = self.unread.len().min(JOBS_PER_REQUEST);
        let indexes = Vec::from_iter(self.unread.drain(..count));
        let jobs = indexes
            .iter()
            .filter_map(|it| self.awaited[*it as usize].as_ref());
        let ids = Vec::from_iter(jobs.map(|it| &it.0));
        let located = self.jobs.locate_all(&self.queue, &ids).await;
        let bytes = located.iter().map(|it| match it {
            Ok(Located::Job(_, origin)) => origin.labels.bytes(),
            _ => 0,
        });
        let charged = self.charge(bytes.sum()).map_err(Arc::new);
        let (mut found, mut foreign) = (Vec::new(), BTreeSet::new());
        for (index, located) in indexes.into_iter().zip(located) {
            match (
                charged.clone().and(located),
                &mut self.awaited[index as usize],
            ) {
                (Ok(Located::Job(at, origin)), Some((_, labels))) => {
                    *labels = origin.labels;
                    foreign.extend(origin.is_foreign.then_some(index));
                    found.push((index, at));
                }
                (Ok(_), _) => self.tasks.push_back((index, Task::Gone)),
                (Err(error), _) => self.tasks.push_back((index, Task::Failed(error))),
            }
        }
        if found.is_empty() {
            return;
        }
        // Before their states are read, so that no result can come in between.
        self.watcher.add(found.iter().copied());
        let positions = found.iter().map(|it| it.1).collect();
        let readings = self.jobs.watchers.read(&self.queue, positions).await;
        let readings = match readings.map_err(|it| Arc::new(JobError::from(it))) {
            Ok(readings) => readings,
            Err(error) => {
                let failed = found.iter().map(|it| (it.0, Task::Failed(error.clone())));
                return self.tasks.extend(failed);
            }
        };
        for ((index, at), mut reading) in found.into_iter().zip(readings) {
            if foreign.contains(&index) {
                let Some(reading) = &mut reading else {
                    self.tasks.push_back((index, Task::Gone));
                    continue;
                };
                reading.exclude();
            }
            let status = reading.as_ref().and_then(|it| it.status.as_ref());
            if status.is_none_or(|it| super::state::is_final(it.status)) {
                let update = Box::new(JobUpdate::Polled(reading));
                self.tasks.push_back((index, Task::Update(at, update)));
            }
        }
    }
}
