//! An uncompressed batch is stored and fetched as its producer has sent it.

use std::os::unix::fs::FileExt;

use bytes::Bytes;
use pilgrimage_kafka_wire::{Batch, Batches, ErrorCode, TimestampType};
use pilgrimage_storage::{StdDisk, inspect};
use serde_json::json;

use super::Server;
use super::admin::create;
use crate::support::kafka::{Message, batch, fetch, fetched, messages, text};

const BATCHES: usize = 60;
const PER_BATCH: usize = 30;

/// About 15 kB, as from Java's producer with its defaults.
fn orders(round: usize) -> Vec<Message> {
    let order = |n: usize| Message {
        timestamp: Some(1_700_000_000_000 + n as i64),
        headers: vec![("round".into(), Some(round.to_string().into()))],
        ..text(&format!("{n:500}"))
    };
    (0..PER_BATCH).map(order).collect()
}

/// A node with the topic `t`, and the payloads of its batches.
async fn filled() -> (Server, Vec<Bytes>) {
    let server = Server::start().await;
    server.http.topic("t", &[]).await;
    let (mut kafka, mut payloads) = (server.connect().await, Vec::new());
    let mut producer = kafka.new_producer().await;
    for round in 0..BATCHES {
        let sent = batch(Some(producer), &orders(round));
        // The second is a retry.
        for _ in 0..2 {
            let offset = kafka.produce("t", sent.clone()).await.base_offset;
            assert_eq!(offset, (round * PER_BATCH) as i64);
        }
        producer.base_sequence += PER_BATCH as i32;
        payloads.push(Batch::produced(sent).unwrap().payload);
    }
    (server, payloads)
}

#[tokio::test]
async fn every_fetch_version_and_limit_gets_the_producers_bytes() {
    let (server, payloads) = filled().await;
    let mut kafka = server.connect().await;
    for (version, limit) in [(4, 1 << 20), (11, 100_000), (12, 16_000), (12, 50 << 20)] {
        let mut read = Vec::new();
        while read.len() < BATCHES {
            let mut request = fetch("t", (read.len() * PER_BATCH) as i64, 0);
            request.topics[0].partitions[0].partition_max_bytes = limit;
            let records = fetched(kafka.call_in(version, &request).await).records;
            let records = Bytes::from(records.unwrap());
            assert!((1..=limit as usize).contains(&records.len()));
            read.extend(Batches::new(records).map(|it| it.unwrap().payload));
        }
        assert!(read == payloads, "{version} {limit}");
    }
}

#[tokio::test]
async fn a_trim_inside_a_batch_hides_its_first_records_from_every_reader() {
    let (server, _) = filled().await;
    let (http, mut kafka) = (&server.http, server.connect().await);
    let trim = "/v1/topics/t/partitions/0/records?before=4";
    http.delete(trim).await.success();
    let first = messages(&kafka.fetch("t", 4).await).remove(0);
    assert_eq!(first, (4, orders(0).remove(4)));
    assert_eq!(http.read("t").await.values()[0], format!("{:500}", 4));
    let acquire = json!({"topics": ["t"], "max": 1});
    let acquired = http.post("/v1/queues/q/acquire", acquire).await.success();
    assert_eq!(acquired.json()["messages"][0]["offset"], 4);
}

#[tokio::test]
async fn an_unknown_client_finds_the_append_time_in_each_record() {
    let server = Server::start().await;
    let mut kafka = server.connect().await;
    let configs = [("message.timestamp.type", "LogAppendTime")];
    kafka.call(&create("t", 1, &configs)).await;
    let appended = kafka.produce("t", batch(None, &orders(0))).await;
    let records = kafka.fetch("t", 0).await.records.unwrap();
    // As kafka-go reads it.
    let fetched = Batch {
        timestamp_type: TimestampType::CreateTime,
        ..Batch::produced(records.into()).unwrap()
    };
    let records = fetched.records(usize::MAX).unwrap();
    let times = Vec::from_iter(records.iter().map(|it| it.unwrap().timestamp));
    assert_eq!(times, [Some(appended.log_append_time_ms); PER_BATCH]);
}

#[tokio::test]
async fn a_corrupt_byte_is_not_served() {
    let (server, _) = filled().await;
    let topic = server.http.get("/v1/topics/t").await.success().json();
    let id = topic["id"].as_str().unwrap();
    let dir = server.node.storage().join("topics").join(id).join("0");
    let corrupt = PER_BATCH as i64..2 * PER_BATCH as i64;
    let flip = |seen: inspect::Seen<'_>| {
        if seen.batch.header.base_offset.0 == corrupt.start as u64 {
            let file = std::fs::File::options().write(true).open(seen.path);
            let other = [!seen.batch.bytes()[5000]];
            let position = seen.position + 5000;
            file.unwrap().write_all_at(&other, position).unwrap();
        }
        true
    };
    inspect::scan(&StdDisk, &dir, flip).unwrap();

    let mut kafka = server.connect().await;
    assert_eq!(messages(&kafka.fetch("t", 0).await).len(), PER_BATCH);
    // The node refuses the batch until it knows that no replica has it, and then skips it.
    let inside = kafka.fetch("t", corrupt.start).await;
    if inside.error_code == ErrorCode::NONE {
        assert!(messages(&inside).iter().all(|it| corrupt.end <= it.0));
    }
    let after = messages(&kafka.fetch("t", corrupt.end).await).remove(0);
    assert_eq!(after, (corrupt.end, orders(2).remove(0)));
}
