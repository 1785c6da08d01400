//! Places for new partitions.

use std::collections::BTreeMap;

use super::leaders::even_out;
use crate::types::NodeId;

/// A node that may get replicas, and what it carries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeLoad {
    /// The node.
    pub id: NodeId,
    /// Where it stands; a node without a rack stands alone.
    pub rack: Option<String>,
    /// Replicas that it holds.
    pub partitions: u64,
    /// Partitions that it leads.
    pub leaders: u64,
}

/// Places for `count` new partitions of `replication_factor` copies each, clipped to the number
/// of nodes; the first of each is to lead, and the next one after it. Copies of a partition are on different nodes, and in
/// different racks as far as there are racks; then the nodes that carry least come first. Empty
/// without nodes.
pub fn assign(nodes: &[NodeLoad], replication_factor: u32, count: u32) -> Vec<Vec<NodeId>> {
    if nodes.is_empty() {
        return Vec::new();
    }
    let copies = (replication_factor as usize).clamp(1, nodes.len());
    let mut carried: Vec<u64> = nodes.iter().map(|node| node.partitions).collect();
    let mut led: Vec<u64> = nodes.iter().map(|node| node.leaders).collect();
    let mut places: Vec<Vec<usize>> = Vec::with_capacity(count as usize);
    for _ in 0..count {
        let mut chosen: Vec<usize> = Vec::with_capacity(copies);
        for _ in 0..copies {
            let crowded = |n: usize| {
                let rack = nodes[n].rack.as_ref();
                rack.is_some()
                    && chosen
                        .iter()
                        .any(|&other| nodes[other].rack.as_ref() == rack)
            };
            let next = (0..nodes.len())
                .filter(|n| !chosen.contains(n))
                .min_by_key(|&n| (crowded(n), carried[n], led[n], nodes[n].id));
            if let Some(next) = next {
                carried[next] += 1;
                chosen.push(next);
            }
        }
        chosen.sort_by_key(|&n| (led[n], nodes[n].id));
        if let Some(&leader) = chosen.first() {
            led[leader] += 1;
        }
        places.push(chosen);
    }
    let mut leader: Vec<usize> = places
        .iter()
        .filter_map(|place| place.first().copied())
        .collect();
    even_out(&mut leader, &places, &mut led, usize::MAX);
    // Who stands next leads when the first one fails: what one node leads is to go to all others evenly.
    let mut next: BTreeMap<(usize, usize), u64> = BTreeMap::new();
    let before = nodes.iter().map(|node| node.leaders).sum::<u64>() / nodes.len() as u64;
    let lead = |(mut place, leader): (Vec<usize>, usize)| {
        if let Some(at) = place.iter().position(|&n| n == leader) {
            place.swap(0, at);
        }
        if let Some((first, others)) = place.split_first_mut()
            && !others.is_empty()
        {
            // Topics of one partition have their turn as well.
            let turn = before as usize % others.len();
            others.sort_unstable();
            others.rotate_left(turn);
            others.sort_by_key(|&other| next.get(&(*first, other)).copied());
            *next.entry((*first, others[0])).or_default() += 1;
        }
        place.into_iter().map(|n| nodes[n].id).collect()
    };
    places.into_iter().zip(leader).map(lead).collect()
}
