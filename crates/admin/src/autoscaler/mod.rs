//! The autoscaler: its policy and status, its loop, and the providers that start and stop nodes.

mod command;
mod control;
mod gauges;
mod kubernetes;
mod members;
mod partitions;
mod planner;
mod provider;
pub(crate) mod readings;
mod state;
mod steps;
pub(crate) mod usage;

pub use control::run;
pub use members::Member;
pub use provider::{KubernetesOptions, Provider, Resize, Scaler, Unsupervised, provider_of};
pub use readings::Reading;
pub use state::{Leaving, Phase, State, Step};

use std::sync::Arc;

use self::readings::Readings;
use super::{Admin, ClusterError, Finding, Severity, health};
use pilgrimage_api::v1::{
    Autoscaler, AutoscalerFailure, AutoscalerHistory, AutoscalerPolicy, AutoscalerStep,
};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::Code;
use pilgrimage_node::node::Node;

/// The autoscaler's policy, state and measurements.
pub struct Autoscaling {
    node: Arc<Node>,
    meter: usage::Meter,
    admin: Arc<Admin>,
}

impl Autoscaling {
    /// The autoscaler of this node, which is not running yet.
    pub fn new(node: &Arc<Node>, admin: &Arc<Admin>) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            meter: usage::Meter::default(),
            admin: admin.clone(),
        })
    }

    /// The autoscaler's policy, the measured load and the latest decisions.
    pub async fn autoscaler(&self) -> Autoscaler {
        let catalog = self.node.latest_catalog().await;
        self.describe_autoscaler(State::read(&catalog).unwrap_or_default())
    }

    /// Replaces the autoscaler's policy.
    #[boxed]
    pub async fn set_autoscaler(
        &self,
        policy: &AutoscalerPolicy,
    ) -> Result<Autoscaler, ClusterError> {
        state::validate(policy).map_err(|why| ClusterError::Refused(why, Code::InvalidRequest))?;
        self.edit_autoscaler(|state, now| {
            state.policy = policy.clone();
            match &mut state.failure {
                // The operator may have removed the cause, so the backoff ends.
                Some(failure) if policy.enabled => failure.retry_at = now,
                failure if state.step.is_none() => *failure = None,
                _ => {}
            }
        })
        .await?;
        Ok(self.autoscaler().await)
    }

    /// Load and size of the cluster over about the last hour.
    pub fn autoscaler_history(&self) -> AutoscalerHistory {
        let points = self.admin.readings.history().into();
        AutoscalerHistory { points }
    }

    /// The nodes that stay, and the one that `step` removes.
    pub fn node_count(&self, step: Option<&Step>) -> u32 {
        let leaving = step.and_then(|step| step.phase.leaving());
        let leaving = leaving.map(|node| node.id);
        let members = self.cluster_members().into_iter();
        let counted = members.filter(|node| !node.draining || leaving == Some(node.id));
        counted.count() as u32
    }

    fn describe_autoscaler(&self, state: State) -> Autoscaler {
        let reading = self
            .admin
            .readings
            .current()
            .filter(|_| state.policy.enabled);
        let nodes = self.node_count(state.step.as_ref());
        let (desired, reason) = match (&state.step, &reading) {
            (Some(step), _) => (step.desired, step.reason.clone()),
            (None, Some(reading)) => (reading.point.desired, reading.reason.clone()),
            (None, None) if state.policy.enabled => (nodes, "no measurement yet".into()),
            (None, None) => (nodes, "the autoscaler is disabled".into()),
        };
        Autoscaler {
            policy: state.policy,
            load: reading.as_ref().map(|reading| reading.point.load),
            provider: reading.map(|reading| reading.provider),
            nodes,
            desired,
            reason,
            step: state.step.map(|step| AutoscalerStep {
                phase: step.phase.name().to_owned(),
                node: step.phase.leaving().map(|node| node.name.to_string()),
                to: step.to,
                since: step.since.rfc3339(),
            }),
            failure: state.failure.map(|failure| AutoscalerFailure {
                message: failure.message,
                attempts: failure.attempts,
                retry_at: failure.retry_at.rfc3339(),
            }),
            decisions: state.decisions,
        }
    }
}

/// What the cluster's health says about the autoscaler.
pub(super) fn findings(node: &Node, readings: &Readings) -> Vec<Finding> {
    let Some(state) = State::read(&node.store().catalog()) else {
        return Vec::new();
    };
    let leaving = state.step.as_ref().and_then(|step| step.phase.leaving());
    let finding = |severity, text, hint| Finding {
        hint,
        node: leaving.map(|node| node.name.to_string()),
        ..health::finding(severity, text)
    };
    let failed = state.failure.as_ref().map(|failure| {
        let text = format!("the autoscaler failed: {}", failure.message);
        let hint = format!(
            "it tries again at {}; to stop it: pilgrimage autoscaler disable",
            failure.retry_at.rfc3339()
        );
        finding(Severity::Warning, text, Some(hint))
    });
    let step = state.step.as_ref().map(|step| {
        let what = match &step.phase {
            Phase::Starting => format!("growing the cluster to {} nodes", step.to),
            Phase::Draining(node) => format!("draining node {}", node.name),
            Phase::Stopping(node) => format!("stopping node {}", node.name),
            Phase::Cancelling(node) => format!("returning node {} to service", node.name),
        };
        let text = format!("the autoscaler is {what}: {}", step.reason);
        finding(Severity::Notice, text, None)
    });
    let reading = readings.current().filter(|_| state.policy.enabled);
    let stuck = reading.filter(|reading| reading.is_stuck).map(|reading| {
        let text = format!("the autoscaler cannot meet its targets: {}", reading.reason);
        finding(Severity::Notice, text, None)
    });
    [failed, step, stuck].into_iter().flatten().collect()
}
