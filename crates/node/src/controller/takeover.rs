//! Replaces a killed controller at once. A node whose connection to it breaks probes its address
//! (PROTOCOL E4), and does not wait for the lease to expire if nothing listens there.

use std::sync::Arc;
use std::time::Duration;

use super::control_loop::probe_patience;
use crate::node::Node;
use crate::node::rpc::Peering;
use pilgrimage_cluster::{Lane, Link, Probe};
use pilgrimage_core::types::NodeId;

/// How long until a controller is looked for again that was not heard.
const AGAIN: Duration = Duration::from_millis(100);

/// Watches the connection to whoever leads the metadata.
pub(super) async fn watch(local: Arc<Node>) {
    let (node, store, peering) = (local.id(), local.store().clone(), &local.peering().clone());
    let (patience, stop) = (probe_patience(&local), local.tasks().stopping());
    // A probe does not end with `stop`, and must not keep the directory locked.
    drop(local);
    let mut leader = store.leader();
    let mut told = None;
    loop {
        let controller = *leader.borrow_and_update();
        let controller = controller.filter(|controller| *controller != node);
        let lost = tokio::select! {
            () = stop.cancelled() => return,
            changed = leader.changed() => match changed {
                Ok(()) => continue,
                Err(_) => return,
            },
            lost = lost(peering, controller) => lost,
        };
        if has_ended(peering, lost, patience).await {
            // Without a majority nobody succeeds it, and this comes again and again.
            if told.replace(lost) != Some(lost) {
                tracing::warn!(node = %lost, "the controller's process has exited");
            }
            store.leader_has_ended(lost).await;
        }
        tokio::select! {
            () = stop.cancelled() => return,
            changed = leader.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(AGAIN) => {}
        }
    }
}

/// Returns once there is no connection to the controller.
async fn lost(peering: &Peering, controller: Option<NodeId>) -> NodeId {
    let found = controller.and_then(|node| Some((node, peering.peer(node)?)));
    let Some((node, peer)) = found else {
        return std::future::pending().await;
    };
    let mut link = peer.link(Lane::Control);
    // An error means that the node has another address by now.
    let _ = link.wait_for(|link| matches!(link, Link::Lost(_))).await;
    node
}

async fn has_ended(peering: &Peering, node: NodeId, patience: Duration) -> bool {
    let Some(address) = peering.address(node) else {
        return false;
    };
    let probe = peering.peers.probe(node, &address, patience).await;
    matches!(probe, Probe::Refused | Probe::Other(_))
}
