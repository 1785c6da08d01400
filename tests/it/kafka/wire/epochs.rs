//! Leader epochs: consumers notice lost records, and only those.

use std::process::Command;

use pilgrimage_kafka_wire::messages::*;

use super::Server;
use crate::support::kafka::{Connection, fetch, fetched};
use crate::support::{snapshot, wait_for};

async fn current(kafka: &mut Connection) -> i32 {
    kafka.metadata("t", false).await.topics[0].partitions[0].leader_epoch
}

async fn valid_until(kafka: &mut Connection, leader_epoch: i32) -> i64 {
    let partitions = vec![OffsetForLeaderEpochRequestPartition {
        leader_epoch,
        ..Default::default()
    }];
    let request = OffsetForLeaderEpochRequest {
        topics: vec![OffsetForLeaderEpochRequestTopic {
            topic: "t".into(),
            partitions,
        }],
        ..Default::default()
    };
    kafka.call(&request).await.topics[0].partitions[0].end_offset
}

/// The leader epoch of each fetched batch.
async fn of_batches(kafka: &mut Connection) -> Vec<i32> {
    let bytes = bytes::Bytes::from(kafka.fetch("t", 0).await.records.unwrap());
    let number = |at: usize| i32::from_be_bytes(bytes[at..at + 4].try_into().unwrap());
    let (mut at, mut epochs) = (0, Vec::new());
    while at < bytes.len() {
        epochs.push(number(at + 12));
        at += 12 + number(at + 8) as usize;
    }
    epochs
}

#[tokio::test]
async fn a_position_survives_a_restart_but_neither_a_restore_nor_a_new_topic() {
    let mut server = Server::start().await;
    server.http.topic("t", &["a", "b"]).await;
    let first = current(&mut server.connect().await).await;
    assert!(server.node.terminate().success());
    let backup = tempfile::tempdir().unwrap();
    let mut copy = Command::new("cp");
    copy.arg("-r").arg(server.node.storage()).arg(backup.path());
    assert!(copy.status().unwrap().success());

    let server = Server::start_in(server.dir, &[]).await;
    server.http.publish("t", "lost").await.success();
    let mut kafka = server.connect().await;
    let second = current(&mut kafka).await;
    assert_eq!(valid_until(&mut kafka, first).await, 2);
    assert_eq!(valid_until(&mut kafka, second).await, 3);
    assert_eq!(valid_until(&mut kafka, second + 1).await, -1);
    drop(server);

    let server = Server::start_in(backup, &[]).await;
    for value in ["c", "d"] {
        server.http.publish("t", value).await.success();
    }
    let mut kafka = server.connect().await;
    let third = current(&mut kafka).await;
    assert_eq!(of_batches(&mut kafka).await, [first, third]);
    assert_eq!(kafka.offset("t", -1).await.leader_epoch, third);
    assert_eq!(kafka.offset("t", -2).await.leader_epoch, first);
    for (known, code) in [(second, 74), (third, 0), (third + 1, 75), (-1, 0)] {
        let mut request = fetch("t", 3, 0);
        request.topics[0].partitions[0].current_leader_epoch = known;
        assert_eq!(fetched(kafka.call(&request).await).error_code.0, code);
    }
    assert_eq!(valid_until(&mut kafka, second).await, 2);
    assert_eq!(valid_until(&mut kafka, third).await, 4);

    server.http.delete("/v1/topics/t").await.success();
    server.http.topic("t", &["new"]).await;
    assert_eq!(valid_until(&mut kafka, third).await, 0);
}

#[tokio::test]
async fn the_epoch_of_a_run_that_a_snapshot_lacks_ends_with_the_snapshot() {
    let mut server = Server::start().await;
    server.http.topic("t", &["a", "b"]).await;
    assert!(server.node.terminate().success());
    let storage = server.node.storage().to_owned();
    snapshot::take(&storage);
    let mut server = Server::start_in(server.dir, &[]).await;
    server.http.publish("t", "lost").await.success();
    let lost = current(&mut server.connect().await).await;
    server.node.kill();
    snapshot::put_back(&storage).await;

    let server = Server::start_in(server.dir, &[]).await;
    for value in ["c", "d"] {
        server.http.publish("t", value).await.success();
    }
    let mut kafka = server.connect().await;
    let epoch = current(&mut kafka).await;
    assert!(lost < epoch, "{lost} {epoch}");
    assert_eq!(valid_until(&mut kafka, lost).await, 2);
    // What follows a trim has a later epoch than the partition's first.
    let trim = "/v1/topics/t/partitions/0/records?before=3";
    server.http.delete(trim).await.success();
    assert_eq!(kafka.offset("t", -2).await.leader_epoch, epoch);
}

#[tokio::test]
async fn committed_epochs_and_negative_offsets_survive_a_restart() {
    let commits = [("a", 1, 7), ("b", -2, -1), ("c", -1, -1)];
    let mut server = Server::start().await;
    server.http.topic("t", &[]).await;
    for (group, offset, epoch) in commits {
        server.commit(group, 5, 3).await;
        server.commit(group, offset, epoch).await;
    }
    // The later commits of `a` and `b` have not stored their whole groups again.
    let log = server
        .http
        .get("/v1/topics/__groups/records")
        .await
        .success();
    assert_eq!(
        log.body.matches("commit_details").count(),
        2,
        "{}",
        log.body
    );
    server.node.kill();
    let server = Server::start_in(server.dir, &[]).await;
    for (group, offset, epoch) in commits {
        let request = OffsetFetchRequest {
            group_id: group.into(),
            topics: Some(vec![OffsetFetchRequestTopic {
                name: "t".into(),
                partition_indexes: vec![0],
            }]),
            ..Default::default()
        };
        let found = wait_for("the coordinator", || async {
            let mut response = server.connect().await.call_in(6, &request).await;
            response.topics.pop()?.partitions.pop()
        })
        .await;
        assert_eq!(
            (found.committed_offset, found.committed_leader_epoch),
            (offset, epoch)
        );
    }
}
