//! Who uses how much of each node's memory and connections.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The accounts of the nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterMemory {
    /// The nodes that have responded.
    pub nodes: Vec<NodeMemory>,
}

/// The account of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeMemory {
    /// The node's name.
    pub node: String,
    /// Its `memory_limit` in bytes; null if it has none.
    pub limit: Option<u64>,
    /// The resident memory of its process without the page cache, in bytes; 0 where the system does not tell.
    pub resident: u64,
    /// Whether it is so near the limit that it takes no new work.
    pub under_pressure: bool,
    /// The parts of the account.
    pub parts: Vec<AccountPart>,
}

/// One budget of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AccountPart {
    /// What it is for, such as `objects` or `requests`. Later versions may have other parts.
    pub name: String,
    /// `bytes` or `count`.
    pub unit: String,
    /// Its size.
    pub size: u64,
    /// How much is in use. Stored objects and failovers can take it beyond its size.
    pub used: u64,
    /// Up to ten users who hold the most, the largest first. Callers other than admins see only themselves.
    pub users: Vec<PartUser>,
}

/// What one user holds of a budget.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PartUser {
    /// The user's name.
    pub user: String,
    /// How much the user holds. Objects count only if they were created since the node started.
    pub used: u64,
}
