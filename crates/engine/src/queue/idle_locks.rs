//! Lets a subscription keep a message between two attempts, without keeping a slot of its key.

use super::state::partition::SharePartition;
use super::{Queue, Token};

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

    /// Whether a consumer may have a message of this partition, with or without a slot.
    pub(super) fn has_locks(&self, share: &SharePartition) -> bool {
        let mut ends = share.open.values().filter_map(|it| it.stage.locked_until());
        0 < share.live.leased
            || (self.fairness.key_concurrency.is_some() && ends.any(|end| self.agenda.now < end))
    }
}
