//! What operators and callers do with jobs: list and cancel them, and run them now.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::{Instant, sleep};

use super::requests::{CancelJob, ListJobs, RunJobNow, UniqueJob};
use super::{FollowedJob, JobError, Jobs, Origin, state};
use crate::GroupError;
use pilgrimage_api::v1::{Job, JobId, JobList};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::telemetry::QUEUE_CANCELLED;
use pilgrimage_core::types::{Capability, GroupName, Offset, Partition, TopicName};
use pilgrimage_engine::queue::{Cancellation, JobStatus, Position, Promotion};

/// How long a cancellation waits for a transaction that is finishing its job, and how often it is retried.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// The bytes of keys and errors after which a page ends.
const PAGE_BYTES: usize = 256 * 1024;
/// The records that a page reads at once.
const CONCURRENT_READS: usize = 4;

impl Jobs {
    /// Up to `limit` running and retrying jobs, from the start or from a position on.
    #[boxed]
    pub async fn list(
        &self,
        queue: &GroupName,
        from: Option<(TopicName, Partition, Offset)>,
        limit: usize,
        sees_errors: bool,
    ) -> Result<JobList, JobError> {
        let mut first = None;
        if let Some((name, partition, offset)) = from {
            let topic = self
                .node
                .known_topic(&name)
                .await
                .map_err(GroupError::from)?;
            let topic = topic.ok_or(JobError::InvalidPage)?.entry.id;
            first = Some(Position {
                topic,
                partition,
                offset,
            });
        }
        let begun = self
            .coordinators
            .request(queue, ListJobs(queue.clone(), first, limit + 1))
            .await?;
        let begun = begun.ok_or(JobError::InvalidPage)?;
        let names = self.node.names(begun.iter().map(|(at, _)| at.topic));
        let begun = Vec::from_iter(
            begun
                .iter()
                .filter_map(|(at, status)| Some((names.get(&at.topic)?, *at, status))),
        );
        let reads = begun
            .iter()
            .take(limit)
            .map(|&(topic, at, status)| self.listed(topic, at, status));
        let mut reads = stream::iter(Vec::from_iter(reads)).buffered(CONCURRENT_READS);
        let (mut jobs, mut read, mut bytes) = (Vec::new(), 0, 0);
        while bytes < PAGE_BYTES
            && let Some(job) = reads.try_next().await?
        {
            read += 1;
            let Some(mut job) = job else { continue };
            job.last_error = job.last_error.filter(|_| sees_errors);
            bytes += [&job.key, &job.key_base64, &job.last_error]
                .into_iter()
                .flatten()
                .map(String::len)
                .sum::<usize>();
            jobs.push(job);
        }
        let next = begun
            .get(read)
            .map(|(topic, at, _)| format!("{topic}/{}/{}", at.partition, at.offset));
        Ok(JobList {
            jobs,
            next_page_token: next,
        })
    }

    /// None if its record is gone, which has the rest of its id.
    async fn listed(
        &self,
        topic: &TopicName,
        at: Position,
        status: &JobStatus,
    ) -> Result<Option<Job>, JobError> {
        let stored = self
            .deliveries
            .record_at(topic, at.partition, at.offset)
            .await?;
        Ok(stored.map(|stored| {
            let id = JobId::new(
                topic.clone(),
                at.partition.0,
                at.offset.0,
                stored.timestamp.0,
            );
            let mut job = state::describe(id, &Origin::of(&stored), Some(status), self.node.now());
            job.priority = self.priority_of(&job.id);
            job
        }))
    }
}

impl FollowedJob {
    /// Ends the job's delay or backoff. In any other state, it stays as it is.
    #[boxed]
    pub async fn run_now(&mut self) -> Result<(), JobError> {
        let jobs = self.jobs.clone();
        let allowed = jobs.node.require(Capability::JobTools, "running a job now");
        allowed.await.map_err(GroupError::from)?;
        let Some(at) = self.at.filter(|_| self.summary().due.is_some()) else {
            return Ok(());
        };
        let queue = self.queue.clone();
        let reader = &jobs.queues.message_reader;
        reader.apply_replacements(&queue, false).await?;
        let promote = || {
            jobs.coordinators
                .request(&queue, RunJobNow(queue.clone(), at))
        };
        if promote().await? == Promotion::Unreached {
            jobs.queues.read_ahead(&queue).await;
            if promote().await? == Promotion::Unreached {
                return Err(JobError::Unreached(self.id.clone()));
            }
        }
        self.refresh().await
    }

    /// Cancels the job, unless it has ended. Either way it has its final state afterwards.
    #[boxed]
    pub async fn cancel(&mut self) -> Result<(), JobError> {
        if self.is_final() {
            return Ok(());
        }
        let (jobs, deadline) = (self.jobs.clone(), Instant::now() + TRANSACTION_TIMEOUT);
        let (reader, queue) = (&jobs.queues.message_reader, self.queue.clone());
        while let Some(at) = self.at {
            // Scans skip a cancelled record, so the message that it replaces would stay.
            reader.apply_replacements(&queue, false).await?;
            let terms = self.origin.labels.terms.as_ref();
            let name = terms.filter(|_| jobs.node.allows(Capability::JobTerms));
            let mut unique = None;
            if let Some(name) = name.and_then(|it| it.name) {
                let successors = reader.successor_topic(&queue).await?;
                unique = Some(UniqueJob { name, successors });
            }
            match jobs
                .coordinators
                .request(&self.queue, CancelJob(self.queue.clone(), at, unique))
                .await?
            {
                Cancellation::Cancelled => metrics::counter!(QUEUE_CANCELLED).increment(1),
                Cancellation::TooScattered => return Err(JobError::TooScattered(self.id.clone())),
                Cancellation::InFlight | Cancellation::Finished => {}
            }
            self.refresh().await?;
            self.follow_successors(false).await?;
            if self.is_final() {
                break;
            }
            if deadline <= Instant::now() {
                return Err(JobError::Busy(self.id.clone()));
            }
            sleep(RETRY_INTERVAL).await;
        }
        Ok(())
    }
}
