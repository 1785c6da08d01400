//! What protects the records of a subscription that the node pauses, and what announces the pause.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use serde_json::json;

use super::access::admin_of;
use crate::support::caller::Caller;
use crate::support::receiver::{Receiver, status};
use crate::support::server::{NODE_ID, start_node};
use crate::support::shell;
use crate::support::{Node, wait_for, wait_until};

#[tokio::test]
async fn a_paused_subscription_keeps_its_records_and_health_says_how_long() {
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
    let left = wait_for("a sample of the pause", || async {
        api.get("/v1/consumer-health").await.json()["consumers"][0]["problems"][0]["kept_for_ms"]
            .as_u64()
    });
    assert_eq!(left.await.div_ceil(24 * 3_600_000), 7);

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
