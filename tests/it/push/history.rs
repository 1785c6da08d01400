//! The attempts that the cluster keeps.

use reqwest::Method;
use serde_json::{Value, json};

use super::access::admin_of;
use super::cluster::runner_of;
use super::{numbered, path};
use crate::queues::timers::fully_replicated;
use crate::support::caller::Caller;
use crate::support::cluster::{Cluster, replicated};
use crate::support::receiver::{Receiver, status};
use crate::support::server::{NODE_ID, start_node};
use crate::support::{Node, wait_until};

const REFUSAL: &str = "the endpoint responded 422 Unprocessable Entity";

/// Refuses the value 0.
fn receiver() -> Receiver {
    Receiver::start(|request| status(if request.text() == "0" { 422 } else { 204 }))
}

fn offsets(attempts: &[Value]) -> Vec<u64> {
    Vec::from_iter(attempts.iter().map(|it| it["offset"].as_u64().unwrap()))
}

#[tokio::test(flavor = "multi_thread")]
async fn attempts_outlast_a_kill_and_belong_to_their_subscription() {
    let (dir, receiver) = (tempfile::tempdir().unwrap(), receiver());
    let mut node = Node::start_in(&dir.path().join("data"), &[]).await;
    let caller = Caller::anonymous(&node);
    caller.topic("t", &[]).await;
    let settings = json!({"backoff": "1h", "concurrency": 1});
    caller.subscribe("t", &receiver, settings).await.success();
    let history = "/v1/topics/__pilgrimage_attempts";
    caller.get(history).await.expect(404);
    caller.append("t", numbered(0..50)).await;
    let all = caller.attempts("t", "", 50).await;
    let id = receiver.at("/t")[0].header("webhook-id").to_owned();
    node.kill();

    let node = Node::start_in(&dir.path().join("data"), &[]).await;
    let caller = caller.at(&node);
    assert_eq!(caller.attempts("t", "since=-1h", 50).await, all);
    let failed = caller.attempts("t", "failed=true", 1).await.remove(0);
    let expected = json!({"timestamp": failed["timestamp"], "id": id, "topic": "t", "partition": 0, "offset": 0,
        "records": 1, "attempt": 1, "status": 422, "error": REFUSAL, "duration_ms": failed["duration_ms"]});
    assert_eq!(failed, expected);
    let delayed = caller.get(&format!("{}/delayed", path("t"))).await.json();
    assert_eq!(delayed["messages"][0]["last_error"], failed);
    assert_eq!(
        offsets(&caller.attempts("t", "message=t/0:7", 1).await),
        [7]
    );

    let (mut paged, mut query) = (Vec::new(), "limit=7".to_owned());
    loop {
        let page = caller.get(&format!("{}/attempts?{query}", path("t"))).await;
        paged.extend(page.json()["attempts"].as_array().unwrap().clone());
        match page.json()["next_page_token"].as_str() {
            Some(token) => query = format!("limit=7&page_token={token}"),
            None => break,
        }
    }
    assert_eq!(paged, all);
    for query in ["message=t", "since=latest", "page_token=x", "limit=0"] {
        let refused = caller.get(&format!("{}/attempts?{query}", path("t"))).await;
        refused.expect(400);
    }

    caller.delete(&path("t")).await.success();
    let settings = json!({"start": "latest"});
    caller.subscribe("t", &receiver, settings).await.success();
    caller.append("t", numbered(50..51)).await;
    assert_eq!(offsets(&caller.attempts("t", "", 1).await), [50]);
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_bounds_the_attempts_and_accepted_ones_push_out_no_failure() {
    let (dir, receiver) = (tempfile::tempdir().unwrap(), receiver());
    let node = start_node(dir.path(), NODE_ID, &["--push-allow", "127.0.0.1"]).await;
    let caller = admin_of(&node).await;
    caller.topic("t", &[]).await;
    let settings = json!({"backoff": "1h"});
    caller.subscribe("t", &receiver, settings).await.success();
    caller.append("t", numbered(0..2)).await;
    caller.attempts("t", "", 2).await;
    let small = json!({"segment_bytes": 4096, "retention_bytes": 4096});
    let history = "/v1/topics/__pilgrimage_attempts";
    let headers = [("content-type", "application/json")];
    let changed = caller.send(Method::PATCH, history, &headers, small.to_string());
    changed.await.success();
    let first = format!("{}/attempts?message=t/0:1", path("t"));
    wait_until("retention", || async {
        caller.append("t", numbered(2..12)).await;
        let page = caller.get(&first).await.json();
        page["attempts"] == json!([]) && page["kept_from"].is_i64()
    })
    .await;
    assert_eq!(offsets(&caller.attempts("t", "failed=true", 1).await), [0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn attempts_outlast_a_failover() {
    let (mut cluster, receiver) = (Cluster::start().await, receiver());
    let caller = Caller::anonymous(&cluster.nodes[0]);
    let topic = json!(replicated());
    caller.put("/v1/topics/t", topic).await.success();
    let settings = json!({"backoff": "1h"});
    caller.subscribe("t", &receiver, settings).await.success();
    caller.append("t", numbered(0..1)).await;
    let kept = caller.attempts("t", "", 1).await;
    fully_replicated(&cluster.nodes[0]).await;
    let runner = runner_of(&caller, "t").await;
    cluster.nodes[runner].kill();

    let caller = caller.at(&cluster.nodes[(runner + 1) % 3]);
    wait_until("a retry", || async {
        caller.act_on("t", "retry").await.status == 200
    })
    .await;
    wait_until("both attempts", || async {
        let page = caller.get(&format!("{}/attempts", path("t"))).await.json();
        let attempts = page["attempts"].as_array().cloned().unwrap_or_default();
        1 < attempts.len() && attempts.ends_with(&kept)
    })
    .await;
}
