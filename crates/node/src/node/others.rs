//! What this node knows of the other nodes: their names, their status, and whether there is a quorum.
#![allow(missing_docs, reason = "exported only to our other crates")]

use super::Node;
use pilgrimage_core::types::NodeId;
use pilgrimage_metadata::{NodeStatus, View};

impl Node {
    /// The node's name, or its number if the name has passed to another node.
    pub fn name_of(&self, node: NodeId) -> String {
        name_of(&self.view(), node)
    }

    /// Returns once the node fails a ping.
    pub async fn unresponsive(&self, node: NodeId) {
        let round_trip = self.options.cluster.round_trip.get();
        loop {
            tokio::time::sleep(round_trip / 4).await;
            if !self.peering.ping(node, 2 * round_trip).await {
                return;
            }
        }
    }

    /// Whether anybody can change the metadata, as far as this node hears.
    pub fn has_majority(&self) -> bool {
        let leader = *self.store.leader().borrow();
        let hears = |node| {
            let gossip = self.gossip.as_ref();
            gossip.is_some_and(|gossip| gossip.live().borrow().contains_key(&node))
        };
        match leader {
            Some(leader) if leader == self.id => self.store.leads_majority(),
            leader => leader.is_some_and(hears),
        }
    }
}

pub fn name_of(view: &View, node: NodeId) -> String {
    match view.node(node) {
        Some(entry) if view.node_by_name(&entry.name).is_some_and(|n| n.id == node) => {
            entry.name.to_string()
        }
        // Its name is another's now, or it was removed and something still names it.
        _ => node.to_string(),
    }
}

pub(crate) fn is_active(view: &View, id: NodeId) -> bool {
    view.node(id)
        .is_some_and(|node| node.status == NodeStatus::Active)
}
