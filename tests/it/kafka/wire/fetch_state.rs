//! What a connection keeps between fetches: its session, and records that were read ahead.

use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::*;
use serde_json::json;

use super::Server;
use super::alter::delete_records;
use crate::support::kafka::{
    Connection, batch, fetch, fetched, messages, produce, produced, text, values,
};

async fn create(server: &Server, partitions: u32) {
    server
        .http
        .put("/v1/topics/t", json!({ "partitions": partitions}))
        .await
        .success();
}

async fn write(server: &Server, partition: i32, values: &[String]) {
    let mut kafka = server.connect().await;
    for chunk in values.chunks(7) {
        let messages: Vec<_> = chunk.iter().map(|value| text(value)).collect();
        let mut request = produce("t", -1, batch(None, &messages));
        request.topic_data[0].partition_data[0].index = partition;
        assert_eq!(
            produced(kafka.call(&request).await).error_code,
            ErrorCode::NONE
        );
    }
}

/// 1 MB of records, which take ten fetches.
fn backlog(label: &str) -> Vec<String> {
    (0..100)
        .map(|index| format!("{label} {index:<10000}"))
        .collect()
}

/// A fetch of these partitions and offsets.
fn at(positions: &[(i32, i64)]) -> FetchRequest {
    let mut request = fetch("t", 0, 0);
    request.topics[0].partitions = positions
        .iter()
        .map(|&(partition, fetch_offset)| FetchRequestPartition {
            partition,
            fetch_offset,
            partition_max_bytes: 105_000,
            ..Default::default()
        })
        .collect();
    request
}

struct Session {
    kafka: Connection,
    id: i32,
    epoch: i32,
}

impl Session {
    async fn new(server: &Server) -> Self {
        Self {
            kafka: server.connect().await,
            id: 0,
            epoch: 0,
        }
    }

    async fn call(&mut self, request: FetchRequest) -> FetchResponse {
        self.kafka
            .call(&FetchRequest {
                session_id: self.id,
                session_epoch: self.epoch,
                ..request
            })
            .await
    }

    async fn fetch(&mut self, request: FetchRequest) -> Vec<FetchResponsePartition> {
        let response = self.call(request).await;
        assert_eq!(response.error_code, ErrorCode::NONE);
        assert_ne!(response.session_id, 0);
        (self.id, self.epoch) = (response.session_id, self.epoch + 1);
        response
            .responses
            .into_iter()
            .flat_map(|it| it.partitions)
            .collect()
    }

    /// The partitions that the response names.
    async fn named(&mut self, request: FetchRequest) -> Vec<i32> {
        self.fetch(request)
            .await
            .iter()
            .map(|it| it.partition_index)
            .collect()
    }
}

#[tokio::test]
async fn a_session_names_only_partitions_with_news() {
    let server = Server::start().await;
    create(&server, 3).await;
    let mut session = Session::new(&server).await;
    assert_eq!(session.named(at(&[(0, 0), (1, 0)])).await, [0, 1]);
    assert_eq!(session.named(at(&[])).await, [0; 0]);
    write(&server, 1, &["a".into()]).await;
    // Only the client moves its position.
    for _ in 0..2 {
        assert_eq!(values(&session.fetch(at(&[])).await[0]), ["a"]);
    }
    assert_eq!(session.named(at(&[(1, 1), (2, 0)])).await, [2]);
    delete_records(&mut server.connect().await, 1, 1).await;
    assert_eq!(session.fetch(at(&[])).await[0].log_start_offset, 1);

    // An error is repeated until its partition is forgotten.
    assert_eq!(session.named(at(&[(9, 0)])).await, [9]);
    assert_eq!(session.named(at(&[])).await, [9]);
    write(&server, 0, &["b".into()]).await;
    let mut request = at(&[]);
    request
        .forgotten_topics_data
        .push(FetchRequestForgottenTopic {
            topic: "t".into(),
            partitions: vec![0, 9],
            ..Default::default()
        });
    assert_eq!(session.named(request).await, [0; 0]);

    session.epoch -= 1;
    assert_eq!(
        session.call(at(&[])).await.error_code,
        ErrorCode::INVALID_FETCH_SESSION_EPOCH
    );
    (session.kafka, session.epoch) = (server.connect().await, session.epoch + 1);
    assert_eq!(
        session.call(at(&[])).await.error_code,
        ErrorCode::FETCH_SESSION_ID_NOT_FOUND
    );
}

#[tokio::test]
async fn a_client_with_too_many_partitions_fetches_without_a_session() {
    let server = Server::start().await;
    create(&server, 1).await;
    let mut session = Session::new(&server).await;
    let all: Vec<_> = (0..1025).map(|partition| (partition, 0)).collect();
    session.fetch(at(&all[1..])).await;
    assert_eq!(
        session.call(at(&all[..1])).await.error_code,
        ErrorCode::FETCH_SESSION_ID_NOT_FOUND
    );
    session.epoch = 0;
    let full = session.call(at(&all)).await;
    assert_eq!(
        (full.session_id, full.responses[0].partitions.len()),
        (0, 1025)
    );
}

#[tokio::test]
async fn backlogs_are_read_whole_and_in_turns() {
    for arguments in [&[][..], &["--memory-limit", "192MiB"]] {
        read_backlogs(Server::start_in(tempfile::tempdir().unwrap(), arguments).await).await;
    }
}

async fn read_backlogs(server: Server) {
    create(&server, 5).await;
    let written = ["a", "b", "c", "d", "e"].map(backlog);
    for (values, partition) in written.iter().zip(0..) {
        write(&server, partition, values).await;
    }
    let (mut session, mut read) = (Session::new(&server).await, vec![Vec::new(); 5]);
    let mut moved: Vec<_> = (0..5).map(|partition| (partition, 0)).collect();
    for round in 0.. {
        let parts = session
            .fetch(FetchRequest {
                max_bytes: 150_000,
                ..at(&std::mem::take(&mut moved))
            })
            .await;
        if parts.is_empty() {
            break;
        }
        assert!(
            parts
                .iter()
                .map(|it| it.records.as_ref().unwrap().len())
                .sum::<usize>()
                <= 150_000
        );
        for part in parts {
            let read = &mut read[part.partition_index as usize];
            read.extend(values(&part));
            moved.push((part.partition_index, read.len() as i64));
        }
        assert!(
            round < 4 || read.iter().all(|it| !it.is_empty()),
            "a partition starves"
        );
    }
    assert!(read == written);
}

#[tokio::test]
async fn a_backlog_starves_no_partition_of_a_client_without_a_session() {
    let server = Server::start().await;
    create(&server, 4).await;
    for partition in 0..2 {
        write(&server, partition, &backlog("a")).await;
    }
    // The first of these exceeds the limit for a partition, so it is sent only at the start of a response.
    write(&server, 2, &["large".repeat(30_000)]).await;
    write(&server, 3, &backlog("b")[..1]).await;
    for max_bytes in [1, 110_000, 1 << 20] {
        let (mut kafka, mut positions) = (server.connect().await, [(0, 0), (1, 0), (2, 0), (3, 0)]);
        for _ in 0..4 {
            let response = kafka
                .call(&FetchRequest {
                    max_bytes,
                    ..at(&positions)
                })
                .await;
            for (part, (_, next)) in response.responses[0].partitions.iter().zip(&mut positions) {
                *next += values(part).len() as i64;
            }
        }
        assert!(
            positions.iter().all(|(_, next)| *next != 0),
            "{max_bytes}: {positions:?}"
        );
    }
}

#[tokio::test]
async fn what_was_read_ahead_is_not_returned_after_a_change() {
    let server = Server::start().await;
    create(&server, 1).await;
    write(&server, 0, &backlog("old")).await;
    // A new connection each time, because a miss pauses reading ahead.
    let begin = async || {
        let mut kafka = server.connect().await;
        let next = values(&fetched(kafka.call(&at(&[(0, 0)])).await)).len();
        assert!((7..=10).contains(&next));
        (kafka, next as i64)
    };

    let (mut kafka, _) = begin().await;
    assert_eq!(
        messages(&fetched(kafka.call(&at(&[(0, 50)])).await))[0].0,
        50
    );

    let (mut kafka, next) = begin().await;
    let smaller = FetchRequest {
        max_bytes: 1,
        ..at(&[(0, next)])
    };
    assert_eq!(values(&fetched(kafka.call(&smaller).await)).len(), 1);

    let (mut kafka, next) = begin().await;
    server.http.delete("/v1/topics/t").await.success();
    create(&server, 1).await;
    write(&server, 0, &backlog("new")[..14]).await;
    assert!(values(&fetched(kafka.call(&at(&[(0, next)])).await))[0].starts_with("new"));

    let (mut kafka, next) = begin().await;
    delete_records(&mut server.connect().await, 0, next + 1).await;
    assert_eq!(
        fetched(kafka.call(&at(&[(0, next)])).await).error_code,
        ErrorCode::OFFSET_OUT_OF_RANGE
    );
}
