//! A restored schedule continues where the restored records end.

use serde_json::json;

use super::site::{Member, Site};
use crate::schedules::assert_each_once;

async fn start(site: &Site) -> Member {
    let node = site.start("one", "").await;
    node.create("t", json!({"partitions": 1})).await;
    let created = node.caller.schedule("t", json!({"missed": "all"})).await;
    created.expect(201);
    node.caller.due_times("t", 2).await;
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn each_due_time_has_one_record_after_a_backup_is_restored() {
    let site = Site::without_store();
    let node = start(&site).await;
    site.run_at(&node, "backup backup").await.ok();
    let before = node.caller.due_times("t", 2).await;
    node.destroy();
    site.run("restore backup --storage new").ok();
    let node = site.start("new", "").await;
    let times = node.caller.due_times("t", 2).await;
    assert_each_once(&times);
    assert_eq!(times[0], before[0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_due_time_has_one_record_after_a_bucket_is_restored() {
    let site = Site::with_directory();
    let node = start(&site).await;
    node.offload("t").await;
    let before = node.caller.due_times("t", 2).await;
    node.destroy();
    let node = site.start("new", "--restore").await;
    let times = node.caller.due_times("t", 2).await;
    assert_each_once(&times);
    assert_eq!(times[0], before[0]);
}
