//! A release's jobs keep their priorities, unique names, expiry and children, and its discarded letter stays discarded.

use std::path::Path;

use serde_json::{Value, json};

use crate::support::Node;
use crate::support::api::Api;
use crate::support::jobs::id_of;
use crate::support::released::{
    assert_fields, assert_logs_valid, assert_partitions, assert_topics, extract, list, sorted, text,
};

const QUEUE: &str = "/v1/queues/shop";
/// The values of the jobs that are still to run, once `newer` has replaced the stored job of its name.
const UNFINISHED: [&str; 6] = ["child 1", "child 2", "critical", "low", "newer", "then"];

#[tokio::test(flavor = "multi_thread")]
async fn the_priorities_unique_jobs_and_children_of_79beef0_continue() {
    let (dir, mut expected) = extract("tasks-79beef0", "tasks");

    let (mut node, api) = start(dir.path(), &expected).await;
    assert_partitions(&api, &expected).await;
    let newer = json!({"value": "newer", "headers": {"task": "index", "job-unique": "doc"}});
    let path = format!("{QUEUE}/jobs");
    api.post(&path, json!({"jobs": [newer]})).await;

    let ran = finish_jobs(&api).await;
    assert_eq!(sorted(&ran), UNFINISHED);
    assert_eq!(ran[0], "critical");
    let position = |value: &str| ran.iter().position(|it| it == value);
    let last_child = position("child 1").max(position("child 2"));
    assert!(last_child < position("then"), "{ran:?}");

    // The id of a parent or of a replaced job leads to the result of its successor.
    for (name, result) in [
        ("parent", "then"),
        ("replaced", "newer"),
        ("newest", "newer"),
        ("critical", "critical"),
        ("low", "low"),
    ] {
        let job = &mut expected["jobs"][name];
        *job = json!({"id": job["id"], "state": "done", "result": result});
    }
    assert!(node.terminate().success());

    let (mut node, api) = start(dir.path(), &expected).await;
    assert_eq!(acquire(&api, "1s").await, None);
    assert!(node.terminate().success());
    assert_logs_valid(dir.path(), "tasks");
}

/// Starts the node, and compares its settings, every job and the pending failures.
async fn start(dir: &Path, expected: &Value) -> (Node, Api) {
    let node = Node::start_in(&dir.join("tasks"), &["--id", "tasks"]).await;
    let api = Api::of(&node);
    api.wait_in_sync(1).await;
    assert_topics(&api, expected).await;
    assert_fields(&api.get(QUEUE).await, &expected["queue"]);
    for job in expected["jobs"].as_object().unwrap().values() {
        let path = format!("{QUEUE}/jobs/{}", text(&job["id"]));
        assert_fields(&api.get(&path).await, job);
    }
    // The other dead letter was discarded.
    let pending = json!({"count": 1, "errors": [{"error": "dead", "count": 1}]});
    assert_fields(&api.get(&format!("{QUEUE}/failures")).await, &pending);
    (node, api)
}

/// Gives each unfinished job its value as its result, and returns the values in the order of delivery.
async fn finish_jobs(api: &Api) -> Vec<String> {
    let mut ran = Vec::new();
    for _ in UNFINISHED {
        let Some(message) = acquire(api, "30s").await else {
            panic!("only {ran:?} were delivered");
        };
        let path = format!("{QUEUE}/jobs/{}/result", id_of(&message));
        let result = json!({"token": message["token"], "value": message["value"]});
        api.post(&path, result).await;
        ran.push(text(&message["value"]).to_owned());
    }
    ran
}

async fn acquire(api: &Api, wait: &str) -> Option<Value> {
    let request = json!({"max": 1, "wait": wait, "lock": "1h"});
    let acquired = api.post(&format!("{QUEUE}/acquire"), request).await;
    list(&acquired["messages"]).first().cloned()
}
