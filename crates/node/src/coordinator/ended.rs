//! The memory of the transactions that have ended, which are kept only so that a retry has no further effect.

use super::{Desk, Held, Subject, Transaction};
use pilgrimage_core::producer::memory::{Eviction, Extent};
use pilgrimage_core::types::Timestamp;
use pilgrimage_core::types::memory::cost;

/// The most that one eviction removes, which bounds its batch.
const EVICTED: usize = 2_000;

impl Held {
    fn ended(&self) -> Option<&Transaction> {
        match self {
            Self::Transaction(it) => it.is_over().then_some(it),
            Self::Group(_) | Self::Queue(_) | Self::Aborted(_) => None,
        }
    }

    pub(super) fn ended_bytes(&self) -> usize {
        self.ended().map_or(0, |it| {
            cost::TRANSACTION + size_of_val(it.appended.as_slice())
        })
    }
}

impl Desk<'_> {
    fn ended_at(&self, key: u128) -> Option<Timestamp> {
        let kept = self.fold.kept.get(&Subject::Transaction(key))?;
        Some(kept.held.ended()?.decided_at)
    }

    /// The memory and the times of the transactions that have ended.
    #[doc(hidden)]
    pub fn ended_transactions(&self) -> Extent {
        let mut times = self.fold.ended.iter().filter_map(|key| self.ended_at(*key));
        let oldest = times.next().unwrap_or(self.wall);
        Extent {
            bytes: self.fold.ended_bytes,
            oldest,
            newest: times.next_back().unwrap_or(oldest),
        }
    }

    /// Forgets the oldest of them, and returns the time of the last.
    #[doc(hidden)]
    pub fn evict_transactions(&mut self, eviction: Eviction) -> Option<Timestamp> {
        let (kept, mut through) = (self.fold.ended_bytes.saturating_sub(eviction.bytes), None);
        while kept < self.fold.ended_bytes
            && self.entries.len() < EVICTED
            && let Some(&key) = self.fold.ended.front()
        {
            match self.ended_at(key) {
                None => drop(self.fold.ended.pop_front()),
                Some(time) if eviction.covers(time) => {
                    self.remove(Subject::Transaction(key));
                    through = through.max(Some(time).filter(|it| *it <= eviction.through));
                }
                Some(_) => break,
            }
        }
        through
    }
}
