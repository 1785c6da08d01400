//! Files of a node that are gone, while its metadata is there: nobody takes what is left for all there was.

use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use pilgrimage::client::{Client, ProduceOptions, Publish, Read};
use pilgrimage::types::{Code, TopicName, TopicPatch};

use crate::support::cluster::Cluster;
use crate::support::{Node, keep_deadlines, wait_until};

fn orders() -> TopicName {
    "orders".parse().unwrap()
}

async fn copy_of(node: &Node) -> PathBuf {
    let id = node.client().topic(&orders()).await.unwrap().id;
    node.storage().join("topics").join(id).join("0")
}

/// The offsets of the records that are read from the beginning.
async fn offsets(client: &Client) -> Result<Vec<u64>, Option<Code>> {
    let all = Read {
        max_bytes: Some(64 << 20),
        ..Read::default()
    };
    let page = client.read(&orders(), None, &all).await;
    let records = page.map_err(|error| error.code())?.records;
    Ok(records.iter().map(|record| record.offset).collect())
}

async fn publish(client: &Client, records: usize, bytes: usize) {
    for _ in 0..records {
        let (value, options) = (Publish::new("m".repeat(bytes)), ProduceOptions::default());
        client.publish(&orders(), &value, &options).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn d5_a_copy_that_has_lost_its_oldest_segment_gets_it_back_and_has_nobody_delete_theirs() {
    let mut cluster = Cluster::start().await;
    cluster.topic("orders", 1).await;
    cluster.told(&["topic", "alter", "orders", "--segment-bytes", "1MiB"]);
    let client = cluster.nodes[0].client();
    publish(&client, 9, 400_000).await;
    // The log begins in the middle of that segment; followers have heard so when they have the next record.
    cluster.told(&["topic", "trim", "orders", "-p", "0", "--before", "1"]);
    publish(&client, 1, 400_000).await;
    let oldest = copy_of(&cluster.nodes[2])
        .await
        .join(format!("{:020}.log", 0));
    assert!(cluster.nodes.remove(2).terminate().success());
    let before = std::fs::read(&oldest).unwrap();
    std::fs::remove_file(&oldest).unwrap();

    cluster.add("three", "three").await;
    cluster.in_sync("orders", 3).await;
    wait_until("the segment to be what it was", || async {
        std::fs::read(&oldest).is_ok_and(|now| now[64..] == before[64..])
    })
    .await;
    for leader in ["three", "two"] {
        cluster.told(&["cluster", "lead", "orders", "0", leader]);
        assert_eq!(offsets(&client).await, Ok((1..10).collect()), "{leader}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn s3_an_only_copy_whose_directory_is_missing_is_lost_and_whole_again_when_that_is_back() {
    let dir = tempfile::tempdir().unwrap();
    let (storage, aside) = (dir.path().join("node"), dir.path().join("aside"));
    let mut node = Node::start_in(&storage, &[]).await;
    let one = TopicPatch {
        partitions: Some(1),
        ..TopicPatch::default()
    };
    node.client().create_topic(&orders(), &one).await.unwrap();
    publish(&node.client(), 3, 1).await;
    assert!(node.terminate().success());
    std::fs::rename(storage.join("topics"), &aside).unwrap();

    let mut node = Node::start_in(&storage, &[]).await;
    assert_eq!(offsets(&node.client()).await, Err(Some(Code::DataLost)));
    assert!(node.terminate().success());
    // The node may have made an empty one.
    let _ = std::fs::remove_dir(storage.join("topics"));
    std::fs::rename(&aside, storage.join("topics")).unwrap();

    let node = Node::start_in(&storage, &[]).await;
    let recovered = node.client().recover_topic(&orders()).await.unwrap();
    assert_eq!(recovered.partitions[0].log_end, 3);
    assert_eq!(offsets(&node.client()).await, Ok(vec![0, 1, 2]));
}

#[tokio::test(flavor = "multi_thread")]
async fn n3_a_copy_whose_directory_is_missing_does_not_lead_though_it_was_the_last_in_sync() {
    keep_deadlines();
    let mut cluster = Cluster::start().await;
    let two = TopicPatch {
        partitions: Some(1),
        replication_factor: Some(2),
        min_insync_replicas: Some(2),
        ..TopicPatch::default()
    };
    let client = cluster.nodes[0].client();
    client.create_topic(&orders(), &two).await.unwrap();
    cluster.told(&[
        "cluster", "reassign", "orders", "0", "three", "two", "--wait",
    ]);
    cluster.told(&["cluster", "lead", "orders", "0", "three"]);
    publish(&client, 3, 1).await;
    let copy = copy_of(&cluster.nodes[2]).await;
    for mut node in cluster.nodes.split_off(1) {
        assert!(node.terminate().success());
    }
    std::fs::remove_dir_all(copy).unwrap();

    cluster.add("three", "three").await;
    let found = cluster.nodes[1].client().partitions(&orders()).await;
    assert_eq!(found.unwrap().partitions[0].leader, None);
    cluster.add("two", "two").await;
    cluster.in_sync("orders", 2).await;
    assert_eq!(offsets(&client).await, Ok(vec![0, 1, 2]));
}

#[tokio::test(flavor = "multi_thread")]
async fn e6_a_leader_that_cannot_mend_a_segment_leaves_its_readers_to_another() {
    let cluster = Cluster::start().await;
    cluster.topic("orders", 1).await;
    cluster.told(&["topic", "alter", "orders", "--segment-bytes", "1MiB"]);
    let client = cluster.nodes[0].client();
    publish(&client, 10, 400_000).await;
    let oldest = copy_of(&cluster.nodes[2])
        .await
        .join(format!("{:020}.log", 0));
    cluster.told(&["cluster", "reassign", "orders", "0", "three", "one", "two"]);
    cluster.told(&["cluster", "lead", "orders", "0", "three"]);
    // Where the mended file would be written.
    std::fs::create_dir(oldest.with_extension("mended.tmp")).unwrap();
    let file = std::fs::File::options().write(true).open(&oldest).unwrap();
    file.write_all_at(b"damage", 1_000).unwrap();
    wait_until("the records to be read", || async {
        offsets(&client).await == Ok((0..10).collect())
    })
    .await;
    let found = client.partitions(&orders()).await.unwrap();
    assert_ne!(found.partitions[0].leader.as_deref(), Some("three"));
}
