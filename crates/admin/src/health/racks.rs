//! Findings about racks whose loss would stop the cluster or some of its partitions.

use std::collections::{BTreeMap, BTreeSet};

use super::text::{alternatives, one_topic, partitions, plural};
use super::{Finding, Severity, finding};
use crate::NodeDescription;
use pilgrimage_core::types::{NodeId, PartitionRecord, TopicPartition};
use pilgrimage_metadata::{NodeEntry, View};

/// What the loss of one rack would stop. Nodes that are all in one rack, or in none, get no finding.
pub(crate) fn findings(nodes: &[NodeDescription], view: &View) -> Vec<Finding> {
    let Some(racks) = Racks::of(nodes) else {
        return Vec::new();
    };
    let all = view.partitions().filter_map(|(topic, partition, record)| {
        let topic = view.topic_by_id(topic)?;
        let min = record.min_insync(topic.settings.min_insync_replicas);
        let name = TopicPartition {
            topic: topic.name.clone(),
            partition,
        };
        // A topic that needs all its replicas stops with any node, wherever they are.
        (min < topic.settings.replication_factor).then_some((name, &**record, min))
    });
    let found = [racks.quorum(), racks.partitions(all)];
    found.into_iter().flatten().collect()
}

pub(super) struct Racks<'a> {
    nodes: &'a [NodeDescription],
    live: BTreeMap<NodeId, &'a NodeEntry>,
    /// Whether there are enough racks to survive the loss of any. A node without a rack counts as one.
    are_enough: bool,
}

impl<'a> Racks<'a> {
    pub(super) fn of(nodes: &'a [NodeDescription]) -> Option<Self> {
        let entries = || nodes.iter().map(|node| &*node.entry);
        let places: BTreeSet<&str> = entries().map(NodeEntry::place).collect();
        let live = entries().filter(|node| node.status.is_live());
        (1 < places.len() && entries().any(|node| node.rack.is_some())).then(|| Self {
            nodes,
            live: live.map(|node| (node.id, node)).collect(),
            are_enough: 3 <= places.len(),
        })
    }

    /// The racks without which fewer than `needed` of these nodes would be live. Empty if that is so already, which
    /// other findings report.
    fn vital(&self, nodes: impl Iterator<Item = NodeId>, needed: usize) -> BTreeSet<&'a str> {
        let live = nodes.filter_map(|id| self.live.get(&id).copied());
        let racks: Vec<Option<&'a str>> = live.map(|node| node.rack.as_deref()).collect();
        let without = |rack: &str| racks.iter().filter(|other| **other != Some(rack)).count();
        let named = racks.iter().flatten().copied();
        named
            .filter(|rack| needed <= racks.len() && without(rack) < needed)
            .collect()
    }

    pub(super) fn quorum(&self) -> Option<Finding> {
        let voters = self.nodes.iter().filter(|node| node.voter);
        let count = voters.clone().count();
        let vital = self.vital(voters.map(|node| node.entry.id), count / 2 + 1);
        // A single voter has a finding of its own.
        (1 < count && !vital.is_empty()).then(|| {
            let text = format!(
                "the loss of rack {} would stop the cluster: no majority of the {} would be left",
                alternatives(vital),
                plural(count, "voter"),
            );
            self.finding(
                text,
                "votes move by themselves once three racks have active nodes",
            )
        })
    }

    /// Takes each partition with its record and the number of replicas that must be in sync.
    pub(super) fn partitions<'r>(
        &self,
        all: impl Iterator<Item = (TopicPartition, &'r PartitionRecord, u32)>,
    ) -> Option<Finding> {
        let (mut racks, mut exposed) = (BTreeSet::new(), Vec::new());
        for (name, record, min) in all {
            let is_filled = |id: &NodeId| record.isr.contains(id) || !record.adding.contains(id);
            let replicas = record.replicas.iter().map(|replica| replica.node);
            let vital = self.vital(replicas.filter(is_filled), min as usize);
            if !vital.is_empty() {
                racks.extend(vital);
                exposed.push(name);
            }
        }
        exposed.sort();
        (!exposed.is_empty()).then(|| {
            let text = format!(
                "the loss of rack {} would stop writes to {}: too few replicas would be left",
                alternatives(racks),
                partitions(exposed.iter()),
            );
            let hint = "replicas spread over the racks of active nodes by themselves, except those that were placed \
                        by hand: pilgrimage cluster reassign --help";
            Finding {
                topic: one_topic(exposed.iter().map(|partition| &partition.topic)),
                ..self.finding(text, hint)
            }
        })
    }

    /// With two racks nothing has gone wrong: no placement could do better.
    fn finding(&self, text: String, hint: &str) -> Finding {
        let (severity, hint) = match self.are_enough {
            true => (Severity::Warning, hint),
            false => (Severity::Notice, "start a node in a third rack"),
        };
        Finding {
            hint: Some(hint.into()),
            ..finding(severity, text)
        }
    }
}
