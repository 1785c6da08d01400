//! Order, idempotence and refusals of produce requests.

use std::path::Path;
use std::sync::Arc;

use bytes::BytesMut;
use pilgrimage::record::{self, BatchBuilder, Codec, Record};
use pilgrimage::types::{Compression, LeaderEpoch, Partition, Timestamp, TopicId};
use pilgrimage_kafka_wire::{ErrorCode, Producer};
use pilgrimage_storage::{FileCache, LogOptions, PartitionLog, StdDisk};
use serde_json::json;

use super::Server;
use crate::support::kafka::{Message, batch, produce, produced, text, values};
use crate::support::wait_until;

#[tokio::test]
async fn pipelined_requests_keep_their_order_and_share_flushes() {
    const REQUESTS: usize = 600;
    let server = Server::start().await;
    server.http.topic("t", &[]).await;
    let flushes = async || {
        server.http.get("/v1/node").await.json()["fsyncs"]
            .as_u64()
            .unwrap()
    };
    let before = flushes().await;

    let mut kafka = server.connect().await;
    // The long ones are converted on another thread, which the short ones must not overtake.
    let value = |n: usize| n.to_string() + &" ".repeat(if n % 100 == 7 { 100_000 } else { 0 });
    let sent: Vec<_> = (0..REQUESTS).map(value).collect();
    let mut bytes = Vec::new();
    for (value, acks) in sent.iter().zip([-1, 1].into_iter().cycle()) {
        bytes.extend(kafka.encode(9, &produce("t", acks, batch(None, &[text(value)]))));
    }
    kafka.write(&bytes).await;
    for offset in 0..REQUESTS as i64 {
        let response = produced(kafka.receive().await);
        assert_eq!(
            (response.error_code, response.base_offset),
            (ErrorCode::NONE, offset)
        );
    }
    assert_eq!(values(&kafka.fetch("t", 0).await), sent);
    assert!(flushes().await - before < REQUESTS as u64 / 4);

    for (series, expected) in [
        (
            "pilgrimage_kafka_requests_total{api=\"Produce\"}",
            REQUESTS as u64,
        ),
        ("pilgrimage_messages_total", REQUESTS as u64),
        ("pilgrimage_messages_received_total", REQUESTS as u64),
        ("pilgrimage_kafka_connections", 1),
    ] {
        assert_eq!(server.metric(series).await, expected, "{series}");
    }
}

#[tokio::test]
async fn without_acks_there_is_no_response_and_an_error_closes_the_connection() {
    let server = Server::start().await;
    server.http.topic("t", &[]).await;
    let mut kafka = server.connect().await;
    for topic in ["t", "missing"] {
        kafka
            .send(&produce(topic, 0, batch(None, &[text("a")])))
            .await;
    }
    assert_eq!(kafka.frame().await, None);
    server
        .logs("acks=0 failed: there is no topic missing")
        .await;
    wait_until("the record to be stored", || async {
        server.http.read("t").await.values() == ["a"]
    })
    .await;
}

#[tokio::test]
async fn a_retry_gets_its_first_offset_and_a_break_in_the_sequence_is_refused() {
    let server = Server::start().await;
    server.http.topic("t", &["first"]).await;
    let mut kafka = server.connect().await;
    let Producer { id, .. } = kafka.new_producer().await;
    for (id, epoch, base_sequence, value, code, offset) in [
        (id, 0, 0, "a", 0, 1),
        (id, 0, 1, "b", 0, 2),
        (id, 0, 0, "a", 0, 1),
        (id, 0, 0, "other", 45, -1),
        (id, 0, 5, "early", 45, -1),
        (id, 1, 0, "c", 0, 3),
        (id, 0, 2, "fenced", 47, -1),
        // A forgotten producer continues with the retry of its earliest batch, and no earlier one counts as stored.
        (id + 1000, 0, 3, "d", 7, -1),
        (id + 1000, 0, 4, "e", 7, -1),
        (id + 1000, 0, 4, "e", 7, -1),
        (id + 1000, 0, 3, "d", 0, 4),
        (id + 1000, 0, 4, "e", 0, 5),
        (id + 1000, 0, 2, "earlier", 45, -1),
        // A new producer's second batch does not overtake its first.
        (id + 2000, 0, 1, "g", 7, -1),
        (id + 2000, 0, 0, "f", 0, 6),
        (id + 2000, 0, 1, "g", 0, 7),
    ] {
        let producer = Producer {
            id,
            epoch,
            base_sequence,
        };
        let response = kafka
            .produce("t", batch(Some(producer), &[text(value)]))
            .await;
        assert_eq!(
            (
                response.error_code.0,
                response.base_offset,
                response.log_start_offset
            ),
            (code, offset, 0),
            "{value}"
        );
    }
    assert_eq!(
        server.http.read("t").await.values(),
        ["first", "a", "b", "c", "d", "e", "f", "g"]
    );
}

/// Appends a batch to the log of a stopped node, since no producer reaches its sequence number in a test's time.
fn plant(storage: &Path, topic: &str, producer: record::Producer) {
    let options = LogOptions {
        segment_bytes: 1 << 20,
        segment_ms: u64::MAX >> 1,
        retention_ms: None,
        retention_bytes: None,
        compression: Compression::Producer,
        use_append_time: false,
        replicated: false,
    };
    let (dir, id) = (
        storage.join("topics").join(topic).join("0"),
        TopicId(topic.parse().unwrap()),
    );
    let files = Arc::new(FileCache::new(8));
    let opened = PartitionLog::open(Arc::new(StdDisk), files, &dir, id, Partition(0), options);
    let (mut log, _) = opened.unwrap();
    let now = Timestamp(jiff::Timestamp::now().as_millisecond());
    let mut builder = BatchBuilder::default();
    builder.push(&Record::text("planted"), now);
    let batch = builder.build(Codec::None, producer).unwrap();
    let bytes = BytesMut::from(batch.bytes().as_ref());
    log.append(vec![bytes], first_epoch(&log), now).unwrap();
    log.sync().unwrap();
}

fn first_epoch(log: &PartitionLog) -> LeaderEpoch {
    let first = log.reader().read(log.log_start(), 1).unwrap();
    record::Header::parse(&first).unwrap().leader_epoch
}

#[tokio::test]
async fn nothing_is_lost_where_sequence_numbers_wrap_around() {
    let mut server = Server::start().await;
    server.http.topic("t", &["first"]).await;
    let topic = server.http.get("/v1/topics/t").await.field("id");
    let producer = server.connect().await.new_producer().await;
    assert!(server.node.terminate().success());
    let before_the_end = record::Producer {
        id: producer.id.cast_unsigned(),
        epoch: 0,
        base_sequence: i32::MAX.cast_unsigned() - 1,
    };
    plant(server.node.storage(), &topic, before_the_end);

    let server = Server::start_in(server.dir, &[]).await;
    let mut kafka = server.connect().await;
    for (base_sequence, value, offset) in [
        (i32::MAX, "a", 2),
        (0, "b", 3),
        (1, "c", 4),
        (i32::MAX, "a", 2),
    ] {
        let producer = Producer {
            base_sequence,
            ..producer
        };
        let response = kafka
            .produce("t", batch(Some(producer), &[text(value)]))
            .await;
        assert_eq!(
            (response.error_code, response.base_offset),
            (ErrorCode::NONE, offset)
        );
    }
    assert_eq!(
        server.http.read("t").await.values(),
        ["first", "planted", "a", "b", "c"]
    );
}

#[tokio::test]
async fn a_record_that_breaks_a_rule_is_named_and_its_batch_is_not_stored() {
    let server = Server::start().await;
    let http = &server.http;
    let settings = json!({"partitions": 1, "cleanup": "compact", "max_record_bytes": 100});
    http.put("/v1/topics/t", settings).await.success();
    let schema = json!({"schemaType": "JSON", "schema": r#"{"type":"object"}"#});
    http.post("/subjects/s/versions", schema).await.success();
    let binding = json!({"key": {"subject": "s"}, "value": {"subject": "s"}});
    http.put("/v1/topics/t/schema", binding).await.success();

    let good = Message {
        key: Some(br#"{"id": 1}"#.into()),
        ..text("{}")
    };
    let with = |change: fn(&mut Message)| {
        let mut message = good.clone();
        change(&mut message);
        message
    };
    let mut kafka = server.connect().await;
    let producer = kafka.new_producer().await;
    for (bad, code, why) in [
        (with(|it| it.key = None), 87, "needs a key"),
        (
            with(|it| it.value = Some(b"[]".into())),
            87,
            "does not match subject",
        ),
        (
            with(|it| it.value = Some(vec![b' '; 101])),
            10,
            "max_record_bytes",
        ),
        (
            with(|it| it.headers = vec![("a;null".into(), Some(Vec::new()))]),
            87,
            "reserved",
        ),
    ] {
        for producer in [None, Some(producer)] {
            let response = kafka
                .produce("t", batch(producer, &[good.clone(), bad.clone()]))
                .await;
            assert_eq!(
                (response.error_code.0, response.record_errors[0].batch_index),
                (code, 1)
            );
            assert!(
                response.error_message.as_ref().unwrap().contains(why),
                "{response:?}"
            );
        }
    }
    // The client has chosen the partition by the key's bytes, so they keep their spelling.
    assert_eq!(
        kafka
            .produce("t", batch(None, std::slice::from_ref(&good)))
            .await
            .base_offset,
        0
    );
    assert_eq!(
        crate::support::kafka::messages(&kafka.fetch("t", 0).await)[0]
            .1
            .key,
        good.key
    );
    let errors = r#"pilgrimage_kafka_errors_total{api="Produce",error="INVALID_RECORD"}"#;
    assert_eq!(server.metric(errors).await, 6);
}

#[tokio::test]
async fn old_record_formats_are_refused_at_once() {
    let server = Server::start().await;
    server.http.topic("t", &[]).await;
    let mut kafka = server.connect().await;

    let old = kafka
        .call_in(2, &produce("t", -1, batch(None, &[text("a")])))
        .await;
    assert_eq!(produced(old).error_code, ErrorCode::UNSUPPORTED_VERSION);
    assert_eq!(server.http.read("t").await.values(), [""; 0]);
}
