//! Objects that vanish from the bucket.

use reqwest::Method;
use serde_json::json;

use super::api::{OBJECT, assert_problem, assert_records};
use super::site::Site;
use crate::support::{eventually, require};

#[tokio::test(flavor = "multi_thread")]
async fn a_node_uploads_every_kind_of_missing_object_again_before_it_exits_with_0() {
    let mut site = Site::with_directory();
    site.upload_interval = "1h";
    site.encrypt();
    let mut node = site.start("one", "").await;
    node.create("state", json!({"cleanup": "compact"})).await;
    for topic in ["orders", "state"] {
        node.append(topic, 0..20).await;
    }
    node.commit("billing", "orders", 7).await;
    for kind in [".data", ".manifest", "topics/", "restore-points/", "owner/"] {
        node.offload("orders").await;
        site.remove_objects(site.objects("").iter().filter(|name| name.contains(kind)));
        assert!(node.process.terminate().success(), "without {kind}");
        node.destroy();
        node = site.start("one", "--restore").await;
        for topic in ["orders", "state"] {
            assert_records(
                &format!("{topic} without {kind}"),
                &node.read(topic).await,
                0..20,
            );
        }
        node.shows("/v1/groups/billing/offsets", "/offsets/0/offset", json!(7))
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_survey_replaces_missing_objects_and_so_does_an_eviction() {
    let mut site = Site::with_directory();
    site.upload_interval = "1h";
    let mut node = site.start("one", "").await;
    let id = node.create("orders", json!({"segment_bytes": 16384})).await;
    node.append("orders", 0..150).await;
    assert!(node.process.terminate().success());
    site.remove_objects(site.objects("topics/"));

    let node = site.start("one", "").await;
    eventually("the objects to return", async || {
        let objects = site.data_objects(&id);
        require(objects.len() == 3, objects.join(" "))
    })
    .await;

    std::fs::write(site.bucket().join(&site.data_objects(&id)[0]), "cut short").unwrap();
    node.call(
        Method::PATCH,
        "/v1/topics/orders",
        json!({"local_retention_bytes": 0}),
    )
    .await;
    eventually("the eviction", async || {
        let partition = node.partition("orders").await;
        require(Some(100) <= partition["local_start"].as_u64(), &partition)
    })
    .await;
    assert_records("orders", &node.read("orders").await, 0..150);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_object_fails_offload_and_shutdown_until_its_records_are_trimmed() {
    let mut site = Site::with_directory();
    site.upload_interval = "1h";
    let mut node = site.start("one", "").await;
    let id = node.create_cold("orders", OBJECT).await;
    let lost = site.data_objects(&id);
    site.remove_objects(&lost);
    node.append("orders", OBJECT..OBJECT + 5).await;
    let offload = node
        .caller
        .post("/v1/topics/orders/offload", json!({}))
        .await;
    assert_problem("an offload", &offload, 503, "corrupt");
    assert_eq!(node.partition("orders").await["uploaded_to"], OBJECT + 5);
    node.finds(&[lost.last().unwrap()]).await;
    assert_eq!(node.process.terminate().code(), Some(1));

    let mut node = site.start("one", "").await;
    site.run_at(
        &node,
        &format!("topic trim orders --partition 0 --before {OBJECT}"),
    )
    .await
    .ok();
    node.offload("orders").await;
    node.shows("/v1/object-store", "/corrupt_objects", json!([]))
        .await;
    assert!(node.process.terminate().success());
}
