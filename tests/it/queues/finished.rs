//! A finished job stays finished when its queue is deleted, or its topic leaves the queue and returns.

use serde_json::{Value, json};

use super::jobs::submit;
use crate::support::Node;
use crate::support::api::{Api, list};
use crate::support::caller::Caller;
use crate::support::cluster::{Cluster, NODES};

const QUEUE: &str = "/v1/queues/t";
const ACQUIRE: &str = "/v1/queues/t/acquire";
const ALL: [&str; 5] = ["done", "dead", "running", "cancelled", "waiting"];
const UNFINISHED: [&str; 2] = ["running", "waiting"];

/// Submits the jobs, each of which gets the state that is its value. Returns their paths.
async fn mixed(api: &Api) -> Vec<String> {
    let mut ids = Vec::new();
    for value in ALL {
        ids.push(submit(&api.caller, "t", json!({"value": value})).await);
    }
    let taken = api.post(ACQUIRE, json!({"max": 3, "lock": "1h"})).await;
    let token = |index: usize| &taken["messages"][index]["token"];
    let actions = json!({
        "complete": [{"token": token(0), "id": ids[0], "value": 42}],
        "reject": [{"token": token(1), "reason": "no"}],
    });
    let settled = api.post(&format!("{QUEUE}/acknowledge"), actions).await;
    assert_eq!(settled["acknowledged"], 2);
    let jobs = Vec::from_iter(ids.iter().map(|id| format!("{QUEUE}/jobs/{id}")));
    api.post(&format!("{}/cancel", jobs[3]), json!({})).await;
    jobs
}

async fn assert_finished(api: &Api, jobs: &[String]) {
    let mut endings = Vec::new();
    for index in [0, 1, 3] {
        let job = api.get(&jobs[index]).await;
        endings.push(json!([
            job["state"],
            job["attempt"],
            job["result"],
            job["last_error"]
        ]));
    }
    let expected = json!([
        ["done", 1, 42, null],
        ["dead", 1, null, "no"],
        ["cancelled", null, null, null]
    ]);
    assert_eq!(json!(endings), expected);
}

/// The values of all messages that a worker gets now.
async fn delivered(api: &Api) -> Vec<Value> {
    let mut values = Vec::new();
    loop {
        let taken = api.post(ACQUIRE, json!({"max": 9, "lock": "1h"})).await;
        let messages = list(&taken["messages"]);
        if messages.is_empty() {
            return values;
        }
        values.extend(messages.iter().map(|it| it["value"].clone()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_continues_a_deleted_queue_after_a_failover() {
    let mut cluster = Cluster::start().await;
    for topic in ["t", "t.results", "t.dead-letters"] {
        let settings = json!({"partitions": 1, "replication_factor": 3});
        let caller = Caller::anonymous(&cluster.nodes[0]);
        caller.create(topic, settings).await;
    }
    Api::of(&cluster.nodes[0]).put(QUEUE, json!({})).await;
    cluster.in_sync("__groups", NODES).await;
    let coordinator = cluster.coordinator(&"t".parse().unwrap()).await;
    let api = &Api::of(&cluster.nodes[(coordinator + 1) % NODES]);
    for topic in ["t", "t.results", "t.dead-letters"] {
        api.in_sync(topic, NODES).await;
    }
    let jobs = mixed(api).await;
    api.delete(QUEUE).await;
    cluster.kill(&[coordinator]);
    assert_finished(api, &jobs).await;
    assert_eq!(delivered(api).await, UNFINISHED);
    assert_finished(api, &jobs).await;
}

#[tokio::test]
async fn a_deleted_queue_starts_over_only_if_someone_creates_it() {
    let node = Node::start().await;
    let api = &Api::of(&node);
    let jobs = mixed(api).await;
    api.delete(QUEUE).await;
    api.caller.get(QUEUE).await.expect(404);
    api.caller.delete(QUEUE).await.expect(404);
    assert_eq!(api.get("/v1/queues").await["queues"], json!([]));
    assert_eq!(api.get(&jobs[2]).await["state"], "not_reached");
    // This creates the queue too.
    api.post(&format!("{}/cancel", jobs[2]), json!({})).await;
    assert_eq!(delivered(api).await, ["waiting"]);
    assert_finished(api, &jobs).await;

    api.delete(QUEUE).await;
    api.caller.put(QUEUE, json!({})).await.expect(201);
    assert_eq!(delivered(api).await, ALL);
}

#[tokio::test]
async fn the_names_of_a_deleted_queue_and_its_topic_are_free() {
    let node = Node::start().await;
    let api = &Api::of(&node);
    mixed(api).await;
    api.delete(QUEUE).await;
    api.delete("/v1/topics/t").await;
    mixed(api).await;
    api.delete(QUEUE).await;
    let page = api
        .post("/v1/groups/t/poll", json!({"topics": ["t"]}))
        .await;
    assert!(page.to_string().contains("waiting"), "{page}");
}

#[tokio::test]
async fn a_topic_that_returns_after_a_kill_continues_until_a_reset() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::start_in(&dir.path().join("data"), &[]).await;
    let jobs = mixed(&Api::of(&node)).await;
    let other = json!({"topics": ["other"]});
    Api::of(&node)
        .put(&format!("{QUEUE}?force=true"), other)
        .await;
    node.kill();
    let node = Node::start_in(&dir.path().join("data"), &[]).await;
    let api = &Api::of(&node);
    assert_finished(api, &jobs).await;
    let again = json!({"topics": ["t"], "start": "earliest"});
    assert_eq!(api.put(QUEUE, again).await["counts"]["ready"], 2);
    assert_eq!(delivered(api).await, UNFINISHED);
    assert_finished(api, &jobs).await;

    let reset = json!({"to": "earliest"});
    api.put(&format!("{QUEUE}/offsets"), reset).await;
    assert_eq!(delivered(api).await, ["done", "dead", "running", "waiting"]);
}
