//! Tells what a job's callers and operators see of it.

use pilgrimage_core::types::{Offset, Partition, Timestamp};
use serde::{Deserialize, Serialize};

use crate::queue::state::partition::SharePartition;
use crate::queue::{
    Action, Cause, JobTimes, MessageId, Moment, Outcome, Phase, Position, Queue, RetriedAs, Slot,
    Status, Token,
};

const NEVER_ACCEPTED: &str = "it was never accepted";

/// The state of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobStatus {
    /// As in a trace.
    pub status: Status,
    /// That of its latest delivery. The attempt is 0 if there was none, or the queue has forgotten it.
    pub token: Token,
    /// Why its latest failure failed, as far as the queue remembers.
    pub last_error: Option<String>,
    /// Those of a job that runs, is dead or is cancelled.
    #[serde(default)]
    pub times: JobTimes,
    /// Whether its last error came with a stack trace.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_stack: bool,
    /// Whether it was accepted with a result.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub had_result: bool,
    /// The job that retries it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retried_as: Option<RetriedAs>,
    /// If it is the anchor of a unique name, the job that will run in its place, with its timestamp. From cluster
    /// level 10.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub successor: Option<(Position, Timestamp)>,
}

/// What a token is to a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenCheck {
    /// Its consumer has the job.
    Current,
    /// It is from a delivery that has ended.
    Lost,
    /// It belongs to another message.
    Foreign,
}

impl Queue {
    /// The status of one job. None if the queue does not consume its topic.
    pub fn job_status(&self, at: Position, now: u64, wall: Timestamp) -> Option<JobStatus> {
        let (number, _) = self.topics.iter().find(|(_, it)| it.id == at.topic)?;
        let id = Slot(*number, at.partition.0).message(at.offset.0);
        // The queue is about to follow a new partition.
        let unfollowed;
        let share = match self.share(id.slot) {
            Some(share) => share,
            None => {
                unfollowed = SharePartition::new(self.generation, 0);
                &unfollowed
            }
        };
        Some(self.status_of_job(share, id, Moment(now), wall))
    }

    /// The status of a job that it had finished when it was deleted, or when the job's topic was removed from it.
    pub fn former_job_status(&self, at: Position, now: u64, wall: Timestamp) -> Option<JobStatus> {
        // The next topic's number has no last errors.
        let id = Slot(self.next_topic, at.partition.0).message(at.offset.0);
        Some(self.status_of_job(self.former.finished(at)?, id, Moment(now), wall))
    }

    fn status_of_job(
        &self,
        share: &SharePartition,
        id: MessageId,
        now: Moment,
        wall: Timestamp,
    ) -> JobStatus {
        let offset = id.offset.0;
        let (entry, dying) = (share.entry(offset), share.dying.get(&offset));
        let attempt = entry.map(|it| it.attempt).or(dying.map(|it| it.attempt));
        let attempt = attempt.or(share.ends.get(&offset).map(|(_, attempt)| *attempt));
        let status = self.status_at(share, offset, now, wall);
        let attempt = match status {
            Status::Ended(Outcome::Cancelled) => attempt.max(self.agenda.errors.attempt_of(id)),
            _ => attempt,
        };
        let (times, lapse) = match (status.phase(), self.times_of(share, offset)) {
            (Some(Phase::Running | Phase::Dead | Phase::Cancelled), times) => {
                (times, times.lapse.or(dying.and_then(|it| it.lapse)))
            }
            _ => (
                JobTimes::default(),
                entry.and_then(|it| it.stage.lapse(now)),
            ),
        };
        let last_error = match (lapse, dying.map(|it| &it.cause)) {
            (Some(lapse), _) => Some(lapse.error()),
            (_, Some(Cause::Rejected(reason))) if !reason.is_empty() => Some(reason.as_str()),
            (_, Some(Cause::MaxDeliveries)) => Some(NEVER_ACCEPTED),
            _ => self.agenda.errors.get(id),
        };
        JobStatus {
            status,
            token: Token {
                generation: share.generation_at(offset),
                slot: id.slot,
                offset,
                attempt: attempt.unwrap_or(0),
            },
            last_error: last_error.map(str::to_owned),
            times,
            has_stack: lapse.is_none()
                && (self.agenda.errors.had_stack(id) || share.history.stacks.contains_key(&offset)),
            had_result: matches!(
                status,
                Status::Ended(Outcome::Accepted) | Status::AcceptedOrExcluded
            ) && share.history.completed.contains(offset),
            retried_as: share.history.retries.get(&offset).copied(),
            successor: self.successor_of(id, now),
        }
    }

    /// Up to `most` running and retrying jobs, from the first or `from` a position on. None if the queue does not consume
    /// that partition.
    pub fn begun_jobs(
        &self,
        from: Option<Position>,
        most: usize,
        now: u64,
        wall: Timestamp,
    ) -> Option<Vec<(Position, JobStatus)>> {
        let first = match from {
            Some(at) => self.slot(at.topic, at.partition)?.message(at.offset.0),
            None => Slot::default().message(0),
        };
        let mut jobs = Vec::new();
        for slot in self.slots().filter(|it| first.slot <= *it) {
            let (topic, share) = (self.topics.get(&slot.0)?.id, self.share(slot)?);
            let start = if slot == first.slot {
                first.offset.0
            } else {
                0
            };
            let room = most - jobs.len();
            let begun = [&share.open, share.states.entries()].map(|entries| {
                let begun = entries
                    .range(start..)
                    .filter(|(offset, it)| 0 < it.attempt && !share.interrupted.contains(offset));
                begun.map(|(offset, _)| *offset).take(room)
            });
            let mut offsets = Vec::from_iter(begun.into_iter().flatten());
            offsets.sort_unstable();
            jobs.extend(offsets.into_iter().take(room).map(|offset| {
                let (partition, id) = (Partition(slot.1), slot.message(offset));
                let at = Position {
                    topic,
                    partition,
                    offset: Offset(offset),
                };
                (at, self.status_of_job(share, id, Moment(now), wall))
            }));
        }
        Some(jobs)
    }

    /// Whether a token is that of the consumer that has this job.
    pub fn check_token(&self, at: Position, token: Token, wall: Timestamp) -> TokenCheck {
        let id = self
            .slot(at.topic, at.partition)
            .map(|it| it.message(at.offset.0));
        match self.judge(&token, &Action::Accept, wall) {
            Ok(Some(_)) if id == Some(token.message()) => TokenCheck::Current,
            _ if id.is_some_and(|it| it != token.message()) => TokenCheck::Foreign,
            _ => TokenCheck::Lost,
        }
    }
}
