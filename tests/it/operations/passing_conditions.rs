//! Conditions that pass must leave nothing behind, and retention must not need traffic.

use std::process::Command;

use serde_json::{Value, json};

use crate::support::{Node, binary, wait_until};

async fn post(node: &Node, path: &str, body: Value) -> Value {
    let request = crate::support::http().post(format!("{}{path}", node.url()));
    let response = request.json(&body).send().await.unwrap();
    let (status, body) = (response.status(), response.json().await.unwrap());
    assert!(status.is_success(), "{path}: {body}");
    body
}

async fn get(node: &Node, path: &str) -> Value {
    let response = crate::support::http()
        .get(format!("{}{path}", node.url()))
        .send()
        .await
        .unwrap();
    response.json().await.unwrap()
}

async fn put_topic(node: &Node, settings: Value) {
    let request = crate::support::http().put(format!("{}/v1/topics/t", node.url()));
    assert_eq!(request.json(&settings).send().await.unwrap().status(), 201);
}

#[tokio::test]
async fn a_member_whose_first_poll_is_abandoned_is_dropped() {
    let node = Node::start().await;
    put_topic(&node, json!({})).await;
    let node = &node;
    let members = move |count| async move {
        let group = get(node, "/v1/groups/g").await;
        match group["members"].as_array() {
            Some(members) => members.len() == count,
            // A group with neither members nor offsets is soon forgotten.
            None => count == 0 && group["code"] == "group_not_found",
        }
    };
    let poll = json!({"topics": ["t"], "wait": "60s", "session_timeout": "1h"});
    tokio::select! {
        response = post(node, "/v1/groups/g/poll", poll) => panic!("{response}"),
        () = wait_until("the member has joined", || members(1)) => {}
    }
    wait_until("the member is gone", || members(0)).await;
}

#[tokio::test]
async fn groups_work_after_further_brokers_were_started_and_stopped() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start().await;
    put_topic(&node, json!({})).await;
    for id in ["b2", "b3"] {
        let storage = dir.path().join(id);
        let broker = json!({"id": id, "partitions": 1, "replication": 1, "storage": storage});
        post(&node, "/start", broker).await;
    }
    post(&node, "/v1/groups/first/poll", json!({"topics": ["t"]})).await;
    for id in ["b2", "b3"] {
        post(&node, "/stop", json!({"id": id})).await;
    }
    post(&node, "/v1/groups/second/poll", json!({"topics": ["t"]})).await;
    post(&node, "/v1/queues/t/acquire", json!({})).await;
}

#[tokio::test]
async fn idle_connections_leave_the_log_its_file_descriptors() {
    let dir = tempfile::tempdir().unwrap();
    let mut limited = Command::new("sh");
    limited.args(["-c", r#"ulimit -n 256 && exec "$0" start "$@""#, binary()]);
    limited.env("PILGRIMAGE_STATE_DIR", dir.path().join("state"));
    let node = Node::start_as(limited, &dir.path().join("data"), "127.0.0.1:0").await;
    put_topic(&node, json!({"segment_bytes": 4096})).await;
    let producer = crate::support::http();
    let publish = async || {
        let request = producer.post(format!("{}/v1/topics/t/publish", node.url()));
        let response = request.body("x".repeat(3_000)).send().await.unwrap();
        assert_eq!(response.status(), 200);
        response.bytes().await.unwrap();
    };
    publish().await;
    let address = node.url().replace("http://", "");
    let _idle: Vec<_> = (0..280)
        .map(|_| std::net::TcpStream::connect(&address).unwrap())
        .collect();
    // Each of them starts a new segment.
    for _ in 0..8 {
        publish().await;
    }
}

#[tokio::test]
async fn a_short_retention_empties_a_quiet_topic() {
    let node = Node::start().await;
    put_topic(&node, json!({"retention_ms": "1s"})).await;
    post(&node, "/v1/topics/t/records", json!([{"value": 1}])).await;
    let is_empty = || async { get(&node, "/v1/topics/t/records").await["records"] == json!([]) };
    wait_until("the record is deleted", is_empty).await;
}

#[tokio::test]
async fn counters_for_alerts_exist_from_the_start() {
    let node = Node::start().await;
    let response = crate::support::http()
        .get(format!("{}/metrics", node.url()))
        .send()
        .await
        .unwrap();
    let metrics = response.text().await.unwrap();
    for name in [
        "unclean_elections",
        "invariant_violations",
        "coordinators_astray",
    ] {
        assert!(
            metrics.contains(&format!("\npilgrimage_{name}_total 0\n")),
            "{name}: {metrics}"
        );
    }
}
