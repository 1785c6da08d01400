//! Lets a subscription keep a message between two attempts, without keeping a slot of its key, and return one that it
//! has not tried.

use std::collections::BTreeMap;

use super::delivery::read::AT_ONCE;
use super::state::partition::{SharePartition, Stage};
use super::state::transition::PartitionEditor;
use super::{Action, Change, Parking, Queue, Ranges, Slot, Token};

impl Queue {
    /// Stops counting these locks towards `key_concurrency` and `max_in_flight`, until they are renewed. They stay
    /// valid. Nothing is stored, and the consumer must itself keep to the limits when it takes a message up again.
    pub fn free_slots(&mut self, tokens: &[Token]) {
        if self.fairness.key_concurrency.is_none() {
            return;
        }
        for token in tokens {
            if let Some(mut editor) = self.edit(token.slot)
                && editor.share.generation_at(token.offset) == token.generation
                && let Some(&entry) = editor.share.open.get(&token.offset)
                && entry.attempt == token.attempt
                && let Some(until) = entry.stage.locked_until()
                && editor.agenda.leases.remove(&(until, token.message()))
            {
                editor.count_unlocked(entry.key);
                editor.settle();
            }
        }
    }

    /// Takes leases back as if they had not been given, so that they use no attempt. The next leases then have the same
    /// tokens, so the consumer must forget these.
    pub fn undo_leases(&mut self, tokens: &[Token]) -> Vec<Change> {
        let mut offsets = BTreeMap::<Slot, Ranges>::new();
        for token in tokens {
            if let Ok(Some(_)) = self.judge(token, &Action::Accept, self.agenda.wall) {
                offsets
                    .entry(token.slot)
                    .or_default()
                    .insert(token.offset..token.offset + 1);
            }
        }
        offsets
            .into_iter()
            .map(|(slot, it)| self.change_parking(slot, Parking::Unleased(it)))
            .collect()
    }

    /// Whether a consumer may have a message of this partition, with or without a slot.
    pub(super) fn has_locks(&self, share: &SharePartition) -> bool {
        let mut ends = share.open.values().filter_map(|it| it.stage.locked_until());
        0 < share.live.leased
            || (self.fairness.key_concurrency.is_some() && ends.any(|end| self.agenda.now < end))
    }
}

impl PartitionEditor<'_> {
    /// The fold of [`Parking::Unleased`].
    pub(super) fn unlease(&mut self, offsets: &Ranges) {
        let since = self.agenda.now;
        for offset in offsets.iter().flat_map(Clone::clone) {
            self.change(offset, |it| {
                it.attempt = it.attempt.saturating_sub(1);
                it.stage = match it.attempt {
                    0 => Stage::Kept { at: AT_ONCE },
                    _ => Stage::Released { since },
                };
            });
        }
    }
}
