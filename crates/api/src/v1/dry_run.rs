//! Trying a change without making it.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::Loss;
use pilgrimage_core::types::Code;

/// The body of `POST /v1/dry-run`.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct DryRun {
    /// The step to try.
    pub step: DryRunStep,
    /// Up to 1,000 changes of schemas, topics and users that would be made first, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<DryRunStep>,
}

impl DryRun {
    /// Tries one step on the cluster as it is.
    pub fn new(step: DryRunStep) -> Self {
        let after = Vec::new();
        Self { step, after }
    }
}

/// The body of `POST /v1/dry-run/compare`.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Comparisons {
    /// Up to 100 steps with the action `compare`, for topics, subscriptions and sources.
    pub steps: Vec<DryRunStep>,
}

impl Comparisons {
    /// The most steps of one request.
    pub const MAX_STEPS: usize = 100;
}

/// The response of `POST /v1/dry-run/compare`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ComparisonResults {
    /// One for each step, in order.
    pub results: Vec<DryRunResult>,
}

/// What a dry run tries. `put` creates or changes, and `compare` checks the values that no description shows. `trim`,
/// `recover`, `bind`, `elect` and `reassign` apply to a topic, `reset` to a group or a queue, `redrive` to a queue or a
/// subscription, `replay` to a subscription, `abort` to a transaction, `drain` and `replace` to a node, and
/// `resume_retention` and `finalize` to the cluster. `forecast` finds the next times of a schedule's timing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum DryRunAction {
    /// Creates the object, or changes it.
    Put,
    /// Deletes the object.
    Delete,
    /// Compares the values that no description shows.
    Compare,
    /// Deletes the records of a topic's `partition` that are `before` an offset.
    Trim,
    /// Brings a topic's lost partitions back.
    Recover,
    /// Moves a group or a queue.
    Reset,
    /// Drains a node.
    Drain,
    /// Replaces a node.
    Replace,
    /// Binds a topic to subjects, or to none.
    Bind,
    /// Elects the leader of a topic's `partition`.
    Elect,
    /// Moves the replicas of a topic's `partition`.
    Reassign,
    /// Sends the dead letters of a queue or a subscription back.
    Redrive,
    /// Lets a subscription send its records again.
    Replay,
    /// Aborts the open Kafka transaction of a transactional id.
    Abort,
    /// Ends the hold on deletion by age.
    ResumeRetention,
    /// Raises the cluster's level.
    Finalize,
    /// Finds the next due times of a schedule's `cron` and `timezone`, or its `every`.
    Forecast,
}

/// An action on one object.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct DryRunStep {
    /// What to try.
    pub action: DryRunAction,
    /// One of `schema`, `topic`, `user`, `api_key`, `acl`, `group`, `queue`, `subscription`, `schedule`, `source`,
    /// `transaction`, `node` and `cluster`.
    pub kind: String,
    /// The object's name. An API key or an ACL is deleted by its id, and a new ACL, a forecast and the cluster may have any name.
    pub name: String,
    /// The body that the object's own route takes. A topic may also have `schema` and `autoscaling`. A schema has
    /// the subject's `config`, the numbers of its `delete_versions`, and the `versions` to register. A trim has `partition`
    /// and `before`, an election and a reassignment also have `partition`, and the deletion of a group may have a `topic`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<serde_json::Value>)]
    pub settings: Option<Box<RawValue>>,
}

impl DryRunStep {
    /// A step without settings.
    pub fn new(action: DryRunAction, kind: impl Into<String>, name: impl Into<String>) -> Self {
        Self {
            action,
            kind: kind.into(),
            name: name.into(),
            settings: None,
        }
    }
}

// The settings may hold secrets.
impl std::fmt::Debug for DryRunStep {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} {} {}", self.action, self.kind, self.name)
    }
}

/// What a dry run has found.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct DryRunResult {
    /// Present if the cluster would refuse the step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<DryRunRefusal>,
    /// What the step would give up. Nodes up to version 0.8.0 leave it out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<Loss>,
    /// Give it to the real request as `if_preview`, which is then refused if it would give up more than `losses`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preview: Option<String>,
    /// For `put`: the missing topics that would be created with default settings.
    pub creates_topics: Vec<String>,
    /// For `compare`: those of `url`, `headers`, `password`, `secrets` and `tiered` that were given and are not as stored.
    pub differs: Vec<String>,
    /// For `compare`: what the object has that its settings cannot state, such as SQS attributes.
    pub omitted: Vec<String>,
    /// For `compare`: why the owner of the subscription or source can no longer run it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped: Option<String>,
    /// For `forecast`: the next five due times, in RFC 3339 with the offset of the time zone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub next_times: Vec<String>,
}

/// Why the cluster would refuse a step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DryRunRefusal {
    /// The kind of error.
    pub code: Code,
    /// The explanation for people. Its wording may change.
    pub detail: String,
    /// The field of `settings` that is refused, if the cause is a single one. A new schema has its index too, as in `versions/0`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub field: Option<String>,
    /// Where the cause lies. Nodes up to version 0.6.0 leave it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<RefusalCause>,
    /// Whether `force` overcomes it. The result then has the `losses` and the `preview` of the forced step.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_force: bool,
}

/// Where the cause of a refusal lies: `request` if the step is invalid in itself, or `cluster` if the refusal depends
/// on the cluster's objects, limits, configuration or level.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RefusalCause {
    /// The step is invalid in itself.
    Request,
    /// The refusal depends on the cluster's objects, limits, configuration or level.
    Cluster,
}

impl RefusalCause {
    /// The cause of most refusals with this code.
    pub fn usual_for(code: Code) -> Self {
        match code {
            Code::InvalidRequest
            | Code::InvalidBody
            | Code::InvalidName
            | Code::InvalidSettings
            | Code::TooLarge => Self::Request,
            _ => Self::Cluster,
        }
    }
}
