//! Ends an outage after a successful test. Without records, a runner has nothing with which to notice the recovery.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::Subscriptions;
use pilgrimage_core::tuning;
use pilgrimage_core::types::GroupName;
use pilgrimage_messaging::coordinators::runner_of;
use pilgrimage_node::node::rpc::ask;

const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// Tells the runner of this queue that its endpoint is up.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct EndOutage(GroupName);

ask!(EndOutage, "/subscription/end-outage", Bulk, ());

impl Subscriptions {
    /// If the runner's node cannot be told, the next accepted record ends the outage.
    pub(crate) async fn end_outage(&self, queue: &GroupName) {
        let (request, runner) = (
            EndOutage(queue.clone()),
            runner_of(&self.node.view(), queue),
        );
        match runner {
            Some(node) if node == self.node.id() => self.end_outage_here(&request),
            Some(node) => {
                let _ = timeout(
                    tuning::deadline(PEER_TIMEOUT),
                    self.node.peering().ask(node, &request, &[]),
                )
                .await;
            }
            None => {}
        }
    }

    /// Serves [`EndOutage`].
    pub(crate) fn end_outage_here(&self, request: &EndOutage) {
        if let Some(running) = self.activities.load().get(&request.0) {
            let activity = &running.activity;
            activity.send_if_modified(|it| std::mem::take(&mut it.is_probing));
        }
    }
}
