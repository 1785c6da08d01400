//! No start or reset skips a record that an open transaction hides.

use pilgrimage_kafka_wire::messages::ListOffsetsRequestPartition as Lookup;
use serde_json::json;

use super::Server;
use crate::sqs::AccessKey;
use crate::support::kafka_transactional::Transactional;
use crate::support::receiver::{Receiver, status};
use crate::support::shell;

/// Appends one batch to `t`, with a record for each time.
async fn append_at(server: &Server, times: &[i64]) {
    let records = Vec::from_iter(
        times
            .iter()
            .map(|time| json!({"value": "behind", "timestamp": time})),
    );
    let appended = server
        .http
        .post("/v1/topics/t/records", json!({"records": records}));
    appended.await.success();
}

/// Fills `t` with `before`, then `open` in a transaction, then `behind`. Also returns the time of `behind`, which is the latest.
async fn open_transaction(server: &Server) -> (Transactional, i64) {
    server.http.publish("t", "before").await.success();
    let mut producer = Transactional::start(&server.http, "a").await;
    producer.write("t", "k", "open").await;
    let time = producer.kafka.offset("t", 0).await.timestamp + 600_000;
    append_at(server, &[time]).await;
    (producer, time)
}

#[tokio::test]
async fn list_offsets_counts_hidden_records_at_both_isolation_levels() {
    let dir = tempfile::tempdir().unwrap();
    shell::run(dir.path(), &["keys", "generate", "master.key"]).ok();
    let key = dir.path().join("master.key");
    let flags = ["--master-key-file", key.to_str().unwrap()];
    let mut server = Server::start_in(dir, &flags).await;
    let (_, time) = open_transaction(&server).await;
    append_at(&server, &[time - 5, time + 9, time + 3]).await;
    server.node.kill();
    let server = Server::start_in(server.dir, &flags).await;
    let mut kafka = server.connect().await;
    for (lookup, expected) in [
        (0, [0, 0]),
        (time, [2, 1]),
        (time + 1, [4, 1]),
        (time + 10, [-1, -1]),
        (Lookup::EARLIEST, [0, 0]),
        (Lookup::EARLIEST_LOCAL, [0, 0]),
        (Lookup::LATEST, [6, 1]),
        (Lookup::MAX_TIMESTAMP, [4, 0]),
    ] {
        for (level, offset) in (0..).zip(expected) {
            let found = kafka.offset_at_level("t", lookup, level).await;
            assert_eq!(
                (found.error_code.0, found.offset),
                (0, offset),
                "{lookup} at level {level}"
            );
        }
    }
}

#[tokio::test]
async fn every_http_start_and_reset_stops_before_an_open_transaction() {
    let server = Server::start().await;
    let (http, receiver) = (&server.http, Receiver::start(|_| status(204)));
    let (mut producer, time) = open_transaction(&server).await;
    let (mut streams, starts) = (
        Vec::new(),
        ["latest".to_owned(), format!("timestamp:{time}")],
    );
    let poll = async |group: usize, start: &str| {
        let poll = json!({"topics": ["t"], "instance": "only", "start": start});
        http.post(&format!("/v1/groups/g{group}/poll"), poll)
            .await
            .success()
            .values()
    };
    for (n, start) in starts.iter().enumerate() {
        let read = format!("/v1/topics/t/partitions/0/records?from={start}");
        assert!(http.get(&read).await.field("next").starts_with("1@"));
        streams.push(http.events(&read).await);
        assert_eq!(poll(n, start).await, [""; 0]);
        let mut settings = json!({"topics": ["t"], "start": start});
        http.put(&format!("/v1/queues/q{n}"), settings.clone())
            .await
            .success();
        settings["url"] = format!("{}/{n}", receiver.url).into();
        http.put(&format!("/v1/subscriptions/s{n}"), settings)
            .await
            .success();
    }
    for path in ["/v1/groups/g0/offsets", "/v1/queues/q0/offsets"] {
        for (to, shift, offset) in [
            ("latest", -1, 0),
            ("latest", 0, 1),
            (&starts[1], 0, 1),
            ("earliest", 9, 1),
            ("3", 0, 1),
        ] {
            let reset = json!({"to": to, "shift": shift, "dry_run": true});
            let reset = http.put(path, reset).await.success().json();
            assert_eq!(
                reset["offsets"][0]["after"], offset,
                "{to} {shift}: {reset}"
            );
        }
    }

    assert_eq!(producer.end(true).await, 0);
    for (n, stream) in streams.iter_mut().enumerate() {
        stream.receive("behind").await;
        assert!(stream.received.contains("open"));
        assert_eq!(poll(n, &starts[n]).await, ["open", "behind"]);
        let acquired = http
            .post(
                &format!("/v1/queues/q{n}/acquire"),
                json!({"max": 9, "wait": "20s"}),
            )
            .await;
        assert_eq!(acquired.each("messages", "value"), ["open", "behind"]);
        let pushed = receiver.wait(&format!("/{n}"), 2).await;
        for value in ["open", "behind"] {
            assert!(pushed.iter().any(|it| it.text().contains(value)));
        }
    }
}

#[tokio::test]
async fn neither_an_sqs_purge_nor_consume_passes_an_open_transaction() {
    let server = Server::start_in(tempfile::tempdir().unwrap(), &["--id", "one"]).await;
    let (http, key) = (&server.http, AccessKey::default());
    key.call(http, "CreateQueue", json!({"QueueName": "t"}))
        .await
        .success();
    let (mut producer, _) = open_transaction(&server).await;
    key.call(http, "PurgeQueue", json!({"QueueUrl": "t"}))
        .await
        .success();
    let consume = async || {
        http.post("/consume", json!({"id": "one", "topic": "t"}))
            .await
            .body
    };
    assert!(consume().await.contains("before"));
    assert!(!consume().await.contains("behind"));

    assert_eq!(producer.end(true).await, 0);
    let receive = json!({"QueueUrl": "t", "MaxNumberOfMessages": 9, "WaitTimeSeconds": 20});
    let received = key.call(http, "ReceiveMessage", receive).await;
    assert_eq!(received.each("Messages", "Body"), ["open", "behind"]);
    for value in ["open", "behind"] {
        assert!(consume().await.contains(value));
    }
}
