//! Encryption at rest.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The cluster's encryption at rest. Master keys are named by ids, which are no secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Encryption {
    /// Whether new records are encrypted.
    pub enabled: bool,
    /// The master key that wraps data keys; null while encryption is off.
    pub master_key: Option<String>,
    /// Master keys that are still needed, because their replacement was interrupted.
    pub previous_master_keys: Vec<String>,
    /// The master keys of each node.
    pub nodes: Vec<NodeMasterKeys>,
}

/// The master keys that a node has loaded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeMasterKeys {
    /// The node's name.
    pub node: String,
    /// Their ids, the newest last; null if the node is unreachable.
    pub master_keys: Option<Vec<String>>,
}

/// What is encrypted of a topic.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopicEncryption {
    /// Whether new records are encrypted.
    pub enabled: bool,
    /// The id of the data key for new records. Each rotation adds 1.
    pub data_key: Option<u32>,
    /// The partitions whose leaders responded; none while encryption is off.
    pub partitions: Vec<PartitionEncryption>,
}

/// What is encrypted in the leader's replica of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PartitionEncryption {
    /// The partition's index.
    pub partition: u32,
    /// Records from this offset on are encrypted.
    pub encrypted_from: u64,
    /// Whether its segments still hold older records, in plaintext.
    pub has_plaintext: bool,
}

/// The result of a rotation of data keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RotatedKeys {
    /// The number of topics that have a new data key.
    pub topics: u64,
}

/// The result of a replacement of the master key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RewrappedKeys {
    /// The only master key that the cluster needs from now on.
    pub master_key: String,
    /// The number of keys that another master key had wrapped.
    pub rewrapped: u64,
}
