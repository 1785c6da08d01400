//! What Kafka's admin calls do with replicas, leaders and the metadata quorum. They name topics and nodes by id.

use std::time::Duration;

use super::{Admin, ClusterError};
use pilgrimage_core::types::{NodeId, Partition, PartitionEpoch, PartitionRecord, TopicId};
use pilgrimage_metadata::{Command, ReplicaChange, View};

/// How long the empty partitions of a new assignment may take to move.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(10);

/// The metadata quorum at one moment.
#[derive(Debug)]
pub struct Quorum {
    /// The controller.
    pub leader: NodeId,
    /// Its term.
    pub term: u64,
    /// The number of entries that are known to be committed.
    pub committed: u64,
    /// Each voter and the length of its log, if it has responded.
    pub voters: Vec<(NodeId, Option<u64>)>,
    /// The same for the nodes without a vote.
    pub observers: Vec<(NodeId, Option<u64>)>,
}

/// The cluster, for Kafka's admin calls.
pub struct KafkaCluster<'a>(&'a Admin);

impl<'a> KafkaCluster<'a> {
    /// The cluster that `admin` belongs to.
    pub fn of(admin: &'a Admin) -> Self {
        Self(admin)
    }

    /// Starts or cancels a move that leaves the partition with its topic's replication factor.
    pub async fn reassign(
        &self,
        topic: TopicId,
        partition: Partition,
        wanted: &ReplicaChange,
    ) -> Result<(), ClusterError> {
        let command = |partition_epoch| match wanted {
            ReplicaChange::To(replicas) => Command::Reassign {
                topic,
                partition,
                replicas: replicas.clone(),
                pinned: true,
                partition_epoch,
            },
            ReplicaChange::Cancel => Command::CancelReassign {
                topic,
                partition,
                partition_epoch,
            },
        };
        self.propose(topic, partition, command).await
    }

    /// Makes an in-sync replica the leader.
    pub async fn move_leader(
        &self,
        topic: TopicId,
        partition: Partition,
        to: NodeId,
    ) -> Result<(), ClusterError> {
        let command = |partition_epoch| Command::MoveLeader {
            topic,
            partition,
            to,
            partition_epoch,
        };
        self.propose(topic, partition, command).await
    }

    /// Waits a while for the moves of a topic's partitions from `first` on. They go on afterwards.
    pub async fn await_moves(&self, topic: TopicId, first: Partition) {
        let is_placed = |it: &PartitionRecord| it.adding.is_empty() && it.removing.is_empty();
        let are_placed = |view: &View| {
            let mut partitions = view.partitions_of(topic);
            partitions.all(|(partition, record)| partition < first || is_placed(record))
        };
        let mut views = self.0.node.store().view();
        let placed = async { views.wait_for(|view| are_placed(view)).await.is_ok() };
        let _ = tokio::time::timeout(PLACEMENT_TIMEOUT, placed).await;
        self.0.node.settle().await;
    }

    async fn propose(
        &self,
        topic: TopicId,
        partition: Partition,
        command: impl Fn(PartitionEpoch) -> Command,
    ) -> Result<(), ClusterError> {
        let changed = self.0.node.change_partition(topic, partition, command);
        changed.await.map_err(|error| self.0.in_names(error))
    }

    /// The quorum, as its members report it now; none without a controller.
    pub async fn quorum(&self) -> Option<Quorum> {
        let raft = self.0.node.store().status();
        let leader = raft.leader?;
        let members = raft.voters.union(&raft.learners).copied().collect();
        let reports = self.0.reports(members).await;
        let length = |last: Option<u64>| last.map_or(0, |index| index + 1);
        let log_of = |node: &NodeId| {
            (
                *node,
                reports.get(node).map(|it| length(it.metadata.last_log)),
            )
        };
        Some(Quorum {
            leader,
            term: raft.term,
            committed: length(raft.applied),
            voters: raft.voters.iter().map(log_of).collect(),
            observers: raft.learners.iter().map(log_of).collect(),
        })
    }
}
