//! Where the other nodes are: as gossip says, and as they say when they register.

use std::collections::BTreeMap;
use std::sync::Weak;

use tokio::net::TcpListener;

use super::lifecycle::Inner;
use super::peer::Peering;
use super::{OpenError, Options};
use crate::cluster::{ClusterSecret, GOSSIP_INTERVAL, Gossip, GossipOptions};
use crate::metadata::View;
use crate::partition;
use crate::tasks::Tasks;
use crate::types::{Incarnation, NodeId, Timestamp};

/// Begins to gossip, on the port of `listener`.
pub(super) async fn start_gossip(
    listener: &TcpListener,
    options: &Options,
    secret: &ClusterSecret,
    node: NodeId,
    peer_address: &str,
    generation: Timestamp,
    tasks: &Tasks,
) -> Result<Gossip, OpenError> {
    let failed = |reason: String| OpenError::Gossip { reason };
    let listen = listener
        .local_addr()
        .map_err(|error| failed(error.to_string()))?;
    let advertise = match &options.cluster.advertise {
        None => None,
        Some(advertise) => {
            let found = tokio::net::lookup_host(advertise.as_str()).await;
            let found = found.map_err(|error| failed(format!("{advertise}: {error}")))?;
            found.into_iter().next()
        }
    };
    let started = Gossip::start(
        GossipOptions {
            node,
            name: options.id.clone(),
            generation: generation.0.max(0) as u64,
            listen,
            advertise,
            seeds: options.cluster.join.clone(),
            secret: secret.clone(),
            interval: GOSSIP_INTERVAL,
            http: options.cluster.http.clone(),
            peer: peer_address.to_owned(),
        },
        tasks,
    );
    started
        .await
        .map_err(|error| failed(partition::chain(&error)))
}

/// Greets the nodes that the metadata knows and gossip does not hear of, one in each round. Gossip keeps nothing
/// over a restart: nodes that all begin without seeds would never meet in it again.
pub(super) async fn seek(broker: Weak<Inner>) {
    let Some((gossip, peering, stop)) = broker.upgrade().and_then(|inner| {
        let gossip = inner.gossip.clone()?;
        Some((gossip, inner.peering.clone(), inner.tasks.stopping()))
    }) else {
        return;
    };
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
pub(super) async fn run(broker: Weak<Inner>) {
    let heard = broker.upgrade().and_then(|inner| {
        let live = inner.gossip.as_ref()?.live();
        Some((live, inner.peering.clone(), inner.tasks.stopping()))
    });
    let Some((mut live, peering, stop)) = heard else {
        return;
    };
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

impl Peering {
    /// Nodes were heard to be at these addresses.
    pub(super) fn hear(&self, nodes: impl IntoIterator<Item = (NodeId, String)>) {
        let nodes: Addresses = nodes
            .into_iter()
            .filter(|(_, address)| !address.is_empty())
            .collect();
        self.heard.rcu(|heard| {
            let mut heard = Addresses::clone(heard);
            heard.extend(nodes.clone());
            heard
        });
    }
}
