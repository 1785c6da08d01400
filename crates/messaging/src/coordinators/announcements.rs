//! The long poll for the results that a coordinator announces (PROTOCOL Q35).

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use super::Coordinators;
use pilgrimage_core::types::{GroupName, Partition};
use pilgrimage_node::coordinator::Announced;
use pilgrimage_node::node::rpc::ask;
use pilgrimage_node::node::{Route, Site};

/// How long a poll waits for a result.
const POLL_TIMEOUT: Duration = Duration::from_secs(10);

/// The response is none if the node does not lead the partition.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ReadAnnouncements {
    partition: Partition,
    queue: GroupName,
    after: Option<u64>,
}

ask!(
    ReadAnnouncements,
    "/queue/announcements",
    Waits,
    Option<Announced>
);

impl Coordinators {
    /// Waits for a queue's results after a position. Returns none if the coordinator moves or cannot be reached.
    pub(crate) async fn announcements(
        &self,
        queue: &GroupName,
        after: Option<u64>,
    ) -> Option<Announced> {
        let (topic, partition) = self.coordinator_of(queue).await.ok()?;
        let request = ReadAnnouncements {
            partition,
            queue: queue.clone(),
            after,
        };
        let route = Route::new(&self.node, &topic, partition, true);
        match route.site().await.ok()? {
            Site::Here(_) => self.serve_announcements(request).await,
            Site::There(node) => {
                let sent = self.node.peering().ask(node, &request, &[]);
                route.send(node, sent).await.ok()??.0
            }
        }
    }

    pub(crate) async fn serve_announcements(
        &self,
        request: ReadAnnouncements,
    ) -> Option<Announced> {
        let mut log = match self.hosted().get(&request.partition) {
            Some((handle, coordinator)) if handle.role().leads => coordinator.announcements(),
            _ => return None,
        };
        let (mut after, deadline) = (request.after, Instant::now() + POLL_TIMEOUT);
        loop {
            let read = log.borrow_and_update().since(after, &request.queue);
            if !read.results.as_ref().is_some_and(Vec::is_empty) {
                return Some(read);
            }
            after = Some(read.end);
            match timeout_at(deadline, log.changed()).await {
                Ok(changed) => changed.ok()?,
                Err(_) => return Some(read),
            }
        }
    }
}
