//! The autoscaler: on the controller it samples the load, decides, and has a [`Provider`] start and stop
//! nodes. [`autoscaling`](crate::docs::autoscaling) is the manual.

mod command;
mod gauges;
mod kubernetes;
mod planner;
mod provider;
mod steps;

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

pub use provider::{Provider, Resize};

use pilgrimage_broker::Broker;
use pilgrimage_broker::autoscaler::{Member, State};
use pilgrimage_core::types::BrokerId;

/// How often a node checks whether it has to run the autoscaler.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often a running autoscaler checks the metadata for a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a provider may take for one call.
const PROVIDER_TIMEOUT: Duration = Duration::from_secs(120);

/// The provider that a node uses while it is the controller: its `scaler` setting.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub enum Scaler {
    /// Processes on this machine. `pilgrimage start` supplies this provider; without it, scaling fails.
    #[default]
    Process,
    /// The replicas of the StatefulSet whose pod has the node's id as its name.
    Kubernetes(KubernetesOptions),
    /// This program, which gets the wanted number of nodes as its argument.
    Command(PathBuf),
    /// A provider of the program that embeds the server.
    Custom(Arc<dyn Provider>),
}

/// The settings of the `kubernetes` provider.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct KubernetesOptions {
    /// The directory with the service account's `token`, `ca.crt` and `namespace`.
    pub service_account: PathBuf,
}

impl Default for KubernetesOptions {
    fn default() -> Self {
        Self {
            service_account: "/var/run/secrets/kubernetes.io/serviceaccount".into(),
        }
    }
}

impl Scaler {
    /// The provider of the node `own`, or what is wrong with its settings.
    pub(crate) fn provider(self, own: &BrokerId) -> Result<Arc<dyn Provider>, String> {
        Ok(match self {
            Self::Process => Self::unsupervised(),
            Self::Kubernetes(options) => Arc::new(kubernetes::Kubernetes::new(&options, own)?),
            Self::Command(program) => Arc::new(command::Program(program)),
            Self::Custom(provider) => provider,
        })
    }

    /// The provider of a node without a `scaler` setting.
    pub(crate) fn unsupervised() -> Arc<dyn Provider> {
        Arc::new(provider::Unsupervised)
    }
}

/// Runs on every node until `stop`, and works while that node is the controller.
pub(crate) async fn run(broker: Broker, provider: Arc<dyn Provider>, stop: CancellationToken) {
    let autoscaler = Autoscaler { broker, provider };
    tokio::select! {
        () = stop.cancelled() => {}
        never = autoscaler.control() => match never {},
        never = gauges::publish(&autoscaler.broker) => match never {},
    }
}

struct Autoscaler {
    broker: Broker,
    provider: Arc<dyn Provider>,
}

impl Autoscaler {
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
        self.broker.is_controller() && is_active(self.state())
    }

    fn state(&self) -> State {
        self.broker.autoscaler_state().unwrap_or_default()
    }

    /// Applies the timeout to a call of the provider, and names the provider in its error.
    async fn call<T>(&self, call: impl Future<Output = Result<T, String>>) -> Result<T, String> {
        let result = tokio::time::timeout(PROVIDER_TIMEOUT, call).await;
        let result = result.unwrap_or_else(|_| Err("timed out".to_owned()));
        result.map_err(|error| format!("{} provider: {error}", self.provider.name()))
    }

    /// The nodes that the provider runs.
    async fn provided(&self, members: &[Member]) -> Result<Vec<BrokerId>, String> {
        self.call(self.provider.nodes(&names(members))).await
    }
}

fn names(members: &[Member]) -> Vec<BrokerId> {
    members.iter().map(|node| node.name.clone()).collect()
}

/// Polls until `check` returns something.
async fn wait_for<T>(mut check: impl FnMut() -> Option<T>) -> T {
    loop {
        if let Some(found) = check() {
            return found;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
