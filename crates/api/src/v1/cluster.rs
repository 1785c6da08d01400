//! The cluster: its nodes, who leads what, and what is wrong.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::FindingKind;
use pilgrimage_core::health::ConsumerKind;

/// The cluster, as seen by the responding node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Cluster {
    /// The cluster's id.
    pub cluster_id: String,
    /// The responding node.
    pub node: String,
    /// The controller, which elects partition leaders; `null` while there is none.
    pub controller: Option<String>,
    /// The controller term.
    pub term: u64,
    /// Metadata changes that the responding node has applied.
    pub applied: u64,
    /// All nodes, including offline ones.
    pub nodes: Vec<ClusterNode>,
    /// Partition counts.
    pub partitions: PartitionCounts,
    /// Partitions that are being reassigned.
    pub moves: Vec<ReplicaMove>,
    /// Health findings, the most severe first; empty when the cluster is healthy.
    pub findings: Vec<Finding>,
}

/// A health finding: one problem of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Finding {
    /// `critical`: something cannot be read, written or changed now; `warning`: one more failure may cause
    /// that; `notice`: informational.
    pub severity: String,
    /// The problem, as a sentence without a full stop.
    pub text: String,
    /// Suggested action.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// The affected node, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The affected topic, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// What it is about.
    #[serde(default)]
    pub kind: FindingKind,
    /// The kind of `consumer`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumer_kind: Option<ConsumerKind>,
    /// The name of the affected group, queue, subscription, schedule or source, if there is a single one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumer: Option<String>,
}

/// The nodes of the cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NodeList {
    /// All nodes, including offline ones.
    pub nodes: Vec<ClusterNode>,
}

/// A node of the cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ClusterNode {
    /// The id that addresses the node: its name, or its number if another node now has that name.
    pub id: String,
    /// The name under which it registered.
    pub name: String,
    /// The node's number, generated when its storage was created.
    pub number: u32,
    /// `active`, `draining`, `starting` or `fenced`.
    pub status: String,
    /// Whether the node is draining.
    pub draining: bool,
    /// Set if the node is being replaced: the node that gets its replicas, or `any`. It is removed once it
    /// is empty and stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced_by: Option<String>,
    /// Whether the node is the controller.
    pub controller: bool,
    /// Client address; empty for a broker that shares another node's HTTP API.
    pub url: String,
    /// Peer address.
    pub peer: String,
    /// Rack or zone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rack: Option<String>,
    /// Number of the node's latest registration.
    pub incarnation: u64,
    /// Time of that registration.
    pub registered_at: String,
    /// Whether the node is a voter in the metadata quorum.
    pub voter: bool,
    /// Whether gossip has heard from the node recently.
    pub heard: bool,
    /// Milliseconds since its last heartbeat to the controller; `null` if unknown.
    pub silent_ms: Option<u64>,
    /// Partitions that it leads.
    pub leads: u64,
    /// Partitions of which it has a replica.
    pub replicas: u64,
    /// Its replicas that are in sync.
    pub in_sync: u64,
    /// Under-replicated partitions that it leads.
    pub under_replicated: u64,
    /// The node's own status report; `null` if it did not respond.
    pub report: Option<NodeReport>,
    /// The `HOST:PORT` that is advertised to Kafka clients; absent without that listener.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub kafka_address: Option<String>,
    /// The advertised `HOST:PORT` of each named Kafka listener; absent without any.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub kafka_listeners: BTreeMap<String, String>,
}

/// A node's own status report.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NodeReport {
    /// Version of the program.
    pub version: String,
    /// Uptime in milliseconds.
    pub uptime_ms: u64,
    /// Load per second, averaged over the last few seconds.
    pub load: NodeLoad,
    /// Resident memory of its process, in bytes.
    pub memory: u64,
    /// Bytes of all its logs on disk.
    pub bytes: u64,
    /// Free bytes of its disk.
    pub disk_free: u64,
    /// Size of its disk.
    pub disk_total: u64,
    /// Whether its disk accepts writes.
    pub can_write: bool,
    /// Its problems, as text.
    pub problems: Vec<String>,
    /// Nodes that its gossip has heard from recently, including itself.
    pub hears: Vec<String>,
    /// Its Raft state.
    pub metadata: MetadataReport,
    /// Corrupt, repaired or diverged ranges of its replicas; the newest last.
    pub damage: Vec<DamagedRange>,
}

/// A range of records of one replica that is or was corrupt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DamagedRange {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: u32,
    /// First offset.
    pub from: u64,
    /// Offset after the last record.
    pub to: u64,
    /// Size on disk in bytes; 0 if the records were missing.
    pub bytes: u64,
    /// When it was detected.
    pub found_at: String,
    /// `damaged`: corrupt here, and being fetched from other replicas; `lost`: no replica has the records;
    /// `repaired`; `differs`: a follower has diverged; `cut_off`: a torn write was truncated at startup.
    pub state: String,
    /// The state as text.
    pub text: String,
}

/// A node's load per second.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NodeLoad {
    /// Records appended.
    pub records_in: f64,
    /// Batch bytes appended.
    pub bytes_in: f64,
    /// Records returned to readers.
    pub records_out: f64,
    /// Batch bytes returned to readers.
    pub bytes_out: f64,
    /// Batch bytes replicated from leaders.
    pub copied_bytes: f64,
    /// fdatasync calls on segments.
    pub fsyncs: f64,
    /// CPU time of the process: 1.0 is one core.
    pub cpu: f64,
}

/// A node's state in the metadata quorum (Raft).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MetadataReport {
    /// `leader`, `voter` or `learner`.
    pub role: String,
    /// The Raft leader that it knows.
    pub leader: Option<String>,
    /// The Raft term.
    pub term: u64,
    /// Index of the last entry of its log.
    pub last_log: Option<u64>,
    /// Index of the last entry that it has applied.
    pub applied: Option<u64>,
    /// Last index in its newest snapshot.
    pub snapshot: Option<u64>,
}

/// A page of the partitions of which a node has a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HeldPartitionList {
    /// Sorted by topic and partition.
    pub partitions: Vec<HeldPartition>,
    /// Token for the next page; absent on the last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}

/// A partition of which a node has a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HeldPartition {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: u32,
    /// The leader; `null` while there is none.
    pub leader: Option<String>,
    /// This node's replica.
    pub copy: CopyInfo,
    /// Number of replicas.
    pub replicas: u32,
    /// Number of in-sync replicas.
    pub in_sync: u32,
    /// Size of the leader's replica in bytes; `null` if the leader did not report it.
    pub bytes: Option<u64>,
}

/// One replica of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CopyInfo {
    /// The node that holds it.
    pub node: String,
    /// `leader`, `in_sync`, `behind`, `coming` (being added) or `going` (removed once the others are in
    /// sync).
    pub role: String,
    /// Whether it is known to have every committed record although it is out of sync. It may then lead if
    /// no other replica is left.
    pub eligible: bool,
    /// Lag behind the leader in records; `null` if the leader did not report it.
    pub lag: Option<u64>,
}

/// Partition counts of the whole cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct PartitionCounts {
    /// All partitions.
    pub total: u64,
    /// Leaderless partitions.
    pub without_leader: u64,
    /// Partitions with fewer in-sync replicas than replicas.
    pub under_replicated: u64,
    /// Partitions with fewer in-sync replicas than their topic requires.
    pub under_min_in_sync: u64,
}

/// A partition that is being reassigned.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReplicaMove {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: u32,
    /// Replicas that are being added.
    pub adding: Vec<Copying>,
    /// Nodes whose replicas are removed once the new ones are in sync.
    pub removing: Vec<String>,
}

/// A replica that is being added.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Copying {
    /// The node that gets it.
    pub node: String,
    /// Whether it is in sync.
    pub in_sync: bool,
    /// Records replicated so far; `null` if the leader did not report it.
    pub copied: Option<u64>,
    /// Records in the partition; `null` if the leader did not report it.
    pub total: Option<u64>,
    /// Size of the leader's replica in bytes.
    pub bytes: u64,
}

/// A request to replace a node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Replace {
    /// The node that gets the replicas; absent = chosen automatically.
    #[serde(default)]
    pub by: Option<String>,
}

/// A request to reassign a partition's replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Reassign {
    /// The nodes; the first is the preferred leader.
    pub nodes: Vec<String>,
}

/// A request to elect a partition's leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Elect {
    /// The node.
    pub node: String,
    /// Allow an unclean election in a leaderless partition. Acknowledged records that the node lacks are
    /// permanently lost.
    #[serde(default)]
    pub unclean: bool,
}

/// Confirmation of data loss.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Recover {
    /// Must be true: records that only the lost replicas had are permanently lost, even if one of them
    /// comes back.
    pub accept_data_loss: bool,
}

/// The partitions of a topic that were recovered after data loss.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Recovered {
    /// Sorted by partition; empty if nothing was lost.
    pub partitions: Vec<RecoveredPartition>,
}

/// A recovered partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecoveredPartition {
    /// The partition's index.
    pub partition: u32,
    /// The new leader.
    pub leader: String,
    /// The log end offset: the next record gets this offset.
    pub log_end: u64,
}
