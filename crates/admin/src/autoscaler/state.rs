//! What the autoscaler stores in the catalog: the policy, the step in progress and the latest decisions.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Autoscaling;
use crate::ClusterError;
use pilgrimage_api::v1::{AutoscalerDecision, AutoscalerPolicy};
use pilgrimage_core::scaling::Policy;
use pilgrimage_core::telemetry;
use pilgrimage_core::types::{
    BrokerId, NodeId, Timestamp, duration_hint, limits, parse_span, parse_stored_span,
};
use pilgrimage_metadata::Catalog;
use pilgrimage_node::node::CatalogError;

const KEY: &str = "autoscaler/state";
const MAX_DECISIONS: usize = 20;
/// Bounds of the backoff after a failure, in milliseconds. It doubles with each attempt.
const MIN_BACKOFF: i64 = 2_000;
const MAX_BACKOFF: i64 = 300_000;

/// The replicated state. It is one entry, so a step begins only under the policy that called for it.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct State {
    pub policy: AutoscalerPolicy,
    pub step: Option<Step>,
    pub failure: Option<Failure>,
    /// Newest first.
    pub decisions: Vec<AutoscalerDecision>,
}

/// A change of size that has begun. Every phase is idempotent, so the next controller repeats the current one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    pub phase: Phase,
    /// Nodes after this step.
    pub to: u32,
    /// Nodes after all steps; nodes leave one at a time.
    pub desired: u32,
    pub reason: String,
    pub since: Timestamp,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// The provider starts nodes, and they join.
    Starting,
    /// The node gives up its replicas and its vote.
    Draining(Leaving),
    /// The provider stops the node, and the cluster forgets it.
    Stopping(Leaving),
    /// The node is undrained.
    Cancelling(Leaving),
}

/// The node that a step removes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leaving {
    pub id: NodeId,
    pub name: BrokerId,
}

impl Phase {
    pub fn leaving(&self) -> Option<&Leaving> {
        match self {
            Self::Starting => None,
            Self::Draining(node) | Self::Stopping(node) | Self::Cancelling(node) => Some(node),
        }
    }

    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Draining(_) => "draining",
            Self::Stopping(_) => "stopping",
            Self::Cancelling(_) => "cancelling",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub message: String,
    pub(crate) attempts: u32,
    pub(crate) retry_at: Timestamp,
    /// Whether the failure is known not to leave a stop under way. Older binaries ignore this, and leave it out.
    #[serde(default)]
    pub(crate) allows_cancelling: bool,
}

impl State {
    /// None if no policy was ever set.
    pub(super) fn read(catalog: &Catalog) -> Option<Self> {
        serde_json::from_str(catalog.get(KEY)?).ok()
    }

    /// The policy, if it is enabled.
    pub fn active_policy(&self) -> Option<Policy> {
        parse(&self.policy, parse_stored_span)
            .ok()
            .filter(|_| self.policy.enabled)
    }

    /// Whether a failure still delays the next attempt. A deadline too far ahead came from a wrong clock.
    pub fn is_backing_off(&self, now: Timestamp) -> bool {
        let left = |failure: &Failure| failure.retry_at.0.saturating_sub(now.0);
        let left = self.failure.as_ref().map(left);
        left.is_some_and(|left| (1..=MAX_BACKOFF).contains(&left))
    }

    pub fn log(&mut self, at: Timestamp, action: &str, (from, to): (u32, u32), why: &str) {
        let decision = AutoscalerDecision {
            at: at.rfc3339(),
            action: action.to_owned(),
            from,
            to,
            reason: why.to_owned(),
        };
        self.decisions.insert(0, decision);
        self.decisions.truncate(MAX_DECISIONS);
    }

    /// Records a failed attempt at a size of `nodes`, and backs off.
    pub fn fail(&mut self, at: Timestamp, nodes: u32, message: &str) {
        let before = self.failure.take();
        let failed = before.as_ref().map_or(0, |failure| failure.attempts);
        if before.is_none_or(|before| before.message != message) {
            self.log(at, "fail", (nodes, nodes), message);
        }
        let backoff = (MIN_BACKOFF << failed.min(16)).min(MAX_BACKOFF);
        self.failure = Some(Failure {
            message: message.to_owned(),
            attempts: failed.saturating_add(1),
            retry_at: Timestamp(at.0.saturating_add(backoff)),
            allows_cancelling: true,
        });
    }
}

/// The policy in the form that decisions use, or what is wrong with it.
pub(super) fn validate(policy: &AutoscalerPolicy) -> Result<Policy, String> {
    parse(policy, parse_span)
}

fn parse(
    policy: &AutoscalerPolicy,
    duration: fn(&str) -> Option<Duration>,
) -> Result<Policy, String> {
    if policy.enabled && (policy.min_nodes.is_none() || policy.max_nodes.is_none()) {
        return Err("an enabled policy needs min_nodes and max_nodes".into());
    }
    let delay = |name: &str, text: &str| {
        let delay = duration(text).filter(|_| text.len() <= 64);
        let delay = delay.ok_or(format!(
            "{name} is not a duration such as 30s or 5m{}",
            duration_hint(text)
        ))?;
        Ok::<_, String>(u64::try_from(delay.as_millis()).unwrap_or(u64::MAX))
    };
    let parsed = Policy {
        min_nodes: policy.min_nodes.unwrap_or(1),
        max_nodes: policy.max_nodes.unwrap_or(limits::NODES as u32),
        cpu: policy.target.cpu,
        bytes_in: policy.target.bytes_in_per_second.map(|bytes| bytes as f64),
        disk: policy.target.disk,
        up_after: delay("scale_up_after", &policy.scale_up_after)?,
        down_after: delay("scale_down_after", &policy.scale_down_after)?,
    };
    parsed.validate().map(|()| parsed)
}

impl From<CatalogError> for ClusterError {
    fn from(error: CatalogError) -> Self {
        match error {
            CatalogError::Apply(error) => Self::Apply(error),
            error => Self::Refused(error.to_string(), error.code()),
        }
    }
}

impl Autoscaling {
    /// The state as this node has applied it; none if no policy was ever set.
    pub fn autoscaler_state(&self) -> Option<State> {
        State::read(&self.node.store().catalog())
    }

    /// Applies `edit` to the latest state and stores the result. `edit` also gets the time, and may run again.
    pub async fn edit_autoscaler(
        &self,
        edit: impl Fn(&mut State, Timestamp),
    ) -> Result<(), ClusterError> {
        let decide = |catalog: std::sync::Arc<Catalog>| {
            let before = State::read(&catalog).unwrap_or_default();
            let mut state = before.clone();
            edit(&mut state, self.node.now());
            let json = serde_json::to_string(&state).ok();
            let write = json.filter(|_| state != before);
            let write = write.map(|json| (KEY.to_owned(), Some(json.into())));
            let logged = state.decisions.into_iter().next();
            let logged = logged.filter(|newest| before.decisions.first() != Some(newest));
            std::future::ready(Ok::<_, ClusterError>((Vec::from_iter(write), logged)))
        };
        if let Some(decision) = self.node.edit_catalog(KEY, decide).await? {
            let AutoscalerDecision { from, to, .. } = decision;
            let (action, reason) = (decision.action, decision.reason);
            tracing::info!(action, from, to, reason, "autoscaler decision");
            metrics::counter!(telemetry::AUTOSCALER_DECISIONS, "action" => action).increment(1);
        }
        Ok(())
    }
}
