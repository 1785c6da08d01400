//! Decides whether a restored node is the one that goes on (PROTOCOL B1). Pure.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use pilgrimage_core::types::{Incarnation, NodeId};

/// What a restored node says of its copy. The greater one is newer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Claim {
    /// The term and the index of the last entry in its Raft log.
    pub(super) last_entry: (u64, u64),
    pub(super) node: NodeId,
    /// The node's last process before the copy was taken.
    pub(super) incarnation: Incarnation,
    pub(super) address: String,
}

/// What a node's copy says of its cluster.
#[derive(Debug)]
pub(super) struct Members {
    /// The nodes to wait for, with their last processes.
    pub(super) nodes: BTreeMap<NodeId, Incarnation>,
    pub(super) voters: BTreeSet<NodeId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Choice {
    Wait,
    /// Go on if the missing nodes do not come soon: a quorum has copies of one moment.
    LeadSoon,
    Lead,
}

impl Members {
    /// `claims` are all that `own` has heard of, its own included; the nodes that are `present` have just responded.
    pub(super) fn choose(
        &self,
        own: NodeId,
        claims: &BTreeMap<NodeId, Claim>,
        present: &BTreeSet<NodeId>,
    ) -> Choice {
        if claims
            .values()
            .max()
            .is_none_or(|newest| newest.node != own)
        {
            return Choice::Wait;
        }
        if self.nodes.keys().all(|node| present.contains(node)) {
            return Choice::Lead;
        }
        // Copies that were taken in turn: a missing one may be the newest.
        let ran_again = |claim: &Claim| Some(&claim.incarnation) < self.nodes.get(&claim.node);
        let has_quorum = self.voters.len() < 2 * self.voters.intersection(present).count();
        match has_quorum && !claims.values().any(ran_again) {
            true => Choice::LeadSoon,
            false => Choice::Wait,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The choice of node 2 of three, each of which last ran as incarnation 5.
    fn choice(claims: &[(u32, u64, u64)], present: &[u32]) -> Choice {
        let members = Members {
            nodes: (1..=3).map(|id| (NodeId(id), Incarnation(5))).collect(),
            voters: (1..=3).map(NodeId).collect(),
        };
        let claims = claims.iter().map(|&(id, entry, incarnation)| {
            let claim = Claim {
                last_entry: (1, entry),
                node: NodeId(id),
                incarnation: Incarnation(incarnation),
                address: String::new(),
            };
            (claim.node, claim)
        });
        let present = present.iter().copied().map(NodeId).collect();
        members.choose(NodeId(2), &claims.collect(), &present)
    }

    #[test]
    fn only_the_newest_copy_leads() {
        assert_eq!(
            choice(&[(1, 7, 1), (2, 9, 5), (3, 8, 2)], &[1, 2, 3]),
            Choice::Lead
        );
        assert_eq!(
            choice(&[(1, 7, 1), (2, 9, 5), (3, 10, 5)], &[1, 2, 3]),
            Choice::Wait
        );
        assert_eq!(
            choice(&[(1, 9, 5), (2, 9, 5), (3, 10, 5)], &[1, 2]),
            Choice::Wait
        );
    }

    #[test]
    fn only_a_quorum_of_one_moment_goes_on_without_the_others() {
        assert_eq!(choice(&[(1, 9, 5), (2, 9, 5)], &[1, 2]), Choice::LeadSoon);
        assert_eq!(choice(&[(1, 7, 1), (2, 9, 5)], &[1, 2]), Choice::Wait);
        assert_eq!(choice(&[(1, 9, 5), (2, 9, 5)], &[2]), Choice::Wait);
    }
}
