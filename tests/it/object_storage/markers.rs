//! The outcome of a Kafka transaction survives whatever happens to its marker.

use std::path::PathBuf;

use pilgrimage_kafka_wire::Batches;
use reqwest::Method;
use serde_json::{Value, json};

use super::api::{assert_problem, read_path};
use super::site::{Member, Site};
use crate::kafka::wire::kafka_address;
use crate::support::api::Api;
use crate::support::kafka::Connection;
use crate::support::kafka_transactional::Transactional;
use crate::support::{eventually, require};

const KAFKA: &str = "--kafka-listen 0";

/// The short values of the topic.
async fn values(node: &Api) -> Vec<String> {
    let all = node.read("t").await;
    let values = all.iter().filter_map(|it| it["value"].as_str());
    values.filter(|it| it.len() < 20).map(Into::into).collect()
}

/// Commits, and then aborts, after which the coordinator has forgotten the commit.
async fn commit_and_abort(producer: &mut Transactional) {
    assert_eq!(producer.end(true).await, 0);
    producer.write("t", "b", "aborted").await;
    assert_eq!(producer.end(false).await, 0);
}

/// Stops a node whose topic has a commit marker at offset 1, overwrites that, and returns the segment's path.
async fn corrupt_commit_marker(site: &Site) -> PathBuf {
    let mut node = site.start("one", KAFKA).await;
    let id = node.create("t", json!({"tiered": false})).await;
    let mut producer = Transactional::start(&node.caller, "p").await;
    producer.write("t", "a", "committed").await;
    commit_and_abort(&mut producer).await;
    node.append("t", 4..5).await;
    node.process.terminate();
    let path = node
        .process
        .storage()
        .join(format!("topics/{id}/0/{:020}.log", 0));
    let mut bytes = std::fs::read(&path).unwrap();
    let after =
        |at: usize| at + u32::from_le_bytes(bytes[at + 8..at + 12].try_into().unwrap()) as usize;
    let marker = after(64)..after(after(64));
    bytes[marker].fill(0xaa);
    std::fs::write(&path, bytes).unwrap();
    path
}

async fn evict_all(node: &Api) {
    let settings = json!({"tiered": true, "local_retention_bytes": 0});
    node.call(Method::PATCH, "/v1/topics/t", settings).await;
    node.evict("t", 5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_marker_that_is_corrupt_on_every_replica_is_repaired_before_its_upload() {
    let mut site = Site::with_directory();
    site.encrypt();
    corrupt_commit_marker(&site).await;
    let node = site.start("one", KAFKA).await;
    evict_all(&node).await;
    assert_eq!(values(&node).await, ["committed"]);
    // A group's lag looks past evicted markers too.
    let mut producer = Transactional::start(&node.caller, "p").await;
    producer.write("t", "a", "last").await;
    commit_and_abort(&mut producer).await;
    node.evict("t", 9).await;
    node.commit("done", "t", 6).await;
    node.shows("/v1/groups/done/lag", "/lag", json!(0)).await;
}

async fn records_of_a_lost_marker_are_reported(is_evicted: bool) {
    let site = Site::with_directory();
    let segment = corrupt_commit_marker(&site).await;
    std::fs::remove_file(segment.with_extension("markers")).unwrap();
    let node = site.start("one", KAFKA).await;
    if is_evicted {
        evict_all(&node).await;
    }
    let reply = eventually("the loss to be reported", async || {
        let reply = node.caller.get(&read_path("t", 0)).await;
        require(reply.status == 410, &reply.body).map(|()| reply)
    })
    .await;
    assert_problem("the read", &reply, 410, "record_corrupt");
    assert!(reply.body.contains("at offset 0 "), "{}", reply.body);
    let (later, _) = node.read_from("t", 0, "2").await;
    assert_eq!(Vec::from_iter(later.iter().map(|it| &it["offset"])), [4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outcome_that_is_lost_on_disk_is_reported_and_not_taken_for_an_abort() {
    records_of_a_lost_marker_are_reported(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outcome_that_is_lost_in_the_store_is_reported_and_not_taken_for_an_abort() {
    records_of_a_lost_marker_are_reported(true).await;
}

/// A node whose topic has stopped compacting, and whose markers only the store has. Also returns the topic's id.
async fn once_compacted(site: &Site) -> (Member, String) {
    let node = site.start("one", KAFKA).await;
    let settings =
        json!({"cleanup": "compact", "segment_bytes": 16_384, "tombstone_retention_ms": 0});
    let id = node.create("t", settings).await;
    let mut producer = Transactional::start(&node.caller, "p").await;
    producer.write("t", "a", "committed").await;
    node.append("t", 1..51).await;
    node.offload("t").await;
    commit_and_abort(&mut producer).await;
    node.append("t", 54..59).await;
    node.offload("t").await;
    // A requested compaction would also rewrite the store.
    node.shows("/v1/topics/t", "/compaction/removed_records", json!(3))
        .await;
    node.call(Method::PATCH, "/v1/topics/t", json!({"cleanup": "delete"}))
        .await;
    (node, id)
}

#[tokio::test(flavor = "multi_thread")]
async fn evicted_records_and_their_backup_keep_the_markers_that_compaction_removed() {
    let mut site = Site::with_directory();
    let (mut node, _) = once_compacted(&site).await;
    let limit = json!({"local_retention_bytes": 100_000});
    node.call(Method::PATCH, "/v1/topics/t", limit).await;
    node.offload("t").await;
    assert_eq!(node.partition("t").await["local_start"], 51);
    node.process.kill();
    node = site.start("one", "").await;
    assert_eq!(values(&node).await, ["committed"]);
    site.run_at(&node, "backup backup").await.ok();
    node.destroy();
    site.store = None;
    site.run("restore backup --storage new").ok();
    let node = site.start("new", "").await;
    assert_eq!(values(&node).await, ["committed"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn replacing_the_object_with_a_marker_that_compaction_removed_keeps_the_commit() {
    let site = Site::with_directory();
    let (node, id) = once_compacted(&site).await;
    let has_markers = |name: &String| {
        let bytes = std::fs::read(site.bucket().join(name)).unwrap_or_default();
        String::from_utf8_lossy(&bytes).contains("r000054")
    };
    site.remove_objects(site.data_objects(&id).into_iter().filter(has_markers));
    node.offload("t").await;
    node.destroy();
    let node = site.start("new", "--restore").await;
    assert_eq!(values(&node).await, ["committed"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kafka_consumer_gets_a_marker_at_the_end_after_compaction_has_removed_it() {
    let site = Site::without_store();
    let node = site.start("one", KAFKA).await;
    let settings = json!({"cleanup": "compact", "tombstone_retention_ms": 0});
    node.create("t", settings).await;
    let mut producer = Transactional::start(&node.caller, "p").await;
    producer.write("t", "a", "committed").await;
    commit_and_abort(&mut producer).await;
    node.post("/v1/topics/t/compact", Value::Null).await;
    node.shows("/v1/topics/t", "/compaction/removed_records", json!(3))
        .await;
    let mut kafka = Connection::open(&kafka_address(&node.caller).await).await;
    let records = kafka.fetch("t", 1).await.records.unwrap();
    let batch = Batches::new(records.into()).next().unwrap().unwrap();
    assert_eq!((batch.is_control, batch.last_offset()), (true, 3));
}
