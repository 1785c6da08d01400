//! Compaction, backups and object storage.

use crate::support::Node;
use crate::support::caller::Caller;
use crate::support::shell::Shell;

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
