//! Finds and names strangers: nodes of another cluster among the nodes of this one (PROTOCOL N10).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use uuid::Uuid;

use crate::node::Node;
use pilgrimage_cluster::{Hello, Probe};
use pilgrimage_core::types::NodeId;
use pilgrimage_metadata::{View, is_recovered_from};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Describes the node that sent `hello` from `address`, if it belongs to another cluster than `own`.
pub(super) fn describe(view: &View, own: Uuid, hello: &Hello, address: &str) -> Option<String> {
    let other = hello.cluster.filter(|other| *other != own)?;
    let advice = if is_recovered_from(own, other) {
        ". This cluster was recovered without it: stop it and run `pilgrimage cluster recover --follow` on its storage"
    } else if is_recovered_from(other, own) {
        ". That cluster was recovered from this one"
    } else if view.node_by_name(&hello.name).is_some() && view.node(hello.node).is_none() {
        ". It seems to have lost its storage and founded a cluster of its own: stop it, move its directory aside, \
         and start it with --join and without --bootstrap"
    } else {
        ""
    };
    Some(format!(
        "node {} at {address} is foreign: it belongs to another cluster ({other}){advice}",
        hello.name
    ))
}

/// Addresses of members that are offline, and of nodes that only gossip knows. A healthy cluster has none.
fn suspects(node: &Node, view: &View) -> BTreeSet<String> {
    let offline = view.nodes().filter(|entry| !entry.status.is_live());
    let mut addresses: BTreeSet<String> = offline.map(|entry| entry.peer.clone()).collect();
    if let Some(gossip) = node.gossip() {
        let live = gossip.live();
        let live = live.borrow();
        let unknown = live.iter().filter(|(id, _)| view.node(**id).is_none());
        addresses.extend(unknown.filter_map(|(_, entry)| entry.peer.clone()));
    }
    addresses.remove("");
    addresses
}

/// Publishes a description of each stranger, by address, and logs each new one.
pub(super) async fn run(node: Arc<Node>, published: watch::Sender<BTreeMap<String, String>>) {
    let watching = async {
        let mut unproven = BTreeSet::new();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let Some(own) = node.hello().borrow().cluster else {
                continue;
            };
            let (view, peers) = (node.view(), &node.peering().peers);
            let probes = suspects(&node, &view)
                .into_iter()
                .map(|address| async move {
                    let found = peers
                        .probe(NodeId::default(), &address, PROBE_TIMEOUT)
                        .await;
                    (address, found)
                });
            let probed = futures_util::future::join_all(probes).await;
            let unproven_before = std::mem::take(&mut unproven);
            let mut strangers = BTreeMap::new();
            for (address, found) in probed {
                let text = match found {
                    Probe::Alive(hello) | Probe::Other(hello) => {
                        describe(&view, own, &hello, &address)
                    }
                    Probe::Unproven => {
                        unproven.insert(address.clone());
                        // A process that is exiting fails one handshake too.
                        unproven_before.contains(&address).then(|| {
                            format!(
                                "the node at {address} is foreign: it has another cluster secret"
                            )
                        })
                    }
                    Probe::Refused | Probe::Http | Probe::Silent => None,
                };
                strangers.extend(text.map(|text| (address, text)));
            }
            let before = published.send_replace(strangers.clone());
            for (address, text) in strangers {
                if before.get(&address) != Some(&text) {
                    tracing::warn!("{text}");
                }
            }
        }
    };
    node.tasks().stopping().run_until_cancelled(watching).await;
}
