//! Acquires that carry acknowledgements.

use serde_json::json;

use super::Node;
use super::consumers::{JSON, post, publish};

const ACQUIRE: &str = "/v1/queues/jobs/acquire";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_acquire_reports_its_acknowledgements_and_does_not_wait_after_a_lost_lock() {
    let node = Node::start().await;
    publish(&node, "jobs", &["a"]).await;
    let first = post(&node, ACQUIRE, json!({})).await;
    assert_eq!(first.get("lost"), None);
    let old = &first["messages"][0]["token"];
    let release = json!({"acknowledge": {"release": [{"token": old, "delay": "0s"}]}});
    let second = post(&node, ACQUIRE, release).await;
    assert_eq!(second["acknowledged"], 1);
    assert_eq!(second["messages"][0]["attempt"], 2);

    // The repetition changes nothing, and has the same result. Waiting would outlast the test's timeout.
    let accept = json!({"accept": [old, second["messages"][0]["token"]]});
    for _ in 0..2 {
        let last = post(
            &node,
            ACQUIRE,
            json!({"wait": "60s", "acknowledge": accept}),
        )
        .await;
        assert_eq!(
            last,
            json!({"acknowledged": 1, "lost": [old], "messages": []})
        );
    }

    let body = json!({"acknowledge": accept}).to_string();
    let missing = node.post("/v1/queues/other/acquire", JSON, body).await;
    assert_eq!(missing.problem(), "group_not_found");
    let body = json!({"acknowledge": {"acept": [old]}}).to_string();
    assert_eq!(
        node.post(ACQUIRE, JSON, body).await.problem(),
        "invalid_body"
    );
}
