//! Follows one job for one caller, until it ends or the caller leaves.

use std::future::pending;
use std::sync::Arc;

use bytes::Bytes;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::output::{Delivery, progress_key, result_key, results_topic, value_of};
use super::polls::Polled;
use super::requests::ReadJobs;
use super::{JobError, Jobs, Located, Origin, state};
use crate::budget::Share;
use crate::read::keys::{Search, partitions_of};
use crate::read::{KeyWait, NextRead, RecordCursor};
use crate::{FetchError, GroupError};
use pilgrimage_api::v1::{Job, JobFields, JobId, MessageState};
use pilgrimage_core::record::Record;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{
    Code, FetchPosition, GroupName, Offset, Partition, ReadReplica, Timestamp, TopicName,
};
use pilgrimage_engine::queue::{JobStatus, Position, Settings};

/// What a waiting caller takes in the tables of polls and of readers by key, besides its job's key.
const WAIT_BYTES: usize = 768;

/// A job, and what one caller has learnt of it.
pub struct FollowedJob {
    pub(super) jobs: Arc<Jobs>,
    pub(super) queue: GroupName,
    pub(super) id: JobId,
    pub(super) results: TopicName,
    /// None if its record is gone.
    pub(super) at: Option<Position>,
    origin: Origin,
    pub(super) status: Option<JobStatus>,
    dead_letter: Option<TopicName>,
    /// Whether its queue does not exist yet, and will consume it once a worker creates that.
    awaits_queue: bool,
    /// A result that has come while the caller waited. It is small, or it would not have been copied.
    result: Option<Record>,
    wait: Option<Wait>,
}

/// What wakes a caller.
struct Wait {
    _share: Share,
    polled: Option<Polled>,
    /// None if the topic of results did not exist. Its first result is then left to the polls.
    result: Option<ResultWait>,
    has_news: bool,
}

struct ResultWait {
    key: KeyWait,
    partition: Partition,
    at: FetchPosition,
}

impl Jobs {
    /// Looks a job up. Only a caller that `waits` can wait for it.
    #[boxed]
    pub async fn follow(
        self: &Arc<Self>,
        queue: &GroupName,
        id: JobId,
        waits: bool,
    ) -> Result<FollowedJob, JobError> {
        self.require_level("a request for a job").await?;
        let (at, origin) = match self.locate(&id).await? {
            Located::Job(at, origin) => (Some(at), origin),
            Located::Removed(_) | Located::Nothing => (None, Origin::default()),
        };
        let mut job = FollowedJob {
            jobs: self.clone(),
            queue: queue.clone(),
            results: results_topic(queue).map_err(GroupError::from)?,
            awaits_queue: at.is_some() && id.topic.as_str() == queue.as_str(),
            id,
            at,
            origin,
            status: None,
            dead_letter: Settings::of(queue).dead_letter,
            result: None,
            wait: None,
        };
        // Before the status is read, so that no result can come in between.
        let result = match waits {
            true => job.wait_for_result().await.ok(),
            false => None,
        };
        job.refresh().await?;
        if job.status.is_none() {
            // A deleted queue leaves its results behind.
            let has_result = job.last_record(&result_key(&job.id)).await?.is_some();
            if !has_result && !job.awaits_queue {
                return Err(job.not_found());
            }
            job.awaits_queue &= !has_result;
        }
        if let Some(at) = at.filter(|_| waits && !job.is_final()) {
            let bytes = WAIT_BYTES + job.origin.key.as_ref().map_or(0, Bytes::len);
            let share = self.waits.of_caller().try_take(bytes);
            job.wait = Some(Wait {
                _share: share.map_err(|_| JobError::TooManyWaits)?,
                polled: Some(self.polls.watch(queue, at, job.status.as_ref())),
                result,
                has_news: false,
            });
        }
        Ok(job)
    }
}

impl FollowedJob {
    /// The queue's dead-letter topic, whose readers may see why its jobs have failed.
    pub fn dead_letter(&self) -> Option<&TopicName> {
        self.dead_letter.as_ref()
    }

    /// Whether no worker has created its queue yet.
    pub fn awaits_queue(&self) -> bool {
        self.awaits_queue
    }

    /// Whether its caller wants to wait, and it has not ended.
    pub fn may_wait(&self) -> bool {
        self.wait.is_some()
    }

    pub(super) fn is_final(&self) -> bool {
        self.result.is_some()
            || self
                .status
                .as_ref()
                .map_or(!self.awaits_queue, |it| state::is_final(it.status))
    }

    fn not_found(&self) -> JobError {
        let (queue, id) = (self.queue.clone(), self.id.clone());
        match self.at {
            Some(_) => JobError::NotConsumed(queue, id),
            None => JobError::NotFound(queue, id),
        }
    }

    /// Reads its status from the coordinator.
    pub(super) async fn refresh(&mut self) -> Result<(), JobError> {
        let Some(at) = self.at else { return Ok(()) };
        let request = ReadJobs(self.queue.clone(), vec![at]);
        match self.jobs.coordinators.request(&self.queue, request).await {
            Ok(mut read) => {
                self.status = read.statuses.pop().flatten();
                (self.dead_letter, self.awaits_queue) = (read.dead_letter, false);
            }
            Err(error) if error.code() == Code::GroupNotFound => self.status = None,
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    async fn wait_for_result(&self) -> Result<ResultWait, FetchError> {
        let (reader, key) = (&self.jobs.reader, result_key(&self.id));
        let homes = reader.homes_of_key(&self.results, &key)?;
        let partition = homes.last().map_or(Partition(0), |it| it.0);
        let key = reader.wait_for_key((&self.results, ReadReplica::Leader), &key, false)?;
        let at = reader.bounds(&self.results, partition).await?.1.into();
        key.on_end(partition, at);
        Ok(ResultWait { key, partition, at })
    }

    /// Returns when [`update`](Self::update) may learn something. Safe to cancel.
    pub(super) async fn news(&mut self) {
        let Some(wait) = &mut self.wait else {
            return pending().await;
        };
        while !wait.has_news {
            tokio::select! {
                Some(()) = async { wait.result.as_ref()?.key.woken().await; Some(()) } => wait.has_news = true,
                Some(polled) = async { Some(wait.polled.as_mut()?.changed().await) } => {
                    let status = wait.polled.as_ref().and_then(|it| it.borrow().clone());
                    let known = self.status.as_ref().map(|it| it.token);
                    match status {
                        _ if polled.is_err() => wait.polled = None,
                        // A poll may be older than what this caller has read.
                        Some(status) if state::is_final(status.status) || known < Some(status.token) => {
                            (self.status, self.awaits_queue) = (Some(status), false);
                            return;
                        }
                        Some(_) => {}
                        None => wait.has_news = true,
                    }
                }
                else => pending().await,
            }
        }
    }

    /// Takes in a result that has woken the caller, or else reads the status. The polls make up for a failure.
    pub(super) async fn update(&mut self) {
        let Some(wait) = self.wait.as_mut().filter(|it| it.has_news) else {
            return;
        };
        wait.has_news = false;
        let next = (wait.result.as_mut()).map(|it| {
            it.key
                .next(it.partition, &mut it.at, &mut Offset::default())
        });
        if let Some(NextRead::Copy(batch)) = next {
            let cursor = RecordCursor::open(self.jobs.reader.decompression(), batch).await;
            let copy = cursor
                .first_from(Offset::ZERO)
                .ok()
                .flatten()
                .map(|it| it.record);
            self.result =
                copy.filter(|it| it.key == Some(result_key(&self.id)) && it.value.is_some());
        }
        if self.result.is_none() {
            let _ = self.refresh().await;
        }
    }

    /// Waits until the job has ended, the time has come, or the node stops.
    #[boxed]
    pub async fn wait(&mut self, until: Instant, stop: &CancellationToken) {
        while !self.is_final() {
            tokio::select! {
                () = self.news() => self.update().await,
                () = stop.cancelled() => break,
                () = sleep_until(until) => {
                    // Without a coordinator, the last known state is still better than an error.
                    let _ = self.refresh().await;
                    break;
                }
            }
        }
        self.wait = None;
    }

    /// The last record with this key in the topic of results.
    async fn last_record(&self, key: &[u8]) -> Result<Option<Record>, JobError> {
        let topic = self.jobs.node.known_topic(&self.results).await;
        let Some(topic) = topic.map_err(GroupError::from)? else {
            return Ok(None);
        };
        let how = Search {
            in_any_tier: true,
            ..Search::default()
        };
        let last = self
            .jobs
            .reader
            .last_among(&topic, &partitions_of(&topic, key), key, how)
            .await?;
        Ok(last
            .map(|(_, stored)| stored.record)
            .filter(|it| it.value.is_some()))
    }

    /// The job as it was last seen, with its progress and result. It has a last error only if the caller `sees_errors`.
    #[boxed]
    pub async fn describe(&self, sees_errors: bool) -> Result<Job, JobError> {
        let mut job = state::describe(
            self.id.clone(),
            &self.origin,
            self.status.as_ref(),
            self.jobs.node.now(),
        );
        let is_orphan = self.status.is_none() && !self.awaits_queue;
        let result = match (&self.result, job.state) {
            (Some(result), _) => Some(result.clone()),
            (None, state)
                if is_orphan || matches!(state, MessageState::Done | MessageState::Unknown) =>
            {
                self.last_record(&result_key(&self.id)).await?
            }
            (None, _) => None,
        };
        match result {
            Some(result) => {
                (job.state, job.due, job.last_error) = (MessageState::Done, None, None);
                job.attempt = Delivery::that_wrote(&result).map(|it| it.attempt);
                job.result = value_of(&result);
            }
            None if is_orphan => return Err(self.not_found()),
            None => {}
        }
        self.add_progress(&mut job).await?;
        job.last_error = job.last_error.filter(|_| sees_errors);
        if sees_errors && job.state == MessageState::Dead && job.last_error.is_none() {
            job.last_error = self.reason_of_letter().await?;
        }
        Ok(job.into())
    }

    async fn add_progress(&self, job: &mut JobFields) -> Result<(), JobError> {
        if matches!(job.state, MessageState::NotReached | MessageState::Delayed) {
            return Ok(());
        }
        let is_of_latest_attempt = |record: &Record| {
            let (Some(writer), Some(attempt)) = (Delivery::that_wrote(record), job.attempt) else {
                return job.attempt.is_none();
            };
            let running = self.status.as_ref().filter(|_| job.state.is_unfinished());
            writer.attempt == attempt && running.is_none_or(|it| writer == Delivery::of(it.token))
        };
        let last = self.last_record(&progress_key(&self.id)).await?;
        job.progress = last
            .filter(is_of_latest_attempt)
            .and_then(|it| value_of(&it));
        Ok(())
    }

    async fn reason_of_letter(&self) -> Result<Option<String>, JobError> {
        let (Some(topic), id) = (&self.dead_letter, &self.id) else {
            return Ok(None);
        };
        let origin = (
            Partition(id.partition),
            Offset(id.offset),
            Timestamp(id.timestamp),
        );
        let source = (&id.topic, self.origin.key.as_ref());
        let mut letters = self
            .jobs
            .dead_letters
            .letters_of(&self.queue, topic, source, vec![origin])
            .await?;
        Ok(letters
            .pop()
            .map(|it| it.reason)
            .filter(|it| !it.is_empty()))
    }
}
