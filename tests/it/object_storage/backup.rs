//! `pilgrimage backup` takes a consistent cut of a busy cluster, and `pilgrimage restore` restores it.

use std::cell::Cell;
use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::api::{assert_records, first_poll, number};
use super::contents::Contents;
use super::site::{KEY, Member, Site};
use crate::support::api::{Api, list};
use crate::support::{eventually, require};

/// Transactions copy `source` to each of these topics, which are spread over the nodes.
const OUTPUTS: [&str; 3] = ["left", "middle", "right"];
/// The keys of the compacted topic `state`.
const KEYS: u64 = 10;

/// What the load has had acknowledged.
#[derive(Debug, Default, Clone)]
struct Progress {
    produced: Cell<u64>,
    copied: Cell<u64>,
    updated: Cell<u64>,
    compactions: Cell<u64>,
    is_stopped: Cell<bool>,
}

async fn produce(node: &Api, progress: &Progress) {
    while !progress.is_stopped.get() {
        let next = progress.produced.get();
        node.append("source", next..next + 1).await;
        progress.produced.set(next + 1);
    }
}

async fn copy(node: &Api, progress: &Progress) {
    let mut poll = first_poll("source");
    while !progress.is_stopped.get() {
        let page = node.post("/v1/groups/copier/poll", poll).await;
        let (member, generation) = (&page["member"], &page["generation"]);
        poll = json!({"member": member, "generation": generation, "wait": "100ms"});
        let copy = |record: &Value| json!({"value": record["value"]});
        let copies: Vec<Value> = list(&page["records"]).iter().map(copy).collect();
        if copies.is_empty() {
            continue;
        }
        let transaction = json!({
            "records": BTreeMap::from(OUTPUTS.map(|topic| (topic, &copies))),
            "group": {"group": "copier", "member": member, "generation": generation, "commit": page["next"]},
        });
        node.post("/v1/transactions", transaction).await;
        progress.copied.set(number(&page["next"][0]["offset"]));
    }
}

/// Each value of `state` is its offset.
async fn update(node: &Api, progress: &Progress) {
    while !progress.is_stopped.get() {
        let next = progress.updated.get();
        let record = json!({"key": (next % KEYS).to_string(), "value": next});
        node.post("/v1/topics/state/records", json!({"records": [record]}))
            .await;
        progress.updated.set(next + 1);
    }
}

async fn compact(node: &Api, progress: &Progress) {
    while !progress.is_stopped.get() {
        node.post("/v1/topics/state/compact", Value::Null).await;
        progress.compactions.set(progress.compactions.get() + 1);
    }
}

/// Writes the directory `backup`, and returns what was acknowledged before it began.
async fn back_up_under_load(site: &Site, nodes: &[Member]) -> Progress {
    for topic in OUTPUTS.into_iter().chain(["source"]) {
        nodes[0].create(topic, json!({})).await;
    }
    nodes[0]
        .create("state", json!({"cleanup": "compact"}))
        .await;
    let progress = Progress::default();
    let back_up = async {
        eventually("the load to get going", async || {
            let is_going = 10 <= progress.copied.get()
                && 2 * KEYS <= progress.updated.get()
                && 0 < progress.compactions.get();
            require(is_going, format!("{progress:?}"))
        })
        .await;
        let before = progress.clone();
        site.run_at(&nodes[1], "backup backup").await.ok();
        progress.is_stopped.set(true);
        before
    };
    let (before, ..) = tokio::join!(
        back_up,
        produce(&nodes[0], &progress),
        copy(&nodes[2], &progress),
        update(&nodes[1], &progress),
        compact(&nodes[0], &progress),
    );
    before
}

async fn verify_the_cut(node: &Api, before: &Progress) {
    let source = node.read("source").await;
    let produced = source.len() as u64;
    assert_records("source", &source, 0..produced.max(before.produced.get()));

    // The coordinator may have to finish a transaction that was decided before the cut.
    // It can do so at any moment, so each high watermark is taken before and after the read.
    let (copied, outputs) = eventually("whole transactions", async || {
        let group = node.get("/v1/groups/copier/offsets").await;
        let committed = &group["offsets"][0]["offset"];
        let (mut outputs, mut ends) = (Vec::new(), Vec::new());
        for topic in OUTPUTS {
            ends.push(node.partition(topic).await["high_watermark"].take());
            outputs.push((topic, node.read(topic).await));
            ends.push(node.partition(topic).await["high_watermark"].take());
        }
        let seen = format!(
            "the group at {committed}, and the outputs at {}",
            json!(ends)
        );
        require(ends.iter().all(|end| end == committed), seen)?;
        Ok((number(committed), outputs))
    })
    .await;
    let is_between = before.copied.get() <= copied && copied <= produced;
    assert!(
        is_between,
        "{copied} of {produced} are copied, after {before:?}"
    );
    for (topic, records) in outputs {
        assert_records(topic, &records, 0..copied);
    }

    // Compaction has removed no record whose successor is missing from the backup.
    let mut latest = BTreeMap::new();
    for record in node.read("state").await {
        assert_eq!(record["value"], record["offset"], "{record}");
        latest.insert(record["key"].to_string(), number(&record["offset"]));
    }
    let mut latest: Vec<u64> = latest.into_values().collect();
    latest.sort_unstable();
    let end = number(&node.partition("state").await["high_watermark"]);
    assert!(
        before.updated.get() <= end,
        "state ends at {end}, after {before:?}"
    );
    assert_eq!(
        latest,
        Vec::from_iter(end - KEYS..end),
        "the latest of each key"
    );
}

/// Restores three nodes as one, which has no store.
async fn back_up_and_restore(site: &mut Site) {
    let nodes = site.cluster(3, "").await;
    let contents = Contents::write(site, &nodes[0]).await;
    let before = back_up_under_load(site, &nodes).await;
    nodes.into_iter().for_each(Member::destroy);
    if site.store.take().is_some() {
        std::fs::remove_dir_all(site.bucket()).unwrap();
    }

    let key = site.key.map(|key| format!("--master-key-file {key}"));
    let restore = format!("restore backup --storage new {}", key.unwrap_or_default());
    site.run(&restore).ok();
    let node = site.start("new", "").await;
    verify_the_cut(&node, &before).await;
    for topic in OUTPUTS.into_iter().chain(["source", "state"]) {
        node.delete(&format!("/v1/topics/{topic}")).await;
    }
    contents.verify(&node).await;
    assert_records("scratch", &node.read("scratch").await, 0..5);
    drop(node);
    refuses(site, &restore, "empty");
}

#[track_caller]
fn refuses(site: &Site, line: &str, cause: &str) {
    let ran = site.run(line);
    let holds = ran.code.is_some_and(|code| code != 0) && ran.err.contains(cause);
    assert!(
        holds,
        "{line}: expected {cause:?}, saw {:?} {}",
        ran.code, ran.err
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_a_busy_encrypted_cluster_without_a_store_is_a_consistent_cut() {
    let mut site = Site::without_store();
    site.encrypt();
    back_up_and_restore(&mut site).await;

    let restore = "restore backup --storage newer";
    refuses(&site, restore, "master key");
    site.run("keys generate other.key").ok();
    refuses(
        &site,
        &format!("{restore} --master-key-file other.key"),
        "master key",
    );
    // As if the backup had been cut off before its last file.
    std::fs::remove_dir_all(site.path("backup/restore-points")).unwrap();
    refuses(
        &site,
        &format!("{restore} --master-key-file {KEY}"),
        "incomplete",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_a_busy_cluster_with_a_store_is_a_consistent_cut_that_needs_no_bucket() {
    back_up_and_restore(&mut Site::with_directory()).await;
}
