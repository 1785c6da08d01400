//! What a queue's metrics are made of.

use serde::{Deserialize, Serialize};

use super::QueueReport;

/// A histogram of times.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Durations {
    /// How many are at most each bound and above the one before it. The last counts the rest.
    pub counts: [u64; Durations::BOUNDS_MS.len() + 1],
    /// Their sum.
    pub sum_ms: u64,
}

impl Durations {
    /// They are few, because each is a series for each queue.
    pub const BOUNDS_MS: [u64; 12] = [
        10, 50, 250, 1_000, 2_500, 10_000, 30_000, 60_000, 300_000, 900_000, 3_600_000, 21_600_000,
    ];

    /// Counts one time.
    pub fn observe(&mut self, ms: u64) {
        self.counts[Self::BOUNDS_MS.partition_point(|bound| *bound < ms)] += 1;
        self.sum_ms = self.sum_ms.saturating_add(ms);
    }
}

/// What has happened in a queue since this node began to coordinate it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueTotals {
    /// Messages that were accepted.
    pub done: u64,
    /// Messages that died.
    pub dead: u64,
    /// Messages that were cancelled.
    pub cancelled: u64,
    /// Messages that were deleted unfinished.
    pub expired: u64,
    /// Deliveries that were not a message's first.
    pub retries: u64,
    /// How long workers had their messages.
    pub running: Durations,
}

/// One queue at its last sample. What could not be learnt is none.
#[derive(Debug, Clone)]
pub struct QueueMetrics {
    /// Its workers, and what holds it back.
    pub report: Option<QueueReport>,
    /// The letters that were neither redriven nor discarded.
    pub pending_dead_letters: Option<u64>,
    /// Its counters.
    pub totals: QueueTotals,
    /// Whether it has no worker and consumes only dead-letter topics, as an SQS dead-letter queue does by design.
    pub has_only_letters: bool,
}
