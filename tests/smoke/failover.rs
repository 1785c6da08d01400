//! A cluster of three loses a node.

use serde_json::json;

use crate::support::api::Api;
use crate::support::cluster::{Cluster, NODES};

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_leader_is_replaced_and_catches_up_when_it_returns() {
    let mut cluster = Cluster::start().await;
    let topic = "steps".parse().unwrap();
    cluster.topic("steps", 1).await;
    let leader = cluster.leader(&topic, 0).await;
    let survivor = Api::of(&cluster.nodes[(leader + 1) % NODES]);
    let write = |value| survivor.post("/v1/topics/steps/records", json!([{"value": value}]));
    write("before").await;
    cluster.kill(&[leader]);
    write("after").await;

    cluster.run(&[leader]).await;
    cluster.settled(&topic).await;
    for node in &cluster.nodes {
        let (records, _) = Api::of(node).read_from("steps", 0, "earliest").await;
        let values = Vec::from_iter(records.iter().map(|record| &record["value"]));
        assert_eq!(values, ["before", "after"]);
    }
}
