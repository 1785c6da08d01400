//! The autoscaler, with real node processes.

mod command;
mod policy;
mod process;
mod proof;

use std::path::Path;

use pilgrimage::api::v1::{Autoscaler, AutoscalerPolicy};
use pilgrimage::client::Client;

use crate::support::wait_for;

/// Sets bounds and no target, which resizes the cluster at once.
async fn set_bounds(client: &Client, min_nodes: u32, max_nodes: u32) {
    let mut policy = AutoscalerPolicy::new(min_nodes, max_nodes);
    policy.scale_up_after = "1s".into();
    client.set_autoscaler(&policy).await.unwrap();
}

async fn wait_for_status(
    client: &Client,
    what: &str,
    holds: impl Fn(&Autoscaler) -> bool,
) -> Autoscaler {
    wait_for(what, || async {
        client.autoscaler().await.ok().filter(&holds)
    })
    .await
}

/// Waits until the cluster has `nodes` active nodes, of which `voters` vote, and nothing is being moved.
async fn wait_for_size(client: &Client, nodes: usize, voters: usize) {
    wait_for(&format!("{nodes} nodes"), || async {
        let status = client.autoscaler().await.ok()?;
        let cluster = client.cluster().await.ok()?;
        let is_settled = status.step.is_none()
            && cluster.moves.is_empty()
            && cluster.partitions.under_replicated == 0
            && cluster.nodes.len() == nodes
            && cluster.nodes.iter().all(|node| node.status == "active")
            && cluster.nodes.iter().filter(|node| node.voter).count() == voters;
        is_settled.then_some(())
    })
    .await;
}

/// The decisions that changed or tried to change something, oldest first, as `action from to`.
fn changes(status: &Autoscaler) -> Vec<String> {
    let decisions = status.decisions.iter().rev();
    let changes = decisions.filter(|decision| decision.action != "hold");
    changes
        .map(|decision| format!("{} {} {}", decision.action, decision.from, decision.to))
        .collect()
}

/// Whether a process has this storage open.
fn is_running(storage: &Path) -> bool {
    let lock = std::fs::File::open(storage.join("lock"));
    lock.is_ok_and(|lock| lock.try_lock().is_err())
}
