//! Subscriptions that filter one topic: what a record costs them, and that none misses a match.

use std::collections::BTreeSet;
use std::ops::Range;

use reqwest::Method;
use serde_json::{Value, json};

use super::cluster::runner_of;
use super::path;
use crate::support::caller::{Caller, Reply};
use crate::support::cluster::{Cluster, all_in_sync, replicated};
use crate::support::receiver::{Receiver, status};
use crate::support::{Node, wait_until};

const KEYS: u32 = 10;

/// Appends the numbers once, each with `number % KEYS` as its key and as the header `customer`.
async fn produce(caller: &Caller, numbers: Range<u32>) {
    let records = numbers.clone().map(|n| {
        let key = (n % KEYS).to_string();
        json!({"key": key, "headers": {"customer": key}, "value": {"n": n, "of": n % KEYS}})
    });
    let body = json!({"records": Vec::from_iter(records)});
    wait_until("an append", || async {
        let request = caller.request(Method::POST, "/v1/topics/t/records");
        let request = request.header("idempotency-key", numbers.start.to_string());
        Reply::to(request.json(&body)).await.is_success()
    })
    .await;
}

async fn subscribe(caller: &Caller, name: &str, receiver: &Receiver, filter: Value) {
    let settings = json!({"topics": ["t"], "filter": filter});
    caller.subscribe(name, receiver, settings).await.success();
}

fn of_key(key: u32, numbers: Range<u32>) -> BTreeSet<u32> {
    numbers.filter(|n| n % KEYS == key).collect()
}

/// The subscription has delivered exactly these numbers, and has no backlog.
async fn assert_got(caller: &Caller, receiver: &Receiver, name: &str, expected: BTreeSet<u32>) {
    let got = || -> BTreeSet<u32> {
        let requests = receiver.at(&format!("/{name}"));
        let numbers = requests.iter().map(|it| it.json()["n"].as_u64().unwrap());
        numbers.map(|n| n as u32).collect()
    };
    wait_until(name, || std::future::ready(expected.is_subset(&got()))).await;
    assert_eq!(caller.drained(name).await["counts"]["expired"], 0);
    assert_eq!(got(), expected);
}

/// The number of records that coordinators have written.
pub(super) async fn queue_writes(node: &Node) -> u64 {
    let metrics = crate::support::http()
        .get(node.url() + "/metrics")
        .send()
        .await
        .unwrap();
    let (text, series) = (
        metrics.text().await.unwrap(),
        r#"pilgrimage_topic_records_total{topic="__groups"} "#,
    );
    let count = text.lines().find_map(|line| line.strip_prefix(series));
    count.unwrap().parse().unwrap()
}

#[tokio::test]
async fn subscriptions_that_exclude_a_record_write_nothing_for_it_and_have_no_backlog() {
    const OTHERS: u64 = 30;
    const RECORDS: u64 = 30;
    let (node, receiver) = (Node::start().await, Receiver::start(|_| status(200)));
    let caller = Caller::anonymous(&node);
    subscribe(&caller, "wanted", &receiver, json!({"key": "0"})).await;
    for n in 0..OTHERS {
        let filters = [
            json!({"key": "x"}),
            json!({"header": "customer:x"}),
            json!({"json": "/of:99"}),
        ];
        let filter = filters[n as usize % 3].clone();
        subscribe(&caller, &format!("other-{n}"), &receiver, filter).await;
    }
    let before = queue_writes(&node).await;
    for n in 0..RECORDS as u32 {
        produce(&caller, n * KEYS..n * KEYS + 1).await;
        receiver.wait("/wanted", n as usize + 1).await;
    }
    for n in 0..OTHERS {
        assert_got(&caller, &receiver, &format!("other-{n}"), BTreeSet::new()).await;
    }
    // A match is leased and accepted. On a slow machine, the others may store their positions a few times.
    let writes = queue_writes(&node).await - before;
    assert!(writes <= 3 * RECORDS + 4 * OTHERS, "{writes}");
    wait_until("all are healthy", || async {
        let list = caller.get("/v1/consumer-health").await;
        list.each("consumers", "state") == ["healthy"; OTHERS as usize + 1]
    })
    .await;
}

#[tokio::test]
async fn cancellations_in_the_backlog_stall_no_filter_and_keep_no_excluded_record_delayed() {
    let (node, receiver) = (Node::start().await, Receiver::start(|_| status(200)));
    let caller = Caller::anonymous(&node);
    let topic = json!({"partitions": 1});
    caller.put("/v1/topics/t", topic).await.success();
    subscribe(&caller, "s", &receiver, json!({"key": "1"})).await;
    caller.act_on("s", "pause").await.success();
    let excluded = json!({"key": "0", "headers": {"deliver-after": "1h"}, "value": {"n": 0}});
    caller.append("t", [excluded]).await;
    produce(&caller, 1..600).await;
    // They split the backlog into more ranges than may wait for delivery.
    for offset in (2..600).step_by(2) {
        let message = format!("{}/messages/t/0/{offset}", path("s"));
        caller.delete(&message).await.expect(204);
    }
    caller.act_on("s", "resume").await.success();
    assert_got(&caller, &receiver, "s", of_key(1, 0..600)).await;
}

#[tokio::test]
async fn a_filter_misses_no_match_in_history_pauses_new_partitions_and_crashes() {
    let (dir, receiver) = (
        tempfile::tempdir().unwrap(),
        Receiver::start(|_| status(200)),
    );
    let storage = dir.path().join("data");
    let mut node = Node::start_in(&storage, &[]).await;
    let caller = Caller::anonymous(&node);
    let topic = "/v1/topics/t";
    caller.put(topic, json!({"partitions": 1})).await.success();
    // More matches than the router and the queue hold at once.
    produce(&caller, 0..8_000).await;
    subscribe(&caller, "key", &receiver, json!({"key": "1"})).await;
    assert_got(&caller, &receiver, "key", of_key(1, 0..8_000)).await;
    for (name, filter) in [
        ("header", json!({"header": "Customer:2"})),
        ("json", json!({"json": "/of:3"})),
    ] {
        let settings =
            json!({"topics": ["t"], "filter": filter, "start": "latest", "key_ordered": true});
        caller.subscribe(name, &receiver, settings).await.success();
    }
    caller.act_on("header", "pause").await.success();
    let grow = caller.request(Method::PATCH, topic);
    Reply::to(grow.json(&json!({"partitions": 4})))
        .await
        .success();
    produce(&caller, 8_000..8_100).await;
    assert_got(&caller, &receiver, "json", of_key(3, 8_000..8_100)).await;
    caller.act_on("header", "resume").await.success();
    produce(&caller, 8_100..8_200).await;
    node.kill();

    let node = Node::start_in(&storage, &[]).await;
    let caller = Caller::anonymous(&node);
    produce(&caller, 8_200..8_300).await;
    assert_got(&caller, &receiver, "key", of_key(1, 0..8_300)).await;
    assert_got(&caller, &receiver, "header", of_key(2, 8_000..8_300)).await;
    assert_got(&caller, &receiver, "json", of_key(3, 8_000..8_300)).await;
}

#[tokio::test]
async fn a_new_filter_applies_to_exactly_the_records_after_the_change() {
    let (node, receiver) = (Node::start().await, Receiver::start(|_| status(200)));
    let (caller, mut expected) = (Caller::anonymous(&node), BTreeSet::new());
    for key in 0..KEYS {
        subscribe(&caller, "s", &receiver, json!({"key": key.to_string()})).await;
        // The second append has no match, so only the change makes the queue store that it is excluded.
        let first = key * 100;
        produce(&caller, first..first + key + 1).await;
        expected.insert(first + key);
        assert_got(&caller, &receiver, "s", expected.clone()).await;
        produce(&caller, first + key + 1..first + key + KEYS).await;
        caller.drained("s").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_reports_the_backlog_of_a_filter_and_its_successor_misses_no_match() {
    let (mut cluster, receiver) = (Cluster::start().await, Receiver::start(|_| status(200)));
    let caller = Caller::anonymous(&cluster.nodes[0]);
    caller
        .put("/v1/topics/t", json!(replicated()))
        .await
        .success();
    subscribe(&caller, "s", &receiver, json!({"key": "4"})).await;
    all_in_sync(&cluster.nodes[0].client(), &"t".parse().unwrap()).await;
    let runner = runner_of(&caller, "s").await;
    let caller = caller.at(&cluster.nodes[(runner + 1) % 3]);
    produce(&caller, 0..100).await;
    assert_got(&caller, &receiver, "s", of_key(4, 0..100)).await;
    produce(&caller, 100..200).await;
    cluster.nodes[runner].kill();
    produce(&caller, 200..300).await;
    assert_got(&caller, &receiver, "s", of_key(4, 0..300)).await;
    assert_eq!(caller.get(&path("s")).await.json()["counts"]["dead"], 0);
}
