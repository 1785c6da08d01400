//! Unfinished work as one number, for autoscalers of consumers such as KEDA.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The lag of a consumer group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupLag {
    /// Records that the group has not committed.
    pub lag: u64,
}

/// The backlog of a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QueueBacklog {
    /// Messages that are ready or in flight. Delayed messages count once they are due.
    pub backlog: u64,
    /// Those in flight, and those that workers could take now despite a pause, limits and backoffs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runnable: Option<u64>,
}
