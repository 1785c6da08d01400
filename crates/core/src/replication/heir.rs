//! Who follows a leader that has failed (PROTOCOL E1).

use crate::types::{NodeId, Offset, PartitionRecord};

/// The in-sync follower whose copy goes furthest; of equals the first in order of preference. `end` is what a node
/// has reported: one that has reported nothing is not chosen.
///
/// Each of them has all that was committed, so a report that is old or missing costs nothing of that. What the
/// choice saves are records that the leader alone had acknowledged (`acks=leader`), and had passed on to some.
pub fn heir(record: &PartitionRecord, end: impl Fn(NodeId) -> Option<Offset>) -> Option<NodeId> {
    let follows = |node: &NodeId| record.isr.contains(node) && record.leader != Some(*node);
    // `max_by_key` takes the last of equals.
    let nodes = record.replicas.iter().rev().map(|replica| replica.node);
    let ends = nodes
        .filter(follows)
        .filter_map(|node| Some((end(node)?, node)));
    ends.max_by_key(|(end, _)| *end).map(|(_, node)| node)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::control;
    use crate::types::{LeaderEpoch, Replica};

    #[test]
    fn e1_the_in_sync_follower_that_goes_furthest_is_the_heir_and_of_equals_the_preferred_one() {
        let replicas = [1, 3, 2, 4].map(|node| Replica {
            node: NodeId(node),
            generation: 1,
        });
        let record = control::create(&replicas, LeaderEpoch(1), |node| node != NodeId(4));
        for (ends, expected) in [
            ([Some(9), Some(7), Some(5), Some(9)], Some(2)),
            ([Some(9), Some(5), Some(7), Some(9)], Some(3)),
            ([None, Some(5), Some(5), None], Some(3)),
            ([None, Some(0), None, None], Some(2)),
            ([Some(9), None, None, Some(9)], None),
        ] {
            let end = |node: NodeId| ends[node.0 as usize - 1].map(Offset);
            assert_eq!(heir(&record, end), expected.map(NodeId), "{ends:?}");
        }
    }
}
