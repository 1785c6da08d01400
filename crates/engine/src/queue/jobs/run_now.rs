//! Makes a delayed job due at once (PROTOCOL Q9).

use pilgrimage_core::types::Timestamp;
use serde::{Deserialize, Serialize};

use crate::queue::delivery::acknowledge::Draft;
use crate::queue::state::partition::Stage;
use crate::queue::state::transition::PartitionEditor;
use crate::queue::{Change, Moment, Position, Queue, Refusal, Status, Step, bounds};

/// What became of a request to run a job now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Promotion {
    /// It is not delayed, or not any more.
    Due,
    /// The queue cannot track it before it has come to the jobs ahead of it.
    Unreached,
}

impl Queue {
    /// Ends a job's delay or backoff. Its limits and its key's order still apply. For a job that the queue has not
    /// read, the caller knows that its record is delayed.
    ///
    /// # Errors
    /// [`Refusal::UnknownPartition`].
    pub fn run_now(
        &mut self,
        at: Position,
        now: u64,
        wall: Timestamp,
    ) -> Result<(Promotion, Vec<Change>), Refusal> {
        let (now, offset) = (Moment(now), at.offset.0);
        self.pass(now, wall);
        let unknown = || Refusal::UnknownPartition(at.topic, at.partition);
        let slot = self.slot(at.topic, at.partition).ok_or_else(unknown)?;
        let share = self.share(slot).ok_or_else(unknown)?;
        let is_delayed = match self.status_at(share, offset, now, wall) {
            Status::Undelivered(due) => due.is_none_or(|due| wall < due),
            Status::Retrying(_, due) => wall < due,
            _ => false,
        };
        if !is_delayed {
            return Ok((Promotion::Due, Vec::new()));
        }
        let max_gaps = self.per_partition(bounds::ends());
        let editor = self.edit(slot).ok_or_else(unknown)?;
        let Some(steps) = editor.steps_to_run_now(offset, wall, max_gaps) else {
            return Ok((Promotion::Unreached, Vec::new()));
        };
        let changes = steps.into_iter().filter_map(|step| {
            let mut draft = Draft::default();
            draft.extend([(slot.message(offset), step)]);
            self.take(&mut draft, now)
        });
        let changes = changes.collect();
        self.fill_lanes();
        Ok((Promotion::Due, changes))
    }
}

impl PartitionEditor<'_> {
    /// None if the message cannot be tracked yet.
    fn steps_to_run_now(&self, offset: u64, wall: Timestamp, max_gaps: usize) -> Option<Vec<Step>> {
        let share = &*self.share;
        if let Some(entry) = share.entry(offset) {
            // The first step only restores a message that is parked with its state.
            let repeats = if share.open.contains_key(&offset) {
                1
            } else {
                2
            };
            return Some(match entry.stage {
                Stage::Kept { .. } => vec![Step::Kept(wall, None); repeats],
                _ => vec![Step::Paused(0, wall)],
            });
        }
        if share.parked.offsets.contains(offset) {
            let index = &share.parked.index;
            let parked = index.get(offset)?;
            if parked.due <= wall {
                return Some(Vec::new());
            }
            // The parked messages of a key come after its tracked ones.
            let is_behind = self.settings.key_ordered
                && (index.first_of(parked.key)).is_some_and(|it| it.offset < offset);
            return (!is_behind).then(|| vec![Step::Kept(wall, parked.key)]);
        }
        let is_scattered =
            share.unseen.is_split_by(offset) && max_gaps <= share.unseen.iter().count();
        (!self.uses_keys() && !is_scattered).then(|| vec![Step::Kept(wall, None)])
    }
}
