//! Compaction, backups and object storage.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use reqwest::Method;
use serde_json::json;

use crate::support::caller::{Caller, Reply};
use crate::support::shell::Shell;
use crate::support::{Node, eventually, require};

#[tokio::test]
async fn a_lower_limit_of_size_applies_to_the_only_segment_of_a_node() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.topic("t", &["x".repeat(50_000).as_str(); 20]).await;
    let limit = json!({"retention_bytes": 200_000});
    let change = api.request(Method::PATCH, "/v1/topics/t").json(&limit);
    Reply::to(change).await.success();
    eventually("the oldest records to go", async || {
        let left = api.read("t").await.values().len();
        require((4..=6).contains(&left), left)
    })
    .await;
}

#[tokio::test]
async fn compaction_keeps_the_latest_value_of_each_key() {
    let shell = Shell::start(&[]).await;
    shell
        .line("topic create prices --partitions 1 --cleanup compact --compression zstd")
        .ok();
    shell
        .line("produce prices --key-separator = tea=3 milk=1 tea=4")
        .ok();
    shell.line("topic compact prices").ok();
    assert_eq!(
        shell.line("consume --topic prices --format raw").text(),
        "1\n4"
    );
    let api = Caller::anonymous(&shell.node);
    assert_eq!(api.get("/v1/topics/prices/keys/tea").await.body, "4");
}

#[tokio::test]
async fn a_backup_restores_the_records_from_before_it() {
    let mut shell = Shell::start(&[]).await;
    shell.line("produce t before").ok();
    shell.line("backup monday").ok();
    shell.line("produce t after").ok();
    shell.node.kill();
    shell.line("restore monday --storage restored").ok();
    let node = Node::start_in(&shell.dir.path().join("restored"), &[]).await;
    assert_eq!(
        Caller::anonymous(&node).read("t").await.values(),
        ["before"]
    );
    let mode = fs::metadata(node.storage()).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o700);
}

#[tokio::test]
async fn a_node_with_an_empty_disk_is_restored_from_its_object_store() {
    let bucket = tempfile::tempdir().unwrap();
    let store = format!("--object-store=file://{}", bucket.path().display());
    let mut first = Shell::start(&[&store]).await;
    first.line("produce t uploaded").ok();
    assert!(first.node.terminate().success());
    drop(first);
    let second = Shell::start(&[&store, "--restore"]).await;
    assert_eq!(
        second.line("consume --topic t --format raw").text(),
        "uploaded"
    );
}

#[tokio::test]
async fn the_history_of_a_key_survives_tiering_restarts_and_a_corrupt_index() {
    let (dir, bucket) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let store = format!("--object-store=file://{}", bucket.path().display());
    let storage = dir.path().join("data");
    let history = async |node: &Node| {
        let api = Caller::anonymous(node);
        let mut events = api
            .events("/v1/topics/t/records?from=earliest&key=k7")
            .await;
        for turn in 0..10 {
            events.receive(&format!("turn {turn}")).await;
        }
    };
    let files = || {
        let partitions = fs::read_dir(storage.join("key-index")).unwrap();
        let files = partitions.flat_map(|it| fs::read_dir(it.unwrap().path()).unwrap());
        Vec::from_iter(files.map(|it| it.unwrap().path()))
    };
    let mut node = Node::start_in(&storage, &[&store]).await;
    let api = Caller::anonymous(&node);
    let settings = json!({"partitions": 1, "local_retention_bytes": 0, "segment_bytes": 65536});
    api.create("t", settings).await;
    for turn in 0..10 {
        let records =
            (0..1000).map(|key| json!({"key": format!("k{key}"), "value": format!("turn {turn}")}));
        api.post("/v1/topics/t/records", records.collect())
            .await
            .success();
    }
    assert!(node.terminate().success());

    // A restored node reads the records from the object store.
    fs::remove_dir_all(&storage).unwrap();
    let mut node = Node::start_in(&storage, &[&store, "--restore"]).await;
    history(&node).await;
    assert!(node.terminate().success());
    assert!(!files().is_empty());
    for file in files() {
        fs::write(&file, vec![0_u8; fs::read(&file).unwrap().len()]).unwrap();
    }
    let mut node = Node::start_in(&storage, &[&store]).await;
    history(&node).await;
    node.kill();
    let is_rebuilt = |file| fs::read(file).unwrap().iter().any(|byte| *byte != 0);
    assert!(files().into_iter().any(is_rebuilt));
}
