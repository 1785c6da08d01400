//! Decides when a node without a cluster founds one (PROTOCOL N9). Pure.
//!
//! A node announces that it is about to found a cluster, and then queries the listed nodes once more.
//! Of two nodes that do so at the same time, at least one sees the other's announcement.

use std::collections::BTreeSet;

use pilgrimage_core::types::NodeId;

/// What one round of queries to the listed nodes has shown.
#[derive(Debug, Default)]
pub(super) struct Round {
    /// Nodes that confirmed that they have no cluster, including this one.
    pub(super) confirmed: BTreeSet<NodeId>,
    /// Other nodes that have announced that they are about to found one.
    pub(super) rivals: BTreeSet<NodeId>,
    /// Addresses at which there may be a cluster: they neither confirmed nor refused the connection.
    pub(super) uncertain: usize,
}

/// What a node does after a [`Round`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Withdraw any announcement.
    Wait,
    /// Make or keep the announcement.
    Announce,
    /// Found the cluster.
    Found,
}

impl Round {
    /// The next step of node `own`, which needs `expected` confirmations and had `announced` before the round.
    pub(super) fn step(&self, own: NodeId, expected: usize, announced: bool) -> Step {
        if 0 < self.uncertain || self.confirmed.len() < expected {
            return Step::Wait;
        }
        match self.rivals.first() {
            Some(rival) if *rival < own => Step::Wait,
            None if announced => Step::Found,
            _ => Step::Announce,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_founds_only_after_a_round_in_which_it_was_the_only_candidate() {
        use Step::{Announce, Found, Wait};
        let ids = |ids: &[u32]| ids.iter().copied().map(NodeId).collect();
        let step = |confirmed: &[u32], rivals: &[u32], uncertain, announced| {
            let round = Round {
                confirmed: ids(confirmed),
                rivals: ids(rivals),
                uncertain,
            };
            round.step(NodeId(2), 3, announced)
        };
        assert_eq!(step(&[1, 2, 3], &[], 0, false), Announce);
        assert_eq!(step(&[1, 2, 3], &[], 0, true), Found);
        assert_eq!(step(&[1, 2], &[], 0, true), Wait);
        assert_eq!(step(&[1, 2, 3], &[], 1, true), Wait);
        assert_eq!(step(&[1, 2, 3], &[1, 3], 0, true), Wait);
        assert_eq!(step(&[1, 2, 3], &[3], 0, true), Announce);
    }
}
