//! No reader gets an aborted or open record of a Kafka transaction, wherever it is stored.

use reqwest::Method;
use serde_json::{Value, json};

use super::api::read_path;
use super::site::{KEY, Site};
use crate::kafka::wire::kafka_address;
use crate::support::api::{Api, list};
use crate::support::caller::Reply;
use crate::support::kafka::Connection;
use crate::support::kafka_transactional::Transactional;
use crate::support::receiver::{Receiver, status};
use crate::support::{eventually, require};
use pilgrimage::api::v1::{BATCHES, NDJSON, SSE};
use pilgrimage_kafka_wire::Batches;

const KAFKA: &str = "--kafka-listen 0";
const TOPICS: [&str; 2] = ["cold", "table"];

/// The numbers of the committed values in any response, which must have no other.
fn seen(response: &str) -> String {
    assert!(!response.contains("canary"), "{response:.500}");
    response
        .split("kept-")
        .skip(1)
        .map(|rest| &rest[..1])
        .collect()
}

fn seen_in(records: Vec<Value>) -> String {
    seen(&json!(records).to_string())
}

/// `name` is a new name for the consumers.
async fn every_reader_gets(node: &Api, topic: &str, name: &str, expected: &str) {
    eventually("the records", async || {
        let all = seen_in(node.read(topic).await);
        require(all == expected, all)
    })
    .await;
    let (name, count) = (format!("{topic}-{name}"), expected.len());
    for accept in [NDJSON, SSE, BATCHES] {
        let path = format!("{}&limit={count}", read_path(topic, "2020-01-01T00:00:00Z"));
        let body = Reply::to(
            node.caller
                .request(Method::GET, &path)
                .header("accept", accept),
        )
        .await
        .success()
        .body;
        assert!(
            seen(&body).starts_with('1') && expected.starts_with(&seen(&body)),
            "{accept}"
        );
    }
    node.refused(&format!("/v1/topics/{topic}/partitions/0/records/0"))
        .await
        .expect(404);
    assert_eq!(
        seen_in(list(
            &node.get(&(read_path(topic, 0) + "&key=a")).await["records"]
        )),
        "1"
    );
    if topic == "table" {
        assert_eq!(node.refused("/v1/topics/table/keys/a").await.body, "kept-1");
        node.refused("/v1/topics/table/keys/never")
            .await
            .expect(404);
    }
    assert_eq!(
        seen_in(node.consume(&name, topic, count as u64).await),
        expected
    );
    node.put(&format!("/v1/queues/{name}-q"), json!({"topics": [topic]}))
        .await;
    assert_eq!(
        seen_in(node.drain(&format!("{name}-q"), count as u64).await),
        expected
    );

    let (receiver, hook) = (
        Receiver::start(|_| status(204)),
        format!("/v1/subscriptions/{name}"),
    );
    node.put(
        &hook,
        json!({"topics": [topic], "url": format!("{}/hook", receiver.url), "start": "earliest"}),
    )
    .await;
    let mut pushed: Vec<_> = receiver
        .wait("/hook", count)
        .await
        .iter()
        .map(|it| seen(it.text()))
        .collect();
    pushed.sort();
    assert_eq!(pushed.concat(), expected);
    node.delete(&hook).await;

    let mut kafka = Connection::open(&kafka_address(&node.caller).await).await;
    assert_eq!(kafka.offset(topic, 0).await.offset, 1);
    let (mut from, mut fetched) = (0, String::new());
    while let Some(records) = kafka
        .fetch(topic, from)
        .await
        .records
        .map(bytes::Bytes::from)
        .filter(|it| !it.is_empty())
    {
        fetched += &seen(&String::from_utf8_lossy(&records));
        from = Batches::new(records).last().unwrap().unwrap().last_offset() + 1;
    }
    assert_eq!(fetched, expected);
}

async fn write(producer: &mut Transactional, key: &str, value: &str) {
    for topic in TOPICS {
        producer.write(topic, key, value).await;
    }
}

async fn check(node: &Api, name: &str, expected: &str) {
    for topic in TOPICS {
        every_reader_gets(node, topic, name, expected).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_reader_gets_an_aborted_or_open_record_encrypted_compacted_cold_or_restored() {
    let mut site = Site::with_directory();
    site.encrypt();
    let mut node = site.start("one", KAFKA).await;
    node.create("cold", json!({"local_retention_bytes": 0}))
        .await;
    node.create("table", json!({"cleanup": "compact"})).await;
    let mut good = Transactional::start(&node.caller, "good").await;
    let mut bad = Transactional::start(&node.caller, "bad").await;
    write(&mut bad, "never", "canary").await;
    write(&mut good, "a", "kept-1").await;
    write(&mut bad, "a", "canary").await;
    // Both are uploaded while they are open, and their markers are several blocks later.
    for _ in 0..3 {
        bad.write("cold", "a", &"canary".repeat(100_000)).await;
        node.offload("cold").await;
    }
    assert_eq!(node.partition("cold").await["local_start"], 0);
    write(&mut good, "b", "kept-2").await;
    assert_eq!((good.end(true).await, bad.end(false).await), (0, 0));
    node.evict("cold", 9).await;
    write(&mut bad, "a", "canary").await;
    write(&mut good, "c", "kept-3").await;
    assert_eq!(good.end(true).await, 0);
    check(&node, "open", "12").await;

    node.process.kill();
    node = site.start("one", KAFKA).await;
    check(&node, "restarted", "12").await;
    node.offload("cold").await;
    site.run_at(&node, "backup backup").await.ok();
    node.destroy();

    let node = site.start("new", &format!("{KAFKA} --restore")).await;
    check(&node, "bucket", "123").await;
    bad.kafka = Connection::open(&kafka_address(&node.caller).await).await;
    assert_eq!(bad.end(true).await, 49);
    node.post("/v1/topics/table/compact", Value::Null).await;
    every_reader_gets(&node, "table", "compacted", "123").await;
    node.destroy();

    site.store = None;
    site.run(&format!(
        "restore backup --storage newer --master-key-file {KEY}"
    ))
    .ok();
    let node = site.start("newer", KAFKA).await;
    check(&node, "backup", "123").await;
    // Only markers follow the last record.
    node.commit("done", "cold", 11).await;
    node.shows("/v1/groups/done/lag", "/lag", json!(0)).await;
}
