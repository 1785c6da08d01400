//! New copies of partitions that lack records: what was deleted or lost does not come along, all else does.

use pilgrimage::client::{Idempotency, ProduceOptions, Publish};
use pilgrimage::types::{Offset, Partition, TopicName, TopicPatch};

use crate::console_cluster::Nodes;
use crate::support::wait_until;

/// Moves the only copy of a topic's partition to `node`, and waits until that leads it.
async fn move_to(cluster: &Nodes, topic: &TopicName, node: &str) {
    cluster.told(&["cluster", "reassign", topic.as_str(), "0", node]);
    let client = cluster.nodes[0].client();
    wait_until("the move", || async {
        let at = client.partitions(topic).await.unwrap().partitions.remove(0);
        at.replicas == [node] && at.leader.as_deref() == Some(node)
    })
    .await;
}

/// A node, and a topic on it of one partition that is to have so many copies.
async fn alone(copies: u32) -> (Nodes, TopicName) {
    let (cluster, topic) = (Nodes::of(&["one"]).await, "orders".parse().unwrap());
    let patch = TopicPatch {
        partitions: Some(1),
        replication_factor: Some(copies),
        min_insync_replicas: Some(1),
        ..TopicPatch::default()
    };
    let client = cluster.nodes[0].client();
    client.create_topic(&topic, &patch).await.unwrap();
    (cluster, topic)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_is_known_again_after_its_record_was_deleted_and_its_partition_has_moved() {
    let (mut cluster, topic) = alone(1).await;
    let client = cluster.nodes[0].client();
    let once = ProduceOptions {
        idempotency: Idempotency::Key("order-17".into()),
        ..ProduceOptions::default()
    };
    let order = Publish::new("17");
    let first = client.publish(&topic, &order, &once).await.unwrap();
    client.trim(&topic, Partition(0), Offset(1)).await.unwrap();
    cluster.add("two", "two").await;
    // On the way back it is told by a copy that never had a record.
    for node in ["two", "one"] {
        move_to(&cluster, &topic, node).await;
        let again = client.publish(&topic, &order, &once).await.unwrap();
        assert_eq!(again.position, first.position, "on {node}");
    }
}
