//! New copies of partitions that lack records: what was deleted or lost does not come along, all else does.

use std::os::unix::fs::FileExt;

use pilgrimage::client::{Client, Idempotency, ProduceOptions, Publish, Read, Start};
use pilgrimage::types::{Code, Offset, Partition, TopicName, TopicPatch};
use pilgrimage_storage::{StdDisk, inspect};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::cluster::any_node::curl;
use crate::support::cluster::Cluster;
use crate::support::{Node, keep_deadlines, wait_for, wait_until};

/// Moves the only copy of a topic's partition to `node`, and waits until that leads it.
async fn move_to(cluster: &Cluster, topic: &TopicName, node: &str) {
    cluster.told(&["cluster", "reassign", topic.as_str(), "0", node]);
    let client = cluster.nodes[0].client();
    wait_until("the move", || async {
        let at = client.partitions(topic).await.unwrap().partitions.remove(0);
        at.replicas == [node] && at.leader.as_deref() == Some(node)
    })
    .await;
}

fn one_copy() -> TopicPatch {
    TopicPatch {
        partitions: Some(1),
        replication_factor: Some(1),
        min_insync_replicas: Some(1),
        ..TopicPatch::default()
    }
}

/// A node, and a topic on it of one partition with one copy.
async fn alone() -> (Cluster, TopicName) {
    let (cluster, topic) = (Cluster::of(&["one"]).await, "orders".parse().unwrap());
    let client = cluster.nodes[0].client();
    client.create_topic(&topic, &one_copy()).await.unwrap();
    (cluster, topic)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_is_known_again_after_its_record_was_deleted_and_its_partition_has_moved() {
    let (mut cluster, topic) = alone().await;
    let client = cluster.nodes[0].client();
    let once = ProduceOptions {
        idempotency: Idempotency::Key("order-17".into()),
        ..ProduceOptions::default()
    };
    let order = Publish::new("17");
    let first = client.publish(&topic, &order, &once).await.unwrap();
    client.trim(&topic, Partition(0), Offset(1)).await.unwrap();
    cluster.add("two", "two").await;
    // On the way back it is told by a copy that never had a record.
    for node in ["two", "one"] {
        move_to(&cluster, &topic, node).await;
        let again = client.publish(&topic, &order, &once).await.unwrap();
        assert_eq!(again.position, first.position, "on {node}");
    }
}

async fn publish_each(client: &Client, topic: &TopicName, values: &str) {
    for value in values.chars() {
        let (value, options) = (Publish::new(value.to_string()), ProduceOptions::default());
        client.publish(topic, &value, &options).await.unwrap();
    }
}

/// Damages the records at these offsets on these nodes' disks. The nodes are paused meanwhile, or one might repair
/// its replica from another that is still intact.
async fn damage(nodes: &[Node], topic: &TopicName, offsets: &[u64]) {
    let id = nodes[0].client().topic(topic).await.unwrap().id;
    nodes.iter().for_each(|node| node.signal(Signal::STOP));
    nodes
        .iter()
        .for_each(|node| damage_replica(node, &id, offsets));
    nodes.iter().for_each(|node| node.signal(Signal::CONT));
}

fn damage_replica(node: &Node, id: &str, offsets: &[u64]) {
    let dir = node.storage().join("topics").join(id).join("0");
    inspect::scan(&StdDisk, &dir, |seen| {
        if offsets.contains(&seen.batch.header.base_offset.0) {
            let file = std::fs::File::options().write(true).open(seen.path);
            let other = [!seen.batch.bytes()[130]];
            file.unwrap()
                .write_all_at(&other, seen.position + 130)
                .unwrap();
        }
        true
    })
    .unwrap();
}

/// The values of the first so many records, and a dash for each that is said to be lost.
async fn left(client: &Client, topic: &TopicName, records: u64) -> String {
    let mut left = String::new();
    for offset in 0..records {
        let read = Read {
            from: Start::Offset(Offset(offset)),
            limit: Some(1),
            ..Read::default()
        };
        let value = wait_for("the record, or word that it is lost", || async {
            match client.read(topic, Some(Partition(0)), &read).await {
                Ok(page) => Some(page.records.first()?.value.as_ref()?.get().replace('"', "")),
                Err(error) => (error.code() == Some(Code::RecordCorrupt)).then(|| "-".into()),
            }
        });
        left += &value.await;
    }
    left
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_moves_with_what_is_left_when_its_first_last_and_other_records_are_lost() {
    keep_deadlines();
    let (mut cluster, topic) = alone().await;
    let client = cluster.nodes[0].client();
    publish_each(&client, &topic, "abcdefg").await;
    damage(&cluster.nodes, &topic, &[0, 3, 6]).await;
    cluster.add("two", "two").await;
    move_to(&cluster, &topic, "two").await;
    publish_each(&client, &topic, "h").await;
    assert_eq!(left(&client, &topic, 8).await, "-bc-ef-h");
    move_to(&cluster, &topic, "one").await;
    assert_eq!(left(&client, &topic, 8).await, "-bc-ef-h");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_node_is_replaced_though_a_record_is_damaged_on_all_that_are_left() {
    keep_deadlines();
    let mut cluster = Cluster::start().await;
    cluster.topic("orders", 1).await;
    let (client, topic) = (cluster.nodes[0].client(), "orders".parse().unwrap());
    publish_each(&client, &topic, "abc").await;
    drop(cluster.nodes.pop());
    publish_each(&client, &topic, "d").await;
    damage(&cluster.nodes, &topic, &[1]).await;
    cluster.add("four", "four").await;
    cluster.told(&["node", "replace", "three", "four"]);
    cluster.in_sync("orders", 3).await;
    cluster.told(&["cluster", "lead", "orders", "0", "four"]);
    assert_eq!(left(&client, &topic, 4).await, "a-cd");
}

#[tokio::test(flavor = "multi_thread")]
async fn s6_a_partition_whose_only_disk_is_lost_says_so_until_an_operator_accepts_the_loss() {
    keep_deadlines();
    for comes_back_empty in [true, false] {
        let mut cluster = Cluster::start().await;
        let (client, topic) = (cluster.nodes[0].client(), "orders".parse().unwrap());
        client.create_topic(&topic, &one_copy()).await.unwrap();
        move_to(&cluster, &topic, "three").await;
        publish_each(&client, &topic, "ab").await;
        let read = client.read(&topic, None, &Read::default()).await.unwrap();
        assert_eq!(client.recover_topic(&topic).await.unwrap().partitions, []);
        let leader = async || {
            client
                .partitions(&topic)
                .await
                .unwrap()
                .partitions
                .remove(0)
        };

        drop(cluster.nodes.pop());
        wait_until("it to be missed", || async {
            leader().await.leader.is_none()
        })
        .await;
        let early = client.recover_topic(&topic).await.unwrap_err();
        assert_eq!(early.code(), Some(Code::Conflict), "{early}");
        match comes_back_empty {
            true => cluster.add("three", "another disk").await,
            false => drop(cluster.told(&["node", "replace", "three"])),
        }
        let url = format!("{}/v1/topics/orders", cluster.nodes[0].url());
        let told = |path: &str, more: &[&str]| {
            let answer = curl(&[more, &[&format!("{url}/{path}")]].concat());
            let answer: Value = serde_json::from_str(&answer).unwrap();
            json!([answer["status"], answer["code"], answer["retryable"]])
        };
        let lost = json!([503, "data_lost", false]);
        wait_until("the loss to be known", || async {
            told("records", &[]) == lost
        })
        .await;
        assert_eq!(told("publish", &["--data", "c"]), lost);
        if comes_back_empty {
            // The old disk may be the last replica, so it is not replaced without an operator.
            let health = cluster.nodes[2].client().readyz().await.unwrap();
            assert_eq!(health.status, "not ready");
            assert!(health.problems[0].contains("is not refilled"), "{health:?}");
            let nodes = client.nodes().await.unwrap().nodes;
            assert!(nodes.iter().all(|node| node.replaced_by.is_none()));
        }
        assert_eq!(
            told("recover", &["--request", "POST"])[1],
            "invalid_request"
        );
        let findings = client.cluster().await.unwrap().findings;
        let hint = findings[0].hint.as_deref().unwrap();
        assert!(
            hint.ends_with("pilgrimage topic recover orders --accept-data-loss"),
            "{hint}"
        );

        let said = cluster.told(&["topic", "recover", "orders", "--accept-data-loss"]);
        assert!(
            said.starts_with("orders/0 continues at offset 0, led by "),
            "{said}"
        );
        publish_each(&client, &topic, "xyz").await;
        assert_eq!(left(&client, &topic, 3).await, "xyz");
        assert_eq!(leader().await.unclean_epochs.len(), 1);
        let goes_on = format!("records?from={}", read.next);
        assert_eq!(told(&goes_on, &[])[1], "log_truncated");
        wait_until("the last node to be ready", || async {
            let health = cluster.nodes.last().unwrap().client().readyz().await;
            health.is_ok_and(|health| health.status == "ok")
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reassignment_is_not_refused_because_another_came_first() {
    let node = Node::start().await;
    let client = node.client();
    let nodes = [client.node().await.unwrap().id.parse().unwrap()];
    for name in ["a", "b", "c", "d"] {
        let topic: TopicName = name.parse().unwrap();
        client.create_topic(&topic, &one_copy()).await.unwrap();
        // The first to be applied pins the partition, which changes its epoch.
        let requests = (0..8).map(|_| client.reassign(&topic, Partition(0), &nodes));
        futures_util::future::try_join_all(requests).await.unwrap();
    }
}
