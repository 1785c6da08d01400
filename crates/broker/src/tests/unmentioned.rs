//! Metadata that lacks a topic, as a snapshot of another node may.

use super::*;
use pilgrimage_metadata::View;
use pilgrimage_node::replica::testing::reconcile_once;

#[tokio::test]
async fn m8_no_files_are_deleted_for_a_topic_that_the_metadata_merely_lacks() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    send(&broker, "t", Record::text("kept")).await.unwrap();
    reconcile_once(broker.node(), View::default()).await;
    broker.close().await;
    drop(broker);
    assert_eq!(texts(&open(dir.path()).await, "t", 0).await, ["kept"]);
}
