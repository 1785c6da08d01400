//! What followers are good for besides their copy: they take the lead, and they are read.

use pilgrimage::api::v1::PartitionInfo;
use pilgrimage::client::{Client, ProduceOptions, Publish, Read};
use pilgrimage::types::{Acks, TopicName};
use rustix::process::Signal;

use crate::console_cluster::Nodes;
use crate::support::{Node, wait_for, wait_until};

fn orders() -> TopicName {
    "orders".parse().unwrap()
}

async fn partition(client: &Client) -> PartitionInfo {
    let mut found = client.partitions(&orders()).await.unwrap();
    found.partitions.remove(0)
}

/// Three nodes with a topic of one partition, in its order of preference: the leader first.
async fn in_order() -> Nodes {
    let mut cluster = Nodes::start().await;
    cluster.topic("orders", 1).await;
    let order = partition(&cluster.nodes[0].client()).await.replicas;
    let place = |node: &Node| order.iter().position(|name| node.storage().ends_with(name));
    cluster.nodes.sort_by_key(place);
    cluster
}

async fn publish(node: &Node, value: &str, acks: Acks) {
    let options = ProduceOptions {
        acks,
        ..ProduceOptions::default()
    };
    let (client, value) = (node.client(), Publish::new(value.to_owned()));
    client.publish(&orders(), &value, &options).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn e1_the_follower_that_has_most_takes_the_lead_and_nothing_that_it_has_is_lost() {
    let mut cluster = in_order().await;
    let [leader, next, last] = &mut cluster.nodes[..] else {
        panic!("three nodes");
    };
    let names = partition(&leader.client()).await.replicas;
    // It has asked once, and finds one answer when it wakes.
    next.signal(Signal::STOP);
    for value in ["a", "b", "c"] {
        publish(leader, value, Acks::Leader).await;
    }
    let client = leader.client();
    wait_until("the last follower to have everything", || async {
        let mut copies = partition(&client).await.copies.into_iter();
        copies.any(|copy| copy.node == names[2] && copy.lag == Some(0))
    })
    .await;
    leader.kill();
    next.signal(Signal::CONT);

    let client = last.client();
    let values = wait_for("the records", || async {
        let page = client.read(&orders(), None, &Read::default()).await.ok()?;
        let is_settled = partition(&client).await.log_end == page.high_watermark;
        let values = page.records.into_iter().filter_map(|record| record.value);
        is_settled.then(|| {
            values
                .map(|value| value.get().replace('"', ""))
                .collect::<String>()
        })
    });
    assert_eq!(values.await, "abc");
}
