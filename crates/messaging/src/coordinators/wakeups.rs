//! The long poll for a coordinator's wake-ups (PROTOCOL Q28).

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::Coordinators;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::Partition;
use pilgrimage_node::coordinator::Woken;
use pilgrimage_node::node::rpc::ask;
use pilgrimage_node::node::{Route, Site, Topic};

/// How long a poll waits for a wake-up.
const POLL_TIMEOUT: Duration = Duration::from_secs(10);

/// The response is none if the node does not lead the partition.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ReadWakeups {
    partition: Partition,
    after: Option<u64>,
}

ask!(ReadWakeups, "/queue/wakeups", Waits, Option<Woken>);

impl Coordinators {
    /// Waits for the wake-ups after a position. Returns none if the coordinator moves or cannot be asked.
    #[boxed]
    pub(crate) async fn wakeups(
        &self,
        topic: &Arc<Topic>,
        partition: Partition,
        after: Option<u64>,
    ) -> Option<Woken> {
        let request = ReadWakeups { partition, after };
        let route = Route::new(&self.node, topic, partition, true);
        match route.site().await.ok()? {
            Site::Here(_) => self.serve_wakeups(request).await,
            Site::There(node) => {
                let sent = self.node.peering().ask(node, &request, &[]);
                route.send(node, sent).await.ok()??.0
            }
        }
    }

    pub(crate) async fn serve_wakeups(&self, request: ReadWakeups) -> Option<Woken> {
        let mut log = match self.hosted().get(&request.partition) {
            Some((handle, coordinator)) if handle.role().leads => coordinator.wakeups(),
            _ => return None,
        };
        let end = log.borrow_and_update().end();
        if request.after == Some(end)
            && let Ok(Err(_)) = timeout(POLL_TIMEOUT, log.changed()).await
        {
            return None;
        }
        let woken = log.borrow().since(request.after);
        Some(woken)
    }
}
