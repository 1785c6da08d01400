//! Cleanup settings over REST.

use reqwest::Method;
use serde_json::{Value, json};

use crate::support::Node;
use crate::support::caller::Caller;

const TOPIC: &str = "/v1/topics/t";

fn cleanup_of(topic: &Value) -> Value {
    let names = [
        "cleanup",
        "tombstone_retention_ms",
        "min_compaction_lag_ms",
        "retention_ms",
    ];
    names.iter().map(|name| topic[name].clone()).collect()
}

#[tokio::test]
async fn cleanup_settings_behave_like_other_settings_and_survive_a_crash() {
    let dir = tempfile::tempdir().unwrap();
    let storage = dir.path().join("data");
    let mut node = Node::start_in(&storage, &[]).await;
    let api = Caller::anonymous(&node);
    let put = async |body: Value| api.put(TOPIC, body).await;
    let settings =
        json!({"cleanup": "Compact", "tombstone_retention_ms": "1h", "min_compaction_lag_ms": 5});
    let expected = json!(["compact", 3_600_000, 5, null]);

    let created = put(settings.clone()).await;
    assert_eq!(
        (created.status, cleanup_of(&created.ok())),
        (201, expected.clone())
    );
    assert_eq!(put(settings).await.status, 200);
    assert_eq!(put(api.get(TOPIC).await.ok()).await.status, 200);
    for other in [json!({"retention_ms": null}), json!({"cleanup": "compact"})] {
        put(other).await.failed(409, "topic_exists");
    }
    let both = api.create("u", json!({"cleanup": "delete, compact"})).await;
    assert_eq!(
        cleanup_of(&both),
        json!(["compact,delete", 86_400_000, 0, 604_800_000])
    );

    node.kill();
    let node = Node::start_in(&storage, &[]).await;
    let api = Caller::anonymous(&node);
    let list = api.get("/v1/topics?prefix=t").await.ok();
    assert_eq!(cleanup_of(&list["topics"][0]), expected);

    // Leaving compaction starts no retention.
    let altered = api.alter("t", json!({"cleanup": "delete"})).await.ok();
    assert_eq!(cleanup_of(&altered), json!(["delete", 3_600_000, 5, null]));

    api.send(Method::DELETE, "/v1/topics/u", &[], "").await.ok();
    let again = api.send(Method::PUT, "/v1/topics/u", &[], "").await.ok();
    assert_eq!(again["cleanup"], "delete");
}

#[tokio::test]
async fn invalid_cleanup_settings_are_refused_and_change_nothing() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.create_compacted("t", json!({})).await;
    let before = api.get(TOPIC).await.ok();
    for (settings, cause) in [
        (json!({"cleanup": "shrink"}), "compact,delete"),
        (json!({"cleanup.policy": "compact"}), "`cleanup`"),
        (
            json!({"tombstone_retention_ms": "soon"}),
            "tombstone_retention_ms",
        ),
        (
            json!({"min_compaction_lag_ms": u64::MAX}),
            "min_compaction_lag_ms must be",
        ),
        (
            json!({"cleanup": "compact", "retention_ms": 5}),
            "retention_ms does not apply",
        ),
        (
            json!({"cleanup": "delete", "segment_bytes": 1}),
            "segment_bytes",
        ),
    ] {
        api.alter("t", settings.clone()).await.failed(400, cause);
        let created = api.put("/v1/topics/new", settings).await;
        created.failed(400, cause);
    }
    api.alter("t", json!({"partitions": 2}))
        .await
        .failed(400, "cannot grow");
    let maximum = json!({"max_partitions": 4});
    let growth = api.put("/v1/topics/t/autoscaling", maximum);
    growth.await.failed(400, "compacted");
    assert_eq!(api.get(TOPIC).await.ok(), before);
    assert_eq!(api.get("/v1/topics/new").await.status, 404);

    api.post("/v1/groups/g/poll", json!({"topics": ["t"]}))
        .await
        .ok();
    let internal = api.alter("__groups", json!({"cleanup": "compact"})).await;
    internal.failed(403, "internal");
    assert_eq!(
        api.get("/v1/topics/__groups").await.ok()["cleanup"],
        "delete"
    );
}
