//! A compacted topic refuses a record without a key on every write path.

use pilgrimage::api::v1::{BATCHES, NDJSON};
use pilgrimage::record::{BatchBuilder, Codec, Producer, Record};
use pilgrimage::types::{Clock, SystemClock};
use reqwest::Method;
use serde_json::{Value, json};

use super::JSON;
use crate::records::long_bodies::{Begun, MIB};
use crate::support::Node;
use crate::support::caller::Caller;
use crate::support::cluster::Cluster;

const RECORDS: &str = "/v1/topics/t/records";
const NEEDS_KEY: &str = "topic t is compacted, so every record needs a key";

fn batch(records: &[Record], codec: Codec) -> Vec<u8> {
    let mut builder = BatchBuilder::default();
    for record in records {
        builder.push(record, SystemClock.now());
    }
    builder
        .build(codec, Producer::default())
        .unwrap()
        .bytes()
        .to_vec()
}

#[tokio::test]
async fn every_write_path_refuses_a_record_without_a_key() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.create_compacted("t", json!({})).await;
    let list = json!([{"key": "a", "value": 1}, {"value": 2}]).to_string();
    let records = [Record::text("1").with_key("a"), Record::text("2")];
    let transaction = json!({"records": {"other": [{"value": 1}], "t": [{"value": 2}]}});
    for (path, kind, body) in [
        ("/v1/topics/t/publish", "text/plain", b"v".to_vec()),
        (
            "/v1/topics/t/publish?acks=none",
            "text/plain",
            b"v".to_vec(),
        ),
        (RECORDS, JSON, list.into_bytes()),
        (RECORDS, JSON, br#"[{"value":null}]"#.to_vec()),
        (RECORDS, NDJSON, b"{\"value\":1}\n".to_vec()),
        (RECORDS, BATCHES, batch(&records, Codec::None)),
        (RECORDS, BATCHES, batch(&records, Codec::Zstd)),
        (
            "/v1/transactions",
            JSON,
            transaction.to_string().into_bytes(),
        ),
    ] {
        let headers = [("content-type", kind), ("idempotency-key", "k")];
        // A request that may be a retry takes another way. A transaction always has an idempotency key.
        let least = if path == "/v1/transactions" { 2 } else { 1 };
        for count in least..=2 {
            let reply = api
                .send(Method::POST, path, &headers[..count], body.clone())
                .await;
            reply.failed(400, NEEDS_KEY);
        }
    }
    assert_eq!(api.records("t", 0).await, json!([]));
    assert_eq!(api.get("/v1/topics/other").await.status, 404);

    let keyed = batch(
        &[Record::text("1").with_key(""), Record::tombstone("a")],
        Codec::Zstd,
    );
    let headers = [("content-type", BATCHES)];
    api.send(Method::POST, RECORDS, &headers, keyed).await.ok();
    api.write("t", &[("b", None)]).await;
    let expected = json!([[0, "", "1"], [1, "a", null], [2, "b", null]]);
    assert_eq!(api.records("t", 0).await, expected);
}

#[tokio::test]
async fn a_retry_of_a_write_from_before_compaction_was_set_is_not_refused() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.create("t", json!({"cleanup": "delete"})).await;
    let publish = async |key| {
        let headers = [("idempotency-key", key)];
        api.send(Method::POST, "/v1/topics/t/publish", &headers, "v")
            .await
    };
    let first = publish("first").await.ok();
    api.alter("t", json!({"cleanup": "compact"})).await.ok();
    assert_eq!(publish("first").await.ok(), first);
    publish("second").await.failed(400, NEEDS_KEY);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_refuses_a_long_list_with_a_record_without_a_key() {
    let cluster = Cluster::start().await;
    cluster.topic("t", 3).await;
    let apis: Vec<_> = cluster.nodes.iter().map(Caller::anonymous).collect();
    let record = |n: u32| json!({"key": n.to_string(), "value": "v".repeat(MIB / 8)});
    let list: Value = (0..12).map(record).chain([json!({"value": 1})]).collect();

    // This list is on its way to the leaders before the topic is compacted.
    let (headers, body) = ("content-type: application/json\r\n", list.to_string());
    let begun = Begun::of(&cluster.nodes[1], RECORDS, headers, body.as_bytes()).await;
    apis[0].alter("t", json!({"cleanup": "compact"})).await.ok();
    let (status, problem) = begun.end().await;
    assert!([400, 409].contains(&status), "{problem}");

    for (api, query) in apis.iter().zip(["", "?partition=0", "?partition=0"]) {
        // With a partition, a node that does not lead it forwards the whole request.
        let reply = api.post(&format!("{RECORDS}{query}"), list.clone()).await;
        reply.failed(400, &format!("record 12: {NEEDS_KEY}"));
    }
    for partition in 0..3 {
        assert_eq!(apis[0].records("t", partition).await, json!([]));
    }
}
