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
        for turn in 0..=usize::MAX {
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

/// Those of the addresses in another node's metadata that differ from the `registered` ones in this node's. The others
/// would replace what was heard of a node that has moved and cannot register yet, and gossip does not say that again.
pub(super) fn news(
    told: impl Iterator<Item = (NodeId, String)>,
    registered: Addresses,
) -> impl Iterator<Item = (NodeId, String)> {
    told.filter(move |(node, address)| registered.get(node) != Some(address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registration_that_is_known_already_is_no_news() {
        let at = |node, address: &str| (NodeId(node), address.to_owned());
        let registered = Addresses::from([at(1, "old:9080"), at(2, "old:9081")]);
        let told = [at(1, "old:9080"), at(2, "new:9081"), at(3, "new:9082")];
        let found = Vec::from_iter(news(told.clone().into_iter(), registered));
        assert_eq!(found, told[1..]);
    }
}
