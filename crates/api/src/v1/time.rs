//! Cluster time, and the hold on deletion by age.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The time by which the cluster stamps, schedules and deletes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterTime {
    /// The present, in RFC 3339.
    pub now: String,
    /// False while no majority of the nodes' clocks has agreed since the cluster started. Nothing is deleted by age
    /// meanwhile.
    pub agreed: bool,
    /// Milliseconds by which the clock of the node that responds is ahead; negative if it is behind.
    pub clock_offset_ms: i64,
    /// Null unless deletion by age is held.
    pub hold: Option<RetentionHold>,
}

/// A delay of deletion by age, after a restore or a jump of cluster time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RetentionHold {
    /// `restore`, `start` (far from the last saved time) or `jump`.
    pub cause: String,
    /// The last cluster time before the cause, in RFC 3339.
    pub since: String,
    /// When it ends if the cluster keeps running, in RFC 3339.
    pub ends_at: String,
    /// The topics whose earlier records retention deletes by then, earliest first.
    pub expiring: Vec<ExpiringTopic>,
}

/// A topic with records that retention is about to delete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ExpiringTopic {
    /// The topic's name.
    pub topic: String,
    /// When the first of them are deleted, in RFC 3339.
    pub at: String,
}
