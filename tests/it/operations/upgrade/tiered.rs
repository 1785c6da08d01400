//! The same contents come back from a release's disk with its bucket, from the bucket alone, and from its backup.

use std::path::Path;

use serde_json::{Value, json};

use crate::support::api::Api;
use crate::support::released::{
    assert_fields, assert_logs_valid, assert_partitions, assert_topics, expect_appended, extract,
    list,
};
use crate::support::{Node, command};

#[tokio::test(flavor = "multi_thread")]
async fn a_node_opens_the_disk_and_the_bucket_of_a253101() {
    opens_disk_and_bucket("tiered-a253101").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_restored_from_the_bucket_of_a253101() {
    restores_bucket("tiered-a253101").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_restored_from_the_backup_of_a253101() {
    restores_backup("tiered-a253101").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_node_opens_the_disk_and_the_bucket_of_0a894cf() {
    opens_disk_and_bucket("tiered-0a894cf").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_node_is_restored_from_the_bucket_of_0a894cf() {
    restores_bucket("tiered-0a894cf").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_node_is_restored_from_the_backup_of_0a894cf() {
    restores_backup("tiered-0a894cf").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_node_opens_the_disk_and_the_bucket_of_780262f() {
    opens_disk_and_bucket("tiered-780262f").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_node_is_restored_from_the_bucket_of_780262f() {
    restores_bucket("tiered-780262f").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_node_is_restored_from_the_backup_of_780262f() {
    restores_backup("tiered-780262f").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_node_opens_the_disk_and_the_bucket_of_a651178() {
    opens_disk_and_bucket("tiered-a651178").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_node_is_restored_from_the_bucket_of_a651178() {
    restores_bucket("tiered-a651178").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_node_is_restored_from_the_backup_of_a651178() {
    restores_backup("tiered-a651178").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_node_opens_the_disk_and_the_bucket_of_173f570() {
    opens_disk_and_bucket("tiered-173f570").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_node_is_restored_from_the_bucket_of_173f570() {
    restores_bucket("tiered-173f570").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_node_is_restored_from_the_backup_of_173f570() {
    restores_backup("tiered-173f570").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_node_opens_the_disk_and_the_bucket_of_05eac2e() {
    opens_disk_and_bucket("tiered-05eac2e").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_node_is_restored_from_the_bucket_of_05eac2e() {
    restores_bucket("tiered-05eac2e").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_node_is_restored_from_the_backup_of_05eac2e() {
    restores_backup("tiered-05eac2e").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_node_opens_the_disk_and_the_bucket_of_738ea33() {
    opens_disk_and_bucket("tiered-738ea33").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_node_is_restored_from_the_bucket_of_738ea33() {
    restores_bucket("tiered-738ea33").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_node_is_restored_from_the_backup_of_738ea33() {
    restores_backup("tiered-738ea33").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_opens_the_disk_and_the_bucket_of_79beef0() {
    opens_disk_and_bucket("tiered-79beef0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_restored_from_the_bucket_of_79beef0() {
    restores_bucket("tiered-79beef0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_restored_from_the_backup_of_79beef0() {
    restores_backup("tiered-79beef0").await;
}

async fn opens_disk_and_bucket(archive: &str) {
    let (dir, expected) = extract(archive, "tiered");
    let dir = dir.path().join("tiered");
    opens_whole(&dir, "data", &["--object-store", &bucket(&dir)], expected).await;
}

async fn restores_bucket(archive: &str) {
    let (dir, expected) = extract(archive, "tiered");
    let dir = dir.path().join("tiered");
    let arguments = ["--object-store", &bucket(&dir), "--restore"];
    let expected = opens_whole(&dir, "empty", &arguments, expected).await;
    // The bucket now has objects of both versions.
    opens_whole(&dir, "again", &arguments, expected).await;
}

async fn restores_backup(archive: &str) {
    let (dir, mut expected) = extract(archive, "tiered");
    let dir = dir.path().join("tiered");
    let mut restore = command(&dir);
    restore.arg("restore").arg(dir.join("backup"));
    restore.arg("--storage").arg(dir.join("restored"));
    restore.arg("--master-key-file").arg(dir.join("master.key"));
    let output = restore.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    // This node has no object store.
    for topic in expected["topics"].as_object_mut().unwrap().values_mut() {
        (topic["tiered"], topic["local_retention_bytes"]) = (json!(false), Value::Null);
    }
    opens_whole(&dir, "restored", &[], expected).await;
}

fn bucket(dir: &Path) -> String {
    format!("file://{}", dir.join("bucket").display())
}

/// Starts the node twice, and compares and writes each time. Returns what it holds then.
async fn opens_whole(dir: &Path, storage: &str, arguments: &[&str], mut expected: Value) -> Value {
    let key = dir.join("master.key");
    let own = ["--id", "tiered", "--master-key-file", key.to_str().unwrap()];
    for start in 0..2 {
        let mut node = Node::start_in(&dir.join(storage), &[&own, arguments].concat()).await;
        let api = Api::of(&node);
        api.wait_in_sync(1).await;
        // A restored cluster has a new id.
        if start == 0 && storage != "data" {
            expected["cluster_id"] = api.get("/v1/cluster").await["cluster_id"].take();
        }
        assert_topics(&api, &expected).await;
        assert_partitions(&api, &expected).await;
        assert_fields(&api.get("/v1/schedules/leap").await, &expected["schedule"]);
        let offsets = api.get("/v1/groups/readers/offsets").await;
        let offsets: Vec<_> = list(&offsets["offsets"])
            .iter()
            .map(|it| &it["offset"])
            .collect();
        assert_eq!(offsets, [&expected["offset"]]);

        for topic in ["history", "kafka", "reports"] {
            let path = format!("/v1/topics/{topic}/records");
            let written = api
                .post(&path, json!({"records": [{"value": "new"}]}))
                .await;
            expect_appended(&mut expected, topic, "new", &written["records"][0]);
        }
        expected["offset"] = json!(expected["offset"].as_u64().unwrap() + 1);
        let commit = json!([{"topic": "kafka", "partition": 0, "offset": expected["offset"]}]);
        api.post("/v1/groups/readers/commit", json!({"commit": commit}))
            .await;
        assert!(node.terminate().success());
    }
    assert_logs_valid(dir, storage);
    expected
}
