//! The topic settings `tiered`, `local_retention_ms` and `local_retention_bytes`.

use reqwest::Method;
use serde_json::{Value, json};

use super::api::{VALUE_BYTES, assert_problem, assert_records, number};
use super::site::Site;
use crate::support::api::Api;
use crate::support::{eventually, require};

async fn refuses(node: &Api, method: Method, topic: &str, settings: Value) {
    let what = format!("{method} {topic} with {settings}");
    let path = format!("/v1/topics/{topic}");
    let reply = node.outcome(method, &path, &settings, "").await;
    assert_problem(&what, &reply, 400, "invalid_settings");
}

async fn refuses_offload(node: &Api, topic: &str) {
    let path = format!("/v1/topics/{topic}/offload");
    let reply = node.outcome(Method::POST, &path, &Value::Null, "").await;
    assert_problem(&path, &reply, 409, "conflict");
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_store_its_settings_are_refused() {
    let site = Site::without_store();
    let node = site.start("one", "").await;
    assert_eq!(
        node.get("/v1/object-store").await,
        json!({"enabled": false})
    );
    node.create("orders", json!({"tiered": false})).await;
    for settings in [
        json!({"tiered": true}),
        json!({"local_retention_ms": 1000}),
        json!({"local_retention_bytes": 0}),
    ] {
        refuses(&node, Method::PUT, "new", settings.clone()).await;
        refuses(&node, Method::PATCH, "orders", settings).await;
    }
    refuses_offload(&node, "orders").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_decide_what_is_uploaded_and_cannot_strand_records() {
    let site = Site::with_directory();
    let node = site.start("one", "").await;
    let untiered = node.create("scratch", json!({"tiered": false})).await;
    node.append("scratch", 0..10).await;
    // It leaves the disk without an offload.
    let aging = json!({"local_retention_ms": 100, "segment_ms": 100});
    node.create("aging", aging).await;
    node.append("aging", 0..10).await;
    node.create("kept", json!({})).await;
    node.append("kept", 0..10).await;
    site.run_at(&node, "topic offload kept").await.ok();

    let kept = node.partition("kept").await;
    let range = json!([kept["local_start"], kept["uploaded_to"]]);
    assert_eq!(range, json!([0, 10]), "without a local limit: {kept}");
    let topic = node.get("/v1/topics/kept").await;
    assert_eq!(topic["tiered"], true, "{topic}");
    assert!(10 * VALUE_BYTES < number(&kept["remote_bytes"]), "{kept}");
    eventually("the gauge of remote bytes", async || {
        let gauge = node.metric(r#"topic_remote_bytes{topic="kept"}"#).await;
        require(
            gauge == kept["remote_bytes"].as_f64(),
            format!("{gauge:?} for {kept}"),
        )
    })
    .await;
    let objects = site.data_objects(&untiered);
    assert!(objects.is_empty(), "an untiered topic has {objects:?}");
    refuses_offload(&node, "scratch").await;

    for settings in [
        json!({"tiered": false, "local_retention_ms": 1000}),
        json!({"cleanup": "compact", "local_retention_bytes": 0}),
    ] {
        refuses(&node, Method::PUT, "new", settings).await;
    }
    refuses(
        &node,
        Method::PATCH,
        "scratch",
        json!({"local_retention_bytes": 0}),
    )
    .await;
    node.create_cold("cold", 10).await;
    for settings in [
        json!({"tiered": false, "local_retention_bytes": null}),
        json!({"cleanup": "compact", "local_retention_bytes": null}),
    ] {
        refuses(&node, Method::PATCH, "cold", settings).await;
    }

    // A topic with all its records on the disk may leave the store, and another may enter it.
    for (topic, tiered) in [("kept", false), ("scratch", true)] {
        let path = format!("/v1/topics/{topic}");
        node.call(Method::PATCH, &path, json!({"tiered": tiered}))
            .await;
    }
    let uploaded = node.offload("scratch").await;
    assert_eq!(uploaded["partitions"][0]["uploaded_to"], 10, "{uploaded}");
    node.shows(
        "/v1/topics/kept/partitions",
        "/partitions/0/remote_bytes",
        json!(0),
    )
    .await;
    node.shows(
        "/v1/topics/aging/partitions",
        "/partitions/0/local_start",
        json!(10),
    )
    .await;
    for topic in ["kept", "scratch", "cold", "aging"] {
        assert_records(topic, &node.read(topic).await, 0..10);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_leaves_records_in_the_store_protects_them_at_once() {
    let site = Site::with_directory();
    let mut node = site.start("one", "").await;
    node.create("t", json!({"segment_bytes": 4096})).await;
    for first in [0, 100, 200] {
        node.append("t", first..first + 100).await;
        node.offload("t").await;
    }
    assert!(node.process.terminate().success());
    node.destroy();

    let node = site.start("one", "--restore").await;
    for settings in [json!({"cleanup": "compact"}), json!({"tiered": false})] {
        refuses(&node, Method::PATCH, "t", settings).await;
    }
    assert_records("t", &node.read("t").await, 0..300);
}
