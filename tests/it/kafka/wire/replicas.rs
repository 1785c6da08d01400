//! Kafka's calls for replicas, leaders and the quorum, on three nodes.

use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::*;
use rustix::process::Signal;

use super::admin::create;
use super::alter::grow;
use super::configs::overrides;
use super::consumer_groups::as_user;
use super::kafka_address;
use crate::security::auth::audit::records_through;
use crate::support::caller::Caller;
use crate::support::cluster::Cluster;
use crate::support::kafka::{Connection, batch, text};
use crate::support::keep_deadlines;
use crate::support::server::{ADMIN_PASSWORD, Server};
use crate::support::wait_until;

/// The nodes in the order of their broker ids 1, 2 and 3, and the address of the first.
async fn start() -> (Cluster, Caller, String) {
    let cluster = Cluster::start_with(&["--kafka-listen", "0"]).await;
    let http = Caller::anonymous(&cluster.nodes[0]);
    let address = kafka_address(&http).await;
    wait_until("three brokers", || async {
        let metadata = Connection::open(&address).await.metadata("t", false).await;
        metadata.brokers.len() == 3
    })
    .await;
    (cluster, http, address)
}

fn assigned(lists: &[&[i32]], configs: &[(&str, &str)]) -> CreateTopicsRequest {
    let mut request = create("t", -1, configs);
    let each = (0..)
        .zip(lists)
        .map(|(partition_index, ids)| CreateTopicsRequestAssignment {
            partition_index,
            broker_ids: ids.to_vec(),
        });
    request.topics[0].assignments = each.collect();
    request
}

/// For the first partitions of `t`. An empty list cancels.
fn moves(lists: &[&[i32]]) -> AlterPartitionReassignmentsRequest {
    let each = (0..).zip(lists).map(|(partition_index, ids)| {
        AlterPartitionReassignmentsRequestPartition {
            partition_index,
            replicas: (!ids.is_empty()).then(|| ids.to_vec()),
        }
    });
    AlterPartitionReassignmentsRequest {
        topics: vec![AlterPartitionReassignmentsRequestTopic {
            name: "t".into(),
            partitions: each.collect(),
        }],
        ..Default::default()
    }
}

fn codes(topics: &[TopicOutcomes]) -> Vec<i16> {
    topics[0]
        .partitions
        .iter()
        .map(|it| it.error_code.0)
        .collect()
}

async fn settles_on(address: &str, lists: &[&[i32]]) {
    wait_until(&format!("the replicas {lists:?}"), || async {
        let mut kafka = Connection::open(address).await;
        let moving = kafka
            .call(&ListPartitionReassignmentsRequest::default())
            .await;
        let partitions = kafka.metadata("t", false).await.topics.remove(0).partitions;
        moving.topics.is_empty()
            && partitions
                .iter()
                .map(|it| &it.isr_nodes[..])
                .eq(lists.iter().copied())
    })
    .await;
}

#[tokio::test]
async fn a_reassignment_changes_the_replication_factor_and_keeps_records_and_configs() {
    let (_cluster, http, address) = start().await;
    let mut kafka = Connection::open(&address).await;
    let created = kafka
        .call(&assigned(&[&[3], &[3]], &[("min.insync.replicas", "2")]))
        .await;
    assert_eq!(created.topics[0].error_message, None);
    http.publish("t", "kept").await.success();

    let fixed = AlterPartitionReassignmentsRequest {
        allow_replication_factor_change: false,
        ..moves(&[&[1, 2], &[1, 2]])
    };
    for (request, expected) in [
        (moves(&[&[1, 2]]), &[38][..]),
        (moves(&[&[1, 2], &[1, 2, 3]]), &[38, 38]),
        (moves(&[&[1, 2], &[1, 9]]), &[38, 39]),
        (fixed, &[38, 38]),
        (moves(&[&[9], &[1, 1], &[1]]), &[39, 39, 3]),
        (moves(&[&[]]), &[85]),
    ] {
        assert_eq!(
            codes(&kafka.call(&request).await.responses),
            expected,
            "{request:?}"
        );
    }
    settles_on(&address, &[&[3], &[3]]).await;

    for (lists, factor, minimum) in [
        ([&[3, 1, 2][..], &[2, 3, 1]], 3, 2),
        ([&[1, 2], &[2, 1]], 2, 2),
        ([&[3], &[1]], 1, 1),
    ] {
        assert_eq!(codes(&kafka.call(&moves(&lists)).await.responses), [0, 0]);
        settles_on(&address, &lists).await;
        let topic = http.get("/v1/topics/t").await.json();
        let counts = ["replication_factor", "min_insync_replicas"].map(|it| topic[it].as_u64());
        assert_eq!(counts, [Some(factor), Some(minimum)]);
        assert_eq!(overrides(&mut kafka, "t").await, "min.insync.replicas=2");
    }
    assert_eq!(http.read("t").await.values(), ["kept"]);
}

#[tokio::test]
async fn cancelling_a_move_also_takes_back_the_replication_factor() {
    keep_deadlines();
    let (cluster, http, address) = start().await;
    let mut kafka = Connection::open(&address).await;
    kafka.call(&assigned(&[&[2]], &[])).await;
    // Without its leader, the new replica cannot catch up.
    cluster.nodes[1].signal(Signal::STOP);
    for list in [&[2, 3][..], &[]] {
        wait_until("the change", || async {
            let response = Connection::open(&address).await.call(&moves(&[list])).await;
            codes(&response.responses) == [0]
        })
        .await;
    }
    cluster.nodes[1].signal(Signal::CONT);
    settles_on(&address, &[&[2]]).await;
    assert_eq!(
        http.get("/v1/topics/t").await.json()["replication_factor"],
        1
    );
}

#[tokio::test]
async fn a_half_finished_change_of_the_factor_is_cancelled_for_the_rest() {
    keep_deadlines();
    let (cluster, http, address) = start().await;
    let mut kafka = Connection::open(&address).await;
    kafka.call(&assigned(&[&[1], &[1]], &[])).await;
    cluster.nodes[2].signal(Signal::STOP);
    let grow = moves(&[&[1, 2], &[1, 3]]);
    assert_eq!(codes(&kafka.call(&grow).await.responses), [0, 0]);
    wait_until("the first partition to finish", || async {
        let list = ListPartitionReassignmentsRequest::default();
        let moving = Connection::open(&address).await.call(&list).await;
        moving.topics.iter().all(|it| it.partitions.len() == 1)
    })
    .await;

    let cancelled = kafka.call(&moves(&[&[], &[]])).await;
    assert_eq!(codes(&cancelled.responses), [85, 0]);
    cluster.nodes[2].signal(Signal::CONT);
    settles_on(&address, &[&[1, 2], &[1]]).await;
    http.publish("t", "accepted").await.success();

    let back = kafka.call(&moves(&[&[1], &[1]])).await;
    assert_eq!(codes(&back.responses), [0, 0]);
    settles_on(&address, &[&[1], &[1]]).await;
}

#[tokio::test]
async fn new_partitions_follow_their_assignment_and_the_first_replica_is_elected() {
    let (cluster, http, address) = start().await;
    let mut kafka = Connection::open(&address).await;
    assert_eq!(
        kafka.call(&assigned(&[&[1], &[1, 2]], &[])).await.topics[0]
            .error_code
            .0,
        39
    );
    kafka.call(&assigned(&[&[1, 3], &[1, 3]], &[])).await;
    let mut more = grow(3);
    more.topics[0].assignments = Some(vec![CreatePartitionsRequestAssignment {
        broker_ids: vec![3, 2],
    }]);
    assert_eq!(kafka.call(&more).await.results[0].error_message, None);
    settles_on(&address, &[&[1, 3], &[1, 3], &[3, 2]]).await;

    let producer = Some(kafka.new_producer().await);
    let written = kafka.produce("t", batch(producer, &[text("a")])).await;
    assert_eq!(written.error_code, ErrorCode::NONE);
    let describe = DescribeProducersRequest {
        topics: vec![TransactionTopic {
            name: "t".into(),
            partitions: vec![0],
        }],
    };
    for (node, expected) in cluster.nodes.iter().zip([(0, 1), (6, 0), (0, 1)]) {
        let mut kafka = Connection::open(&kafka_address(&http.at(node)).await).await;
        let found = &kafka.call(&describe).await.topics[0].partitions[0];
        assert_eq!((found.error_code.0, found.active_producers.len()), expected);
    }

    kafka.call(&moves(&[&[3, 1]])).await;
    let elected = codes(
        &kafka
            .call(&election(vec![0, 1, 7]))
            .await
            .replica_election_results,
    );
    // The controller may have been faster.
    assert!(matches!(elected[..], [0 | 84, 84, 3]), "{elected:?}");
    assert_eq!(
        kafka.metadata("t", false).await.topics[0].partitions[0].leader_id,
        3
    );

    let quorum = kafka
        .call(&quorum())
        .await
        .topics
        .remove(0)
        .partitions
        .remove(0);
    let mut voters = Vec::from_iter(quorum.current_voters.iter().map(|it| it.replica_id));
    voters.sort_unstable();
    assert_eq!(voters, [1, 2, 3]);
    assert!(
        voters.contains(&quorum.leader_id) && 0 < quorum.high_watermark,
        "{quorum:?}"
    );
}

fn election(partitions: Vec<i32>) -> ElectLeadersRequest {
    let topic = "t".into();
    ElectLeadersRequest {
        topic_partitions: Some(vec![ElectLeadersRequestTopic { topic, partitions }]),
        ..Default::default()
    }
}

fn quorum() -> DescribeQuorumRequest {
    let topic = DescribeQuorumRequestTopic {
        topic_name: "__cluster_metadata".into(),
        partitions: vec![DescribeQuorumRequestPartition::default()],
    };
    DescribeQuorumRequest {
        topics: vec![topic],
    }
}

#[tokio::test]
async fn only_an_admin_moves_replicas_and_leaders() {
    let server = Server::start_with(&["--kafka-listen", "0"]).await;
    let (http, address) = (&server.admin, kafka_address(&server.admin).await);
    http.topic("t", &[]).await;
    let mut operator = as_user(
        &address,
        "ada",
        http.user("ada", &["operator"]).await.token(),
    )
    .await;
    let mut guest = as_user(&address, "bob", http.user("bob", &[]).await.token()).await;
    let denied = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
    assert_eq!(operator.call(&moves(&[&[1]])).await.error_code, denied);
    assert_eq!(operator.call(&election(vec![0])).await.error_code, denied);
    assert_eq!(operator.call(&quorum()).await.error_code, ErrorCode::NONE);
    assert_eq!(guest.call(&quorum()).await.error_code, denied);

    let mut admin = as_user(&address, "admin", ADMIN_PASSWORD).await;
    assert_eq!(codes(&admin.call(&moves(&[&[1]])).await.responses), [0]);
    records_through(http, "Kafka AlterPartitionReassignments t/0").await;

    let mut described = admin.call(&DescribeLogDirsRequest::default()).await;
    let own = described.results.remove(0).log_dir;
    assert_eq!(move_to_directory(&mut admin, &own).await, [0, 3]);
    assert_eq!(move_to_directory(&mut admin, "/absent").await, [57, 57]);
    assert_eq!(move_to_directory(&mut operator, &own).await, [31, 31]);
}

/// The codes for the first partition of `t`, and for one that does not exist.
async fn move_to_directory(kafka: &mut Connection, path: &str) -> Vec<i16> {
    let topics = vec![AlterReplicaLogDirsRequestTopic {
        name: "t".into(),
        partitions: vec![0, 99],
    }];
    let dirs = vec![AlterReplicaLogDirsRequestDir {
        path: path.into(),
        topics,
    }];
    let response = kafka.call(&AlterReplicaLogDirsRequest { dirs }).await;
    let partitions = response.results[0].partitions.iter();
    partitions.map(|it| it.error_code.0).collect()
}
