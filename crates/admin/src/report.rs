//! Reports from each node about itself and the partitions that it leads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Admin;
use super::load::Load;
use super::status::Status;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{NodeId, Offset};
use pilgrimage_node::node::rpc::{PartitionKey, ask};
use pilgrimage_node::node::{Held, kept_free};
use pilgrimage_node::partition::ReplicaProgress;
use pilgrimage_node::replica::DamagedRange;

/// How the node is.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Report {}

ask!(Report, "/node/report", Control, NodeReport);

/// How far the copies are of those of these partitions that the node leads.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Progress {
    pub(crate) keys: Vec<PartitionKey>,
}

ask!(
    Progress,
    "/partition/progress",
    Control,
    Vec<(PartitionKey, PartitionProgress)>
);

/// How a node is, in its own words.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeReport {
    /// Version of the program.
    pub version: String,
    /// For how long it has been open, in milliseconds.
    pub uptime_ms: u64,
    /// What it does in a second.
    pub load: Load,
    /// Resident memory of its process, in bytes.
    pub memory: u64,
    /// Bytes of all its logs on disk.
    pub bytes: u64,
    /// Free bytes of its disk.
    pub disk_free: u64,
    /// Size of its disk.
    pub disk_total: u64,
    /// Whether its disk takes records.
    pub can_write: bool,
    /// What is wrong with it, in words.
    pub problems: Vec<String>,
    /// The nodes of which its gossip has heard lately, itself among them.
    pub hears: BTreeSet<NodeId>,
    /// Its part in the agreement on metadata.
    pub metadata: MetadataReport,
    /// Records of its copies that are not, or were not, what they should be.
    pub damage: Vec<DamagedRange>,
    /// On the controller: for how many milliseconds each node has given no sign of life.
    pub silent: BTreeMap<NodeId, u64>,
}

impl NodeReport {
    /// What is free of its disk, and what is kept free, if records will soon be refused for that.
    pub(super) fn runs_out(&self) -> Option<(u64, u64)> {
        let kept = kept_free(self.disk_total);
        let soon = self.can_write && self.disk_free < 2 * kept;
        soon.then_some((self.disk_free, kept))
    }
}

/// A node's part in the agreement on metadata.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MetadataReport {
    /// Who leads, as far as it knows.
    pub leader: Option<NodeId>,
    /// The number of the reign.
    pub term: u64,
    /// Index of the last entry of its log.
    pub last_log: Option<u64>,
    /// Index of the last entry that it has applied.
    pub applied: Option<u64>,
    /// Index up to which its newest snapshot goes.
    pub snapshot: Option<u64>,
}

/// How far a partition's copies are, as its leader knows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionProgress {
    /// First offset that can be read.
    pub log_start: Offset,
    /// Offset that the next record gets.
    pub log_end: Offset,
    /// Bytes of the leader's copy.
    pub bytes: u64,
    /// The followers.
    pub replicas: Vec<ReplicaProgress>,
}

impl PartitionProgress {
    /// Records of the leader's copy that a follower has, of how many; none if it was not heard of.
    pub fn copied(&self, node: NodeId) -> Option<(u64, u64)> {
        let total = self.log_end.0.saturating_sub(self.log_start.0);
        let follower = self.replicas.iter().find(|replica| replica.node == node)?;
        let copied = follower.log_end?.0.saturating_sub(self.log_start.0);
        Some((copied.min(total), total))
    }

    /// Records that a node's copy lacks: nothing on the leader, which is not among the followers.
    pub fn lag(&self, node: NodeId) -> Option<u64> {
        let (copied, total) = self.copied(node)?;
        Some(total - copied)
    }
}

/// How long a node may take to say how it is.
const PATIENCE: Duration = Duration::from_secs(1);
/// How long the partitions of a node may take to say how far their followers are.
const PROGRESS: Duration = Duration::from_millis(500);

impl Admin {
    /// What unfinished work keeps on this node's disk.
    pub fn held(&self) -> Arc<Held> {
        self.node.space().held.load_full()
    }

    /// How this node is.
    pub(crate) async fn report(&self) -> NodeReport {
        let local = &self.node;
        let status: Status = self.status();
        let raft = local.store().status();
        let mut hears = BTreeSet::from([local.id()]);
        if let Some(gossip) = local.gossip() {
            hears.extend(gossip.live().borrow().keys());
        }
        let mut problems = status.problems_for_all();
        problems.extend(self.queues.full.problems());
        problems.extend(self.held().problems());
        problems.extend(self.queues.message_reader.unreadable_delays.problem());
        problems.extend(self.time().problem());
        problems.extend(self.object_problem());
        problems.extend(self.window_problems());
        NodeReport {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            uptime_ms: local.clock().uptime().as_millis() as u64,
            load: self.load.current(),
            memory: self.process().memory,
            bytes: status.bytes,
            disk_free: status.disk_free,
            disk_total: status.disk_total,
            can_write: self.can_write(),
            problems,
            hears,
            metadata: MetadataReport {
                leader: raft.leader,
                term: raft.term,
                last_log: raft.last_log,
                applied: raft.applied,
                snapshot: raft.snapshot,
            },
            damage: self.replicas.damaged().to_vec(),
            silent: self.controller.silences().await,
        }
    }

    /// How far the copies are of those of these partitions that this node leads.
    pub(crate) async fn copied(
        &self,
        keys: Vec<PartitionKey>,
    ) -> Vec<(PartitionKey, PartitionProgress)> {
        let led = keys.iter().filter_map(|key| {
            let handle = self
                .node
                .hosted(*key)
                .filter(|handle| handle.role().leads)?;
            Some(async move {
                let replicas = handle.replicas().await;
                let progress = PartitionProgress {
                    log_start: handle.reader().log_start(),
                    log_end: handle.reader().log_end(),
                    bytes: handle.reader().stats().bytes,
                    replicas,
                };
                (*key, progress)
            })
        });
        // A partition whose disk hangs holds up nothing here.
        let all = futures_util::future::join_all(led);
        tokio::time::timeout(tuning::deadline(PROGRESS), all)
            .await
            .unwrap_or_default()
    }

    /// What these nodes say of themselves. Who does not answer in time is left out.
    pub(super) async fn reports(&self, nodes: Vec<NodeId>) -> BTreeMap<NodeId, NodeReport> {
        let asks = nodes.into_iter().map(|node| async move {
            if node == self.node.id() {
                return Some((node, self.report().await));
            }
            let asked = self.node.peering().ask(node, &Report {}, &[]);
            let (report, _) = tokio::time::timeout(tuning::deadline(PATIENCE), asked)
                .await
                .ok()?
                .ok()?;
            Some((node, report))
        });
        let reports = futures_util::future::join_all(asks).await;
        reports.into_iter().flatten().collect()
    }

    /// How far the copies of these partitions are, as those say that lead them.
    pub(super) async fn progress_at(
        &self,
        by_leader: BTreeMap<NodeId, Vec<PartitionKey>>,
    ) -> BTreeMap<PartitionKey, PartitionProgress> {
        let asks = by_leader.into_iter().map(|(leader, keys)| async move {
            if leader == self.node.id() {
                return self.copied(keys).await;
            }
            let ask = Progress { keys };
            let asked = self.node.peering().ask(leader, &ask, &[]);
            match tokio::time::timeout(tuning::deadline(PATIENCE), asked).await {
                Ok(Ok((progress, _))) => progress,
                _ => Vec::new(),
            }
        });
        let progress = futures_util::future::join_all(asks).await;
        progress.into_iter().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_counted_from_the_first_record_that_is_left() {
        let follower = |node, log_end: Option<u64>| ReplicaProgress {
            node: NodeId(node),
            log_end: log_end.map(Offset),
            durable_end: None,
        };
        let progress = PartitionProgress {
            log_start: Offset(100),
            log_end: Offset(300),
            bytes: 1,
            replicas: vec![
                follower(1, Some(150)),
                follower(2, Some(20)),
                follower(3, Some(300)),
                follower(4, None),
            ],
        };
        let copied: Vec<_> = (1..=5).map(|node| progress.copied(NodeId(node))).collect();
        assert_eq!(
            copied,
            [
                Some((50, 200)),
                Some((0, 200)),
                Some((200, 200)),
                None,
                None
            ]
        );
        assert_eq!(progress.lag(NodeId(1)), Some(150));
    }
}
