//! Measures how long messages wait for their first delivery. The node that serves an acquire does that, because only it
//! has the records.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use pilgrimage_core::health::Durations;
use pilgrimage_core::record::StoredRecord;
use pilgrimage_core::types::{GroupName, Timestamp};

/// When there are more, the half that has been unused for the longest is dropped.
const MAX_QUEUES: usize = 2_000;
/// A queue is dropped after this time without a delivery, because another node may have deleted it.
pub(super) const UNUSED_MS: i64 = 24 * 3_600_000;

/// When a message fell due. Its own timestamp is the producer's choice, so it counts only without an append time.
pub(super) fn due_since(stored: &StoredRecord, appended: Option<Timestamp>) -> Timestamp {
    let start = appended.unwrap_or(stored.timestamp);
    start.max(stored.record.due_time(stored.timestamp).unwrap_or(start))
}

/// The waits of each queue, and when it last had one.
#[derive(Default)]
pub struct WaitTimes(Mutex<BTreeMap<GroupName, (Durations, Timestamp)>>);

impl WaitTimes {
    fn queues(&self) -> MutexGuard<'_, BTreeMap<GroupName, (Durations, Timestamp)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn observe(&self, queue: GroupName, due_times: &[Timestamp], now: Timestamp) {
        let mut queues = self.queues();
        let (waits, used_at) = queues.entry(queue).or_default();
        *used_at = now;
        for since in due_times {
            waits.observe(now.0.saturating_sub(since.0).try_into().unwrap_or(0));
        }
        if MAX_QUEUES < queues.len() {
            let mut times = Vec::from_iter(queues.values().map(|it| it.1));
            let median = *times.select_nth_unstable(MAX_QUEUES / 2).1;
            queues.retain(|_, it| median < it.1);
        }
    }

    pub(super) fn forget(&self, queue: &GroupName) {
        self.queues().remove(queue);
    }

    pub(crate) fn forget_unused(&self, now: Timestamp) {
        self.queues()
            .retain(|_, (_, used_at)| now.0 < used_at.0 + UNUSED_MS);
    }

    /// Those of the queues that this node has served.
    pub fn all(&self) -> Vec<(GroupName, Durations)> {
        self.queues()
            .iter()
            .map(|(name, it)| (name.clone(), it.0))
            .collect()
    }
}
