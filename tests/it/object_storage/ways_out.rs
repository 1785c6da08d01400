//! A cluster gets over lost objects of `__groups`, a takeover and an emptied bucket.

use pilgrimage::record::partition_for_key;
use pilgrimage_core::types::limits::GROUPS_PARTITIONS;
use serde_json::json;

use super::api::{OBJECT, assert_records, records};
use super::site::Site;
use crate::support::api::list;
use crate::support::{eventually, keep_deadlines, require};

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_object_of_the_groups_costs_only_the_changes_in_it() {
    keep_deadlines();
    let mut site = Site::with_directory();
    site.upload_interval = "1h";
    site.encrypt();
    let node = site.start("one", "").await;
    node.append("orders", 0..10).await;
    let names = (0..).map(|number| format!("g{number}"));
    let mut names = names.filter(|name| partition_for_key(name.as_bytes(), GROUPS_PARTITIONS) == 0);
    let [jobs, early, billing, lost] = &[(); 4].map(|()| names.next().unwrap());
    node.put(&format!("/v1/queues/{jobs}"), json!({"topics": ["orders"]}))
        .await;
    node.commit(early, "orders", 1).await;
    node.create("padding", json!({})).await;
    let id = node.get("/v1/topics/__groups").await["id"].take();
    // The transaction's records make the object too large to be merged with the next.
    let commit_and_upload = async |offset: u64| {
        let commit = json!([{"topic": "orders", "partition": 0, "offset": offset}]);
        let transaction = json!({"records": {"padding": records(0..OBJECT)["records"]}, "group": {"group": billing, "commit": commit}});
        node.post("/v1/transactions", transaction).await;
        node.offload("orders").await;
        site.data_objects(id.as_str().unwrap())
    };
    let kept = commit_and_upload(2).await;
    node.commit(lost, "orders", 4).await;
    node.drain(jobs, 3).await;
    let mut missing = commit_and_upload(3).await;
    missing.retain(|name| !kept.contains(name));
    node.commit(billing, "orders", 5).await;
    node.drain(jobs, 3).await;
    node.offload("orders").await;
    node.destroy();
    site.remove_objects(missing);

    site.refuses(
        "new",
        site.start_command("new", "--restore"),
        &["--accept-data-loss"],
    );
    let mut node = site.start("new", "--restore --accept-data-loss").await;
    assert_eq!(list(&node.get("/v1/groups").await["groups"]).len(), 2);
    assert_records("the queue", &node.drain(jobs, 4).await, 0..4);
    node.commit(lost, "orders", 6).await;
    assert!(node.process.terminate().success());

    let node = site.start("newer", "--restore").await;
    for (group, offset) in [(early, 1), (billing, 5), (lost, 6)] {
        node.shows(
            &format!("/v1/groups/{group}/offsets"),
            "/offsets/0/offset",
            json!(offset),
        )
        .await;
    }
    assert_records("the queue", &node.drain(jobs, 6).await, 4..10);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_lost_its_volume_does_not_restore_its_running_cluster() {
    let site = Site::with_directory();
    let mut nodes = site.cluster(3, "").await;
    nodes[0].create_cold("orders", 5).await;
    std::fs::copy(site.path("one/cluster.key"), site.path("kept.key")).unwrap();
    nodes.remove(0).destroy();
    for flags in ["--restore", "--restore --cluster-secret-file kept.key"] {
        site.refuses(
            "one",
            site.start_command("one", flags),
            &["is still running"],
        );
    }
    nodes[0].append("orders", 5..10).await;
    nodes[0].evict("orders", 10).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_takes_its_bucket_back_once_with_the_restart_of_one_node() {
    keep_deadlines();
    let site = Site::with_directory();
    let mut nodes = site.cluster(3, "").await;
    nodes[0].append("orders", 0..5).await;
    nodes[0].offload("orders").await;
    let stranger = site.take_over("new", &nodes).await;
    stranger.delete("/v1/topics/orders").await;
    eventually("the stranger to sweep", async || {
        require(site.objects("topics/").is_empty(), "objects")
    })
    .await;
    stranger.destroy();
    nodes[0].append("orders", 5..10).await;
    nodes[0].finds(&["--reclaim-generation 1"]).await;

    let flags = format!("{} --reclaim-generation 1", site.join());
    nodes[2].process.kill();
    nodes[2] = site.start("three", &flags).await;
    nodes[0].offload("orders").await;
    nodes[0]
        .shows("/v1/object-store", "/taken_over", json!(false))
        .await;

    let restored = site.take_over("newer", &nodes).await;
    assert_records("orders", &restored.read("orders").await, 0..10);
    nodes[2].process.kill();
    nodes[2] = site.start("three", &flags).await;
    restored.offload("orders").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_bucket_fails_the_shutdown_and_is_filled_again_on_request() {
    keep_deadlines();
    let mut site = Site::with_directory();
    site.upload_interval = "1h";
    let own = site.store.replace(site.directory_url("foreign"));
    site.start("two", "").await.destroy();
    let foreign = std::mem::replace(&mut site.store, own.clone());
    let mut node = site.start("one", "").await;
    node.append("orders", 0..5).await;
    node.offload("orders").await;
    std::fs::rename(site.bucket(), site.path("away")).unwrap();
    assert_eq!(node.process.terminate().code(), Some(1));

    let flag = "--reclaim-generation 1";
    site.refuses("one", site.start_command("one", ""), &[flag]);
    site.store = foreign;
    site.refuses(
        "one",
        site.start_command("one", flag),
        &["another cluster's"],
    );
    site.store = own;
    assert!(site.start("one", flag).await.process.terminate().success());

    // So looks a directory that was unmounted while a restore point was written.
    for folder in ["owner", "topics"] {
        std::fs::remove_dir_all(site.bucket().join(folder)).unwrap();
    }
    let flag = "--reclaim-generation 2";
    site.refuses("one", site.start_command("one", ""), &[flag]);
    assert!(site.start("one", flag).await.process.terminate().success());
    let node = site.start("new", "--restore").await;
    assert_records("orders", &node.read("orders").await, 0..5);
}
