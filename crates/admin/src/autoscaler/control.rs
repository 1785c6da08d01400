//! The autoscaler's loop: on the controller it samples the load, decides, and has a [`Provider`] start and stop nodes.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::{Autoscaling, Member, Provider, State, gauges};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::BrokerId;
use pilgrimage_messaging::topics::Topics;

/// How often a node checks whether it has to run the autoscaler.
pub(super) const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often a running autoscaler checks the metadata for a condition.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a provider may take for one call.
const PROVIDER_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) struct Autoscaler {
    pub(crate) autoscaling: Arc<Autoscaling>,
    pub(crate) topics: Arc<Topics>,
    pub(crate) provider: Arc<dyn Provider>,
}

/// Runs the autoscaler until `stop`, whenever this node is the controller.
#[boxed]
pub async fn run(
    autoscaling: Arc<Autoscaling>,
    topics: Arc<Topics>,
    provider: Arc<dyn Provider>,
    stop: CancellationToken,
) {
    let autoscaler = Autoscaler {
        autoscaling,
        topics,
        provider,
    };
    autoscaler.run(stop).await;
}

impl Autoscaler {
    async fn run(self, stop: CancellationToken) {
        tokio::select! {
            () = stop.cancelled() => {}
            never = self.control() => match never {},
            never = gauges::publish(&self.autoscaling) => match never {},
        }
    }

    async fn control(&self) -> Infallible {
        loop {
            tokio::time::sleep(IDLE_POLL_INTERVAL).await;
            if self.has_work() {
                // The two halves communicate only through the replicated state.
                tokio::select! {
                    () = wait_for(|| (!self.has_work()).then_some(())) => {}
                    never = self.plan() => match never {},
                    never = self.run_steps() => match never {},
                }
            }
        }
    }

    fn has_work(&self) -> bool {
        let is_active = |state: State| state.policy.enabled || state.step.is_some();
        self.autoscaling.is_controller() && is_active(self.state())
    }

    pub(super) fn state(&self) -> State {
        self.autoscaling.autoscaler_state().unwrap_or_default()
    }

    /// Applies the timeout to a call of the provider, and names the provider in its error.
    pub(super) async fn call<T>(
        &self,
        call: impl Future<Output = Result<T, String>>,
    ) -> Result<T, String> {
        let result = tokio::time::timeout(PROVIDER_TIMEOUT, call).await;
        let result = result.unwrap_or_else(|_| Err("timed out".to_owned()));
        result.map_err(|error| format!("{} provider: {error}", self.provider.name()))
    }

    /// The nodes that the provider runs.
    pub(super) async fn provided(&self, members: &[Member]) -> Result<Vec<BrokerId>, String> {
        self.call(self.provider.nodes(&names(members))).await
    }
}

pub(super) fn names(members: &[Member]) -> Vec<BrokerId> {
    members.iter().map(|node| node.name.clone()).collect()
}

/// Polls until `check` returns something.
pub(super) async fn wait_for<T>(mut check: impl FnMut() -> Option<T>) -> T {
    loop {
        if let Some(found) = check() {
            return found;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
