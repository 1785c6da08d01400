//! Follows one job for one caller, until it ends or the caller leaves.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use serde_json::value::RawValue;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::completions::COPY_TIMEOUT;
use super::copier::READ_TIMEOUT;
use super::locate::{Located, Origin, TermLabels};
use super::watchers::{JobUpdate, PolledStatus, Watcher};
use super::{JobError, Jobs, state};
use crate::budget::Share;
use crate::queues::results::records::{Delivery, on_one_line, result_key, results_topic};
use crate::{Authenticated, GroupError};
use pilgrimage_api::v1::JobId;
use pilgrimage_core::record::StoredRecord;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, TopicName};
use pilgrimage_engine::queue::{JobStatus, Outcome, Position, Settings, Status};

/// What a caller knows of a job in its queue.
enum Standing {
    /// The queue does not exist yet, and will consume the job once a worker creates it.
    AwaitsQueue,
    Known(JobStatus),
    /// A poll has contradicted this status, and may be the older of the two.
    InDoubt(JobStatus),
    /// No queue has the job or will have it. A deleted queue may have left its result behind.
    Orphaned,
}

/// A job, and what one caller has learnt of it.
pub struct FollowedJob {
    pub(super) jobs: Arc<Jobs>,
    pub(super) queue: GroupName,
    pub(super) id: JobId,
    /// The job that the caller has asked for, if this is its successor.
    pub(super) asked: Option<JobId>,
    /// The caller, who may not be allowed to read every successor.
    pub(super) user: Option<Arc<Authenticated>>,
    pub(super) results: TopicName,
    /// None if its record is gone.
    pub(super) at: Option<Position>,
    pub(super) origin: Origin,
    standing: Standing,
    dead_letter: Option<TopicName>,
    /// Whether its result may still be in the coordinator's outbox.
    may_be_uncopied: bool,
    pub(super) may_have_progress: bool,
    /// The result that was announced while the caller waited.
    pub(super) result: Option<Box<RawValue>>,
    /// What a lookup of its result has found since its last update.
    pub(super) looked_up: Option<Option<StoredRecord>>,
    /// Whether the caller wants to wait for it and its successors.
    pub(super) waits: bool,
    wait: Option<(Watcher, Share)>,
}

impl Jobs {
    /// Looks a job up, or else its successor. Only a caller that `waits` can wait for it.
    #[boxed]
    pub async fn follow(
        self: &Arc<Self>,
        queue: &GroupName,
        id: JobId,
        waits: bool,
        user: Option<Arc<Authenticated>>,
    ) -> Result<FollowedJob, JobError> {
        let mut job = self.find(queue, id, waits, user).await?;
        job.follow_successors(false).await?;
        Ok(job)
    }

    /// The same without going on to a successor.
    pub async fn find(
        self: &Arc<Self>,
        queue: &GroupName,
        id: JobId,
        waits: bool,
        user: Option<Arc<Authenticated>>,
    ) -> Result<FollowedJob, JobError> {
        let job = self.open(queue, id, waits, None).await?;
        Ok(FollowedJob { user, ..job })
    }

    /// The same for a job whose status may be `known`.
    #[boxed]
    pub(super) async fn open(
        self: &Arc<Self>,
        queue: &GroupName,
        id: JobId,
        waits: bool,
        known: Option<JobStatus>,
    ) -> Result<FollowedJob, JobError> {
        let (at, origin) = match self.locate(queue, &id).await? {
            Located::Job(at, origin) => (Some(at), origin),
            Located::Removed(_) | Located::Nothing => (None, Origin::default()),
        };
        let results = results_topic(queue).map_err(GroupError::from)?;
        let mut job = FollowedJob::new(self, (queue.clone(), results), id, at, origin);
        job.dead_letter = Settings::of(queue).dead_letter;
        // Before the status is read, so that no result can come in between.
        let watcher = at.filter(|_| waits).map(|at| {
            let watcher = self.watchers.watch(queue, self.waits.for_results(), true);
            watcher.add([(0, at)]);
            watcher
        });
        match known.filter(|_| at.is_some()) {
            Some(status) => job.standing = Standing::Known(status),
            None => job.refresh_with_terms().await?,
        }
        job.check_exists().await?;
        job.waits = waits;
        if let Some(watcher) = watcher.filter(|_| !job.is_final()) {
            let bytes = job.origin.labels.bytes();
            job.wait = Some((watcher, self.waits.take(bytes)?));
        }
        Ok(job)
    }
}

impl FollowedJob {
    pub(super) fn new(
        jobs: &Arc<Jobs>,
        (queue, results): (GroupName, TopicName),
        id: JobId,
        at: Option<Position>,
        origin: Origin,
    ) -> Self {
        let awaits_queue =
            at.is_some() && !origin.is_foreign && id.topic.as_str() == queue.as_str();
        Self {
            jobs: jobs.clone(),
            standing: match awaits_queue {
                true => Standing::AwaitsQueue,
                false => Standing::Orphaned,
            },
            may_be_uncopied: true,
            may_have_progress: true,
            queue,
            results,
            id,
            at,
            origin,
            dead_letter: None,
            result: None,
            asked: None,
            user: None,
            looked_up: None,
            waits: false,
            wait: None,
        }
    }

    /// The queue's dead-letter topic, whose readers may see why its jobs have failed.
    pub fn dead_letter(&self) -> Option<&TopicName> {
        self.dead_letter.as_ref()
    }

    /// Whether no worker has created its queue yet.
    pub fn awaits_queue(&self) -> bool {
        matches!(self.standing, Standing::AwaitsQueue)
    }

    pub(super) fn status(&self) -> Option<&JobStatus> {
        match &self.standing {
            Standing::Known(status) | Standing::InDoubt(status) => Some(status),
            Standing::AwaitsQueue | Standing::Orphaned => None,
        }
    }

    /// Whether its caller wants to wait, and it has not ended.
    pub fn may_wait(&self) -> bool {
        self.wait.is_some()
    }

    pub(super) fn is_final(&self) -> bool {
        self.status()
            .map_or(!self.awaits_queue(), |it| state::is_final(it.status))
    }

    pub(super) fn not_found(&self) -> JobError {
        let (queue, id) = (self.queue.clone(), self.id.clone());
        let has_topic = |at: Position| self.jobs.node.view().topic_by_id(at.topic).is_some();
        match self.at.is_some_and(has_topic) && !self.origin.is_foreign {
            true => JobError::NotConsumed(queue, id),
            false => JobError::NotFound(queue, id),
        }
    }

    /// Fails for a job that no queue has or will have, unless a deleted queue has left its result behind.
    pub(super) async fn check_exists(&mut self) -> Result<(), JobError> {
        if self.status().is_none() {
            if self.stored_result().await?.is_some() {
                self.standing = Standing::Orphaned;
            } else if !self.awaits_queue() {
                return Err(self.not_found());
            }
        }
        Ok(())
    }

    /// Reads its status from the coordinator.
    pub(super) async fn refresh(&mut self) -> Result<(), JobError> {
        let Some(at) = self.at else { return Ok(()) };
        let mut readings = self.jobs.watchers.read(&self.queue, vec![at]).await?;
        let reading = readings.pop().flatten();
        let has_lost_queue = reading.is_none() && !self.is_final() && self.status().is_some();
        self.on_polled(reading);
        // The next worker creates a deleted queue again, which runs the job unless it has ended meanwhile.
        if has_lost_queue
            && self.id.topic.as_str() == self.queue.as_str()
            && self.stored_result().await?.is_none()
        {
            self.standing = Standing::AwaitsQueue;
        }
        Ok(())
    }

    /// The same after a scan, if that may find the job replaced or expired.
    async fn refresh_with_terms(&mut self) -> Result<(), JobError> {
        self.refresh().await?;
        let (terms, now) = (self.origin.labels.terms.as_deref(), self.jobs.node.now());
        let may_end =
            |it: &TermLabels| it.unique.is_some() || it.expires_at.is_some_and(|at| at <= now);
        let is_waiting = matches!(
            self.status().map(|it| it.status),
            Some(Status::Undelivered(_))
        );
        if is_waiting && terms.is_some_and(may_end) {
            let reader = &self.jobs.queues.message_reader;
            reader.apply_replacements(&self.queue, false).await?;
            self.refresh().await?;
        }
        Ok(())
    }

    fn on_polled(&mut self, reading: Option<PolledStatus>) {
        self.looked_up = None;
        let Some(mut reading) = reading else {
            if !self.awaits_queue() {
                self.standing = Standing::Orphaned;
            }
            self.may_be_uncopied = true;
            return;
        };
        if self.origin.is_foreign {
            reading.exclude();
        }
        self.standing = reading.status.map_or(Standing::Orphaned, Standing::Known);
        self.dead_letter = reading.dead_letter;
        self.may_be_uncopied = reading.has_uncopied_results;
    }

    pub(super) fn on_update(&mut self, update: JobUpdate) {
        match update {
            JobUpdate::Announced(announced, _) => {
                self.standing = Standing::Known(JobStatus {
                    status: Status::Ended(Outcome::Accepted),
                    token: announced.token,
                    last_error: None,
                    times: announced.times,
                    has_stack: false,
                    had_result: true,
                    retried_as: None,
                    successor: None,
                });
                self.result = announced.value.as_deref().and_then(on_one_line);
                self.may_be_uncopied = true;
                self.may_have_progress = announced.has_progress;
            }
            JobUpdate::Polled(reading) => self.on_polled(reading),
            JobUpdate::Deleted => (self.at, self.standing) = (None, Standing::Orphaned),
        }
    }

    /// Returns once it has learnt something. Safe to cancel.
    pub(super) async fn next_update(&mut self) {
        loop {
            let Some((watcher, _)) = &mut self.wait else {
                return pending().await;
            };
            let Some(notification) = watcher.updates.recv().await else {
                return pending().await;
            };
            // A poll may be older than what this caller has read.
            if let JobUpdate::Polled(reading) = &notification.2 {
                match (
                    reading.as_ref().and_then(|it| it.status.as_ref()),
                    self.status(),
                ) {
                    (Some(it), Some(known))
                        if !state::is_final(it.status) && it.token <= known.token =>
                    {
                        if it.token < known.token || it.status.phase() == known.status.phase() {
                            continue;
                        }
                        self.standing = Standing::InDoubt(known.clone());
                    }
                    (None, Some(known)) => self.standing = Standing::InDoubt(known.clone()),
                    _ => {}
                }
            }
            if !matches!(self.standing, Standing::InDoubt(_)) {
                self.on_update(notification.2);
            }
            return;
        }
    }

    /// Reads the status again if a poll has contradicted it, and goes on to a successor. A failure ends the wait.
    pub(super) async fn update(&mut self) -> Result<(), JobError> {
        if let Standing::InDoubt(status) = &self.standing {
            self.standing = Standing::Known(status.clone());
            self.refresh().await?;
        }
        if self.is_final() && self.result.is_none() && self.looked_up.is_none() {
            self.follow_successors(false).await?;
        }
        Ok(())
    }

    /// Waits until the job has ended, the time has come, or the node stops. A result can then be read in its topic. It
    /// fails only if the job has ended and its successor cannot be read.
    #[boxed]
    pub async fn wait(&mut self, until: Instant, stop: &CancellationToken) -> Result<(), JobError> {
        while !self.is_final() {
            tokio::select! {
                () = self.next_update() => if self.update().await.is_err() { break },
                () = stop.cancelled() => break,
                () = sleep_until(until) => {
                    // Without a coordinator, the last known state is still better than an error.
                    let _ = self.refresh().await;
                    break;
                }
            }
        }
        (self.wait, self.waits) = (None, false);
        if self.result.is_some() {
            // The result is durable either way.
            let _ = self.await_copy(READ_TIMEOUT).await;
        } else if self.is_final() {
            self.follow_successors(false).await?;
        }
        Ok(())
    }

    async fn await_copy(&self, within: Duration) -> Result<(), JobError> {
        let (names, keys) = ((&self.queue, &self.results), [result_key(&self.id)]);
        self.jobs.await_copies(names, Some(&keys), within).await
    }

    /// The record of its result, for which it may have to wait.
    pub(super) async fn stored_result(&self) -> Result<Option<StoredRecord>, JobError> {
        if let Some(known) = &self.looked_up {
            return Ok(known.clone());
        }
        let (jobs, key) = (&self.jobs, result_key(&self.id));
        let found = jobs.last_record(&self.results, &key).await?;
        // A job that has run again after a reset also has its earlier result.
        let is_latest = |stored: &StoredRecord| {
            let writer = Delivery::that_wrote(&stored.record).map(|it| it.generation);
            self.status().is_none_or(|it| match it.status {
                Status::Ended(Outcome::Replaced) => writer.is_none(),
                _ => writer == Some(it.token.generation()),
            })
        };
        if !self.may_be_uncopied || found.as_ref().is_some_and(is_latest) {
            return Ok(found);
        }
        self.await_copy(COPY_TIMEOUT).await?;
        jobs.last_record(&self.results, &key).await
    }
}
