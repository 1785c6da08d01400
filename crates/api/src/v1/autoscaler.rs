//! The autoscaler: its policy, what it measures, and what it has decided.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// When the cluster adds and removes nodes. `PUT /v1/autoscaler` replaces it as a whole.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AutoscalerPolicy {
    /// Whether the autoscaler runs.
    pub enabled: bool,
    /// Fewest nodes, at least 1. Required if `enabled`.
    #[serde(default)]
    pub min_nodes: Option<u32>,
    /// Most nodes, at most 256. Required if `enabled`.
    #[serde(default)]
    pub max_nodes: Option<u32>,
    /// The load that one node should carry. Without any target, only the two bounds are enforced.
    #[serde(default)]
    pub target: AutoscalerTarget,
    /// How long the load must stay above the target before nodes are added; absent = `30s`.
    #[serde(default = "scale_up_after")]
    pub scale_up_after: String,
    /// How long fewer nodes must have been enough before one is removed; absent = `5m`.
    #[serde(default = "scale_down_after")]
    pub scale_down_after: String,
}

fn scale_up_after() -> String {
    "30s".into()
}

fn scale_down_after() -> String {
    "5m".into()
}

impl Default for AutoscalerPolicy {
    fn default() -> Self {
        Self {
            enabled: false,
            min_nodes: None,
            max_nodes: None,
            target: AutoscalerTarget::default(),
            scale_up_after: scale_up_after(),
            scale_down_after: scale_down_after(),
        }
    }
}

impl AutoscalerPolicy {
    /// An enabled policy with these bounds, no target and the default delays.
    pub fn new(min_nodes: u32, max_nodes: u32) -> Self {
        Self {
            enabled: true,
            min_nodes: Some(min_nodes),
            max_nodes: Some(max_nodes),
            ..Self::default()
        }
    }
}

/// The load that one node should carry. The target that needs the most nodes decides.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AutoscalerTarget {
    /// Share of the cores that the node may use, above 0 and at most 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu: Option<f64>,
    /// Bytes that producers append to the partitions that the node leads: a number, or a size such as `20MB`.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "bytes"
    )]
    pub bytes_in_per_second: Option<u64>,
    /// Used share of the node's disk, above 0 and at most 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<f64>,
}

fn bytes<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    Ok(super::size::optional(from)?.map(|bytes| bytes as u64))
}

/// The state of the autoscaler.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Autoscaler {
    /// The policy in force.
    pub policy: AutoscalerPolicy,
    /// The controller's provider: `process`, `kubernetes` or `command`; `null` while `load` is.
    pub provider: Option<String>,
    /// Nodes of the cluster, including offline ones and one that the autoscaler is draining.
    pub nodes: u32,
    /// The number of nodes that the autoscaler is working towards; equal to `nodes` if it has nothing to do.
    pub desired: u32,
    /// Why `desired` is what it is.
    pub reason: String,
    /// The latest measurement; `null` while the autoscaler is disabled or has none.
    pub load: Option<AutoscalerLoad>,
    /// The step in progress.
    pub step: Option<AutoscalerStep>,
    /// Why the last attempt failed; `null` once a step has succeeded or is no longer needed.
    pub failure: Option<AutoscalerFailure>,
    /// The latest 20 decisions, newest first.
    pub decisions: Vec<AutoscalerDecision>,
}

/// The mean load of the nodes that reported, in the units of the targets.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize, ToSchema)]
pub struct AutoscalerLoad {
    /// Used share of a node's cores.
    pub cpu: f64,
    /// Bytes appended per second and node.
    pub bytes_in_per_second: f64,
    /// Used share of a node's disk.
    pub disk: f64,
    /// Nodes that reported.
    pub reporting: u32,
}

/// A change of the cluster's size that has begun.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AutoscalerStep {
    /// `starting` (new nodes), `draining`, `stopping`, or `cancelling` (the drained node stays).
    pub phase: String,
    /// The node that leaves; `null` while nodes are starting.
    pub node: Option<String>,
    /// Number of nodes after the step.
    pub to: u32,
    /// When the step began (RFC 3339).
    pub since: String,
}

/// A failed attempt to change the cluster's size.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AutoscalerFailure {
    /// What went wrong.
    pub message: String,
    /// Attempts that have failed in a row.
    pub attempts: u32,
    /// The earliest time of the next attempt (RFC 3339).
    pub retry_at: String,
}

/// One entry of the autoscaler's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AutoscalerDecision {
    /// When it was made (RFC 3339).
    pub at: String,
    /// `scale_out`, `scale_in`, `grow_partitions`, `hold` (a change is called for, but would be unsafe or useless),
    /// `cancel` or `fail`.
    pub action: String,
    /// Nodes before; for `grow_partitions`, the topic's partitions.
    pub from: u32,
    /// The same afterwards.
    pub to: u32,
    /// Why.
    pub reason: String,
}

/// Load and size of the cluster over time.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, ToSchema)]
pub struct AutoscalerHistory {
    /// Up to 720 points, oldest first, about five seconds apart while the autoscaler is enabled.
    pub points: Vec<AutoscalerPoint>,
}

/// Load and size of the cluster at one time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct AutoscalerPoint {
    /// When it was measured (RFC 3339).
    pub at: String,
    /// Nodes of the cluster.
    pub nodes: u32,
    /// Nodes that the autoscaler wanted.
    pub desired: u32,
    /// The measured load.
    pub load: AutoscalerLoad,
    /// The targets at that time.
    pub target: AutoscalerTarget,
}

/// How far the autoscaler may grow a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TopicAutoscaling {
    /// Most partitions; `null` = the autoscaler adds none. Adding partitions changes the partition of most keys.
    #[schema(minimum = 1, maximum = 10_000)]
    pub max_partitions: Option<u32>,
}
