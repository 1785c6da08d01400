//! What the nodes of a cluster report, and waits for its topics.

use std::time::Duration;

use pilgrimage::api::v1::{Cluster as Seen, PartitionInfo, PartitionList};
use pilgrimage::client::Client;
use pilgrimage::record::partition_for_key;
use pilgrimage::types::{GroupName, TopicName, TopicPatch};
use pilgrimage_core::types::limits;

use super::{Cluster, NAMES, NODES};
use crate::support::drill_topic::PARTITIONS;
use crate::support::{PATIENCE, wait_for, wait_for_within, wait_until};

impl Cluster {
    /// A topic with a copy on each node and two of them in sync at least, when all three are.
    pub async fn create(&self, topic: &TopicName, patch: TopicPatch) {
        let patch = TopicPatch {
            replication_factor: Some(3),
            min_insync_replicas: Some(2),
            ..patch
        };
        let creating = self.clients[0].create_topic(topic, &patch);
        creating.await.unwrap();
        self.settled(topic).await;
    }

    /// As [`Self::create`], with default settings.
    pub async fn topic(&self, name: &str, partitions: u32) {
        let patch = TopicPatch {
            partitions: Some(partitions),
            ..TopicPatch::default()
        };
        self.create(&name.parse().unwrap(), patch).await;
    }

    /// Waits until so many copies of each partition are in sync, and no others are there.
    pub async fn in_sync(&self, name: &str, copies: usize) {
        let client = self.nodes[0].client();
        let topic: TopicName = name.parse().unwrap();
        wait_until("copies in sync", || async {
            let list = client.partitions(&topic).await;
            list.is_ok_and(|list| {
                let mut partitions = list.partitions.iter();
                partitions.all(|partition| {
                    let lengths = (partition.isr.len(), partition.replicas.len());
                    lengths == (copies, copies) && partition.leader.is_some()
                })
            })
        })
        .await;
    }

    /// Waits until all nodes see the same controller, and a leader and three copies in sync
    /// everywhere.
    pub async fn settled(&self, topic: &TopicName) {
        self.settled_within(PATIENCE, topic).await;
    }

    /// The same with its own time limit.
    pub async fn settled_within(&self, limit: Duration, topic: &TopicName) {
        let what = "every copy in sync, as every node sees it,";
        wait_for_within(limit, what, || async {
            let views = self.hasty.iter().map(|client| async move {
                let seen = client.cluster().await.ok()?;
                let list = client.partitions(topic).await.ok()?.partitions;
                let whole = |at: &PartitionInfo| at.leader.is_some() && at.isr.len() == NODES;
                let whole = !list.is_empty() && list.iter().all(whole);
                (whole && all_well(&seen)).then_some(seen.controller?)
            });
            let views = futures_util::future::join_all(views).await;
            (views[0].is_some() && views.iter().all(|view| *view == views[0])).then_some(())
        })
        .await;
    }

    /// The node that controls the others, as any of them sees it.
    pub async fn controller(&self) -> usize {
        wait_for("a controller", || async {
            let views = self.hasty.iter().map(Client::cluster);
            let views = futures_util::future::join_all(views).await;
            let named = views.into_iter().flatten().find_map(|seen| seen.controller);
            named.map(|name| index(&name))
        })
        .await
    }

    /// The node that leads a partition, as any node sees it.
    pub async fn leader(&self, topic: &TopicName, partition: u32) -> usize {
        wait_for("a leader", || async {
            let views = self.hasty.iter().map(|client| client.partitions(topic));
            let views = futures_util::future::join_all(views).await;
            let led = |list: PartitionList| list.partitions[partition as usize].leader.clone();
            let named = views.into_iter().flatten().find_map(led);
            named.map(|name| index(&name))
        })
        .await
    }

    /// The node that coordinates a group or a queue.
    pub async fn coordinator(&self, group: &GroupName) -> usize {
        let name = group.as_str().as_bytes();
        let partition = partition_for_key(name, limits::GROUPS_PARTITIONS);
        self.leader(&"__groups".parse().unwrap(), partition).await
    }

    /// The partitions that a node leads, as any node sees it.
    pub async fn led(&self, topic: &TopicName, node: usize) -> Vec<u32> {
        let mut led = Vec::new();
        for partition in 0..PARTITIONS {
            if self.leader(topic, partition).await == node {
                led.push(partition);
            }
        }
        led
    }
}

pub fn replicated() -> TopicPatch {
    TopicPatch {
        partitions: Some(PARTITIONS),
        replication_factor: Some(3),
        min_insync_replicas: Some(2),
        ..TopicPatch::default()
    }
}

/// Waits until every partition has a leader and three replicas in sync, as `client`'s node sees it.
pub async fn all_in_sync(client: &Client, topic: &TopicName) {
    wait_until("three replicas in sync", || async {
        let partitions = client.partitions(topic).await;
        partitions.is_ok_and(|list| {
            let partitions = list.partitions;
            let whole = |partition: &pilgrimage::api::v1::PartitionInfo| {
                partition.leader.is_some() && partition.isr.len() == 3
            };
            partitions.len() == PARTITIONS as usize && partitions.iter().all(whole)
        })
    })
    .await;
}

fn all_well(seen: &Seen) -> bool {
    let active = seen.nodes.iter().all(|node| node.status == "active");
    active && seen.nodes.len() == NODES
}

/// The node of that name.
fn index(name: &str) -> usize {
    NAMES.iter().position(|known| *known == name).unwrap()
}
