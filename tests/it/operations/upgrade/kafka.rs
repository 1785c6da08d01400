//! Until the upgrade is finalized, Kafka clients get nothing that a node of level 3 could not continue with.

use futures_util::future::join_all;
use pilgrimage_kafka_wire::ErrorCode;

use super::reserve_peers;
use crate::kafka::wire::consumer_groups::join;
use crate::kafka::wire::kafka_address;
use crate::support::api::Api;
use crate::support::caller::Caller;
use crate::support::kafka::{Connection, Message, batch, text};
use crate::support::released::extract;
use crate::support::{Node, command, own_address, wait_for, wait_until};
use pilgrimage_kafka_wire::messages::FindCoordinatorRequest;

#[tokio::test(flavor = "multi_thread")]
async fn leader_epochs_and_further_headers_wait_for_level_4() {
    let (dir, expected) = extract("store-a253101", "cluster");
    let reserved = reserve_peers(&expected).await;
    let peers = [(); 3].map(|()| own_address());
    let start = async |node: usize| {
        let (name, join) = (format!("n{}", node + 1), peers.join(","));
        let flags = format!(
            "--id {name} --peer-listen {} --join {join} --kafka-listen 0",
            peers[node]
        );
        let storage = dir.path().join("cluster").join(&name);
        Node::start_in(&storage, &Vec::from_iter(flags.split(' '))).await
    };
    let nodes = join_all((0..3).map(&start)).await;
    Api::of(&nodes[0]).wait_in_sync(3).await;
    drop(reserved);
    let address = kafka_address(&Caller::anonymous(&nodes[0])).await;

    // Whether there is an epoch, and what a record with a nameless header gets.
    let probe = async || {
        let metadata = Connection::open(&address).await.metadata("t", true).await;
        let partition = metadata.topics[0].partitions.first()?;
        let leader = metadata
            .brokers
            .iter()
            .find(|it| it.node_id == partition.leader_id)?;
        let mut kafka = Connection::open(&format!("{}:{}", leader.host, leader.port)).await;
        let record = Message {
            headers: vec![(String::new(), Some(vec![1]))],
            ..text("a")
        };
        let code = kafka.produce("t", batch(None, &[record])).await.error_code;
        (code != ErrorCode::NOT_LEADER_OR_FOLLOWER).then_some((partition.leader_epoch != -1, code))
    };
    assert_eq!(
        wait_for("a leader", &probe).await,
        (false, ErrorCode::INVALID_RECORD)
    );
    let find = FindCoordinatorRequest {
        key: "payments".into(),
        key_type: 1,
        ..Default::default()
    };
    let found = async || Connection::open(&address).await.call_in(3, &find).await;
    assert!(
        found()
            .await
            .error_message
            .unwrap()
            .contains("cluster finalize")
    );
    // An underscore topic, and the range assignor.
    let level_5 = async || {
        let mut kafka = Connection::open(&address).await;
        let mut member = join("g", "a");
        member.server_assignor = Some("range".into());
        let topic = kafka.metadata("__canary", true).await.topics.remove(0);
        let is_refused = kafka.call(&member).await.error_code == ErrorCode::UNSUPPORTED_ASSIGNOR;
        (topic.error_code, is_refused)
    };
    assert_eq!(level_5().await, (ErrorCode::INVALID_TOPIC_EXCEPTION, true));
    let mut finalize = command(dir.path());
    finalize.args(["cluster", "finalize", "--url", &nodes[0].url()]);
    assert!(finalize.status().unwrap().success());
    wait_until("level 4", || async {
        probe().await == Some((true, ErrorCode::NONE))
            && found().await.error_code == ErrorCode::NONE
            && level_5().await == (ErrorCode::NONE, false)
    })
    .await;
}
