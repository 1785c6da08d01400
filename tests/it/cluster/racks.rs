//! Voters and replicas follow the racks, so that the cluster survives the loss of one.

use reqwest::Method;
use serde_json::json;

use crate::support::api::{Api, list};
use crate::support::cluster::{Cluster, loopback_for};
use crate::support::{eventually, keep_deadlines, require};

/// Starts the first three nodes. Each is in the rack of its first letter.
async fn start(names: &[&str]) -> (Cluster, Api) {
    let dir = tempfile::tempdir().unwrap();
    let mut seats = loopback_for(dir.path(), names);
    for seat in &mut seats {
        seat.flags = vec!["--rack".into(), seat.name[..1].into()];
    }
    let mut cluster = Cluster::stopped(dir, seats);
    for node in 0..3 {
        cluster.run(&[node]).await;
    }
    let api = Api::of(&cluster.nodes[2]);
    api.voters(3).await;
    (cluster, api)
}

/// Waits until the voters are in these racks, no replica moves, and health has nothing to say about racks.
async fn is_spread(api: &Api, expected: &str) {
    eventually(&format!("voters in the racks {expected}"), async || {
        let seen = api.get("/v1/cluster").await;
        let nodes = list(&seen["nodes"]);
        let voters = nodes.iter().filter(|node| node["voter"] == true);
        let mut racks: Vec<_> = voters.filter_map(|node| node["rack"].as_str()).collect();
        racks.sort_unstable();
        let is_quiet = list(&seen["findings"]).is_empty() && list(&seen["moves"]).is_empty();
        require(racks.concat() == expected && is_quiet, &seen)
    })
    .await;
}

async fn writes_records_and_offsets(api: &Api, value: &str) {
    for partition in 0..2 {
        let (path, value) = (
            format!("/v1/topics/t/publish?partition={partition}"),
            json!(value),
        );
        let key = uuid::Uuid::new_v4().to_string();
        api.outcome(Method::POST, &path, &value, &key)
            .await
            .success();
    }
    let reset = json!({"topic": "t", "to": "latest"});
    api.put("/v1/groups/g/offsets", reset).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rack_that_founded_the_cluster_can_be_lost_once_a_third_has_joined() {
    keep_deadlines();
    let (mut cluster, api) = start(&["a1", "a2", "b1", "c1"]).await;
    let topic = json!({"partitions": 2, "replication_factor": 3});
    api.put("/v1/topics/t", topic).await;
    writes_records_and_offsets(&api, "before").await;
    api.finds(&["rack a would stop writes to partitions __groups"])
        .await;
    let status = cluster.told(&["cluster", "status"]);
    assert!(status.contains("rack a would stop the cluster"), "{status}");

    cluster.run(&[3]).await;
    is_spread(&api, "abc").await;
    cluster.kill(&[0, 1]);
    writes_records_and_offsets(&api, "after").await;
    for partition in 0..2 {
        let (records, _) = api.read_from("t", partition, "earliest").await;
        let values: Vec<_> = records.iter().map(|it| it["value"].clone()).collect();
        assert_eq!(values, ["before", "after"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: five nodes, and several rounds of rebalancing"]
async fn the_voters_follow_a_node_that_changes_its_rack_and_one_that_leaves() {
    let (mut cluster, api) = start(&["a1", "a2", "b1", "c1", "a3"]).await;
    let topic = json!({"partitions": 2, "replication_factor": 3});
    api.put("/v1/topics/t", topic).await;
    writes_records_and_offsets(&api, "before").await;
    cluster.run(&[3]).await;
    cluster.run(&[4]).await;
    is_spread(&api, "abc").await;

    assert!(cluster.terminate(4).await.success());
    cluster.seats[4].flags[1] = "c".into();
    cluster.run(&[4]).await;
    is_spread(&api, "aabcc").await;

    cluster.told(&["node", "drain", "c1", "--wait"]);
    assert!(cluster.terminate(3).await.success());
    cluster.told(&["node", "remove", "c1"]);
    is_spread(&api, "abc").await;
    cluster.kill(&[0, 1]);
    writes_records_and_offsets(&api, "after").await;
}
