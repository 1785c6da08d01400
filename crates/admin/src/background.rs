//! The tasks of administration that run for as long as the node does.

use std::sync::Arc;

use tokio::sync::mpsc;

use crate::{
    Admin, consumer_health, history, load, memory, pressure, publish_gauges, reassign, restore,
};
use pilgrimage_core::tasks::{boxed, bulk};
use pilgrimage_core::types::{Partition, TopicName};

/// Starts them. The controller sends the partitions that need an election by policy to `leaderless`.
#[boxed]
pub async fn start(
    admin: &Arc<Admin>,
    leaderless: mpsc::Receiver<(TopicName, Partition)>,
    process_memory_limit: Option<u64>,
) {
    let (node, weak) = (&admin.node, Arc::downgrade(admin));
    let tasks = node.tasks();
    tasks.spawn(
        "elections",
        reassign::run_elections(weak.clone(), leaderless),
    );
    tasks.spawn("load", load::measure(node.clone(), admin.load.clone()));
    tasks.spawn("health", consumer_health::run(weak.clone()));
    tasks.spawn("history", history::record(weak));
    let gauges = publish_gauges(node.clone(), admin.controller.clone());
    tasks.spawn("cluster-gauges", gauges);
    admin.messaging.start_counting_objects();
    let (stop, bounding) = (tasks.stopping(), memory::bound_raft_log(node.clone()));
    tasks.spawn("raft-log", async move {
        stop.run_until_cancelled(bounding).await;
    });
    bulk::fit_to(process_memory_limit);
    if let Some(limit) = process_memory_limit {
        let watching = pressure::run(Arc::downgrade(&admin.messaging), limit);
        let stop = tasks.stopping();
        tasks.spawn("memory", async move {
            stop.run_until_cancelled(watching).await;
        });
    }
    restore::start(admin).await;
}
