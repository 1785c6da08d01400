//! Objects that no restore point needs are deleted.

use std::time::Duration;

use reqwest::Method;
use serde_json::json;

use super::api::{OBJECT, assert_problem, assert_records, read_path, records};
use super::site::Site;
use crate::support::{eventually, require, within};

#[tokio::test(flavor = "multi_thread")]
async fn trims_retention_and_topic_deletion_remove_their_objects_and_orphans() {
    let mut site = Site::with_directory();
    // Only `offload` uploads, so the bucket has no object that a later upload has replaced.
    site.upload_interval = "1h";
    let node = site.start("one", "").await;
    let trimmed = node.create_cold("trimmed", OBJECT).await;
    let oldest = site.data_objects(&trimmed).pop().unwrap();
    let oldest_bytes = std::fs::read(site.bucket().join(&oldest)).unwrap();
    for end in [2 * OBJECT, 3 * OBJECT] {
        node.append("trimmed", end - OBJECT..end).await;
        node.evict("trimmed", end).await;
    }
    let by_age = node.create_cold("by-age", 10).await;
    let by_size = node.create_cold("by-size", OBJECT).await;
    let surplus = site.data_objects(&by_size);
    node.append("by-size", OBJECT..2 * OBJECT).await;
    node.evict("by-size", 2 * OBJECT).await;
    let deleted = node.create_cold("deleted", 10).await;

    let start = OBJECT + 7;
    node.delete(&format!(
        "/v1/topics/trimmed/partitions/0/records?before={start}"
    ))
    .await;
    let reply = node.refused(&read_path("trimmed", start - 1)).await;
    let problem = assert_problem("a trimmed record", &reply, 410, "offset_trimmed");
    assert_eq!(problem["start_offset"], start, "{problem}");
    node.call(
        Method::PATCH,
        "/v1/topics/by-age",
        json!({"retention_ms": 1000}),
    )
    .await;
    // Less than the newer half, so that only the older half can go without falling below it.
    node.call(
        Method::PATCH,
        "/v1/topics/by-size",
        json!({"retention_bytes": "1200KiB"}),
    )
    .await;
    eventually("trimmed and expired objects to be deleted", async || {
        let mut left = site.objects("topics/");
        let is_expired = |name: &String| name.contains(&by_age) && name.ends_with(".data");
        left.retain(|name| *name == oldest || surplus.contains(name) || is_expired(name));
        require(left.is_empty(), format!("{left:?}"))
    })
    .await;

    // What a node leaves behind if it dies during a sweep, or uploads for a topic that is gone.
    let unknown_topic = oldest.replace(&trimmed, "0123456789ab7def8123456789abcdef");
    let orphans = [&oldest, &unknown_topic];
    for orphan in orphans {
        let path = site.bucket().join(orphan);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, &oldest_bytes).unwrap();
    }
    node.delete("/v1/topics/deleted").await;
    within(
        Duration::from_secs(10),
        "a deleted topic's objects to go",
        async || {
            let left = site.objects(&format!("topics/{deleted}/"));
            require(left.is_empty(), format!("{left:?}"))
        },
    )
    .await;
    eventually("orphans and older restore points to be swept", async || {
        let mut left = site.objects("topics/");
        left.retain(|name| orphans.contains(&name));
        let points = site.objects("restore-points/");
        require(
            left.is_empty() && points.len() == 1,
            format!("{left:?}, {points:?}"),
        )
    })
    .await;

    // The sweeps have left all that a restore needs.
    node.destroy();
    let node = site.start("new", "--restore").await;
    assert_records("trimmed", &node.read("trimmed").await, start..3 * OBJECT);
    assert_records("by-age", &node.read("by-age").await, 0..0);
    node.append("by-age", 10..11).await;
    let reply = node.refused(&read_path("by-size", 0)).await;
    assert_problem(
        "a record beyond the size limit",
        &reply,
        410,
        "offset_trimmed",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_lives_between_two_sweeps_leaves_no_objects() {
    let mut site = Site::with_directory();
    site.upload_interval = "1h";
    let node = site.start("one", "").await;
    // The first sweep lists the whole store, and would find them anyway.
    for _ in 0..2 {
        let id = node.create_cold("brief", 1).await;
        node.delete("/v1/topics/brief").await;
        eventually("its objects to go", async || {
            let left = site.objects(&format!("topics/{id}/"));
            require(left.is_empty(), format!("{left:?}"))
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn eviction_during_a_retention_check_deletes_no_record() {
    const PARTITIONS: u64 = 4;
    const OFFLOADS: u64 = 25;
    let site = Site::with_directory();
    let node = site.start("one", "").await;
    let settings = json!({"partitions": PARTITIONS, "local_retention_bytes": 0});
    node.create("orders", settings).await;
    node.create("other", json!({})).await;
    let evictions = async {
        for offset in 0..OFFLOADS {
            for partition in 0..PARTITIONS {
                let path = format!("/v1/topics/orders/records?partition={partition}");
                node.post(&path, records(offset..offset + 1)).await;
            }
            node.offload("orders").await;
        }
    };
    // Any trim starts a retention check of all topics.
    let checks = async {
        loop {
            node.delete("/v1/topics/other/partitions/0/records?before=0")
                .await;
        }
    };
    tokio::select! {
        () = evictions => {}
        () = checks => {}
    }
    for partition in 0..PARTITIONS {
        let (read, _) = node.read_from("orders", partition, "earliest").await;
        assert_records("a reader", &read, 0..OFFLOADS);
    }
}
