//! Nodes that join, lose their disks, get a store later, or have nothing to do.

use std::cell::Cell;
use std::time::{Duration, Instant};

use serde_json::json;

use super::api::{OBJECT, VALUE_BYTES, assert_records, read_path};
use super::site::{Member, Site};
use crate::support::api::list;
use crate::support::{INTERVAL, eventually, keep_deadlines, require};

/// Several upload intervals, and more than the interval at which retention runs.
const IDLE: Duration = INTERVAL.saturating_mul(4);

#[tokio::test(flavor = "multi_thread")]
async fn new_replicas_copy_only_the_tail_and_then_the_idle_cluster_writes_only_heartbeats() {
    const END: u64 = OBJECT + 10;
    let site = Site::with_minio().await;
    let mut nodes = site.cluster(1, "").await;
    nodes[0].create_cold("orders", OBJECT).await;
    nodes[0].append("orders", OBJECT..END).await;
    nodes[0].commit("billing", "orders", 5).await;
    site.grow(&mut nodes, 3, "").await;
    nodes[0].in_sync("orders", 3).await;

    for node in &nodes[1..] {
        let name = node.name;
        eventually("a replica with only the tail", async || {
            let replicas = node.get(&format!("/v1/nodes/{name}/partitions")).await;
            let replicas = list(&replicas["partitions"]);
            let replica = replicas.iter().find(|one| one["topic"] == "orders");
            let bytes = replica.and_then(|replica| replica["bytes"].as_u64());
            let is_tail = bytes.is_some_and(|bytes| bytes < 20 * VALUE_BYTES);
            require(is_tail, format!("{name} has {replica:?}"))
        })
        .await;
        let series = r#"object_store_transferred_bytes_total{direction="down"}"#;
        let downloaded = node.metric(series).await.unwrap_or(0.0) as u64;
        assert!(
            downloaded < 50 * VALUE_BYTES,
            "{name} downloaded {downloaded} bytes"
        );
    }
    for node in &nodes {
        let mut read = Vec::new();
        while (read.len() as u64) < END {
            let path = read_path("orders", read.len()) + "&replica=local&wait=10s";
            let page = node.get(&path).await;
            let records = list(&page["records"]);
            assert!(!records.is_empty(), "{path} on {}: {page}", node.name);
            read.extend(records);
        }
        assert_records(&format!("replica=local on {}", node.name), &read, 0..END);
    }

    let requests = async |labels: &str| {
        let mut sum = 0.0;
        for node in &nodes {
            let series = format!("object_store_requests_total{labels}");
            sum += node.metric(&series).await.unwrap_or(0.0);
        }
        sum
    };
    // A restore point needs a listing.
    let latest = Cell::new((0.0, 0.0, Instant::now()));
    eventually("all requests but those of heartbeats to end", async || {
        let (lists, all) = (requests(r#"{operation="list""#).await, requests("").await);
        if lists != latest.get().0 {
            latest.set((lists, all, Instant::now()));
        }
        let (quiet, made) = (latest.get().2.elapsed(), all - latest.get().1);
        // Each of three nodes makes one write and two reads a second.
        let is_idle = IDLE < quiet && made <= 9.0 * (quiet.as_secs_f64() + 1.0);
        require(
            0.0 < lists && is_idle,
            format!("{made} requests in {quiet:?}"),
        )
    })
    .await;
    // Nothing is waiting for an upload, so there is nothing to warn of.
    assert_eq!(nodes[0].partition("orders").await["uploaded_to"], END);
    let findings = nodes[0].findings().await;
    assert!(!findings.contains("restore point"), "{findings}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreplicated_topic_is_recovered_from_the_bucket_after_its_disk_is_lost() {
    keep_deadlines();
    let site = Site::with_directory();
    let mut nodes = site.cluster(3, "").await;
    let one = nodes[0].api.clone();
    let settings = json!({"replication_factor": 1, "local_retention_bytes": 0});
    one.create("orders", settings).await;
    site.run_at(&nodes[0], "cluster reassign orders 0 three --wait")
        .await
        .ok();
    one.shows(
        "/v1/topics/orders/partitions",
        "/partitions/0/isr",
        json!(["three"]),
    )
    .await;
    one.append("orders", 0..20).await;
    one.evict("orders", 20).await;
    // These are uploaded by a round, and are still on the disk.
    one.append("orders", 20..30).await;
    one.shows(
        "/v1/topics/orders/partitions",
        "/partitions/0/uploaded_to",
        json!(30),
    )
    .await;

    nodes.pop().unwrap().destroy();
    let mut three = site.spawn("three", &site.join());
    eventually("the loss to be known", async || {
        let reply = one.caller.get(&read_path("orders", 29)).await;
        require(
            reply.json()["code"] == "data_lost",
            format!("{:.400}", reply.body),
        )
    })
    .await;
    let accept = json!({"accept_data_loss": true});
    let recovered = one.post("/v1/topics/orders/recover", accept).await;
    assert_eq!(recovered["partitions"][0]["log_end"], 30, "{recovered}");
    three.ready().await;
    one.append("orders", 30..40).await;
    one.evict("orders", 40).await;
    assert_records("orders", &three.read("orders").await, 0..40);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_cluster_gets_a_store_by_a_rolling_restart_and_then_insists_on_it() {
    let mut site = Site::without_store();
    let mut nodes = site.cluster(3, "").await;
    nodes[0].create("orders", json!({})).await;
    nodes[0].in_sync("orders", 3).await;
    nodes[0].append("orders", 0..20).await;
    nodes[0].commit("billing", "orders", 5).await;

    let store = Some(site.directory_url("bucket"));
    site.store = store.clone();
    for node in &mut nodes {
        let stopped = node.process.terminate();
        assert!(stopped.success(), "{} ended with {stopped}", node.name);
        *node = site.start(node.name, "").await;
        if node.name == "one" {
            let status = node.get("/v1/object-store").await;
            let is_waiting = status["in_use"] == false && status["error"].is_string();
            assert!(is_waiting, "while two nodes lack the store: {status}");
        }
    }
    nodes[0]
        .shows("/v1/object-store", "/in_use", json!(true))
        .await;
    nodes[0]
        .shows("/v1/topics/orders", "/tiered", json!(true))
        .await;
    nodes[0].append("orders", 20..30).await;
    nodes[2].offload("orders").await;

    // Neither a member nor a newcomer may run without the store, or with another.
    nodes[2].process.kill();
    for wrong in [None, Some(site.directory_url("another"))] {
        site.store = wrong;
        site.refuses("three", site.start_command("three", ""), &["store"]);
        site.refuses("new", site.start_command("new", &site.join()), &["store"]);
    }

    nodes.into_iter().for_each(Member::destroy);
    site.store = store;
    let node = site.start("newer", "--restore").await;
    assert_records("orders", &node.read("orders").await, 0..30);
    assert_records(
        "the group",
        &node.consume("billing", "orders", 25).await,
        5..30,
    );
}
