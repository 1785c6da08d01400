//! What a transfer of a log to or from the object store, or into a backup, holds while it runs.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::sync::OwnedSemaphorePermit;

use super::handle::{PartitionHandle, Shared};

/// While this exists, no compaction of the log starts and its coordinator does not shorten it. Retention goes on.
pub(crate) struct Keep(Arc<Shared>);

impl Drop for Keep {
    fn drop(&mut self) {
        self.0.keeps.fetch_sub(1, Ordering::SeqCst);
    }
}

impl PartitionHandle {
    pub(crate) fn keep(&self) -> Keep {
        self.shared.keeps.fetch_add(1, Ordering::SeqCst);
        Keep(self.shared.clone())
    }

    /// The turn to upload or seed the log.
    pub(crate) async fn transfer(&self) -> Option<OwnedSemaphorePermit> {
        self.shared.transfer.clone().acquire_owned().await.ok()
    }

    pub(crate) fn try_transfer(&self) -> Option<OwnedSemaphorePermit> {
        self.shared.transfer.clone().try_acquire_owned().ok()
    }

    pub(crate) fn is_kept(&self) -> bool {
        self.shared.keeps.load(Ordering::SeqCst) != 0
    }
}
