//! A release's mirrors keep their gaps, its uncopied result reaches its topic once, and its deleted queue stays finished.

use std::path::Path;

use serde_json::{Value, json};

use crate::support::api::Api;
use crate::support::released::{
    assert_fields, assert_logs_valid, assert_partitions, assert_topics, extract, list, text,
};
use crate::support::{Node, wait_until};

/// The end of both mirrors. It lies beyond their last record, because a transaction's marker followed that.
const END: u64 = 306;

#[tokio::test(flavor = "multi_thread")]
async fn the_mirrors_retried_jobs_and_uncopied_results_of_738ea33_continue() {
    continues("moved-738ea33").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_mirrors_retried_jobs_and_uncopied_results_of_79beef0_continue() {
    continues("moved-79beef0").await;
}

async fn continues(archive: &str) {
    let (dir, mut expected) = extract(archive, "moved");
    // The result can only come from the outbox.
    let results = text(&expected["topics"]["exports.results"]["id"]);
    assert!(!dir.path().join("moved/topics").join(results).exists());

    let (mut node, api) = start(dir.path(), &expected).await;
    append(&api, "shop.moved", &mut expected).await;
    let refused = api.caller.publish("shop.copying", "stray").await;
    refused.failed(409, "is a mirror");
    let ends = json!({"ends": [END]});
    api.post("/v1/topics/shop.copying/mirror/move", ends).await;
    append(&api, "shop.copying", &mut expected).await;
    assert!(node.terminate().success());

    let (mut node, api) = start(dir.path(), &expected).await;
    for queue in ["exports", "mails"] {
        let path = format!("/v1/queues/{queue}/acquire");
        let acquired = api.post(&path, json!({"wait": "1s"})).await;
        assert_eq!(acquired["messages"], json!([]), "{queue}");
    }
    assert!(node.terminate().success());
    assert_logs_valid(dir.path(), "moved");
}

/// Starts the node, and compares its topics, records and jobs.
async fn start(dir: &Path, expected: &Value) -> (Node, Api) {
    let node = Node::start_in(&dir.join("moved"), &["--id", "moved"]).await;
    let api = Api::of(&node);
    api.wait_in_sync(1).await;
    assert_topics(&api, expected).await;
    for job in expected["jobs"].as_object().unwrap().values() {
        let path = format!("/v1/queues/exports/jobs/{}", text(&job["id"]));
        assert_fields(&api.get(&path).await, job);
    }
    wait_until("the copy of the result", || async {
        !api.records("exports.results", 0).await.is_empty()
    })
    .await;
    assert_partitions(&api, expected).await;
    (node, api)
}

/// Writes the first record of a moved mirror, and expects it from now on.
async fn append(api: &Api, topic: &str, expected: &mut Value) {
    let path = format!("/v1/topics/{topic}/records");
    let written = api.post(&path, json!([{"value": "new"}])).await;
    let timestamp = &list(&written["records"])[0]["timestamp"];
    let records = expected["records"][topic][0].as_array_mut().unwrap();
    records.push(json!({"offset": END, "timestamp": timestamp, "value": "new"}));
}
