//! Nodes, replicas and who leads: the words in which the cluster agrees on a partition.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{FetchPosition, LeaderEpoch, Offset, Timestamp};

/// The longest time that a word to another node and its answer take. How long a node may be silent before others
/// go on without it is a multiple of that, so it is the same on all nodes of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RoundTrip(Duration);

impl RoundTrip {
    /// What it may be, in milliseconds: with less, busy nodes are taken for dead; with more, connections are not
    /// made in time.
    pub const MILLIS: RangeInclusive<u64> = 200..=800;

    /// None outside [`MILLIS`](Self::MILLIS).
    pub fn from_millis(ms: u64) -> Option<Self> {
        Self::MILLIS
            .contains(&ms)
            .then(|| Self(Duration::from_millis(ms)))
    }

    /// How long that is.
    pub const fn get(self) -> Duration {
        self.0
    }
}

impl Default for RoundTrip {
    fn default() -> Self {
        Self(Duration::from_millis(*Self::MILLIS.start()))
    }
}

/// A node, for machines: drawn with its disk id, so that a node that comes back with an empty
/// disk is another node and cannot vote or answer with what it no longer has (PROTOCOL N1, N8).
/// Never zero. People address a node by its [`BrokerId`](super::BrokerId).
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct NodeId(pub u32);

impl NodeId {
    /// The node that lives on that disk.
    pub fn of_disk(disk: Uuid) -> Self {
        let [a, b, c, d, ..] = *disk.as_bytes();
        Self(u32::from_be_bytes([a, b, c, d]).max(1))
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The number of a process's registration with the cluster: grows over all nodes and never
/// repeats, so that nothing sent by an earlier process of a node can pass for this one's
/// (PROTOCOL N2).
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Incarnation(pub u64);

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The number of a partition's record: each change of its replicas, leader or in-sync set raises
/// it.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct PartitionEpoch(pub u32);

impl fmt::Display for PartitionEpoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// One copy of a partition. A node that gives up a partition and gets it again has another
/// `generation`, so that what the old copy had told the leader says nothing of the new one
/// (PROTOCOL G-1).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Replica {
    /// Where it is.
    pub node: NodeId,
    /// Number of the metadata command that made it.
    pub generation: u64,
}

/// What the cluster agrees on about one partition (PROTOCOL 2.1 `Part`).
///
/// Invariants 3 and 4: `isr` and `elr` are disjoint subsets of the replicas; the leader is in
/// `isr`; while `isr` has the minimum, `elr` is empty.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PartitionRecord {
    /// The copies, in order of preference for leadership: the first is the preferred leader.
    pub replicas: Vec<Replica>,
    /// Who leads; none while no candidate is alive.
    pub leader: Option<NodeId>,
    /// The number of the reign.
    pub leader_epoch: LeaderEpoch,
    /// The number of this record.
    pub partition_epoch: PartitionEpoch,
    /// In-sync replicas.
    pub isr: BTreeSet<NodeId>,
    /// Eligible leader replicas: out of `isr`, and known to have every committed record (KIP-966).
    pub elr: BTreeSet<NodeId>,
    /// The last members of `elr` that lost that quality.
    pub last_known_elr: BTreeSet<NodeId>,
    /// Replicas that a reassignment adds.
    pub adding: BTreeSet<NodeId>,
    /// Replicas that go once those of `adding` are in sync.
    pub removing: BTreeSet<NodeId>,
    /// Epochs that began with a possible loss of records.
    pub unclean_epochs: Vec<LeaderEpoch>,
    /// With what each of them began, the last one last: the epoch of the last record, and the end, of the copy
    /// that was chosen.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unclean_ends: Vec<(LeaderEpoch, Offset)>,
    /// Somebody has chosen where the replicas are: they are not moved to even out what nodes carry.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pinned: bool,
    /// In-sync replicas that are demanded until there are as many as the topic asks for: it was raised (PROTOCOL
    /// I6).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interim_min: Option<u32>,
    /// When the topic got this partition; none if it had it from the beginning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub added_at: Option<Timestamp>,
    /// The reign in which it began. It is later than all of partitions that are gone, one of the same name among
    /// them.
    #[serde(default)]
    pub first_epoch: LeaderEpoch,
}

/// More leader epochs than can have begun without a node's knowledge.
pub(crate) const UNHEARD_EPOCHS: u32 = 1_000;

impl PartitionRecord {
    /// Where the records end that are left of what a reader has had; none if all of them are (PROTOCOL R6). Two
    /// logs that have a record of the same offset and epoch are the same up to it, so it is gone if the copy
    /// that was chosen did not go so far, or had nothing of that reign. Of what was read before the partition
    /// began, in a topic of the same name, nothing is left.
    pub fn lost_from(&self, at: FetchPosition) -> Option<Offset> {
        let epoch = at.epoch?;
        if epoch < self.first_epoch {
            return Some(Offset::ZERO);
        }
        // Too far ahead to be news: the same backup was restored before, and then skipped more epochs.
        if self.leader_epoch.0.saturating_add(UNHEARD_EPOCHS) < epoch.0
            && let Some((_, end)) = self.unclean_ends.last()
            && end.0 < u64::MAX - 1
        {
            return Some(at.offset.min(*end));
        }
        let ends = self.unclean_ends.iter().rev();
        let elections = self.unclean_epochs.iter().rev().zip(ends);
        let later = elections.take_while(|(unclean, _)| epoch < **unclean);
        let lost = later.filter(|(_, (last, end))| *last < epoch || *end < at.offset);
        lost.map(|(_, (_, end))| at.offset.min(*end)).min()
    }

    /// In-sync replicas that are demanded now; `of_topic` is the topic's `min_insync_replicas`.
    pub fn min_insync(&self, of_topic: u32) -> u32 {
        self.interim_min.unwrap_or(of_topic)
    }

    /// The copy on that node.
    pub fn replica(&self, node: NodeId) -> Option<Replica> {
        let mut replicas = self.replicas.iter();
        replicas.find(|replica| replica.node == node).copied()
    }
}
