//! Evens out the leaders of each topic. With even totals alone, a new node could lead only idle topics.

use std::collections::{BTreeMap, BTreeSet};

use super::{Node, Role, Transfer};
use crate::types::{NodeId, PartitionRecord};

/// Up to about `limit` transfers that spread each topic's leaders without making the totals less even. A key is a
/// topic and a partition. Every transfer or swap lowers the sum of the squares of the counts, so they come to an end.
pub fn topic_leaders<T: Ord + Copy, P: Copy>(
    nodes: &[Node],
    partitions: &[((T, P), &PartitionRecord)],
    limit: usize,
) -> Vec<Transfer<(T, P)>> {
    let open = nodes.iter().filter(|node| node.role == Role::Open);
    let open: BTreeSet<NodeId> = open.map(|node| node.id).collect();
    let mut counts = Counts {
        total: BTreeMap::new(),
        by_topic: BTreeMap::new(),
    };
    let mut movable = Vec::new();
    for (key, record) in partitions {
        let Some(leader) = record.leader.filter(|leader| open.contains(leader)) else {
            continue;
        };
        counts.add(key.0, leader, 1);
        if !record.pinned && record.adding.is_empty() && record.removing.is_empty() {
            movable.push((*key, leader, &record.isr));
        }
    }
    let (mut transfers, mut no_swap) = (BTreeMap::new(), BTreeSet::new());
    for (at, &(key, from, isr)) in movable.iter().enumerate() {
        for &to in isr.intersection(&open) {
            if limit <= transfers.len() || transfers.contains_key(&at) {
                break;
            }
            if counts.surplus(key.0, from, to) < 2 || no_swap.contains(&(from, to)) {
                continue;
            }
            if counts.total.get(&from) <= counts.total.get(&to) {
                let back = movable.iter().enumerate().find(|(n, (key, leader, isr))| {
                    *leader == to
                        && isr.contains(&from)
                        && !transfers.contains_key(n)
                        && 0 < counts.surplus(key.0, to, from)
                });
                let Some((other, &(key, ..))) = back else {
                    no_swap.insert((from, to));
                    continue;
                };
                counts.shift(key.0, to, from);
                transfers.insert(other, Transfer { key, to: from });
            }
            counts.shift(key.0, from, to);
            transfers.insert(at, Transfer { key, to });
        }
    }
    transfers.into_values().collect()
}

/// The partitions that each node leads.
struct Counts<T> {
    total: BTreeMap<NodeId, i64>,
    by_topic: BTreeMap<(T, NodeId), i64>,
}

impl<T: Ord + Copy> Counts<T> {
    fn add(&mut self, topic: T, node: NodeId, count: i64) {
        *self.total.entry(node).or_default() += count;
        *self.by_topic.entry((topic, node)).or_default() += count;
    }

    fn shift(&mut self, topic: T, from: NodeId, to: NodeId) {
        self.add(topic, from, -1);
        self.add(topic, to, 1);
    }

    /// How many more partitions of `topic` node `a` leads than node `b`.
    fn surplus(&self, topic: T, a: NodeId, b: NodeId) -> i64 {
        let count = |node| self.by_topic.get(&(topic, node)).copied().unwrap_or(0);
        count(a) - count(b)
    }
}
