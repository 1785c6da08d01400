//! Planned changes fail no request, even of clients that never retry.

use futures_util::stream::{FuturesUnordered, StreamExt};
use pilgrimage::types::{BrokerId, Code, Partition, TopicName};

use super::PARTITIONS;
use super::network::others;
use super::strict::{Producers, Sent};
use super::strict_consumers::{Consumers, QUIET, RESULTS};
use crate::support::caller::Caller;
use crate::support::cluster::{Cluster, NAMES, NODES, replicated, rounds};
use crate::support::drill_topic::read_all;
use crate::support::wait_until;

fn topic() -> TopicName {
    "kept".parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a further planned change"]
async fn moving_leaders_fails_no_request() {
    let (cluster, topic, mut sent) = (Cluster::start().await, topic(), Sent::default());
    cluster.create(&topic, replicated()).await;
    let producers = Producers::start((0..NODES).map(|node| cluster.caller(node)), &topic);
    for round in 0..rounds(2) * 9 {
        let partition = round as u32 % PARTITIONS;
        let next = (cluster.leader(&topic, partition).await + 1) % NODES;
        let next: BrokerId = NAMES[next].parse().unwrap();
        producers.progress().await;
        let client = &cluster.clients()[round / 3 % NODES];
        // The controller may be changing the same partition.
        wait_until("the leader to move", || async {
            match client
                .elect(&topic, Partition(partition), &next, false)
                .await
            {
                Err(error) if error.code() == Some(Code::Conflict) => false,
                moved => moved.map(|_| true).unwrap(),
            }
        })
        .await;
    }
    producers.finish(&mut sent).await;
    assert_eq!(sent.failures, [""; 0]);
    sent.assert_stored(&cluster.clients()[0], &topic).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_fails_no_request_at_other_nodes_and_is_ready_only_in_sync() {
    let (mut cluster, topic, mut sent) = (Cluster::start().await, topic(), Sent::default());
    cluster.create(&topic, replicated()).await;
    for node in (0..rounds(1)).flat_map(|_| 0..NODES) {
        let producers = Producers::start(others(node).map(|other| cluster.caller(other)), &topic);
        producers.progress().await;
        assert!(cluster.terminate(node).await.success());
        producers.progress().await;
        cluster.spawn(node);
        let client = &cluster.hasty()[node];
        wait_until("readiness", || async {
            client
                .readyz()
                .await
                .is_ok_and(|health| health.status == "ok")
        })
        .await;
        for partition in client.partitions(&topic).await.unwrap().partitions {
            assert!(
                partition.isr.iter().any(|name| name == NAMES[node]),
                "{partition:?}"
            );
        }
        producers.finish(&mut sent).await;
    }
    assert_eq!(sent.failures, [""; 0]);
    sent.assert_stored(&cluster.clients()[0], &topic).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_fails_no_consumer_or_transaction_at_other_nodes() {
    let (mut cluster, topic, mut sent) = (Cluster::start().await, topic(), Sent::default());
    let results: TopicName = RESULTS.parse().unwrap();
    for topic in [&topic, &results, &QUIET.parse().unwrap()] {
        cluster.create(topic, replicated()).await;
    }
    cluster
        .caller(0)
        .put("/v1/queues/kept", serde_json::json!({}))
        .await
        .success();
    let groups = "__groups".parse().unwrap();
    cluster.settled(&groups).await;
    let mut written = Vec::new();
    for (round, node) in (0..rounds(1)).flat_map(|_| 0..NODES).enumerate() {
        let callers = others(node).map(|other| cluster.caller(other));
        let producers = Producers::start([callers[0].clone()], &topic);
        let consumers = Consumers::start(callers, topic.as_str(), round);
        consumers.progress().await;
        assert!(cluster.terminate(node).await.success());
        consumers.progress().await;
        cluster.run(&[node]).await;
        cluster.settled(&groups).await;
        written.extend(consumers.finish().await);
        producers.finish(&mut sent).await;
    }
    assert_eq!(sent.failures, [""; 0]);
    let stored = read_all(&cluster.clients()[0], &results).await;
    let mut stored: Vec<_> = stored.into_values().flatten().collect();
    stored.sort();
    written.sort();
    assert!(!written.is_empty());
    assert_eq!(stored, written);
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_and_draining_fail_no_request() {
    let (mut cluster, topic, mut sent) = (Cluster::start().await, topic(), Sent::default());
    cluster.topic(topic.as_str(), PARTITIONS).await;
    let producers = Producers::start(cluster.nodes.iter().map(Caller::anonymous), &topic);
    producers.progress().await;
    cluster.add("four", "four").await;
    let client = cluster.nodes[0].client();
    client
        .drain_node(&"two".parse().unwrap(), true)
        .await
        .unwrap();
    wait_until("the drained node to hold no replica", || async {
        let partitions = client.partitions(&topic).await.unwrap().partitions;
        partitions
            .iter()
            .all(|partition| partition.replicas.iter().all(|replica| replica != "two"))
    })
    .await;
    producers.finish(&mut sent).await;
    assert_eq!(sent.failures, [""; 0]);
    sent.assert_stored(&client, &topic).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a further drill with a drain"]
async fn a_node_that_gains_leaderships_as_it_is_drained_fails_no_request() {
    let (cluster, topic, mut sent) = (Cluster::start().await, topic(), Sent::default());
    cluster.create(&topic, replicated()).await;
    let producers = Producers::start((0..NODES).map(|node| cluster.caller(node)), &topic);
    let (client, name) = (&cluster.clients()[1], NAMES[1].parse().unwrap());
    let mut gained = 0;
    for round in 0..rounds(2) * 40 {
        producers.progress().await;
        let moves = (0..PARTITIONS).map(|it| client.elect(&topic, Partition(it), &name, false));
        let mut moves: FuturesUnordered<_> = moves.collect();
        // The drain starts while some moves are under way. Those that come after it are refused.
        let first: Vec<_> = moves.by_ref().take(round % 3).collect().await;
        let (rest, drained) =
            tokio::join!(moves.collect::<Vec<_>>(), client.force_drain_node(&name));
        drained.unwrap();
        gained += first.iter().chain(&rest).flatten().count();
        client.drain_node(&name, false).await.unwrap();
    }
    producers.finish(&mut sent).await;
    assert_ne!(gained, 0);
    assert_eq!(sent.failures, [""; 0]);
    sent.assert_stored(client, &topic).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a further drill with restarts"]
async fn a_controller_that_stops_fails_no_metadata_change_at_other_nodes() {
    let (mut cluster, topic) = (Cluster::start().await, topic());
    cluster.create(&topic, replicated()).await;
    let records = serde_json::json!(vec![serde_json::json!({"value": "x"}); 1000]);
    let caller = cluster.caller(0);
    let written = caller.post("/v1/topics/kept/records", records).await;
    written.success();
    for round in 0..rounds(2) * 5 {
        let node = cluster.controller().await;
        let callers = others(node).map(|other| cluster.caller(other));
        let consumers = Consumers::storing_positions(callers, topic.as_str(), round);
        consumers.progress().await;
        assert!(cluster.terminate(node).await.success());
        consumers.finish().await;
        for other in others(node) {
            let log = cluster.log(other);
            assert!(!log.contains("the controller's process has exited"));
        }
        cluster.run(&[node]).await;
        cluster.settled(&topic).await;
    }
}
