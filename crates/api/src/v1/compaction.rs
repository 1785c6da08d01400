//! Cleanup settings and key compaction.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use pilgrimage_core::types::{CleanupPatch, CleanupPolicy, CleanupSettings};

/// What compaction has done to the leaders' replicas of a topic. Only in `GET` of one compacted topic.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct CompactionStatus {
    /// Bytes removed by all runs.
    pub saved_bytes: u64,
    /// Records removed by all runs.
    pub removed_records: u64,
    /// When the latest run of any partition ended (RFC 3339); `null` before the first.
    pub last_run: Option<String>,
    /// Duration of that run in milliseconds.
    pub last_run_ms: u64,
    /// Partitions that are not counted because their leaders did not respond.
    pub unknown_partitions: u32,
}

/// The result of compacting a topic on request, measured on the leaders.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Compacted {
    /// Bytes removed during this request.
    pub saved_bytes: u64,
    /// Records removed during this request.
    pub removed_records: u64,
    /// Duration of the request in milliseconds.
    pub duration_ms: u64,
    /// One entry per partition, in order.
    pub partitions: Vec<CompactedPartition>,
}

/// The result of compacting one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CompactedPartition {
    /// The partition's index.
    pub partition: u32,
    /// Bytes removed during this request.
    pub saved_bytes: u64,
    /// Records removed during this request.
    pub removed_records: u64,
    /// Bytes on disk afterwards.
    pub bytes: u64,
    /// Offset below which each key has at most one record.
    pub compacted_to: u64,
}
