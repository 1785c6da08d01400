//! A release's jobs keep their states, progress and results, its queue its limits, and its source the ids of its events.

use std::path::Path;

use reqwest::Method;
use serde_json::{Value, json};

use super::unfinalized::Unfinalized;
use crate::support::api::Api;
use crate::support::caller::{Caller, Reply};
use crate::support::jobs::{JOBS, RESULTS, all_stored, complete, numbered, record, stored, take};
use crate::support::released::{
    assert_fields, assert_logs_valid, assert_partitions, assert_topics, extract, is_younger, list,
    sorted, text,
};
use crate::support::{Node, eventually, require};

const QUEUE: &str = "/v1/queues/exports";
const UNFINISHED: [&str; 3] = ["ordinary", "snoozed", "urgent"];
/// The event that the source has stored.
const EVENT: &str = r#"{"customer": "ada", "number": 0}"#;
/// Of `EVENT`, with the source's stored secret.
const SIGNATURE: &str = "sha256=1e400820c9f289aa496ba51fa9447fc1a225739c10d338b330682e0b44fce92b";

#[tokio::test(flavor = "multi_thread")]
async fn the_jobs_queue_limits_and_event_ids_of_05eac2e_continue() {
    continues("jobs-05eac2e").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn the_jobs_queue_limits_and_event_ids_of_738ea33_continue() {
    continues("jobs-738ea33").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_jobs_queue_limits_and_event_ids_of_79beef0_continue() {
    continues("jobs-79beef0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_jobs_that_738ea33_ran_at_level_8_continue_after_the_upgrade() {
    let cluster = Unfinalized::start("unfinalized-738ea33").await;
    let api = Api::of(&cluster.nodes[0]);
    for (priority, status, said) in [("high", 409, "cluster finalize"), ("normal", 200, "ids")] {
        let path = format!("/v1/queues/other/jobs?priority={priority}");
        let reply = api.outcome(Method::POST, &path, &numbered(1), "key").await;
        reply.failed(status, said);
    }
    cluster.finalize();
    for job in list(&cluster.expected["jobs"]) {
        assert_fields(&api.get(&format!("{JOBS}/{}", text(&job["id"]))).await, job);
    }
    let waiting = take(&api, 1).await;
    assert_eq!(complete(&api.caller, &waiting).await, all_stored(1));
    let earlier = list(&cluster.expected["records"][RESULTS][0]).iter();
    let mut results = Vec::from_iter(earlier.map(|it| json!([it["key"], it["value"]])));
    results.push(record(&waiting[0]));
    eventually("each result once", async || {
        let found = stored(&api, 0).await;
        require(found == results, json!(found))
    })
    .await;
}

async fn continues(archive: &str) {
    let (dir, mut expected) = extract(archive, "jobs");

    let (mut node, api) = start(dir.path(), &expected).await;
    assert_partitions(&api, &expected).await;
    // The id of an event is kept for 30 days.
    if is_younger(&expected, 29 * 24) {
        repeat_event(&node).await;
        assert_eq!(api.records("events", 0).await.len(), 1);
    }
    finish_jobs(&api, &mut expected).await;
    assert!(node.terminate().success());

    let (mut node, api) = start(dir.path(), &expected).await;
    assert_eq!(acquire(&api, "1s").await, None);
    assert!(node.terminate().success());
    assert_logs_valid(dir.path(), "jobs");
}

/// Starts the node, and compares its settings and every job.
async fn start(dir: &Path, expected: &Value) -> (Node, Api) {
    let node = Node::start_in(&dir.join("jobs"), &["--id", "jobs"]).await;
    let api = Api::of(&node);
    api.wait_in_sync(1).await;
    assert_topics(&api, expected).await;
    assert_fields(&api.get(QUEUE).await, &expected["queue"]);
    assert_fields(&api.get("/v1/sources/provider").await, &expected["source"]);
    for job in expected["jobs"].as_object().unwrap().values() {
        assert_fields(&api.get(&path_of(job)).await, job);
    }
    (node, api)
}

fn path_of(job: &Value) -> String {
    format!("{QUEUE}/jobs/{}", text(&job["id"]))
}

async fn repeat_event(node: &Node) {
    let request = Caller::anonymous(node)
        .request(Method::POST, "/v1/hooks/provider")
        .header("content-type", "application/json")
        .header("x-github-delivery", "event-0")
        .header("x-github-event", "paid")
        .header("x-hub-signature-256", SIGNATURE);
    Reply::to(request.body(EVENT)).await.expect(200);
}

/// The queue delivers exactly the unfinished jobs, the urgent one first. Each gets its key as its result.
async fn finish_jobs(api: &Api, expected: &mut Value) {
    api.post(&format!("{QUEUE}/resume"), json!({})).await;
    expected["queue"]["paused"] = json!(false);
    let mut keys = Vec::new();
    for _ in UNFINISHED {
        let message = acquire(api, "30s").await.unwrap();
        let key = text(&message["key"]).to_owned();
        let job = &mut expected["jobs"][&key];
        let result = json!({"token": message["token"], "value": key});
        api.post(&format!("{}/result", path_of(job)), result).await;
        *job = json!({"id": job["id"], "state": "done", "result": key});
        keys.push(key);
    }
    assert_eq!(keys[0], "urgent");
    assert_eq!(sorted(keys), UNFINISHED);
}

async fn acquire(api: &Api, wait: &str) -> Option<Value> {
    let request = json!({"max": 1, "wait": wait, "lock": "1h"});
    let acquired = api.post(&format!("{QUEUE}/acquire"), request).await;
    list(&acquired["messages"]).first().cloned()
}
