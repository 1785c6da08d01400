//! The interface to whatever starts and stops nodes.

use std::fmt::Debug;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::command::Program;
use super::kubernetes::Kubernetes;
use pilgrimage_core::types::BrokerId;

/// Starts and stops nodes. Only the controller calls it, one call at a time, and drops a call that takes two minutes.
///
/// The text of an error is shown in the cluster's health, so it must contain no secret.
pub trait Provider: Debug + Send + Sync {
    /// Its name in the autoscaler's status.
    fn name(&self) -> &'static str;

    /// Whether all of its nodes use one disk, so that more of them add no space.
    fn shares_disk(&self) -> bool {
        false
    }

    /// The ids of the nodes that it runs or is starting, given the cluster's `members`. The last one leaves next,
    /// and the first one never. Nodes that are not listed are never removed.
    fn nodes<'a>(&'a self, members: &'a [BrokerId])
    -> BoxFuture<'a, Result<Vec<BrokerId>, String>>;

    /// Runs `resize.count` nodes. It need not wait for them, and must be idempotent: a new controller repeats it.
    fn resize<'a>(&'a self, resize: &'a Resize) -> BoxFuture<'a, Result<(), String>>;
}

/// A request to a [`Provider`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Resize {
    /// How many nodes it should run.
    pub count: u32,
    /// The one node that it may stop, which is drained; none when the cluster grows.
    pub leaving: Option<BrokerId>,
    /// The ids of the cluster's nodes.
    pub members: Vec<BrokerId>,
}

/// The `process` provider of a node that `pilgrimage start` does not run.
#[derive(Debug)]
pub struct Unsupervised;

impl Provider for Unsupervised {
    fn name(&self) -> &'static str {
        "process"
    }

    fn nodes<'a>(&'a self, _: &'a [BrokerId]) -> BoxFuture<'a, Result<Vec<BrokerId>, String>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn resize<'a>(&'a self, _: &'a Resize) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async { Err("only `pilgrimage start` can start node processes".to_owned()) })
    }
}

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

/// The provider of the node `own`, or what is wrong with its settings.
pub fn provider_of(scaler: Scaler, own: &BrokerId) -> Result<Arc<dyn Provider>, String> {
    Ok(match scaler {
        Scaler::Process => Arc::new(Unsupervised),
        Scaler::Kubernetes(options) => Arc::new(Kubernetes::new(&options, own)?),
        Scaler::Command(program) => Arc::new(Program(program)),
        Scaler::Custom(provider) => provider,
    })
}
