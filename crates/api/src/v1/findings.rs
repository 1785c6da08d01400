//! The kinds of health findings.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What a health finding is about. Later versions may add kinds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum FindingKind {
    /// The controller and its quorum.
    Metadata,
    /// Partitions without a leader.
    Leaderless,
    /// Partitions with fewer in-sync replicas than writes need.
    UnderMinInSync,
    /// Corrupt records.
    Corruption,
    /// The state of one node, or a problem that it reports.
    Node,
    /// Nodes that do not receive the gossip of others.
    Gossip,
    /// Partitions that have few replicas, or are getting more.
    Replicas,
    /// Nodes that run different versions.
    Versions,
    /// A node that is slow, or held out of its partitions.
    SlowNode,
    /// Cluster time, and holds of retention.
    Time,
    /// The placement of replicas in racks.
    Racks,
    /// An open Kafka transaction.
    Transaction,
    /// Keys that are not in their expected partition.
    MisplacedKeys,
    /// The autoscaler.
    Autoscaler,
    /// A node that lacks a Kafka listener.
    KafkaListener,
    /// An incomplete restore.
    Restore,
    /// The object store.
    ObjectStore,
    /// A group, queue, subscription, schedule or source.
    Consumer,
    /// A subscription's endpoint, which is no fault of the cluster.
    Endpoint,
    /// A mirror of a Kafka topic that is not being copied.
    Mirror,
    /// The node names no kind, as up to version 0.6.0, or one that this version does not know.
    #[default]
    #[serde(other)]
    Unknown,
}
