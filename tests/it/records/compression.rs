//! Compressed requests are stored compressed, and polls and acquires are compressed on request.

use std::io::Read as _;
use std::time::Duration;

use flate2::read::{GzDecoder, GzEncoder};
use futures_util::future::select_all;
use futures_util::{StreamExt, stream};
use pilgrimage::api::v1::{BATCHES, HEADER_REPLAYED, NDJSON};
use pilgrimage::client::{Client, ProduceOptions, Publish, Read, ReadBatches};
use pilgrimage::record::{BatchBuilder, Codec, Producer, Record};
use pilgrimage::types::{Clock, Offset, Partition, SystemClock, TopicName};
use reqwest::Method;
use serde_json::{Value, json};

use super::long_bodies::{MIB, leaders, name_of};
use crate::support::Node;
use crate::support::caller::{Caller, Reply};
use crate::support::cluster::Cluster;
use crate::support::server::Server;

const JSON: &str = "application/json";

fn gzip(plain: &[u8]) -> Vec<u8> {
    let mut compressed = Vec::new();
    let mut encoder = GzEncoder::new(plain, flate2::Compression::fast());
    encoder.read_to_end(&mut compressed).unwrap();
    compressed
}

/// Text that compresses to a little more than half.
fn text(bytes: usize) -> String {
    let ids = (0..bytes / 32).map(|_| uuid::Uuid::new_v4().simple().to_string());
    ids.collect()
}

fn batch(value: &str, producer: Producer) -> Vec<u8> {
    let mut builder = BatchBuilder::default();
    builder.push(&Record::text(value.to_owned()), SystemClock.now());
    let batch = builder.build(Codec::None, producer).unwrap();
    batch.bytes().to_vec()
}

/// The codec of each stored batch of partition 0, from `from` to the end.
async fn codecs(client: &Client, topic: &TopicName, from: u64) -> Vec<Codec> {
    let end = client.partitions(topic).await.unwrap().partitions[0].high_watermark;
    let range = ReadBatches::range(Offset(from), Offset(end));
    let (mut batches, mut codecs) = (client.batches(topic, Partition(0), range), Vec::new());
    while let Some(batch) = batches.next().await.unwrap() {
        codecs.push(batch.header.codec);
    }
    codecs
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_is_stored_as_compressed_as_it_came_and_its_retry_may_come_either_way() {
    let cluster = Cluster::start().await;
    cluster.topic("events", 1).await;
    let topic: TopicName = "events".parse().unwrap();
    let leader = leaders(&cluster, &topic).await.remove(0);
    let (leading, others): (Vec<&Node>, Vec<&Node>) =
        (cluster.nodes.iter()).partition(|node| name_of(node) == leader);
    let (client, caller) = (leading[0].client(), Caller::anonymous(others[0]));

    let value = text(8192);
    let record = json!({ "value": value });
    // Longer than a node holds for others, even when it is compressed.
    let long = vec![json!({ "value": text(MIB / 2) }); 6];
    let bytes = |json: Value| json.to_string().into_bytes();
    let transaction = json!({ "records": { "events": [record] } });
    let records = "/v1/topics/events/records";
    let in_partition = "/v1/topics/events/records?partition=0";
    let mut end = 0;
    for (compressed_first, codec) in [(true, Codec::Zstd), (false, Codec::None)] {
        let id = client.new_producer().await.unwrap().id;
        let counting = Producer {
            id,
            ..Producer::default()
        };
        let writes = [
            (
                "/v1/topics/events/publish",
                JSON,
                bytes(json!(value)),
                1,
                true,
            ),
            (records, JSON, bytes(json!([record])), 1, true),
            (records, JSON, bytes(json!(long)), 6, true),
            (in_partition, JSON, bytes(json!(long)), 6, true),
            (records, NDJSON, bytes(record.clone()), 1, true),
            (
                records,
                BATCHES,
                batch(&value, Producer::default()),
                1,
                true,
            ),
            (in_partition, BATCHES, batch(&value, counting), 1, false),
            (
                "/v1/transactions",
                JSON,
                bytes(transaction.clone()),
                1,
                true,
            ),
        ];
        for (path, kind, body, count, has_key) in writes {
            let what = format!("{kind} to {path} at offset {end}");
            for (compressed, is_retry) in [(compressed_first, false), (!compressed_first, true)] {
                let mut request = caller.request(Method::POST, path);
                request = request.header("content-type", kind);
                if has_key {
                    request = request.header("idempotency-key", format!("key-{end}"));
                }
                request = match compressed {
                    true => request.header("content-encoding", "gzip").body(gzip(&body)),
                    false => request.body(body.clone()),
                };
                let reply = Reply::to(request).await.expect(200);
                assert_eq!(
                    reply.headers.contains_key(HEADER_REPLAYED),
                    is_retry,
                    "{what}"
                );
            }
            assert_eq!(codecs(&client, &topic, end).await, [codec], "{what}");
            end += count;
        }
    }
}

#[tokio::test]
async fn polls_and_acquires_are_compressed_for_those_who_ask() {
    let node = Node::start().await;
    let (caller, value) = (Caller::anonymous(&node), text(8192));
    caller.topic("stock", &[value.as_str()]).await;
    let encodings = [
        ("gzip", true),
        ("identity", false),
        // The messages are locked by the time that this could be refused.
        ("br, identity;q=0", false),
    ];
    for (index, (accepted, is_compressed)) in encodings.into_iter().enumerate() {
        for (path, list) in [
            (format!("/v1/groups/group{index}/poll"), "records"),
            (format!("/v1/queues/plain{index}/acquire"), "messages"),
            (
                format!("/v1/queues/decoded{index}/acquire?decode=true"),
                "messages",
            ),
        ] {
            let request = caller.request(Method::POST, &path);
            let request = request.json(&json!({ "topics": ["stock"], "wait": "20s" }));
            let request = request.header("accept-encoding", accepted);
            let response = request.send().await.unwrap();
            assert_eq!(response.status(), 200, "{path} for {accepted}");
            let has_encoding = response.headers().contains_key("content-encoding");
            assert_eq!(has_encoding, is_compressed, "{path} for {accepted}");
            let body = response.bytes().await.unwrap();
            let page: Value = match is_compressed {
                true => serde_json::from_reader(GzDecoder::new(&body[..])).unwrap(),
                false => serde_json::from_slice(&body).unwrap(),
            };
            assert_eq!(page[list][0]["value"], value, "{path} for {accepted}");
        }
    }
}

#[tokio::test]
async fn the_client_compresses_large_writes_when_it_is_told_to_and_reads_them_back() {
    let node = Node::start().await;
    Caller::anonymous(&node).topic("events", &[]).await;
    let (topic, options) = ("events".parse().unwrap(), ProduceOptions::default());
    let (plain, client) = (node.client(), node.client().with_compression(true));
    let (small, large) = (text(1024), text(8192));
    for (sender, value) in [(&plain, &large), (&client, &small), (&client, &large)] {
        let publish = Publish::new(value.clone());
        sender.publish(&topic, &publish, &options).await.unwrap();
    }
    let transaction = json!({ "records": { "events": [{ "value": large }] } }).to_string();
    let transaction = serde_json::from_str(&transaction).unwrap();
    client.transact(&transaction).await.unwrap();
    let mut producer = client.producer(&topic).await.unwrap();
    let records = [Record::text(large.clone())];
    producer
        .send(Partition(0), &records, &options)
        .await
        .unwrap();
    // It takes several frames.
    let list = json!(vec![json!({ "value": text(MIB / 2) }); 5]).to_string();
    client
        .produce_json(&topic, list.into(), &options)
        .await
        .unwrap();
    let (none, zstd) = (Codec::None, Codec::Zstd);
    assert_eq!(
        codecs(&plain, &topic, 0).await,
        [none, none, zstd, zstd, zstd, zstd]
    );

    let read = async |client: &Client| {
        let page = client.read(&topic, None, &Read::default()).await.unwrap();
        serde_json::to_string(&page.records).unwrap()
    };
    let page = read(&client).await;
    assert!(page.contains(&large) && page == read(&plain).await);
    let request = serde_json::from_str(r#"{"wait": "20s"}"#).unwrap();
    let (queue, wait) = ("events".parse().unwrap(), Duration::from_secs(20));
    let acquired = client.acquire(&queue, &request, wait).await.unwrap();
    assert!(serde_json::to_string(&acquired).unwrap().contains(&large));
}

#[tokio::test]
async fn a_request_without_a_body_may_name_an_encoding() {
    let node = Node::start().await;
    let caller = Caller::anonymous(&node);
    caller.topic("jobs", &["one"]).await;
    let request = caller.request(Method::POST, "/v1/queues/jobs/acquire");
    let reply = Reply::to(request.header("content-encoding", "gzip")).await;
    assert_eq!(reply.expect(200).each("messages", "value"), ["one"]);
}

#[tokio::test]
async fn a_compressed_acquire_beyond_the_quota_is_sent_at_once_and_counts() {
    let server = Server::start().await;
    let (admin, value) = (&server.admin, text(100_000));
    admin.topic("jobs", &[value.as_str()]).await;
    let ada = admin.user("ada", &["admin"]).await;
    let limits = json!({"limits": {"bytes_per_second": 10}});
    admin.put("/v1/users/ada", limits).await.success();

    // At that rate, the response would take more than an hour.
    let request = ada.request(Method::POST, "/v1/queues/jobs/acquire");
    let request = request.header("accept-encoding", "gzip");
    let response = request.timeout(Duration::from_secs(60)).send().await;
    let body = response.unwrap().bytes().await.unwrap();
    let page: Value = serde_json::from_reader(GzDecoder::new(&body[..])).unwrap();
    assert_eq!(page["messages"][0]["value"], value);
    ada.whoami().await.throttled();
}

#[tokio::test]
async fn the_windows_of_open_zstd_streams_are_bounded_and_keep_no_other_write_out() {
    let (dir, flags) = (tempfile::tempdir().unwrap(), ["--memory-limit", "192MiB"]);
    let node = Node::start_in(&dir.path().join("data"), &flags).await;
    let caller = Caller::anonymous(&node);
    caller.topic("logs", &[]).await;
    // The start of a frame with a window of 8 MiB, filled with blank lines: blocks of 16,383 spaces and of a line feed.
    let mut frame = vec![0x28, 0xb5, 0x2f, 0xfd, 0x00, 0x68];
    frame.extend([0xfa, 0xff, 0x01, b' ', 0x08, 0x00, 0x00, b'\n'].repeat(512));

    // An eighth of the limit holds three.
    let uploads = (0..4).map(|_| {
        let body = stream::iter([Ok::<_, std::io::Error>(frame.clone())]).chain(stream::pending());
        let request = caller
            .request(Method::POST, "/v1/topics/logs/records")
            .header("content-type", NDJSON)
            .header("content-encoding", "zstd");
        Box::pin(Reply::to(request.body(reqwest::Body::wrap_stream(body))))
    });
    let (refused, _, _open) = select_all(uploads).await;
    assert!(refused.expect(429).field("detail").contains("zstd windows"));
    caller.publish("logs", &text(500_000)).await.success();
}
