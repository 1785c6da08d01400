//! Tells the state of any one message, finished or not (PROTOCOL Q23).

use pilgrimage_core::types::{Offset, Partition, Timestamp, TopicId};
use serde::{Deserialize, Serialize};

use crate::queue::bytes::SentStatus;
use crate::queue::state::partition::{Entry, SharePartition, Stage};
use crate::queue::state::transition;
use crate::queue::{Moment, Outcome, Queue};

/// The state of a message. The numbers are its deliveries so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "SentStatus", into = "SentStatus")]
pub enum Status {
    /// No consumer has had it. Without a due time, its headers tell that.
    Undelivered(Option<Timestamp>),
    /// A consumer or a transaction has it.
    InFlight(u32),
    /// A delivery has failed, and the next is due at that time.
    Retrying(u32, Timestamp),
    /// It is dead, and its letter is not stored yet.
    Dying(u32),
    /// It is finished in this way.
    Ended(Outcome),
    /// It was accepted or excluded, below cluster level 7 or before the exclusions that the queue remembers.
    AcceptedOrExcluded,
    /// It is finished, and the queue does not remember how.
    Forgotten,
}

impl Queue {
    /// The statuses of these records of a topic. None if the queue does not consume the topic.
    pub fn statuses(
        &self,
        topic: TopicId,
        records: &[(Partition, Offset)],
        now: u64,
        wall: Timestamp,
    ) -> Option<Vec<Status>> {
        let now = Moment(now);
        let followed = self.topics.values().find(|it| it.id == topic)?;
        let status = |(partition, offset): &(Partition, Offset)| {
            // The queue is about to follow a new partition.
            let Some(share) = followed.shares.get(partition.0 as usize) else {
                return Status::Undelivered(None);
            };
            self.status_at(share, offset.0, now, wall)
        };
        Some(records.iter().map(status).collect())
    }

    pub(crate) fn status_at(
        &self,
        share: &SharePartition,
        offset: u64,
        now: Moment,
        wall: Timestamp,
    ) -> Status {
        let status = match share.entry(offset) {
            Some(_) if share.interrupted.contains(&offset) => Status::Ended(Outcome::Cancelled),
            Some(entry) => self.status_of(entry, now, wall),
            None => share.status_without_entry(offset),
        };
        match status {
            Status::Undelivered(_) if share.live.terms.anchors.contains_key(&offset) => {
                Status::Ended(Outcome::Replaced)
            }
            _ => status,
        }
    }

    fn status_of(&self, entry: &Entry, now: Moment, wall: Timestamp) -> Status {
        let deliveries = entry.attempt;
        match entry.stage {
            Stage::Held => Status::InFlight(deliveries),
            Stage::Leased { until, .. } if now < until => Status::InFlight(deliveries),
            Stage::Kept { at } | Stage::Paused { at, .. } if deliveries == 0 => {
                Status::Undelivered(Some(at))
            }
            _ if deliveries == 0 => Status::Undelivered(None),
            // Its last consumer may still acknowledge it.
            _ if self.settings.max_deliveries <= entry.counted() => Status::InFlight(deliveries),
            Stage::Kept { at } => Status::Retrying(deliveries, at.max(wall)),
            Stage::Leased { .. } | Stage::Released { .. } | Stage::Paused { .. } => {
                let left = transition::due(entry, &self.settings, &self.agenda).since(now);
                Status::Retrying(deliveries, Timestamp(wall.0.saturating_add_unsigned(left)))
            }
        }
    }
}

impl SharePartition {
    pub(crate) fn status_without_entry(&self, offset: u64) -> Status {
        if self.cancelled.offsets.contains(offset) {
            return Status::Ended(Outcome::Cancelled);
        }
        if self.unseen.contains(offset) || self.parked.offsets.contains(offset) {
            return Status::Undelivered(None);
        }
        if let Some(dying) = self.dying.get(&offset) {
            return Status::Dying(dying.attempt);
        }
        let Some(outcomes) = &self.outcomes else {
            return Status::Forgotten;
        };
        match outcomes.get(offset) {
            // A cancellation that is forgotten looks like either.
            None | Some(Outcome::Replaced) if offset < self.cancelled.known_from => {
                Status::Forgotten
            }
            Some(outcome) => Status::Ended(outcome),
            None if offset < outcomes.known_from => Status::Forgotten,
            None if outcomes.exact_from.is_some_and(|from| from <= offset) => {
                Status::Ended(Outcome::Accepted)
            }
            None => Status::AcceptedOrExcluded,
        }
    }
}
