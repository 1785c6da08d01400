//! Lets the node count and evict a coordinator's ended transactions (PROTOCOL P8).

use super::{Desk, Subject};
use pilgrimage_core::producer::memory::{Eviction, Extent};
use pilgrimage_core::types::Timestamp;

/// The most that one eviction removes, which bounds its batch.
const EVICTED: usize = 2_000;

impl Desk<'_> {
    /// The memory and the times of the transactions that have ended.
    #[doc(hidden)]
    pub fn ended_transactions(&self) -> Extent {
        let ended = &self.fold.kept.ended;
        let mut times = ended.iter().map(|(_, time)| time);
        let oldest = times.next().unwrap_or(self.wall);
        Extent {
            bytes: ended.bytes(),
            oldest,
            newest: times.next_back().unwrap_or(oldest),
        }
    }

    /// Forgets the oldest of them, and returns the time of the last.
    #[doc(hidden)]
    pub fn evict_transactions(&mut self, eviction: Eviction) -> Option<Timestamp> {
        let kept = self.fold.kept.ended.bytes().saturating_sub(eviction.bytes);
        let mut through = None;
        while kept < self.fold.kept.ended.bytes()
            && self.entries.len() < EVICTED
            && let Some((key, time)) = self.fold.kept.ended.oldest()
            && eviction.covers(time)
        {
            self.remove(Subject::Transaction(key));
            through = through.max(Some(time).filter(|it| *it <= eviction.through));
        }
        through
    }
}
