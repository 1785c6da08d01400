//! Tracks the addresses of other nodes, from gossip and from their registrations.

use std::collections::BTreeMap;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::node::rpc::Peering;
use pilgrimage_cluster::{GOSSIP_INTERVAL, Gossip, Live};
use pilgrimage_core::types::{Incarnation, NodeId};
use pilgrimage_metadata::View;

/// Greets the nodes that the metadata knows and gossip does not hear of, one in each round. Gossip keeps nothing
/// over a restart: nodes that all begin without seeds would never meet in it again.
pub(super) async fn seek(gossip: Gossip, peering: Peering, stop: CancellationToken) {
    let (live, own) = (gossip.live(), gossip.address());
    let seeking = async {
        for turn in 0_usize.. {
            let view = peering.view.borrow().clone();
            let nodes = view.nodes().map(|node| node.id);
            let unheard: Vec<_> = nodes.filter(|id| !live.borrow().contains_key(id)).collect();
            if let Some(node) = unheard.get(turn % unheard.len().max(1))
                && let Some(address) = peering.address(*node)
                && let Ok(found) = tokio::net::lookup_host(&*address).await
            {
                let mut reachable = found.filter(|found| found.is_ipv4() || own.is_ipv6());
                reachable.next().into_iter().for_each(|at| gossip.greet(at));
            }
            tokio::time::sleep(GOSSIP_INTERVAL).await;
        }
    };
    stop.run_until_cancelled(seeking).await;
}

/// Keeps it in mind.
pub(super) async fn run(
    mut live: watch::Receiver<Live>,
    peering: Peering,
    stop: CancellationToken,
) {
    let mut view = peering.view.clone();
    let registered = |view: &View| -> BTreeMap<NodeId, (Incarnation, String)> {
        let nodes = view.nodes();
        nodes
            .map(|node| (node.id, (node.incarnation, node.peer.clone())))
            .collect()
    };
    let mut known = registered(&view.borrow_and_update().clone());
    live.mark_changed();
    let mut said = Addresses::new();
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            changed = live.changed() => {
                if changed.is_err() {
                    return;
                }
                let now: Addresses = live
                    .borrow_and_update()
                    .iter()
                    .filter_map(|(node, entry)| Some((*node, entry.peer.clone()?)))
                    .collect();
                // What gossip said before says nothing anew.
                let moved = now.iter().filter(|(node, at)| said.get(node) != Some(at));
                peering.hear(moved.map(|(node, address)| (*node, address.clone())));
                said = now;
            }
            changed = view.changed() => {
                if changed.is_err() {
                    return;
                }
                // A process that has just registered is where it says, whatever was heard of the one before.
                let now = registered(&view.borrow_and_update().clone());
                let moved = now.iter().filter(|(node, at)| known.get(node) != Some(at));
                peering.hear(moved.map(|(node, (_, address))| (*node, address.clone())));
                known = now;
            }
        }
    }
}

/// Addresses by node.
type Addresses = BTreeMap<NodeId, String>;
