//! How far a replica is compacted, and whose batches it may therefore take (PROTOCOL K4, K5).

use serde::{Deserialize, Serialize};

use pilgrimage_core::types::Offset;

/// The extent of compaction in one log: `purged <= compacted <= reach`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Horizon {
    /// No record below is superseded by another one below.
    pub compacted: Offset,
    /// Tombstones below may have been removed, although they were the last records of their keys.
    pub purged: Offset,
    /// Only records below have been removed, or have superseded others.
    pub reach: Offset,
}

impl Horizon {
    /// What holds for batches that were read while the horizon changed from `self` to `after`.
    pub fn during(self, after: Self) -> Self {
        Self {
            compacted: self.compacted.min(after.compacted),
            purged: self.purged.max(after.purged),
            reach: self.reach.max(after.reach),
        }
    }

    /// Whether batches up to `end`, read from the log's start under this horizon, give every key the value that
    /// it had at `end`.
    pub fn is_whole_at(self, end: Offset) -> bool {
        self.purged <= self.compacted && self.reach <= end
    }

    /// The horizon after taking batches from `from` on from a replica with the horizon `source`. None if a deleted
    /// key could come back: one side may lack a tombstone whose older records the other side still has.
    pub fn with(self, source: Self, from: Offset) -> Option<Self> {
        let lacks_tombstones =
            |log: Self, other: Self| from < log.purged && other.compacted < log.purged;
        if lacks_tombstones(source, self) || lacks_tombstones(self, source) {
            return None;
        }
        let affecting = |offset| if from < offset { offset } else { Offset::ZERO };
        Some(Self {
            compacted: self.compacted.min(source.compacted.max(from)),
            purged: self.purged.max(affecting(source.purged)),
            reach: self.reach.max(affecting(source.reach)),
        })
    }
}
