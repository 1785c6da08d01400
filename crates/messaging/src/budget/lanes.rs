//! Bounds how much background work of one kind runs at once.

use super::{Budget, Exhausted, ReadBudget, ReadMemory};

/// The memory that the work in one lane is expected to hold.
const LANE_BYTES: usize = 2 * 1024 * 1024;

/// Permits for background work. Work that waits for the object store or a slow node leaves its lane, and moves to the
/// budget for waiting reads.
#[derive(Debug)]
pub struct Lanes {
    budget: Budget,
    reads: ReadBudget,
}

impl Lanes {
    /// Creates `count` lanes.
    pub fn new(count: usize, reads: &ReadBudget) -> Self {
        Self {
            budget: Budget::new(count * LANE_BYTES, Exhausted::Responses),
            reads: reads.clone(),
        }
    }

    /// Waits for a lane. The work is to run in [`ReadMemory::run_background`].
    pub async fn enter(&self) -> ReadMemory {
        self.reads.with_share(self.budget.take(LANE_BYTES).await)
    }
}
