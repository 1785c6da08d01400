//! A partition's part in holding slow nodes out (PROTOCOL E10).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use super::handle::{Message, PartitionHandle};
use pilgrimage_core::types::NodeId;

/// A leader responds only when it has something new. A follower that has waited this long has all records.
const SILENCE_MS: u64 = 3_000;
const NEVER: u64 = u64::MAX;

/// What a partition's task and its handles share about a slow node.
#[derive(Debug)]
pub(super) struct Slow {
    /// This node's disk hangs, and the cluster has moved the leadership. The node cannot apply that change itself.
    pub(super) is_abandoned: Arc<AtomicBool>,
    created: Instant,
    /// From how many milliseconds after its creation this follower counts as having the committed records.
    caught_up_ms: AtomicU64,
}

impl Default for Slow {
    fn default() -> Self {
        Self {
            is_abandoned: Arc::default(),
            created: Instant::now(),
            caught_up_ms: AtomicU64::new(NEVER),
        }
    }
}

impl Slow {
    fn age_ms(&self) -> u64 {
        self.created.elapsed().as_millis() as u64
    }

    pub(super) fn began_to_follow(&self) {
        let caught_up_ms = self.age_ms() + SILENCE_MS;
        self.caught_up_ms.store(caught_up_ms, Ordering::Relaxed);
    }

    /// Records have arrived. Unless the follower has caught up before, only storing them shows how far behind it is.
    pub(super) fn received(&self) {
        if self.caught_up_ms.load(Ordering::Relaxed) != 0 {
            self.stored(true);
        }
    }

    pub(super) fn stored(&self, is_behind: bool) {
        let caught_up_ms = if is_behind { NEVER } else { 0 };
        self.caught_up_ms.store(caught_up_ms, Ordering::Relaxed);
    }
}

impl PartitionHandle {
    /// Sets the nodes that a leader takes into the ISR only if it needs them.
    pub(crate) fn hold_out(&self, nodes: Arc<BTreeSet<NodeId>>) {
        self.tell(Message::HoldOut(nodes));
    }

    /// While this is set, appends are refused, and those that wait end with an unknown outcome.
    pub(crate) fn set_abandoned(&self, is_abandoned: bool) {
        let flag = &self.shared.slow.is_abandoned;
        flag.store(is_abandoned, Ordering::Relaxed);
    }

    /// Whether this follower may lack committed records even after its latest fetch.
    pub(crate) fn is_behind(&self) -> bool {
        let slow = &self.shared.slow;
        slow.age_ms() < slow.caught_up_ms.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_that_receives_a_backlog_is_behind_until_it_has_stored_all_of_it() {
        let slow = Slow::default();
        let counts_as_caught_up_at = |ms| slow.caught_up_ms.load(Ordering::Relaxed) <= ms;
        let much_later = 100 * SILENCE_MS;
        slow.began_to_follow();
        assert!(!counts_as_caught_up_at(0) && counts_as_caught_up_at(much_later));
        // A slow disk may take longer for the first records than the leader may be silent.
        slow.received();
        assert!(!counts_as_caught_up_at(much_later));
        slow.stored(true);
        assert!(!counts_as_caught_up_at(much_later));
        slow.stored(false);
        slow.received();
        assert!(counts_as_caught_up_at(0));
    }
}
