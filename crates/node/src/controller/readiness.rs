//! Whether a node that has started can stand in for its previous process (PROTOCOL N12).

use std::sync::atomic::Ordering;

use super::{Controller, wiped};
use crate::node::{Node, Place};
use crate::partition::State;

impl Controller {
    /// Why this node, which has returned with a new disk, cannot stand in for its former self yet.
    pub fn catching_up(&self) -> Option<String> {
        let node = &self.node;
        if !self.was_wiped() {
            return None;
        }
        let voters = node.store().status().voters;
        wiped::catching_up(&node.view(), &voters, node.id(), &node.options().id)
    }

    /// Why this node is not back in sync after its start. Replicas that fall behind later do not count.
    pub fn syncing(&self) -> Option<String> {
        if self.has_synced.load(Ordering::Relaxed) {
            return None;
        }
        let node = &self.node;
        let topics = node.topics();
        let places = topics.values().flat_map(|topic| &topic.partitions);
        match places.filter(|place| is_behind(node, place)).count() {
            0 => {
                self.has_synced.store(true, Ordering::Relaxed);
                None
            }
            behind => Some(format!(
                "the node has just started: {behind} of its replicas are not in sync yet"
            )),
        }
    }
}

/// Whether the node's replica is out of sync, and can catch up. A replica that is being added replaces none.
fn is_behind(node: &Node, place: &Place) -> bool {
    let (record, id) = (&place.record, node.id());
    let is_online = place
        .hosted
        .as_ref()
        .is_some_and(|it| it.state() == State::Online);
    is_online
        && record.leader.is_some()
        && !record.isr.contains(&id)
        && !record.adding.contains(&id)
}
