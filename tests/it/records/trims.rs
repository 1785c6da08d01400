//! A confirmed trim is final, for every replica and every kind of read.

use std::path::Path;

use pilgrimage::api::v1::BATCHES;
use reqwest::Method;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::{Node, command, http, keep_deadlines, wait_for, wait_until};

const PARTITION: &str = "/v1/topics/t/partitions/0";

async fn call(node: &Node, method: Method, path: &str, body: Value) -> (u16, Value) {
    let mut request = http().request(method, node.url() + path);
    if !body.is_null() {
        request = request.json(&body);
    }
    let response = request.send().await.unwrap();
    let status = response.status().as_u16();
    (status, response.json().await.unwrap_or_default())
}

pub(super) async fn ok(node: &Node, method: Method, path: &str, body: Value) -> Value {
    let (status, body) = call(node, method, path, body).await;
    assert!(status < 300, "{path}: {status} {body}");
    body
}

async fn get(node: &Node, path: &str) -> Value {
    call(node, Method::GET, path, Value::Null).await.1
}

/// Writes one batch.
async fn write(node: &Node, values: &[&str]) {
    let records = values.iter().map(|value| json!({"value": value}));
    let path = "/v1/topics/t/records?partition=0";
    ok(node, Method::POST, path, records.collect()).await;
}

async fn trim(node: &Node, before: u64) {
    let path = format!("{PARTITION}/records?before={before}");
    ok(node, Method::DELETE, &path, Value::Null).await;
}

/// The offsets and values of the first page that has any records.
async fn records(node: &Node, options: &str) -> Value {
    let path = format!("{PARTITION}/records?from=earliest{options}");
    wait_for("a record", || async {
        let page = get(node, &path).await;
        let records = page["records"].as_array().filter(|it| !it.is_empty())?;
        let pairs = records.iter().map(|it| json!([it["offset"], it["value"]]));
        Some(pairs.collect())
    })
    .await
}

pub(super) async fn await_partition(node: &Node, field: &str, expected: Value) {
    wait_until(&format!("{field} to be {expected}"), || async {
        let mut found = get(node, "/v1/topics/t/partitions").await["partitions"][0][field].take();
        if let Some(names) = found.as_array_mut() {
            names.sort_by_key(Value::to_string);
        }
        found == expected
    })
    .await;
}

pub(super) async fn join(dir: &Path, id: &str, first: &Node) -> Node {
    let secret = dir.join("first/cluster.key").display().to_string();
    let joining = ["--join", first.peers(), "--cluster-secret-file", &secret];
    Node::start_in(&dir.join(id), &[&["--id", id], &joining[..]].concat()).await
}

/// The node `first`, and the two replicas of the topic: `a`, which leads, and `b`.
pub(super) async fn cluster(dir: &Path, min_insync: u32) -> [Node; 3] {
    let first = Node::start_in(&dir.join("first"), &["--id", "first"]).await;
    let (a, b) = (join(dir, "a", &first).await, join(dir, "b", &first).await);
    wait_until("three voters", || async {
        let found = first.client().cluster().await;
        found.is_ok_and(|found| found.nodes.iter().filter(|node| node.voter).count() == 3)
    })
    .await;
    let settings =
        json!({"partitions": 1, "replication_factor": 2, "min_insync_replicas": min_insync});
    ok(&first, Method::PUT, "/v1/topics/t", settings).await;
    let (replicas, nodes) = (format!("{PARTITION}/replicas"), json!(["a", "b"]));
    ok(&first, Method::PUT, &replicas, json!({"nodes": nodes})).await;
    await_partition(&first, "replicas", nodes.clone()).await;
    await_partition(&first, "isr", nodes).await;
    elect(&first, json!({"node": "a"})).await;
    [first, a, b]
}

pub(super) async fn elect(node: &Node, body: Value) {
    let path = format!("{PARTITION}/leader");
    wait_until("an election", || async {
        call(node, Method::PUT, &path, body.clone()).await.0 < 300
    })
    .await;
    await_partition(node, "leader", body["node"].clone()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_missed_a_trim_applies_it_before_it_leads() {
    keep_deadlines();
    let dir = tempfile::tempdir().unwrap();
    let [first, mut a, mut b] = cluster(dir.path(), 2).await;
    write(&first, &["erased", "erased", "kept"]).await;
    b.terminate();
    await_partition(&first, "isr", json!(["a"])).await;
    trim(&first, 2).await;
    a.kill();
    let _b = join(dir.path(), "b", &first).await;
    await_partition(&first, "leader", json!("b")).await;
    let a = join(dir.path(), "a", &first).await;
    assert_eq!(records(&first, "").await, json!([[2, "kept"]]));
    assert_eq!(records(&a, "&replica=local").await, json!([[2, "kept"]]));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unclean_leader_that_ends_below_a_trim_continues_at_the_trim() {
    keep_deadlines();
    let dir = tempfile::tempdir().unwrap();
    let [first, mut a, mut b] = cluster(dir.path(), 1).await;
    write(&first, &["erased"]).await;
    b.terminate();
    await_partition(&first, "isr", json!(["a"])).await;
    write(&first, &["erased", "erased", "lost"]).await;
    trim(&first, 3).await;
    a.kill();
    let mut b = join(dir.path(), "b", &first).await;
    await_partition(&first, "leader", Value::Null).await;
    elect(&first, json!({"node": "b", "unclean": true})).await;
    write(&first, &["new"]).await;
    assert_eq!(records(&first, "").await, json!([[3, "new"]]));

    let _a = join(dir.path(), "a", &first).await;
    await_partition(&first, "isr", json!(["a", "b"])).await;
    b.terminate();
    assert_eq!(records(&first, "").await, json!([[3, "new"]]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_was_paused_during_a_trim_does_not_serve_its_records() {
    keep_deadlines();
    let dir = tempfile::tempdir().unwrap();
    let [first, a, _b] = cluster(dir.path(), 1).await;
    write(&first, &["erased", "kept"]).await;
    a.signal(Signal::STOP);
    await_partition(&first, "leader", json!("b")).await;
    trim(&first, 1).await;
    let path = format!("{PARTITION}/records?from=0");
    let (page, ()) = tokio::join!(get(&a, &path), async { a.signal(Signal::CONT) });
    assert!(!page.to_string().contains("erased"), "{page}");
}

#[tokio::test]
async fn binary_reads_and_polls_leave_out_the_trimmed_part_of_a_batch() {
    let node = Node::start().await;
    ok(&node, Method::PUT, "/v1/topics/t", json!({"partitions": 1})).await;
    write(&node, &["erased", "passed", "kept"]).await;
    trim(&node, 1).await;
    let read = |from| http().get(format!("{}{PARTITION}/records?from={from}", node.url()));
    let poll = http().post(node.url() + "/v1/groups/g/poll");
    let poll = poll.json(&json!({"topics": ["t"], "wait": "10s"}));
    for request in [read("earliest"), read("2"), poll] {
        let response = request.header("accept", BATCHES).send().await.unwrap();
        let body = response.bytes().await.unwrap();
        let text = String::from_utf8_lossy(&body);
        assert!(text.contains("kept") && !text.contains("erased"), "{text}");
    }
}

#[tokio::test]
async fn a_restore_from_the_bucket_keeps_a_trim_that_came_after_the_last_upload() {
    let dir = tempfile::tempdir().unwrap();
    let bucket = dir.path().join("bucket");
    std::fs::create_dir(&bucket).unwrap();
    let url = format!("file://{}", bucket.display());
    let store = ["--object-store", &url, "--upload-interval", "1h"];
    let mut node = Node::start_in(&dir.path().join("lost"), &store).await;
    ok(&node, Method::PUT, "/v1/topics/t", json!({"partitions": 1})).await;
    write(&node, &["erased", "kept"]).await;
    ok(&node, Method::POST, "/v1/topics/t/offload", Value::Null).await;
    // A trim that the bucket lacks is not confirmed.
    let unmounted = dir.path().join("unmounted");
    std::fs::rename(&bucket, &unmounted).unwrap();
    std::fs::write(&bucket, "").unwrap();
    let path = format!("{PARTITION}/records?before=1");
    let (status, problem) = call(&node, Method::DELETE, &path, Value::Null).await;
    assert_eq!(status, 504, "{problem}");
    assert!(problem.to_string().contains("bucket"), "{problem}");
    std::fs::remove_file(&bucket).unwrap();
    std::fs::rename(&unmounted, &bucket).unwrap();
    trim(&node, 1).await;
    node.kill();
    let restoring = [&store[..], &["--restore"]].concat();
    let node = Node::start_in(&dir.path().join("restored"), &restoring).await;
    assert_eq!(records(&node, "").await, json!([[1, "kept"]]));
}

#[tokio::test]
async fn force_trims_records_whose_dead_letters_cannot_be_copied() {
    let node = Node::start().await;
    ok(&node, Method::PUT, "/v1/topics/t", json!({"partitions": 1})).await;
    write(&node, &["erased", "kept"]).await;
    let unwritable = json!({"replication_factor": 3, "min_insync_replicas": 2});
    ok(&node, Method::PUT, "/v1/topics/failed", unwritable).await;
    let queue = json!({"topics": ["t"], "dead_letter": "failed"});
    ok(&node, Method::PUT, "/v1/queues/q", queue).await;
    let wait = json!({"wait": "10s"});
    let acquired = ok(&node, Method::POST, "/v1/queues/q/acquire", wait).await;
    let reject = json!({"reject": [{"token": acquired["messages"][0]["token"]}]});
    ok(&node, Method::POST, "/v1/queues/q/acknowledge", reject).await;

    let path = format!("{PARTITION}/records?before=1");
    let (status, problem) = call(&node, Method::DELETE, &path, Value::Null).await;
    assert_eq!(status, 429);
    assert!(problem.to_string().contains("--force"), "{problem}");
    let mut trim = command(node.storage());
    trim.args(["--url", &node.url(), "topic", "trim", "t", "-p", "0"]);
    let output = trim.args(["--before", "1", "--force"]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(records(&node, "").await, json!([[1, "kept"]]));
}
