//! Remembers the messages that were cancelled by offset, so that a reset does not deliver them (PROTOCOL Q9).

use std::ops::Range;

use pilgrimage_core::types::InvalidSettings;
use serde::{Deserialize, Serialize};

use crate::queue::delivery::acknowledge::Draft;
use crate::queue::state::partition::SharePartition;
use crate::queue::{Cancellation, Change, Moment, Position, Queue, Ranges, Refusal, Step, bounds};

/// Why a message was not cancelled. Nothing has changed.
#[derive(Debug)]
pub enum CancelError {
    /// The queue has not read the record yet.
    Unread,
    /// The request is not valid for this queue.
    Refused(Refusal),
}

/// The cancellations of one partition.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(crate) struct Cancelled {
    #[serde(rename = "o")]
    pub(crate) offsets: Ranges,
    /// Cancellations below this offset may have been forgotten.
    #[serde(rename = "f")]
    pub(crate) known_from: u64,
}

impl Cancelled {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Forgets the lowest offsets until at most `most` ranges are left, but none from `needed` on.
    pub(crate) fn limit(&mut self, most: usize, needed: u64) {
        while most < self.offsets.iter().count()
            && let Some(Range { end, .. }) = self.offsets.first().cloned()
            && end <= needed
        {
            self.offsets.remove(0..end);
            self.known_from = self.known_from.max(end);
        }
    }

    /// The log has lost its records from `end` on.
    pub(crate) fn cut(&mut self, end: u64) {
        self.offsets.remove(end..u64::MAX);
        self.known_from = self.known_from.min(end);
    }
}

impl SharePartition {
    /// Gives a partition that starts over the cancellations that it had.
    pub(crate) fn restore(&mut self, cancelled: Cancelled, latest_per_key: bool) {
        // A cancelled record still replaces older ones, so a scan must read it.
        if !latest_per_key {
            for range in cancelled.offsets.iter() {
                self.unseen.remove(range.clone());
            }
        }
        self.cancelled = cancelled;
    }

    /// Whether an unseen record can join the cancellations, of which `most` ranges may be unseen.
    fn cancel_unread(&self, offset: u64, most: usize) -> Cancellation {
        let cancelled = &self.cancelled.offsets;
        if cancelled.contains(offset) {
            Cancellation::Finished
        } else if most <= cancelled.within(self.first_unseen()..u64::MAX).count() {
            Cancellation::TooScattered
        } else {
            Cancellation::Cancelled
        }
    }
}

impl Queue {
    /// As [`cancel`](Self::cancel), and remembers the cancellation.
    pub fn cancel_permanently(
        &mut self,
        at: Position,
        now: u64,
    ) -> Result<(Cancellation, Vec<Change>), CancelError> {
        let now = Moment(now);
        let (slot, offset) = (self.slot(at.topic, at.partition), at.offset.0);
        let share = slot.and_then(|slot| self.share(slot));
        // A scan would skip a finished record, and deliver the message that it replaces.
        let unread = share.filter(|it| self.latest_per_key && it.unseen.contains(offset));
        let id = slot.map(|it| it.message(offset));
        if id.is_some_and(|it| self.lacks_terms(it, now)) {
            return Err(CancelError::Unread);
        }
        let submit = id.and_then(|it| self.covering_submit(it, now));
        let (outcome, mut changes) = match unread {
            // It stays unseen, and a scan takes it for a tombstone. While the consumer is paused, none comes.
            Some(share) if self.is_filtered => {
                let most = self.per_partition(bounds::ends());
                (share.cancel_unread(offset, most), Vec::new())
            }
            Some(_) => return Err(CancelError::Unread),
            None => self.cancel(at, now.0).map_err(CancelError::Refused)?,
        };
        let mut draft = Draft::default();
        let cancelled = slot.filter(|_| outcome == Cancellation::Cancelled);
        draft.extend(cancelled.map(|slot| (slot.message(offset), Step::Cancelled)));
        changes.extend(self.take(&mut draft, now));
        if let Some(id) = id.filter(|_| outcome == Cancellation::Cancelled) {
            changes.extend(submit.and_then(|it| self.end_anchors(&it, now)));
            changes.extend(self.cancel_children(id, now));
        }
        Ok((outcome, changes))
    }

    /// Refuses a reset that could deliver a cancelled message.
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
                let setting = "to".into();
                return Err(InvalidSettings { setting, why }.into());
            }
        }
        Ok(())
    }
}
