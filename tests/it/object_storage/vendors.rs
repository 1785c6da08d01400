//! Stores that throttle, are slow, or lack parts of S3.

use std::time::Duration;

use reqwest::Method;
use serde_json::json;

use super::api::{OBJECT, assert_records, records};
use super::proxy::Proxy;
use super::site::Site;
use crate::support::fake_clock::FakeClock;
use crate::support::{eventually, keep_deadlines, require, within};

#[tokio::test(flavor = "multi_thread")]
async fn founding_offload_backup_shutdown_and_restore_outlast_throttling() {
    keep_deadlines();
    let (site, proxy) = Proxy::site().await;
    proxy.throttle_from("/owner/");
    let mut node = site.start("one", "").await;
    node.create("orders", json!({"local_retention_bytes": 0}))
        .await;
    node.append("orders", 0..OBJECT).await;

    proxy.throttle_from(".manifest");
    let offloaded = node
        .caller
        .post("/v1/topics/orders/offload", json!({}))
        .await
        .success();
    assert_eq!(offloaded.json()["partitions"][0]["local_start"], OBJECT);
    proxy.throttle_from(".data");
    site.run_at(&node, "backup backup").await.ok();

    node.append("orders", OBJECT..OBJECT + 5).await;
    proxy.throttle_from("/restore-points/");
    assert!(node.process.terminate().success());
    proxy.throttle_from(".data");
    let node = site.start("new", "--restore").await;
    assert_records("orders", &node.read("orders").await, 0..OBJECT + 5);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a further kind of store"]
async fn a_store_without_conditional_writes_and_bulk_deletion_works() {
    let (site, proxy) = Proxy::site().await;
    let mut conflict = Some((409, "ConditionalRequestConflict"));
    proxy.refuse(
        move |request| match request.headers.contains_key("if-none-match") {
            true => conflict.take().or(Some((501, "NotImplemented"))),
            false => (request.method == Method::POST).then_some((400, "InvalidArgument")),
        },
    );
    let node = site.start("one", "").await;
    let id = node.create_cold("orders", 10).await;
    node.destroy();
    let node = site.start("new", "--restore").await;
    assert_records("orders", &node.read("orders").await, 0..10);
    node.delete("/v1/topics/orders").await;
    eventually("the objects to be deleted", async || {
        let left = site.data_objects(&id);
        require(left.is_empty(), left.join(" "))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: takes most of a minute"]
async fn a_backlog_of_records_and_transactions_gets_up_a_slow_link() {
    let (mut site, proxy) = Proxy::site().await;
    let store = site.store.take();
    let mut node = site.start("one", "").await;
    node.create("orders", json!({"partitions": 16})).await;
    // Their decisions take `__groups` longer to upload than a leader waits before it responds.
    let mut all = records(0..OBJECT)["records"].take();
    for (record, index) in all.as_array_mut().unwrap().iter_mut().zip(0..) {
        record["partition"] = json!(index % 16);
    }
    node.post("/v1/transactions", json!({"records": {"orders": all}}))
        .await;
    assert!(node.process.terminate().success());

    site.store = store;
    *proxy.rate.lock().await = Some(72 << 10);
    let node = site.start("one", "").await;
    within(Duration::from_secs(120), "a restore point", async || {
        let status = node.get("/v1/object-store").await;
        require(status["restorable_at"].is_string(), &status)
    })
    .await;
    let failed = r#"object_store_requests_total{operation="put",result="error"}"#;
    assert_eq!(node.metric(failed).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_age_of_the_restore_point_grows_if_there_has_never_been_one() {
    keep_deadlines();
    let (mut site, proxy) = Proxy::site().await;
    let store = site.store.take();
    let mut node = site.start("one", "").await;
    node.append("orders", 0..1).await;
    assert_eq!(node.metric("restore_point_age_seconds").await, None);
    node.process.kill();

    site.store = store;
    proxy.refuse(|request| {
        request
            .uri
            .path()
            .contains("/topics/")
            .then_some((403, "AccessDenied"))
    });
    let node = site.start("one", "").await;
    eventually("the age to grow", async || {
        let age = node.metric("restore_point_age_seconds").await;
        require(Some(2.0) < age, format!("{age:?}"))
    })
    .await;
    assert!(node.get("/v1/object-store").await["restorable_at"].is_null());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_wrong_clock_signs_by_the_stores() {
    let mut site = Site::with_minio().await;
    let clock = FakeClock::of(&site.path(""), "clock");
    clock.set("+2d");
    site.environment = clock.environment(false);
    let mut node = site.start("one", "").await;
    node.create_cold("orders", 10).await;
    clock.set("-1h");
    assert_records("orders", &node.read("orders").await, 0..10);
    assert!(node.process.terminate().success());
    assert!(site.log("one").contains("by the object store's clock"));
}
