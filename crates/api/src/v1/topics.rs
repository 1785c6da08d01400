//! Topics and partitions.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{CleanupPolicy, CompactionStatus, CopyInfo, TopicAutoscaling, TopicSchema};
use pilgrimage_core::types::{Compression, Durability, TimestampType, TopicName, UncleanElection};

pub use pilgrimage_core::types::TopicPatch;

/// A topic and its effective settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Topic {
    /// The topic's name.
    #[schema(value_type = String)]
    pub name: TopicName,
    /// The topic's id; a deleted and recreated topic gets a new one.
    pub id: String,
    /// If a node has created it for the jobs of a priority, the topic whose rights and settings it shares.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub priority_of: Option<String>,
    /// When it was created (RFC 3339).
    pub created_at: String,
    /// Number of partitions.
    pub partitions: u32,
    /// Replication factor: replicas per partition.
    pub replication_factor: u32,
    /// Minimum in-sync replicas for `acks=all`.
    pub min_insync_replicas: u32,
    /// Age in milliseconds after which sealed segments are deleted; `null` = unlimited.
    pub retention_ms: Option<u64>,
    /// The newest bytes that each partition keeps; `null` = unbounded.
    pub retention_bytes: Option<u64>,
    /// Bytes at which a segment is sealed.
    pub segment_bytes: u64,
    /// Age in milliseconds of its first record at which a segment is sealed.
    pub segment_ms: u64,
    /// Compression of stored batches.
    pub compression: Compression,
    /// Source of record timestamps.
    pub timestamp_type: TimestampType,
    /// Maximum record size (key + value + headers) in bytes.
    pub max_record_bytes: u32,
    /// What an acknowledgement guarantees.
    pub durability: Durability,
    /// Election policy when no replica is known to have every acknowledged record.
    #[serde(default)]
    pub unclean_election: UncleanElection,
    /// Whether the replication factor is automatic: one replica per node, up to 3.
    #[serde(default)]
    pub auto_replication: bool,
    /// How old records are removed.
    #[serde(default)]
    pub cleanup: CleanupPolicy,
    /// Milliseconds for which compaction keeps a tombstone, so that readers see the deletion.
    #[serde(default)]
    pub tombstone_retention_ms: u64,
    /// Age in milliseconds below which compaction removes no record.
    #[serde(default)]
    pub min_compaction_lag_ms: u64,
    /// Whether the records are uploaded to the cluster's object store.
    #[serde(default)]
    pub tiered: bool,
    /// Age in milliseconds after which uploaded segments leave the disk; none = never.
    #[serde(default)]
    pub local_retention_ms: Option<u64>,
    /// Bytes of a partition on disk above which its oldest uploaded segments leave it; none = unbounded.
    #[serde(default)]
    pub local_retention_bytes: Option<u64>,
    /// Bytes on the leaders' disks, over all partitions. The description of one untiered topic lacks it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub local_bytes: Option<u64>,
    /// Bytes in the object store, over all partitions.
    #[serde(default)]
    pub remote_bytes: u64,
    /// What compaction has done; only in the response to `GET`, for a compacted topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub compaction: Option<CompactionStatus>,
}

/// A page of topics, by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopicList {
    /// The topics of this page.
    pub topics: Vec<TopicSummary>,
    /// Send this as `page_token` to get the next page; absent on the last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}

/// A topic with its totals, as lists show it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopicSummary {
    /// The topic and its settings.
    #[serde(flatten)]
    pub topic: Topic,
    /// Records that readers can see, over all partitions. In a compacted topic, removed records count too.
    pub records: u64,
    /// Bytes on disk, over all partitions.
    pub bytes: u64,
    /// Partitions that are not counted because their leaders did not respond.
    #[serde(default)]
    pub unknown_partitions: u32,
    /// With `details=true`. Absent if they could not be read, as for a topic that was just deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub details: Option<Box<TopicDetails>>,
}

/// The settings of a topic that have routes of their own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopicDetails {
    /// The subjects that its records must conform to.
    pub schema: TopicSchema,
    /// How far the autoscaler may grow it.
    pub autoscaling: TopicAutoscaling,
}

/// The partitions of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PartitionList {
    /// One entry per partition, in order.
    pub partitions: Vec<PartitionInfo>,
}

/// One partition: its replicas and offsets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PartitionInfo {
    /// The partition's index.
    pub partition: u32,
    /// The leader; `null` while there is none.
    pub leader: Option<String>,
    /// The leader epoch.
    pub leader_epoch: u32,
    /// The nodes that hold a replica.
    pub replicas: Vec<String>,
    /// The in-sync replicas, which hold every acknowledged record.
    pub isr: Vec<String>,
    /// State and lag of each replica, the preferred leader first.
    pub copies: Vec<CopyInfo>,
    /// Leader epochs that began with an unclean election, which may have lost records.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unclean_epochs: Vec<u32>,
    /// First offset that can be read.
    pub log_start: u64,
    /// Offset after the last record that readers can see.
    pub high_watermark: u64,
    /// Offset that the next record gets.
    pub log_end: u64,
    /// Bytes on disk.
    pub bytes: u64,
    /// Uncompressed size of the records in segments that were recompressed; other segments count at their
    /// size on disk. `unpacked_bytes - bytes` is the space saved.
    pub unpacked_bytes: u64,
    /// Number of segment files.
    pub segments: u32,
    /// `online`, or why it is not.
    pub state: String,
    /// Bytes on the leader's disk; the same as `bytes`.
    #[serde(default)]
    pub local_bytes: u64,
    /// Bytes in the object store.
    #[serde(default)]
    pub remote_bytes: u64,
    /// Offset after the last record in the object store.
    #[serde(default)]
    pub uploaded_to: u64,
    /// First offset on disk. Older records are read from the object store.
    #[serde(default)]
    pub local_start: u64,
}

/// The result of deleting all records below an offset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Trimmed {
    /// First offset that can now be read.
    pub log_start: u64,
}
