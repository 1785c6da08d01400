//! What protects the records of a subscription that the node pauses, and what announces the pause.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use serde_json::json;

use super::access::admin_of;
use crate::support::caller::Caller;
use crate::support::receiver::{Receiver, status};
use crate::support::server::{NODE_ID, start_node};
use crate::support::shell;
use crate::support::{ANY_PORT, Node, command, wait_until};

#[tokio::test]
async fn a_paused_subscription_keeps_its_records_beyond_retention() {
    let code = Arc::new(AtomicU16::new(410));
    let current = code.clone();
    let receiver = Receiver::start(move |_| status(current.load(Ordering::Relaxed)));
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    let settings = json!({"partitions": 1, "segment_bytes": 1 << 20, "retention_bytes": 1 << 20});
    for topic in ["t", "unread"] {
        api.put(&format!("/v1/topics/{topic}"), settings.clone())
            .await
            .success();
    }
    api.subscribe("t", &receiver, json!({})).await.success();
    for topic in ["t", "unread"] {
        for _ in 0..6 {
            api.publish(topic, &"x".repeat(600_000)).await.success();
        }
        api.subscription_with("t", "/state", json!("paused")).await;
    }
    wait_until("retention", || async {
        api.get("/v1/topics/unread/partitions/0/records/0")
            .await
            .status
            == 410
    })
    .await;

    let refused = receiver.at("/t").len();
    code.store(204, Ordering::Relaxed);
    api.act_on("t", "resume").await.success();
    receiver.wait("/t", refused + 6).await;
}

#[tokio::test]
async fn deleting_an_api_key_names_what_stops_and_another_key_takes_it_over() {
    let (dir, receiver) = (
        tempfile::tempdir().unwrap(),
        Receiver::start(|_| status(200)),
    );
    let node = start_node(dir.path(), NODE_ID, &["--push-allow", "127.0.0.1"]).await;
    let admin = admin_of(&node).await;
    let own = async || {
        let (path, key) = admin.api_key("admin").await;
        key.subscribe("crm", &receiver, json!({})).await.success();
        let schedule = json!({"topic": "crm", "every": "1d", "record": {"value": "tick"}});
        key.put("/v1/schedules/daily", schedule).await.success();
        path
    };
    let stopped = "stops subscription crm, schedule daily.";
    let (replaced, current) = (own().await, own().await);
    assert_eq!(
        admin
            .delete(&replaced)
            .await
            .expect(204)
            .header("pilgrimage-warning"),
        ""
    );
    let listed = admin.get("/v1/api-keys").await.json()["api_keys"][0].take();
    assert_eq!(
        json!([listed["subscriptions"], listed["schedules"]]),
        json!([["crm"], ["daily"]])
    );
    let deleted = admin.delete(&current).await.expect(204);
    assert!(
        deleted.header("pilgrimage-warning").contains(stopped),
        "{deleted:?}"
    );
    admin
        .subscription_with("crm", "/state", json!("paused"))
        .await;

    let last = own().await;
    admin.act_on("crm", "resume").await.success();
    let line = [
        "--url",
        &node.url(),
        "api-key",
        "delete",
        last.rsplit('/').next().unwrap(),
    ];
    let output = shell::command(dir.path())
        .env("PILGRIMAGE_TOKEN", admin.token())
        .args(line)
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&output.stderr).contains(stopped),
        "{output:?}"
    );
}

#[tokio::test]
async fn a_paused_subscription_keeps_nothing_before_the_first_record_that_its_filter_admits() {
    let dir = tempfile::tempdir().unwrap();
    let mut start = command(dir.path());
    start.arg("start");
    start.env("TEST_TUNING", "interval_ms=100,paused_skip_ms=100");
    let node = Node::start_as(start, &dir.path().join("data"), ANY_PORT).await;
    let (api, receiver) = (Caller::anonymous(&node), Receiver::start(|_| status(503)));
    // Each record has a segment, and is too old at once.
    api.create("t", json!({"retention_ms": 1, "segment_bytes": 4096}))
        .await;
    let filter = json!({"filter": {"key": "acme"}});
    api.subscribe("t", &receiver, filter).await.success();
    api.act_on("t", "pause").await.success();
    for key in ["other", "other", "acme"] {
        let record = json!({"key": key, "value": "x".repeat(10_000)});
        api.append("t", [record]).await;
    }
    wait_until("the removal of the excluded records", || async {
        let page = api.read("t").await;
        page.is_success() && page.each("records", "key") == ["acme"]
    })
    .await;
}
