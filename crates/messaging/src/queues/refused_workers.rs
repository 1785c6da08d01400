//! Tells a queue that this node has refused its workers, so that its report does not call for more of them.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use super::{Queues, find};
use crate::coordinators::coordinator_request;
use pilgrimage_core::types::GroupName;

/// A node tells each queue once in this time, and waits as long for the response.
const INTERVAL: Duration = Duration::from_secs(2);
/// The most queues that it tells in that time.
const MAX_QUEUES: usize = 256;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct NoteRefusedWorker(GroupName);

coordinator_request!(
    NoteRefusedWorker,
    "/queue/refused-worker",
    (),
    |request, context| {
        let now = context.now;
        find(context, &request.0)?.note_refused_worker(now);
        Ok(())
    }
);

/// When each queue was last told.
#[derive(Default)]
pub(super) struct RefusalNotices(Mutex<BTreeMap<GroupName, Instant>>);

impl RefusalNotices {
    /// Whether to tell this queue now.
    fn begin(&self, queue: &GroupName, now: Instant) -> bool {
        let mut told = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        told.retain(|_, at| now < *at + INTERVAL);
        let is_due = !told.contains_key(queue) && told.len() < MAX_QUEUES;
        if is_due {
            told.insert(queue.clone(), now);
        }
        is_due
    }
}

impl Queues {
    /// Notes that a worker who may use the queue was told to retry later. It does not wait for the coordinator.
    pub fn note_refused_worker(&self, queue: &GroupName) {
        if !self.coordinators.has_groups() || !self.refusal_notices.begin(queue, Instant::now()) {
            return;
        }
        let (coordinators, queue) = (self.coordinators.clone(), queue.clone());
        let tasks = self.node.tasks();
        let stopping = tasks.stopping();
        tasks.spawn_for_request("refused-worker", async move {
            let telling = coordinators.request(&queue, NoteRefusedWorker(queue.clone()));
            // If this fails, the worker's retry brings the next notice.
            let _ = stopping
                .run_until_cancelled(timeout(INTERVAL, telling))
                .await;
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_refusals_makes_a_bounded_number_of_notices() {
        let (notices, start) = (RefusalNotices::default(), Instant::now());
        let told = |queues: usize, now| {
            let names = (0..10_000).map(|it| format!("q{}", it % queues).parse().unwrap());
            names.filter(|name| notices.begin(name, now)).count()
        };
        assert_eq!(told(3, start), 3);
        assert_eq!(told(1_000, start + INTERVAL / 2), MAX_QUEUES - 3);
        assert_eq!(told(3, start + INTERVAL), 3);
    }
}
