//! The loops that a server runs, and an embedded broker does not.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use crate::Broker;
use pilgrimage_admin::autoscaler::{self, Provider};
use pilgrimage_core::tasks::Tasks;

/// Runs this node's subscriptions, schedules and move tasks until `stop`. Authentication must be set up before.
pub fn start_push_and_schedules(
    Broker { features }: &Broker,
    tasks: &Tasks,
    stop: &CancellationToken,
) {
    let pushing = pilgrimage_push::run(features.subscriptions.clone(), tasks.clone(), stop.clone());
    tasks.spawn("push", pushing);
    let scheduling = pilgrimage_schedules::run(features.schedules.clone(), stop.clone());
    tasks.spawn("schedules", scheduling);
    tasks.spawn("move-tasks", features.move_tasks.clone().run(stop.clone()));
}

/// Forgets deleted sources, and encrypts the secrets of the others once encryption at rest is on, until `stop`.
pub fn start_source_upkeep(Broker { features }: &Broker, tasks: &Tasks, stop: &CancellationToken) {
    let upkeep = stop
        .clone()
        .run_until_cancelled_owned(features.sources.clone().keep_up());
    tasks.spawn("sources", async { upkeep.await.unwrap_or_default() });
}

/// Runs the autoscaler until `stop`, whenever this node is the controller.
pub fn start_autoscaler(
    Broker { features }: &Broker,
    provider: Arc<dyn Provider>,
    tasks: &Tasks,
    stop: &CancellationToken,
) {
    let (autoscaling, topics) = (features.autoscaling.clone(), features.topics.clone());
    let scaling = autoscaler::run(autoscaling, topics, provider, stop.clone());
    tasks.spawn("autoscaler", scaling);
}

/// Encrypts the secrets of access keys once encryption at rest is on, until `stop`.
pub fn start_access_key_encryption(
    Broker { features }: &Broker,
    tasks: &Tasks,
    stop: &CancellationToken,
) {
    let encrypting = stop
        .clone()
        .run_until_cancelled_owned(features.access.clone().encrypt_access_keys());
    tasks.spawn("access-keys", async {
        encrypting.await.unwrap_or_default()
    });
}
