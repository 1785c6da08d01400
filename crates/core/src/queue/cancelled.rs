//! Remembers the messages that were cancelled by offset, so that a reset does not deliver them (PROTOCOL Q9).

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::acknowledge::Draft;
use super::{Cancellation, Change, Position, Queue, Ranges, Refusal, Step};
use crate::types::InvalidSettings;

/// The cancellations of one partition.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Cancelled {
    #[serde(rename = "o")]
    pub(super) offsets: Ranges,
    /// Cancellations below this offset may have been forgotten.
    #[serde(rename = "f")]
    known_from: u64,
}

impl Cancelled {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Forgets the lowest offsets until at most `most` ranges are left.
    pub(super) fn limit(&mut self, most: usize) {
        while most < self.offsets.iter().count()
            && let Some(Range { end, .. }) = self.offsets.first().cloned()
        {
            self.offsets.remove(0..end);
            self.known_from = self.known_from.max(end);
        }
    }

    /// The log has lost its records from `end` on.
    pub(super) fn cut(&mut self, end: u64) {
        self.offsets.remove(end..u64::MAX);
        self.known_from = self.known_from.min(end);
    }
}

fn refuse(setting: &'static str, why: String) -> Refusal {
    let setting = setting.into();
    InvalidSettings { setting, why }.into()
}

impl Queue {
    /// As [`cancel`](Self::cancel), and remembers the cancellation. From cluster level 5.
    #[doc(hidden)]
    pub fn cancel_permanently(
        &mut self,
        at: Position,
        now: u64,
    ) -> Result<(Cancellation, Vec<Change>), Refusal> {
        let (slot, offset) = (self.slot(at.topic, at.partition), at.offset.0);
        let share = slot.and_then(|slot| self.share(slot));
        // A scan would skip the cancelled record, and deliver the message that it replaces.
        if self.latest_per_key && share.is_some_and(|share| share.unseen.contains(offset)) {
            let why = "must wait until the queue has read the record, which is behind a backlog or an open \
                       transaction; retry, or write a tombstone";
            return Err(refuse("cancellation", why.into()));
        }
        let (outcome, mut changes) = self.cancel(at, now)?;
        let mut draft = Draft::default();
        let cancelled = slot.filter(|_| outcome == Cancellation::Cancelled);
        draft.extend(cancelled.map(|slot| (slot, Step::CANCELLED, offset)));
        changes.extend(self.take(&mut draft, now));
        Ok((outcome, changes))
    }

    /// Refuses a reset that could deliver a cancelled message.
    #[doc(hidden)]
    pub fn check_reset(&self, positions: &[Position]) -> Result<(), Refusal> {
        for at in positions {
            let share = self
                .slot(at.topic, at.partition)
                .and_then(|it| self.share(it));
            let known_from = share.map_or(0, |share| share.cancelled.known_from);
            if at.offset.0 < known_from {
                let why = format!(
                    "must be offset {known_from} or later in partition {}, because the queue no longer knows \
                     which earlier messages were cancelled; to deliver them all, use a new queue",
                    at.partition
                );
                return Err(refuse("to", why));
            }
        }
        Ok(())
    }
}
