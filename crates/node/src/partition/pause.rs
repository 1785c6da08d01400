//! Pauses a partition's appends before its leader epoch ends as planned, so that none is left with an unknown
//! outcome (PROTOCOL E8).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::oneshot;

use super::handle::{Message, PartitionHandle, Shared};
use pilgrimage_core::tuning;
use pilgrimage_core::types::limits;

/// How long appends that are under way may take to commit. A slow leader needs several of its flushes (E10).
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The partition takes no appends while this exists.
pub(crate) struct Pause(Arc<Shared>);

impl Drop for Pause {
    fn drop(&mut self) {
        self.0.pauses.fetch_sub(1, Ordering::SeqCst);
    }
}

impl PartitionHandle {
    /// Stops new appends, and waits a moment for the others to be answered.
    pub(crate) async fn pause(&self) -> Pause {
        self.shared.pauses.fetch_add(1, Ordering::SeqCst);
        let pause = Pause(self.shared.clone());
        let drained = async {
            while !self.is_drained().await {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        if tokio::time::timeout(tuning::deadline(DRAIN_TIMEOUT), drained)
            .await
            .is_err()
        {
            tracing::info!(partition = %self.name(), "appends are still in flight after the pause, and may fail");
        }
        pause
    }

    /// Whether its leadership is being handed over.
    pub fn is_paused(&self) -> bool {
        self.shared.pauses.load(Ordering::SeqCst) != 0
    }

    async fn is_drained(&self) -> bool {
        // An append takes its room before it looks for a pause, and keeps it until it is written.
        if self.shared.room.available_permits() < limits::PARTITION_QUEUE_BYTES {
            return false;
        }
        let (reply, answer) = oneshot::channel();
        self.tell(Message::IsDrained(reply));
        answer.await.unwrap_or(true)
    }
}
