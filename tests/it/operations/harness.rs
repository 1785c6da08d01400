//! What keeps the other tests steady on a busy machine: nodes without deadlines, and held background tasks.

use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use crate::support::caller::Caller;
use crate::support::cluster::{Cluster, NODES};
use crate::support::{Node, wait_until};

/// Longer than a silent node stays the controller, a leader or in sync, and than a request waits for one.
const PAUSE: Duration = Duration::from_secs(12);

#[tokio::test(flavor = "multi_thread")]
async fn without_deadlines_a_cluster_waits_for_a_paused_node_and_replaces_a_killed_one() {
    let mut cluster = Cluster::start().await;
    let controller = cluster.controller().await;
    let caller = cluster.caller((controller + 1) % NODES);
    caller.create("t", json!({"partitions": 3})).await;
    cluster.settled(&"t".parse().unwrap()).await;
    let write = async || {
        let records = (0..3).map(|partition| json!({"partition": partition, "value": 1}));
        caller.post("/v1/topics/t/records", records.collect()).await
    };

    let process = Pid::from_raw(cluster.pid(controller).try_into().unwrap()).unwrap();
    kill_process(process, Signal::STOP).unwrap();
    let paused = Instant::now();
    let resume = async {
        wait_until("the pause", || async { PAUSE < paused.elapsed() }).await;
        cluster.resume(controller);
    };
    let (written, ..) = tokio::join!(write(), caller.topic("new", &["a"]), resume);
    written.success();
    assert_eq!(cluster.controller().await, controller);
    let logs = String::from_iter((0..NODES).map(|node| cluster.log(node)));
    assert!(!logs.contains("declared dead"), "{logs}");

    cluster.kill(&[controller]);
    // A write that was already on its way to the killed node has an unknown outcome.
    wait_until("a write", || async { write().await.is_success() }).await;
}

#[tokio::test]
async fn a_held_task_works_only_when_it_is_stepped() {
    let node = Node::start().await;
    let (compaction, caller) = (node.hold("compaction").await, Caller::anonymous(&node));
    let settings = json!({"partitions": 1, "cleanup": "compact", "segment_bytes": 16_384});
    caller.create("t", settings).await;
    for _ in 0..3 {
        let record = json!([{"key": "k", "value": "x".repeat(20_000)}]);
        caller.post("/v1/topics/t/records", record).await.success();
    }
    // Compaction waits until it is known that no queue needs the records.
    let needs = node.hold("queue-needs").await;
    needs.step().await;
    needs.step().await;
    assert_eq!(caller.read("t").await.values().len(), 3);
    compaction.step().await;
    assert!(caller.read("t").await.values().len() < 3);
}
