//! Chooses the Raft voters: one in a cluster of one or two nodes, three in one of up to four, otherwise
//! five, spread over the racks (PROTOCOL M9, M12). Pure.

use std::collections::BTreeSet;

use pilgrimage_core::types::NodeId;
use pilgrimage_metadata::{NodeEntry, NodeStatus, RaftStatus, View};

/// One step: a second one waits until this one is agreed on (PROTOCOL M9).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Change {
    /// A node of the cluster shall be sent the metadata: it was removed, and has come back.
    Send(NodeId),
    /// Exactly these nodes shall vote.
    Voters(BTreeSet<NodeId>),
    /// This voter shall lead the metadata.
    HandOver(NodeId),
    /// A change that was begun shall be ended.
    Finish,
}

/// The next step towards the right voters, or none if they are in place. `raft` is the status of the controller,
/// which stays a voter. If it is draining, it hands its role over first.
///
/// All votes move in one joint change. Promoting first would pass through four voters, and two of those may
/// share a rack although no two do before or after.
pub(super) fn change(view: &View, raft: &RaftStatus) -> Option<Change> {
    let (own, voters) = (raft.node, &raft.voters);
    let is_sent = |id: &NodeId| voters.contains(id) || raft.learners.contains(id);
    let mut here = view
        .nodes()
        .filter(|node| node.status != NodeStatus::Fenced);
    if let Some(lost) = here.find(|node| !is_sent(&node.id)) {
        return Some(Change::Send(lost.id));
    }
    let choice = Choice {
        view,
        raft,
        held: view.catalog.holds().nodes(),
    };
    let leaves = view.node(own).is_some_and(|node| node.draining);
    let able = view.nodes().filter(|node| choice.is_able(node));
    let successor = able.min_by_key(|node| !voters.contains(&node.id));
    let next = match successor.filter(|_| leaves) {
        Some(node) if voters.contains(&node.id) => return Some(Change::HandOver(node.id)),
        Some(node) => voters.iter().copied().chain([node.id]).collect(),
        None => choice.best(),
    };
    let is_live =
        |id: &&NodeId| **id == own || view.node(**id).is_some_and(|it| it.status.is_live());
    let has_quorum = next.len() / 2 < next.iter().filter(is_live).count();
    (next != *voters && has_quorum).then_some(Change::Voters(next))
}

/// A broker inside another node's process dies with it, so its vote would add nothing.
fn stays(node: &NodeEntry) -> bool {
    !node.draining && !node.http.is_empty()
}

struct Choice<'a> {
    view: &'a View,
    raft: &'a RaftStatus,
    /// The nodes that are held out for being slow.
    held: BTreeSet<NodeId>,
}

impl Choice<'_> {
    /// Whether the node can vote now, and is expected to go on.
    fn is_able(&self, node: &NodeEntry) -> bool {
        let is_current = self.raft.voters.contains(&node.id) || self.raft.is_caught_up(node.id);
        node.status == NodeStatus::Active && stays(node) && is_current
    }

    fn best(&self) -> BTreeSet<NodeId> {
        let members = self.view.nodes();
        let members = members.filter(|node| stays(node) && !self.view.is_given_up(node.id));
        let members: Vec<_> = members.collect();
        match members.len() {
            0..=2 => return self.pick(1),
            3 | 4 => return self.pick(3),
            _ => {}
        }
        // Five voters of which three share a rack survive less than three in three racks. While a whole rack is
        // offline, three would be no better, so the number stays as it is.
        let racks: BTreeSet<_> = members.iter().flat_map(|node| &node.rack).collect();
        let (three, five) = (self.pick(3), self.pick(5));
        let prefers_three = self.is_spread(&three) || self.raft.voters.len() < 5;
        match 3 <= racks.len() && !self.is_spread(&five) && prefers_three {
            true => three,
            false => five,
        }
    }

    /// The best `count` voters, or the greatest odd number that there are candidates for: an even number
    /// tolerates no more failures than one less.
    ///
    /// An offline voter keeps its vote until another node can have it. Otherwise ever fewer nodes would decide.
    fn pick(&self, count: usize) -> BTreeSet<NodeId> {
        let votes = |node: &NodeEntry| self.raft.voters.contains(&node.id);
        let mut chosen = vec![self.raft.node];
        while chosen.len() < count {
            let candidates = self.view.nodes();
            let candidates = candidates
                .filter(|node| !chosen.contains(&node.id) && (votes(node) || self.is_able(node)));
            let next = candidates.min_by_key(|node| {
                (
                    !self.is_able(node),
                    node.draining || self.view.is_given_up(node.id),
                    !node.status.is_live(),
                    !votes(node) && self.held.contains(&node.id),
                    self.in_rack_of(node, &chosen),
                    !votes(node),
                    node.id,
                )
            });
            let Some(next) = next else { break };
            chosen.push(next.id);
        }
        if chosen.len().is_multiple_of(2) {
            chosen.pop();
        }
        chosen.into_iter().collect()
    }

    fn in_rack_of<'a>(&self, node: &NodeEntry, ids: impl IntoIterator<Item = &'a NodeId>) -> usize {
        let nodes = ids.into_iter().filter_map(|id| self.view.node(*id));
        nodes.filter(|other| other.place() == node.place()).count()
    }

    /// Whether no rack holds a majority of these voters.
    fn is_spread(&self, voters: &BTreeSet<NodeId>) -> bool {
        let mut nodes = voters.iter().filter_map(|id| self.view.node(*id));
        nodes.all(|node| self.in_rack_of(node, voters) <= voters.len() / 2)
    }
}

#[cfg(test)]
mod tests;
