//! Follows a job to the one that has replaced it, or that follows its children (PROTOCOL Q41 and Q43).

use super::{FollowedJob, JobError};
use crate::Authenticated;
use crate::queues::results::successors::Successor;
use pilgrimage_api::v1::JobId;
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::Code;
use pilgrimage_engine::queue::{JobStatus, Outcome, Status};

/// A name that is postponed for ever adds one each hour, and a job that spawns in a loop one each time.
const MAX_SUCCESSORS: usize = 10_000;

impl FollowedJob {
    /// The id of the job that it now stands for.
    pub fn id(&self) -> &JobId {
        &self.id
    }

    /// What the topic of results says of a job that has ended without a known result.
    pub(super) async fn stored_successor(&mut self) -> Result<Option<Successor>, JobError> {
        let status = self.status().map(|it| it.status);
        let may_have_one = matches!(
            status,
            None | Some(
                Status::Ended(Outcome::Accepted | Outcome::Replaced | Outcome::Expired)
                    | Status::AcceptedOrExcluded
                    | Status::Forgotten
            )
        );
        if !may_have_one || !self.is_final() || self.result.is_some() {
            return Ok(None);
        }
        let stored = self.stored_result().await?;
        let successor = stored.as_ref().and_then(|it| Successor::of(&it.record));
        self.looked_up = Some(stored);
        // After a reset, a job that was replaced may have run itself.
        let has_run = status == Some(Status::Ended(Outcome::Accepted));
        Ok(successor.filter(|it| it.spawn.is_some() || !has_run))
    }

    /// The job that an anchor waits for, and its status at that moment.
    pub(super) fn awaited_successor(&self) -> Option<(JobId, JobStatus)> {
        let status = self.status()?;
        let (at, timestamp) = status.successor?;
        let topic = self.jobs.node.view().topic_by_id(at.topic)?.name.clone();
        let waiting = JobStatus {
            status: Status::Undelivered(None),
            successor: None,
            ..status.clone()
        };
        let id = JobId::new(topic, at.partition.0, at.offset.0, timestamp.0);
        Some((id, waiting))
    }

    /// Becomes its last successor that the caller may read. With `stops_at_spawn`, it does not go on from a parent, and
    /// returns what that has spawned.
    #[boxed]
    pub(super) async fn follow_successors(
        &mut self,
        stops_at_spawn: bool,
    ) -> Result<Option<Successor>, JobError> {
        for _ in 0..MAX_SUCCESSORS {
            // A busy name would be replaced again before another status arrives, so the present one is kept.
            let (id, known) = match self.awaited_successor() {
                Some((id, status)) => (id, Some(status)),
                None => match self.stored_successor().await? {
                    Some(it) if stops_at_spawn && it.spawn.is_some() => return Ok(Some(it)),
                    Some(it) => (it.id, None),
                    None => break,
                },
            };
            let topic = Resource::Topic(id.topic.clone());
            let is_denied = |user: &Authenticated| !user.may(Operation::Read, &topic);
            if id.topic != self.id.topic && self.user.as_deref().is_some_and(is_denied) {
                break;
            }
            let terms = self.origin.labels.terms.as_ref();
            let deadline = terms.and_then(|it| it.deadline.filter(|_| known.is_some()));
            let opening = (self.jobs).open(&self.queue, id, self.waits, known);
            let mut next = match opening.await {
                Err(error) if error.code() == Code::RecordNotFound => break,
                next => next?,
            };
            next.asked = Some(self.asked.take().unwrap_or_else(|| self.id.clone()));
            next.origin.due = (next.origin.due).map(|it| it.min(deadline.unwrap_or(it)));
            next.user = self.user.take();
            *self = next;
        }
        Ok(None)
    }
}
