//! Subscriptions with a filter and `latest_per_key`: an excluded record costs nothing, unless it cancels.

use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};

use super::cluster::runner_of;
use super::filters::queue_writes;
use super::{bodies, path};
use crate::support::caller::{Caller, Reply};
use crate::support::cluster::{Cluster, all_in_sync, replicated};
use crate::support::kafka_transactional::Transactional;
use crate::support::receiver::{Receiver, status};
use crate::support::{Node, wait_for_within, wait_until};

const LATER: &str = "1h";

/// A record whose value is its key.
fn record(tenant: &str, key: &str, delay: &str) -> Value {
    json!({"key": key, "value": key, "headers": {"tenant": tenant, "deliver-after": delay}})
}

/// The subscription `name` gets the records of `tenant` in the topic `t`.
async fn subscribe(caller: &Caller, name: &str, receiver: &Receiver, tenant: &str) {
    let filter = json!({"header": format!("tenant:{tenant}")});
    let settings = json!({"topics": ["t"], "latest_per_key": true, "filter": filter});
    caller.subscribe(name, receiver, settings).await.success();
}

async fn has_pending(caller: &Caller, name: &str, count: u32) {
    let counts = "/counts/delayed";
    caller.subscription_with(name, counts, json!(count)).await;
}

#[tokio::test]
async fn a_record_costs_no_writes_in_the_subscriptions_that_neither_want_it_nor_have_its_key() {
    const OTHERS: u64 = 30;
    const RECORDS: u64 = 30;
    let (node, receiver) = (Node::start().await, Receiver::start(|_| status(200)));
    let caller = Caller::anonymous(&node);
    let others = Vec::from_iter((0..OTHERS).map(|n| format!("other-{n}")));
    subscribe(&caller, "wanted", &receiver, "wanted").await;
    for name in &others {
        subscribe(&caller, name, &receiver, name).await;
        caller.append("t", [record(name, name, LATER)]).await;
    }
    for name in &others {
        has_pending(&caller, name, 1).await;
    }
    let before = queue_writes(&node).await;
    for n in 0..RECORDS as usize {
        let record = record("wanted", &n.to_string(), "0s");
        caller.append("t", [record]).await;
        receiver.wait("/wanted", n + 1).await;
    }
    // A match is kept, leased and accepted. On a slow machine, the others may store their positions a few times.
    let writes = queue_writes(&node).await - before;
    assert!(writes <= 5 * RECORDS + 4 * OTHERS, "{writes}");

    caller
        .append("t", [record("none", &others[0], LATER)])
        .await;
    caller.drained(&others[0]).await;
    has_pending(&caller, &others[0], 0).await;
    has_pending(&caller, &others[1], 1).await;
}

#[tokio::test]
async fn more_subscriptions_than_may_scan_at_once_all_deliver_under_a_memory_limit() {
    const WRITES: usize = 5;
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start_in(&dir.path().join("data"), &["--memory-limit", "192MiB"]).await;
    let (caller, receiver) = (Caller::anonymous(&node), Receiver::start(|_| status(200)));
    let names = Vec::from_iter((0..40).map(|n| format!("s{n}")));
    for name in &names {
        subscribe(&caller, name, &receiver, name).await;
    }
    for n in 0..WRITES {
        let one = |name: &String| record(name, &format!("{name}-{n}"), "0s");
        caller.append("t", names.iter().map(one)).await;
    }
    for name in &names {
        let received = receiver.wait(&format!("/{name}"), WRITES).await;
        let mut keys = bodies(&received);
        keys.sort();
        let written = (0..WRITES).map(|n| format!("{name}-{n}"));
        assert_eq!(keys, Vec::from_iter(written));
    }
}

#[tokio::test]
async fn a_cancellation_holds_across_changes_of_the_filter_a_crash_and_growth() {
    let (dir, receiver) = (
        tempfile::tempdir().unwrap(),
        Receiver::start(|_| status(200)),
    );
    let storage = dir.path().join("data");
    let mut node = Node::start_in(&storage, &[]).await;
    let caller = Caller::anonymous(&node);
    subscribe(&caller, "s", &receiver, "a").await;
    // More than a queue tracks, so that the keys of some are only in its index.
    let keys = Vec::from_iter((0..10_500).map(|n| n.to_string()));
    let all =
        |keys: &[String], tenant| Vec::from_iter(keys.iter().map(|key| record(tenant, key, LATER)));
    caller.append("t", all(&keys[..5_000], "a")).await;
    caller.append("t", all(&keys[5_000..], "a")).await;
    has_pending(&caller, "s", 10_500).await;
    subscribe(&caller, "s", &receiver, "b").await;
    node.kill();

    let node = Node::start_in(&storage, &[]).await;
    let caller = Caller::anonymous(&node);
    caller.append("t", all(&keys[1..5_000], "c")).await;
    caller.append("t", all(&keys[5_000..], "c")).await;
    has_pending(&caller, "s", 1).await;
    subscribe(&caller, "s", &receiver, "a").await;
    let grow = || {
        let request = caller.request(Method::PATCH, "/v1/topics/t");
        Reply::to(request.json(&json!({"partitions": 9})))
    };
    assert!(grow().await.body.contains("subscription s"));
    caller.append("t", [record("a", "0", "0s")]).await;
    caller.drained("s").await;
    // Excluded records do not keep the topic from growing.
    caller.append("t", [record("c", "other", LATER)]).await;
    grow().await.success();
    caller.append("t", [record("a", "last", "0s")]).await;
    assert_eq!(bodies(&receiver.wait("/s", 2).await), ["0", "last"]);
}

#[tokio::test]
async fn a_paused_subscription_cancels_by_offset_and_one_without_its_filter_gets_everything() {
    let (node, receiver) = (Node::start().await, Receiver::start(|_| status(200)));
    let caller = Caller::anonymous(&node);
    let topic = json!({"partitions": 1});
    caller.put("/v1/topics/t", topic).await.success();
    subscribe(&caller, "s", &receiver, "a").await;
    caller.append("t", [record("a", "first", "0s")]).await;
    caller.drained("s").await;
    caller.act_on("s", "pause").await.success();
    caller
        .append("t", ["2h", LATER].map(|delay| record("a", "k", delay)))
        .await;
    let message = format!("{}/messages/t/0/2", path("s"));
    caller.delete(&message).await.expect(204);
    caller.delete(&message).await.expect(404);
    caller.act_on("s", "resume").await.success();
    has_pending(&caller, "s", 0).await;

    caller
        .put(&super::forced("s"), json!({"filter": {}}))
        .await
        .success();
    caller.append("t", [record("b", "second", "0s")]).await;
    assert_eq!(bodies(&receiver.wait("/s", 2).await), ["first", "second"]);
}

#[tokio::test]
async fn a_subscription_that_gets_its_filter_while_paused_keeps_no_excluded_record() {
    let (node, receiver) = (Node::start().await, Receiver::start(|_| status(200)));
    let caller = Caller::anonymous(&node);
    caller.create("t", json!({"partitions": 1})).await;
    let settings = json!({"topics": ["t"], "latest_per_key": true});
    caller.subscribe("s", &receiver, settings).await.success();
    caller.append("t", [record("a", "first", "0s")]).await;
    caller.drained("s").await;
    caller.act_on("s", "pause").await.success();
    let before = queue_writes(&node).await;
    let filter = json!({"filter": {"header": "tenant:a"}});
    caller.put(&path("s"), filter).await.success();
    // The limit is shorter than the interval at which a paused subscription skips records.
    let limit = Duration::from_secs(20);
    wait_for_within(limit, "the queue's note of the filter", || async {
        (before < queue_writes(&node).await).then_some(())
    })
    .await;
    let records = ["b", "a", "c"].map(|tenant| record(tenant, tenant, LATER));
    caller.append("t", records).await;
    // A listing scans the new records.
    let delayed = format!("{}/delayed", path("s"));
    caller.get(&delayed).await.success();
    caller.act_on("s", "resume").await.success();
    has_pending(&caller, "s", 1).await;
}

#[tokio::test]
async fn a_due_record_waits_for_an_open_transaction_that_has_its_key() {
    let (dir, receiver) = (
        tempfile::tempdir().unwrap(),
        Receiver::start(|_| status(200)),
    );
    let node = Node::start_in(&dir.path().join("data"), &["--kafka-listen", "0"]).await;
    let caller = Caller::anonymous(&node);
    let topic = json!({"partitions": 1});
    caller.put("/v1/topics/t", topic).await.success();
    let mut producer = Transactional::start(&caller, "billing").await;
    for (name, commits, expected) in [("a", true, &["other"][..]), ("b", false, &["other", "k"])] {
        let records = ["k", "other"].map(|key| record(name, key, "0s"));
        caller.append("t", records).await;
        producer.write("t", "k", "paid").await;
        subscribe(&caller, name, &receiver, name).await;
        let url = format!("/{name}");
        receiver.wait(&url, 1).await;
        assert_eq!(producer.end(commits).await, 0);
        caller.drained(name).await;
        assert_eq!(bodies(&receiver.at(&url)), expected);
    }
}

#[tokio::test]
async fn health_reports_an_excluded_record_in_the_wrong_partition() {
    let (node, receiver) = (Node::start().await, Receiver::start(|_| status(200)));
    let caller = Caller::anonymous(&node);
    let topic = json!({"partitions": 2});
    caller.put("/v1/topics/t", topic).await.success();
    subscribe(&caller, "s", &receiver, "a").await;
    // Once it delivers, it reads no excluded record itself.
    caller.append("t", [record("a", "first", "0s")]).await;
    receiver.wait("/s", 1).await;
    for partition in 0..2 {
        let path = format!("/v1/topics/t/records?partition={partition}");
        caller
            .post(&path, json!([{"key": "k", "value": null}]))
            .await
            .success();
    }
    wait_until("the finding", || async {
        caller
            .get("/v1/cluster")
            .await
            .body
            .contains("partitioner=murmur2_random")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_successor_knows_the_keys_of_the_pending_records() {
    let (mut cluster, receiver) = (Cluster::start().await, Receiver::start(|_| status(200)));
    let caller = Caller::anonymous(&cluster.nodes[0]);
    let topic = json!(replicated());
    caller.put("/v1/topics/t", topic).await.success();
    subscribe(&caller, "s", &receiver, "a").await;
    all_in_sync(&cluster.nodes[0].client(), &"t".parse().unwrap()).await;
    let runner = runner_of(&caller, "s").await;
    let caller = caller.at(&cluster.nodes[(runner + 1) % 3]);
    caller
        .append("t", ["x", "y", "z"].map(|key| record("a", key, LATER)))
        .await;
    has_pending(&caller, "s", 3).await;
    cluster.nodes[runner].kill();
    let records = json!([record("b", "x", LATER), record("a", "y", "0s")]);
    wait_until("an append", || async {
        let request = caller.request(Method::POST, "/v1/topics/t/records");
        Reply::to(request.header("idempotency-key", "once").json(&records))
            .await
            .is_success()
    })
    .await;
    assert_eq!(receiver.wait("/s", 1).await[0].text(), "y");
    has_pending(&caller, "s", 1).await;
}
