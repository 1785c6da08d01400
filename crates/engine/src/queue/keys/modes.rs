//! Turns on `key_ordered` and `latest_per_key` in a queue that exists.

use crate::queue::Queue;

impl Queue {
    /// Whether the queue has delivered or delayed a message that is unfinished, or has finished one ahead of
    /// others. It does not know the keys of those. Children count too, because they would replace each other.
    pub fn has_work_in_progress(&self) -> bool {
        let mut shares = self.slots().filter_map(|slot| self.share(slot));
        shares.any(|share| share.done() < share.unseen.last().map_or(0, |rest| rest.start))
            || self.oldest_join().is_some()
    }

    /// Turns on the modes that are true. The queue must have no work in progress, and must then be written as a whole.
    pub fn enable_key_modes(&mut self, key_ordered: bool, latest_per_key: bool) {
        self.settings.key_ordered |= key_ordered;
        self.latest_per_key |= latest_per_key;
        self.arrange();
    }
}
