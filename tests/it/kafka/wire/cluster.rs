//! Several nodes: each has a port, only leaders serve, and a leader without a listener is reported.

use pilgrimage_kafka_wire::ErrorCode;
use rustix::process::Signal;
use serde_json::json;

use super::Server;
use crate::support::caller::Caller;
use crate::support::cluster::{Cluster, NAMES, all_in_sync, replicated};
use crate::support::kafka::{Connection, batch, produce, produced, text};
use crate::support::tls_site::Site;
use crate::support::{Node, http, keep_deadlines, wait_for, wait_until};

#[tokio::test]
async fn every_local_node_has_a_port_and_only_the_leader_serves_a_partition() {
    let site = Site::empty();
    let nodes = site.start("--nodes 3 --kafka-listen 0").await;
    let listed = nodes.field("Kafka").unwrap();
    let addresses: Vec<_> = listed.split(',').collect();
    let request = http().put(format!("{}/v1/topics/t", nodes.url()));
    assert_eq!(request.json(&json!({})).send().await.unwrap().status(), 201);

    let metadata = wait_for("all brokers and a leader", || async {
        let metadata = Connection::open(addresses[2])
            .await
            .metadata("t", false)
            .await;
        let has_leader = metadata.topics[0].partitions.first()?.error_code == ErrorCode::NONE;
        (metadata.brokers.len() == 3 && has_leader).then_some(metadata)
    })
    .await;
    let partition = &metadata.topics[0].partitions[0];
    assert_eq!(partition.replica_nodes.len(), 3);
    for broker in &metadata.brokers {
        let address = format!("{}:{}", broker.host, broker.port);
        assert!(addresses.contains(&address.as_str()), "{address}");
        let expected = match broker.node_id == partition.leader_id {
            true => ErrorCode::NONE,
            false => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        };
        let mut kafka = Connection::open(&address).await;
        assert_eq!(
            kafka
                .produce("t", batch(None, &[text("a")]))
                .await
                .error_code,
            expected
        );
        assert_eq!(kafka.fetch("t", 0).await.error_code, expected);
    }
    let status = site.run(&format!("cluster status --url {}", nodes.url()));
    assert!(
        addresses
            .iter()
            .all(|address| status.text().contains(address)),
        "{}",
        status.text()
    );
}

#[tokio::test]
async fn a_leader_without_a_listener_is_unavailable_and_a_finding_says_so() {
    let server = Server::start().await;
    let secret = server.node.storage().join("cluster.key");
    let arguments = [
        "--id",
        "mute",
        "--join",
        server.node.peers(),
        "--cluster-secret-file",
        secret.to_str().unwrap(),
    ];
    let _mute = Node::start_in(&server.dir.path().join("mute"), &arguments).await;
    let settings = json!({"partitions": 8, "replication_factor": 1});
    server.http.put("/v1/topics/t", settings).await.success();

    wait_until("the finding", || async {
        let cluster = server.http.get("/v1/cluster").await;
        cluster.body.contains("node mute has no Kafka listener")
    })
    .await;
    let metadata = server.connect().await.metadata("t", false).await;
    let partitions = metadata.topics[0].partitions.iter();
    let mut leaders: Vec<_> = partitions
        .map(|it| (it.error_code.0, it.leader_id))
        .collect();
    leaders.sort_unstable();
    leaders.dedup();
    assert_eq!(
        (metadata.brokers.len(), leaders),
        (1, vec![(0, 1), (5, -1)])
    );
}

#[tokio::test]
async fn a_client_is_told_the_addresses_of_the_listener_that_it_came_through() {
    let dir = tempfile::tempdir().unwrap();
    let one = Node::start_in(
        &dir.path().join("one"),
        &["--kafka-listen", "0,inside=0,only=0"],
    )
    .await;
    let secret = one.storage().join("cluster.key");
    let flags =
        "--id two --kafka-listen 0,inside=0 --kafka-advertise outside.test:1,inside=inside.test:2";
    let mut arguments: Vec<_> = flags.split(' ').collect();
    arguments.extend([
        "--join",
        one.peers(),
        "--cluster-secret-file",
        secret.to_str().unwrap(),
    ]);
    let _two = Node::start_in(&dir.path().join("two"), &arguments).await;
    let http = Caller::anonymous(&one);
    http.put(
        "/v1/topics/t",
        json!({"partitions": 8, "replication_factor": 1}),
    )
    .await
    .success();
    let cluster = wait_for("the finding and all listeners", || async {
        let cluster = http.get("/v1/cluster").await;
        let parts = [
            "node two has no Kafka listener named only",
            "inside.test:2",
            "outside.test:1",
        ];
        parts
            .iter()
            .all(|part| cluster.body.contains(part))
            .then(|| cluster.json())
    })
    .await;

    let own = cluster["nodes"]
        .as_array()
        .unwrap()
        .iter()
        .find(|node| node["id"] != "two")
        .unwrap();
    for (address, other) in [
        (&own["kafka_address"], Some("outside.test:1")),
        (&own["kafka_listeners"]["inside"], Some("inside.test:2")),
        (&own["kafka_listeners"]["only"], None),
    ] {
        let address = address.as_str().unwrap();
        let metadata = Connection::open(address).await.metadata("t", false).await;
        let mut told = Vec::from_iter(
            metadata
                .brokers
                .iter()
                .map(|it| format!("{}:{}", it.host, it.port)),
        );
        told.sort();
        assert_eq!(told, Vec::from_iter([address].into_iter().chain(other)));
    }
}

#[tokio::test]
async fn the_timeout_of_a_produce_request_ends_the_wait_for_a_hung_follower() {
    keep_deadlines();
    let cluster = Cluster::start_with(&["--kafka-listen", "0"]).await;
    let http = Caller::anonymous(&cluster.nodes[0]);
    http.put("/v1/topics/t", json!(replicated()))
        .await
        .success();
    all_in_sync(&cluster.nodes[0].client(), &"t".parse().unwrap()).await;
    let partitions = http.get("/v1/topics/t/partitions").await;
    let leader = partitions.each("partitions", "leader").remove(0);
    let leader = NAMES.iter().position(|name| *name == leader).unwrap();
    let address = super::kafka_address(&http.at(&cluster.nodes[leader])).await;
    let mut kafka = Connection::open(&address).await;
    let mut request = produce("t", -1, batch(None, &[text("a")]));
    assert_eq!(
        produced(kafka.call(&request).await).error_code,
        ErrorCode::NONE
    );

    for step in [1, 2] {
        cluster.nodes[(leader + step) % 3].signal(Signal::STOP);
    }
    request.timeout_ms = 50;
    let response = produced(kafka.call(&request).await);
    assert_eq!(response.error_code, ErrorCode::REQUEST_TIMED_OUT);
    assert!(
        response
            .error_message
            .unwrap()
            .contains("request's timeout")
    );
}
