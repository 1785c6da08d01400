//! The routes that describe and change topics, the node and the cluster.

pub(super) mod autoscaler;
pub(super) mod backup;
pub(super) mod cluster;
pub(super) mod compaction;
pub(super) mod consumer_health;
pub(super) mod encryption;
pub(super) mod kafka_transactions;
pub(super) mod lag;
pub(super) mod legacy;
pub(super) mod level;
pub(super) mod memory;
pub(super) mod metrics;
pub(super) mod node;
pub(super) mod object_storage;
pub(super) mod overview;
pub(super) mod time;
pub(super) mod topic_schemas;
pub(super) mod topics;
