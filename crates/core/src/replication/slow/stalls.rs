//! The stalls of a disk that is fast most of the time.

use std::collections::VecDeque;

/// For how long a stall counts.
const MEMORY_MS: u64 = 60_000;
/// A shorter flush is no stall.
const SHORTEST_MS: u32 = 100;
/// A stall takes so many times as long as the flush before it. A disk that stays slow therefore stalls only once.
const FACTOR: u32 = 4;

#[derive(Debug, Default)]
pub struct Stalls {
    previous_ms: u32,
    /// When each stall ended and how long it took, oldest first.
    recent: VecDeque<(u64, u32)>,
}

impl Stalls {
    /// Adds a flush that has just ended, and returns the three longest stalls of the last minute, longest first.
    pub fn push(&mut self, flush_ms: u32, now_ms: u64) -> [u32; 3] {
        let previous_ms = std::mem::replace(&mut self.previous_ms, flush_ms);
        if SHORTEST_MS.max(previous_ms.saturating_mul(FACTOR)) <= flush_ms {
            self.recent.push_back((now_ms, flush_ms));
        }
        self.recent.retain(|(at, _)| now_ms < at + MEMORY_MS);
        let mut lengths = Vec::from_iter(self.recent.iter().map(|(_, ms)| *ms));
        lengths.sort_unstable_by(|a, b| b.cmp(a));
        [0, 1, 2].map(|rank| lengths.get(rank).copied().unwrap_or(0))
    }
}
