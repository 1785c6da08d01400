//! Mirrors: topics that copy a Kafka topic with its offsets.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use pilgrimage_core::types::TopicPatch;

/// The media type of Kafka's record batches, in format version 2.
pub const KAFKA_BATCHES: &str = "application/vnd.kafka.batches";

/// The Kafka topic that a mirror copies.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MirrorOrigin {
    /// Kafka's id of its cluster.
    pub cluster_id: String,
    /// Kafka's id of the topic; empty before Kafka 2.8.
    #[serde(default)]
    pub topic_id: String,
}

impl MirrorOrigin {
    /// Whether both are the same topic. One that had no id gets one when Kafka is upgraded.
    pub fn matches(&self, other: &Self) -> bool {
        let lacks_id = self.topic_id.is_empty() || other.topic_id.is_empty();
        self.cluster_id == other.cluster_id && (lacks_id || self.topic_id == other.topic_id)
    }
}

/// Creates a mirror. Of an existing one, it changes only the number of partitions.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewMirror {
    /// What it copies.
    pub origin: MirrorOrigin,
    /// Settings that differ from the defaults. `timestamp_type` applies from the move on.
    #[serde(default)]
    pub settings: TopicPatch,
    /// The configs that Kafka clients are shown as set on the topic, while the settings agree with them.
    #[serde(default)]
    pub kafka_configs: BTreeMap<String, String>,
}

/// A topic that is a mirror, or was one until its move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Mirror {
    /// The topic's name.
    pub topic: String,
    /// The topic's id in this cluster.
    pub id: String,
    /// What it copies.
    pub origin: MirrorOrigin,
    /// The number of its partitions.
    pub partitions: u32,
    /// The Kafka ids of the groups whose offsets were copied.
    pub moved_groups: Vec<String>,
    /// Where each partition ended at the move; absent while the topic refuses other writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved_at: Option<Vec<u64>>,
}

/// The topics that are or were mirrors.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MirrorList {
    /// By name.
    pub mirrors: Vec<Mirror>,
}

/// How far one partition of a mirror is copied.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct MirrorPartition {
    /// The first offset that can be read.
    pub start: u64,
    /// The offset at which copying continues.
    pub end: u64,
    /// If `start` is 0, the number of offsets that are known to be empty from there on.
    pub leading_gap: u64,
    /// The last record; absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<MirroredRecord>,
    /// Milliseconds since the last append; absent if there was none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idle_ms: Option<u64>,
}

/// A record of a mirror, by which to see whether its origin still has the same one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MirroredRecord {
    /// Its offset.
    pub offset: u64,
    /// A checksum of its timestamp, key and value.
    pub checksum: u32,
}

/// What an append to a mirror has stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MirrorAppended {
    /// The offset at which copying continues. It is below `to` if only a part was stored.
    pub end: u64,
    /// The number of records.
    pub records: u64,
}

/// The offsets that a group has in the origin of a mirror.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MovedGroup {
    /// The group's Kafka id.
    pub group: String,
    /// At most one for each partition.
    pub offsets: Vec<MovedOffset>,
}

/// An offset that a group has committed at Kafka.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MovedOffset {
    /// The partition.
    pub partition: u32,
    /// The offset of the next record to read.
    pub offset: u64,
    /// The note that the client has committed with it.
    #[serde(default)]
    pub metadata: String,
}

/// Makes a mirror an ordinary topic.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MirrorMove {
    /// Where each partition must end; without it, the topic moves as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ends: Option<Vec<u64>>,
}
