//! The cluster level, which rolling upgrades raise.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The cluster's level, which says what stored formats and messages its nodes use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterLevel {
    /// The level in force. A node can run any version that supports it.
    pub level: u32,
    /// The higher level that all nodes support, so that the upgrade can be finalized; null if there is none.
    pub available: Option<u32>,
    /// The levels that each node supports.
    pub nodes: Vec<NodeLevels>,
}

/// The cluster levels that a node's version supports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeLevels {
    /// The node's name.
    pub node: String,
    /// The lowest level; null if the node does not respond.
    pub min: Option<u32>,
    /// The highest level; null if the node does not respond.
    pub max: Option<u32>,
}
