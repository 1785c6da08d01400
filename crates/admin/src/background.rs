//! The tasks of administration that run for as long as the node does.

use std::sync::Arc;

use tokio::sync::mpsc;

use crate::{Admin, consumer_health, history, load, publish_gauges, reassign, restore};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Partition, TopicName};

/// Starts them. The controller sends the partitions that need an election by policy to `leaderless`.
#[boxed]
pub async fn start(admin: &Arc<Admin>, leaderless: mpsc::Receiver<(TopicName, Partition)>) {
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
    restore::start(admin).await;
}
