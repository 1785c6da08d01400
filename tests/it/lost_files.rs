//! Files of a node that are gone, while its metadata is there: nobody takes what is left for all there was.

use std::path::PathBuf;

use pilgrimage::client::{Client, ProduceOptions, Publish, Read};
use pilgrimage::types::{Code, TopicName};

use crate::console_cluster::Nodes;
use crate::support::{Node, wait_until};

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
    let mut cluster = Nodes::start().await;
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
