//! `--restore` rebuilds a cluster from the bucket alone.

use serde_json::json;

use super::api::{OBJECT, assert_problem, assert_records, read_path};
use super::contents::{Contents, ORDERS};
use super::site::{Member, Site};
use crate::support::keep_deadlines;
use crate::support::snapshot;

/// Loses every disk, with some records that the bucket never got.
async fn lose_and_restore(mut site: Site, size: usize) {
    site.auth = true;
    let nodes = site.cluster(size, "").await;
    let node = &nodes[size - 1];
    let contents = Contents::write(&site, node).await;
    let old_cluster = node.get("/v1/cluster").await["cluster_id"].take();
    // It covers the other topics, the groups and the metadata too.
    node.offload("orders").await;
    let (_, kept) = node.read_from("orders", 0, &(ORDERS - 1).to_string()).await;

    site.minio().stop();
    node.append("orders", ORDERS..ORDERS + 5).await;
    let (_, lost) = node.read_from("orders", 0, &kept).await;
    node.commit("billing", "orders", ORDERS + 5).await;
    nodes.into_iter().for_each(Member::destroy);
    site.minio().run().await;

    let nodes = site.cluster(size, "--restore").await;
    let node = &nodes[size - 1];
    node.in_sync("orders", size).await;
    let cluster = node.get("/v1/cluster").await;
    assert_ne!(cluster["cluster_id"], old_cluster);
    assert_eq!(
        cluster["nodes"].as_array().unwrap().len(),
        size,
        "{cluster}"
    );
    contents.verify(node).await;
    assert_records("an untiered topic", &node.read("scratch").await, 0..0);
    node.shows("/v1/topics/scratch", "/tiered", json!(false))
        .await;
    node.shows("/v1/topics/orders", "/local_retention_bytes", json!(0))
        .await;

    // The reader of lost records is told, although new ones have their offsets by now.
    node.append("orders", ORDERS..ORDERS + 10).await;
    let reply = node.refused(&read_path("orders", lost)).await;
    let problem = assert_problem("a reader of lost records", &reply, 409, "log_truncated");
    assert_eq!(problem["start_offset"], ORDERS, "{problem}");
    let (rest, _) = node.read_from("orders", 0, &kept).await;
    assert_records("a reader that lost nothing", &rest, ORDERS..ORDERS + 10);
    node.evict("orders", ORDERS + 10).await;
    let both = node.read("orders").await;
    assert_records("objects from before and after", &both, 0..ORDERS + 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_node_is_restored_with_everything_it_had() {
    lose_and_restore(Site::with_minio().await, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn three_encrypted_nodes_are_restored_with_everything_they_had() {
    let mut site = Site::with_minio().await;
    site.encrypt();
    lose_and_restore(site, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_scales_to_zero_and_resumes_without_loss() {
    keep_deadlines();
    let mut site = Site::with_minio().await;
    site.upload_interval = "1h";
    let mut node = site.start("one", "").await;
    node.create("orders", json!({})).await;
    let mut position = "earliest".to_owned();
    for first in [0, 20] {
        node.append("orders", first..first + 20).await;
        node.commit("billing", "orders", first + 10).await;
        let (read, next) = node.read_from("orders", 0, &position).await;
        assert_records("a reader that continues", &read, first..first + 20);
        position = next;
        let status = node.process.terminate();
        assert!(status.success(), "a graceful stop ended with {status}");
        node.destroy();

        node = site.start("one", "--restore").await;
        assert_records("orders", &node.read("orders").await, 0..first + 20);
        let offsets = "/v1/groups/billing/offsets";
        node.shows(offsets, "/offsets/0/offset", json!(first + 10))
            .await;
    }

    // On a directory with data the flag changes nothing, although the bucket is behind.
    node.append("orders", 40..50).await;
    node.process.kill();
    node = site.start("one", "--restore --shutdown-timeout 3s").await;
    assert_records("orders after a crash", &node.read("orders").await, 0..50);

    site.minio().stop();
    node.append("orders", 50..51).await;
    let status = node.process.terminate();
    assert!(
        status.code().is_some_and(|code| code != 0),
        "a stop that could not upload: {status}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_whose_bucket_was_taken_over_stops_writing_to_it() {
    keep_deadlines();
    let site = Site::with_minio().await;
    let mut old = site.start("one", "").await;
    old.create_cold("orders", 20).await;
    let new = site.take_over("new", std::slice::from_ref(&old)).await;
    new.append("orders", 20..30).await;
    new.offload("orders").await;

    // The old cluster still serves, but nothing that it does reaches a restore.
    for _ in 0..15 {
        old.caller
            .publish("orders", "of the old cluster")
            .await
            .success();
    }
    old.create("stray", json!({})).await;
    let offload = old
        .caller
        .post("/v1/topics/orders/offload", json!({}))
        .await;
    assert!(
        !offload.is_success(),
        "the old cluster uploads: {offload:?}"
    );
    old.shows("/v1/object-store", "/taken_over", json!(true))
        .await;
    old.finds(&["taken over", "took over"]).await;
    let partition = old.partition("orders").await;
    assert_eq!(partition["local_start"], 20, "{partition}");
    old.delete("/v1/topics/orders").await;
    let status = old.process.terminate();
    assert!(
        status.code().is_some_and(|code| code != 0),
        "a stop that could not upload: {status}"
    );

    new.shows("/v1/object-store", "/taken_over", json!(false))
        .await;
    new.destroy();
    let newer = site.start("newer", "--restore").await;
    assert_records("orders", &newer.read("orders").await, 0..30);
    let stray = newer.refused("/v1/topics/stray").await;
    assert_problem("a topic of the old cluster", &stray, 404, "topic_not_found");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_a_cluster_runs_a_round_when_it_stops() {
    let mut site = Site::with_directory();
    site.upload_interval = "1h";
    let mut nodes = site.cluster(3, "").await;
    nodes[0].create("orders", json!({})).await;
    nodes[0].append("orders", 0..5).await;
    assert!(nodes[1].process.terminate().success());
    nodes.into_iter().for_each(Member::destroy);
    let node = site.start("new", "--restore").await;
    assert_records("orders", &node.read("orders").await, 0..5);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_is_refused_while_any_node_of_an_idle_cluster_runs() {
    let site = Site::with_directory();
    let mut nodes = site.cluster(3, "").await;
    nodes[0].create_cold("orders", 5).await;
    let owners = site.objects("owner/");
    for node in &mut nodes {
        let rehearsal = site.start_command("new", "--restore");
        site.refuses("new", rehearsal, &["is still running. to rehearse"]);
        assert!(node.process.terminate().success());
    }
    assert_eq!(site.objects("owner/"), owners);
    assert_eq!(site.objects("heartbeats/"), [].into());
    let node = site.start("new", "--restore").await;
    assert_records("orders", &node.read("orders").await, 0..5);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_stops_at_a_missing_object_that_it_would_not_read() {
    let mut site = Site::with_directory();
    // Only `offload` uploads, so the oldest object is not one that a later upload has replaced.
    site.upload_interval = "1h";
    let mut node = site.start("one", "").await;
    let id = node.create_cold("orders", OBJECT).await;
    node.append("orders", OBJECT..2 * OBJECT).await;
    node.evict("orders", 2 * OBJECT).await;
    assert!(node.process.terminate().success());
    let oldest = site.data_objects(&id).remove(0);
    let (path, away) = (site.bucket().join(&oldest), site.path("away"));
    std::fs::rename(&path, &away).unwrap();
    site.refuses("new", site.start_command("new", "--restore"), &[&oldest]);
    std::fs::rename(away, path).unwrap();
    let node = site.start("new", "--restore").await;
    assert_records("orders", &node.read("orders").await, 0..2 * OBJECT);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_that_is_older_than_its_bucket_is_refused_however_often_it_starts() {
    let site = Site::with_directory();
    let mut node = site.start("one", "").await;
    node.create_cold("orders", 5).await;
    assert!(node.process.terminate().success());
    snapshot::take(&site.path("one"));
    let mut node = site.start("one", "").await;
    node.append("orders", 5..10).await;
    assert!(node.process.terminate().success());
    snapshot::put_back(&site.path("one")).await;
    for _ in 0..10 {
        site.refuses(
            "one",
            site.start_command("one", ""),
            &["newer restore point"],
        );
    }
    let node = site.start("new", "--restore").await;
    assert_records("orders", &node.read("orders").await, 0..10);
}
