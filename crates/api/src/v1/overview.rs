//! What dashboards need: the load of the last hour, and the health of each topic.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use pilgrimage_core::health::{
    ConsumerHealth, ConsumerKind, ConsumerProblem, HealthState, Holdup, QueueReport,
};

/// The health of groups, queues, subscriptions and schedules.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct ConsumerHealthList {
    /// By kind and name. The health of one that is not listed is unknown: it is new, or its node is offline or missing.
    pub consumers: Vec<ConsumerHealth>,
    /// The live nodes that did not respond in time, or run a version without this report.
    pub missing: Vec<String>,
}

/// The load of every node over the last hour.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ClusterHistory {
    /// The current time on the responding node, in milliseconds since 1970.
    pub now: i64,
    /// Milliseconds between two points.
    pub interval_ms: u64,
    /// The nodes that responded, by name.
    pub nodes: Vec<NodeHistory>,
    /// The nodes that are offline, did not respond in time, or run a version without history.
    pub missing: Vec<String>,
}

/// The load of one node. It is kept in memory, so it starts again when the node restarts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NodeHistory {
    /// The node's name.
    pub node: String,
    /// At most one hour of points, oldest first.
    pub points: Vec<LoadPoint>,
}

/// A node's mean load per second over one interval.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct LoadPoint {
    /// The end of the interval, in milliseconds since 1970. It is a multiple of `interval_ms` on every node.
    pub at: i64,
    /// Records appended as a leader.
    pub records_in: f64,
    /// Batch bytes appended as a leader.
    pub bytes_in: f64,
    /// Records sent to readers.
    pub records_out: f64,
    /// Batch bytes sent to readers.
    pub bytes_out: f64,
    /// Batch bytes replicated from leaders.
    pub copied_bytes: f64,
    /// fdatasync calls on segments.
    pub fsyncs: f64,
    /// CPU time of the process: 1.0 is one core.
    pub cpu: f64,
}

/// A consumer group's progress over the last hour.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupHistory {
    /// The current time on the responding node, in milliseconds since 1970.
    pub now: i64,
    /// One point every 10 seconds, oldest first. There is none for a time at which a partition had no leader.
    pub points: Vec<GroupPoint>,
}

/// A consumer group's progress at one time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupPoint {
    /// The time, in milliseconds since 1970.
    pub at: i64,
    /// Total lag in records.
    pub lag: u64,
    /// The sum of the high watermarks of the group's partitions.
    pub end: u64,
    /// The number of those partitions.
    pub partitions: u64,
}

/// A queue's message counts over the last hour.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QueueHistory {
    /// The current time on the responding node, in milliseconds since 1970.
    pub now: i64,
    /// One point every 10 seconds, oldest first. There is none for a time at which a partition had no leader.
    pub points: Vec<QueuePoint>,
}

/// A queue's message counts at one time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QueuePoint {
    /// The time, in milliseconds since 1970.
    pub at: i64,
    /// Messages that wait for delivery.
    pub ready: u64,
    /// Messages that a consumer has locked.
    pub in_flight: u64,
    /// Messages that are scheduled for a later time.
    pub delayed: u64,
}

/// The topics that have an offline or under-replicated partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopicHealthList {
    /// By name; empty when all topics are healthy.
    pub topics: Vec<TopicHealth>,
}

/// The unhealthy partitions of a topic, counted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct TopicHealth {
    /// The topic's name.
    pub name: String,
    /// Partitions without a leader.
    pub without_leader: u32,
    /// Partitions with a replica that is not in sync.
    pub under_replicated: u32,
    /// Partitions with fewer in-sync replicas than `acks=all` needs.
    pub under_min_in_sync: u32,
}
