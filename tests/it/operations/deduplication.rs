//! A node whose memory for deduplication is full forgets the oldest entries, and says so.

use std::path::Path;

use reqwest::Method;
use serde_json::{Value, json};

use crate::support::caller::{Caller, Reply};
use crate::support::{Node, command, wait_until};

async fn start(dir: &Path, bytes: usize) -> (Node, Caller) {
    let mut start = command(dir);
    start.args(["start", "--memory-limit", "256MiB"]);
    start.env("TEST_TUNING", format!("deduplication_bytes={bytes}"));
    let node = Node::start_as(start, &dir.join("data"), "127.0.0.1:0").await;
    let http = Caller::anonymous(&node);
    (node, http)
}

/// Sends a request under a key, and returns whether it was recognised as a retry.
async fn is_replayed(http: &Caller, path: &str, body: &Value, key: usize) -> bool {
    let request = http
        .request(Method::POST, path)
        .header("idempotency-key", key);
    let reply = Reply::to(request.json(body)).await.success();
    reply.headers.contains_key("idempotent-replayed")
}

async fn is_reported(http: &Caller, kind: &str) -> bool {
    let series = format!("pilgrimage_deduplication_window_seconds{{kind=\"{kind}\"}}");
    let finding = format!("it remembers {} for only", kind.replace('_', " "));
    http.get("/metrics").await.body.contains(&series)
        && http.get("/v1/cluster").await.body.contains(&finding)
}

#[tokio::test]
async fn the_oldest_keys_of_all_topics_go_first() {
    let dir = tempfile::tempdir().unwrap();
    let (mut node, http) = start(dir.path(), 60_000).await;
    let (idle, busy) = ("/v1/topics/idle/records", "/v1/topics/busy/records");
    let one = json!([{"value": 1}]);
    let all = Value::from_iter((0..4).map(|partition| json!({"partition": partition, "value": 1})));
    http.create("idle", json!({"partitions": 1})).await;
    http.create("busy", json!({"partitions": 4})).await;
    for key in 0..160 {
        assert!(!is_replayed(&http, idle, &one, key).await);
    }
    for key in 0..640 {
        assert!(!is_replayed(&http, busy, &all, key).await);
    }
    wait_until("the report", || is_reported(&http, "idempotency_keys")).await;
    wait_until("the eviction", || async {
        !is_replayed(&http, idle, &one, 0).await
    })
    .await;
    assert!(is_replayed(&http, busy, &all, 500).await);
    assert!(
        is_replayed(&http, idle, &one, 159).await,
        "each log keeps a few"
    );
    node.kill();
    let (_node, http) = start(dir.path(), 60_000).await;
    assert!(is_replayed(&http, busy, &all, 500).await);
}

#[tokio::test]
async fn the_oldest_keys_of_transactions_go_first() {
    let dir = tempfile::tempdir().unwrap();
    let (_node, http) = start(dir.path(), 16_000).await;
    http.topic("t", &[]).await;
    let (path, body) = (
        "/v1/transactions",
        json!({"records": {"t": [{"value": 1}]}}),
    );
    for key in 0..120 {
        assert!(!is_replayed(&http, path, &body, key).await);
    }
    wait_until("the report", || is_reported(&http, "transaction_keys")).await;
    wait_until("the eviction", || async {
        !is_replayed(&http, path, &body, 0).await
    })
    .await;
    assert!(is_replayed(&http, path, &body, 119).await);
    assert_eq!(
        http.get("/v1/topics/t/records?limit=1000").await.ok()["records"]
            .as_array()
            .unwrap()
            .len(),
        121
    );
}
