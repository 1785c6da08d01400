//! Waits until the other nodes have applied a metadata change that they act on without a read barrier.

use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use super::Node;
use super::rpc::ask;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::NodeId;

/// Longer than the controller takes to declare a node offline.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// Has a node apply everything that is committed. The response says whether it did.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct CatchUp {}

ask!(CatchUp, "/cluster/catch-up", Control, bool);

impl Node {
    /// Serves [`CatchUp`].
    pub async fn serve_catch_up(&self) -> bool {
        let is_applied = self.store().read_barrier().await.is_ok();
        self.settle().await;
        is_applied
    }

    /// Returns once every node has applied all that is committed now, or is offline. The error names a node that
    /// did neither in time.
    #[boxed]
    pub async fn catch_up_all(&self) -> Result<(), String> {
        let view = self.view();
        let others = view.nodes().filter(|other| other.id != self.id());
        let waits = others.map(|other| async move {
            let waited = tokio::time::timeout(
                tuning::deadline(CATCH_UP_TIMEOUT),
                self.catch_up_one(other.id),
            );
            waited.await.map_err(|_| other.name.to_string())
        });
        let waits: Vec<_> = waits.collect();
        join_all(waits).await.into_iter().collect()
    }

    async fn catch_up_one(&self, node: NodeId) {
        let confirmed = async {
            while !matches!(
                self.peering().ask(node, &CatchUp {}, &[]).await,
                Ok((true, _))
            ) {
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
        };
        let mut views = self.store().view();
        let offline = async {
            let found =
                views.wait_for(|view| view.node(node).is_none_or(|node| !node.status.is_live()));
            // An error means that this node is closing.
            drop(found.await);
        };
        tokio::select! {
            biased;
            () = offline => {}
            () = confirmed => {}
        }
    }
}
