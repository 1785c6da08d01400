//! The queues that a submission or a worker creates.

use reqwest::Method;
use serde_json::{Value, json};

use crate::support::Node;
use crate::support::api::{Api, list};
use crate::support::caller::Caller;
use crate::support::cluster::{Cluster, NODES};
use crate::support::jobs::{ACQUIRE, JOBS, QUEUE, numbered, take};
use crate::support::server::Server;

async fn submit(caller: &Caller, topic: &str) {
    let path = format!("{JOBS}?topic={topic}");
    caller.post(&path, numbered(1)).await.success();
}

/// The description of the queue without its counts.
async fn settings(api: &Api) -> Value {
    let mut queue = api.get(QUEUE).await;
    let counts = [
        "counts",
        "partitions",
        "exits",
        "oldest_lock_ms",
        "pending_dead_letters",
    ];
    (queue.as_object_mut().unwrap()).retain(|name, _| !counts.contains(&name.as_str()));
    queue
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_worker_adds_its_topics_to_those_of_the_jobs_after_a_failover() {
    let mut cluster = Cluster::start().await;
    let first = Api::of(&cluster.nodes[0]);
    for topic in ["ai", "ai.now", "other"] {
        let settings = json!({"partitions": 1, "replication_factor": 3});
        first.caller.create(topic, settings).await;
        first.in_sync(topic, NODES).await;
    }
    for topic in ["ai", "ai.now"] {
        submit(&first.caller, topic).await;
    }
    assert_eq!(first.get(QUEUE).await["counts"]["ready"], 2);
    cluster.in_sync("__groups", NODES).await;
    let coordinator = cluster.coordinator(&"ai".parse().unwrap()).await;
    let api = Api::of(&cluster.nodes[(coordinator + 1) % NODES]);
    cluster.kill(&[coordinator]);
    let request = json!({"topics": ["other"], "wait": "50s", "lock": "1h"});
    assert_eq!(list(&api.post(ACQUIRE, request).await["messages"]).len(), 1);
    take(&api, 1).await;
    let topics = json!(["ai", "ai.now", "other"]);
    assert_eq!(api.get(QUEUE).await["topics"], topics);
}

#[tokio::test]
async fn a_put_creates_the_queue_of_earlier_jobs_which_then_refuses_other_topics() {
    let node = Node::start().await;
    let api = Api::of(&node);
    let write = async |route: &str, topic: &str| {
        let path = format!("/v1/topics/{topic}/{route}");
        let request = api.caller.request(Method::POST, &path);
        let request = request.header("pilgrimage-queue", "ai");
        let request = request.json(&json!({"records": [{"value": 1}]}));
        request.send().await.unwrap().status().as_u16()
    };
    assert_eq!(write("records", "ai").await, 200);
    assert_eq!(api.get(QUEUE).await["counts"]["ready"], 1);
    let chosen = json!({"key_ordered": true, "start": "latest"});
    api.caller.put(QUEUE, chosen).await.expect(201);
    let queue = api.get(QUEUE).await;
    assert_eq!(
        json!([queue["key_ordered"], queue["counts"]["ready"]]),
        json!([true, 0])
    );
    for route in ["records", "publish"] {
        assert_eq!(
            [write(route, "ai").await, write(route, "typo").await],
            [200, 400]
        );
    }
}

#[tokio::test]
async fn a_writer_creates_only_the_queue_of_its_topic() {
    let server = Server::start().await;
    let admin = &server.admin;
    let writer = admin.user("writer", &[]).await;
    for topic in ["ai", "other"] {
        admin.topic(topic, &[]).await;
        admin
            .acl(&format!("writer allow write topic {topic}"))
            .await;
    }
    let foreign = format!("{JOBS}?topic=other");
    writer.post(&foreign, numbered(1)).await.expect(404);
    submit(&writer, "ai").await;
    writer.post(&foreign, numbered(1)).await.expect(404);
    let worker = admin.user("worker", &["consumer"]).await;
    let taken = worker.post(ACQUIRE, json!({"max": 9, "wait": "50s"})).await;
    assert_eq!(taken.each("messages", "topic"), ["ai"]);
}

#[tokio::test]
async fn a_deleted_queue_keeps_its_settings_until_a_put() {
    let node = Node::start().await;
    let api = Api::of(&node);
    let chosen = json!({
        "topics": ["a", "b"], "urgent": ["b"], "latest_per_key": true, "max_deliveries": 2,
        "dead_letter": "failed", "concurrency": 3, "key_rate": "5/1m",
    });
    api.put(QUEUE, chosen).await;
    api.post(&format!("{QUEUE}/pause"), json!({})).await;
    let before = settings(&api).await;
    for submits in [false, true] {
        api.delete(QUEUE).await;
        if submits {
            submit(&api.caller, "a").await;
        }
        let request = json!({"topics": submits.then_some(["a"])});
        api.post(ACQUIRE, request).await;
        assert_eq!(settings(&api).await, before);
    }
    api.delete(QUEUE).await;
    submit(&api.caller, "a").await;
    let new = api.put(QUEUE, json!({"topics": ["a"]})).await;
    let new = json!([new["max_deliveries"], new["latest_per_key"], new["paused"]]);
    assert_eq!(new, json!([5, false, false]));
}
