//! Puts a job together from its status, its record, its result, its progress and its dead letter.

use super::requests::ReadStack;
use super::{FollowedJob, JobError, Jobs, state};
use crate::dead_letters::of_key::{self, Depth, FoundLetter};
use crate::queues::results::records::{Delivery, ShownKey, progress_key, value_of};
use pilgrimage_api::v1::{Job, JobId, MessageState};
use pilgrimage_core::record::{Format, Record, StoredRecord};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Offset, Partition, Timestamp};

/// How a dead letter names this job.
pub(super) fn origin_of(id: &JobId) -> of_key::Origin {
    (
        Partition(id.partition),
        Offset(id.offset),
        Timestamp(id.timestamp),
    )
}

impl Jobs {
    /// A value in the schema registry's wire format is shown as JSON.
    pub(super) async fn add_input(
        &self,
        job: &mut Job,
        mut record: Record,
    ) -> Result<(), JobError> {
        if record.format == Format::Binary {
            record = self
                .enforcement
                .decode_record(&job.id.topic, record)
                .await?
                .record;
        }
        state::add_input(job, &record);
        Ok(())
    }
}

impl FollowedJob {
    /// What it knows without a read.
    pub(super) fn summary(&self) -> Job {
        let (status, now) = (self.status(), self.jobs.node.now());
        let mut job = state::describe(self.id.clone(), &self.origin, status, now);
        state::add_history(&mut job, status);
        job.priority = self.jobs.priority_of(&self.id);
        job.result = self.result.clone();
        job.successor = self.awaited_successor().map(|it| it.0);
        job
    }

    /// The job as it was last seen, with its progress and result. It has a last error only if the caller `sees_errors`.
    #[boxed]
    pub async fn describe(&self, sees_errors: bool, with_input: bool) -> Result<Job, JobError> {
        let mut job = self.with_result().await?;
        if job.state == MessageState::Unknown {
            let mut letters = self.letters(Depth::All).await?.into_iter();
            if let Some(pending) = letters.find(|it| !it.is_handled) {
                state::add_letter(&mut job, pending);
            }
        }
        self.add_progress(&mut job).await?;
        match sees_errors {
            true => self.add_failure(&mut job).await?,
            false => (job.last_error, job.stack) = (None, None),
        }
        if with_input && let Some(stored) = self.record().await? {
            self.jobs.add_input(&mut job, stored.record).await?;
        }
        self.add_children(&mut job).await?;
        Ok(self.as_asked(job))
    }

    /// A successor goes under the id that the caller has asked for.
    pub(super) fn as_asked(&self, mut job: Job) -> Job {
        if let Some(asked) = &self.asked {
            job.successor = Some(std::mem::replace(&mut job.id, asked.clone()));
        }
        job
    }

    pub(super) async fn with_result(&self) -> Result<Job, JobError> {
        let mut job = self.summary();
        let is_orphan = self.status().is_none() && !self.awaits_queue();
        let may_be_done = matches!(job.state, MessageState::Done | MessageState::Unknown);
        let is_unique = job.unique.is_some() && job.successor.is_none();
        let may_lead_on = is_unique && job.state == MessageState::Replaced;
        if job.result.is_none() && (is_orphan || may_be_done || may_lead_on) {
            match self.stored_result().await? {
                Some(result) => {
                    state::add_result(&mut job, &result);
                    if self.at.is_none() {
                        let key = ShownKey::of_result(&result.record);
                        (job.key, job.key_base64) = (key.text, key.base64);
                    }
                }
                None if is_orphan => return Err(self.not_found()),
                None => job.result_expired = self.status().is_some_and(|it| it.had_result),
            }
        }
        Ok(job)
    }

    pub(super) async fn add_progress(&self, job: &mut Job) -> Result<(), JobError> {
        let has_begun = !matches!(job.state, MessageState::NotReached | MessageState::Delayed);
        if !has_begun || !self.may_have_progress {
            return Ok(());
        }
        let is_of_latest_attempt = |record: &Record| {
            let (Some(writer), Some(attempt)) = (Delivery::that_wrote(record), job.attempt) else {
                return job.attempt.is_none();
            };
            let running = self.status().filter(|_| job.state.is_unfinished());
            writer.attempt == attempt && running.is_none_or(|it| writer == Delivery::of(it.token))
        };
        let key = progress_key(&self.id);
        let last = self.jobs.last_record(&self.results, &key).await?;
        job.progress = last
            .map(|it| it.record)
            .filter(is_of_latest_attempt)
            .and_then(|it| value_of(&it));
        Ok(())
    }

    async fn add_failure(&self, job: &mut Job) -> Result<(), JobError> {
        let traced = self.status().filter(|it| it.has_stack);
        if let Some((status, error)) = traced.zip(job.last_error.clone()) {
            let request = ReadStack(self.queue.clone(), status.token, error);
            let stack = self.jobs.coordinators.request(&self.queue, request).await?;
            job.stack = stack.or(job.stack.take());
        }
        let is_incomplete = job.last_error.is_none() || (traced.is_some() && job.stack.is_none());
        if job.state == MessageState::Dead
            && is_incomplete
            && let Some(letter) = self.letters(Depth::Recent).await?.pop()
        {
            state::add_letter(job, letter);
        }
        Ok(())
    }

    /// The newest first.
    pub(super) async fn letters(&self, depth: Depth) -> Result<Vec<FoundLetter>, JobError> {
        let Some(topic) = self.dead_letter() else {
            return Ok(Vec::new());
        };
        let (source, origins) = (
            (&self.id.topic, self.origin.labels.key.as_ref()),
            vec![origin_of(&self.id)],
        );
        let letters = self
            .jobs
            .dead_letters
            .letters_of(&self.queue, topic, source, origins, depth);
        Ok(letters.await?)
    }

    /// None if it is gone, or an open transaction hides it.
    pub(super) async fn record(&self) -> Result<Option<StoredRecord>, JobError> {
        let Some(at) = self.at else { return Ok(None) };
        let stored = self
            .jobs
            .deliveries
            .record_at(&self.id.topic, at.partition, at.offset)
            .await?;
        Ok(stored.filter(|it| it.timestamp.0 == self.id.timestamp))
    }
}
