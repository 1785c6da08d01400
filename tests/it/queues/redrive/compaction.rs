//! Compaction takes neither a redriven copy nor a dead letter for a new value of its key.

use pilgrimage::record::{BatchBuilder, Codec, Producer, Record, split_batches};
use pilgrimage::types::Timestamp;
use reqwest::Method;

use super::*;
use crate::operations::upgrade::unfinalized::Unfinalized;
use crate::support::caller::Reply;

const PATH: &str = "/v1/topics/orders";
const BATCHES: &str = "application/vnd.pilgrimage.batches";

async fn set(api: &Caller, records: &[(&str, Option<&str>)]) {
    let records = records
        .iter()
        .map(|(key, value)| json!({"key": key, "value": value}));
    let path = format!("{PATH}/records");
    api.post(&path, records.collect()).await.success();
}

async fn enable_compaction(api: &Caller, topic: &str) {
    let request = api.request(Method::PATCH, &format!("/v1/topics/{topic}"));
    let settings = json!({"cleanup": "compact", "tombstone_retention_ms": 0});
    Reply::to(request.json(&settings)).await.success();
}

/// Without `force`, it would wait for the letters and copies that these tests are about.
async fn compact(api: &Caller, topic: &str) {
    let path = format!("/v1/topics/{topic}/compact?force=true");
    api.post(&path, json!({})).await.success();
}

async fn create_queue(api: &Caller, queue: &str, latest_per_key: bool) {
    let settings = json!({"topics": [TOPIC], "latest_per_key": latest_per_key});
    let path = format!("/v1/queues/{queue}");
    api.put(&path, settings).await.success();
}

#[tokio::test]
async fn copies_from_before_a_topic_was_compacted_overwrite_nothing() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    let old = Some("old");
    set(&api, &[("k", old), ("gone", old), ("same", Some("same"))]).await;
    drain(&api, "mails", "reject").await;
    set(&api, &[("k", Some("new")), ("gone", None)]).await;
    let acquired = api.post("/v1/queues/mails/acquire", json!({"max": 2}));
    let accept = json!({"accept": acquired.await.each("messages", "token")});
    let accepted = api.post("/v1/queues/mails/acknowledge", accept).await;
    assert_eq!(accepted.json()["acknowledged"], 2);
    assert_eq!(redrive(&api, "queues/mails").await, 3);
    assert_eq!(drain(&api, "mails", "reject").await, ["old", "old", "same"]);
    api.get("/v1/queues/mails/dead-letters").await.success();

    // The copies of those copies must not become values either.
    enable_compaction(&api, TOPIC).await;
    redrive(&api, "queues/mails").await;
    for _ in 0..2 {
        assert_eq!(api.get(&format!("{PATH}/keys/k")).await.body, "new");
        api.get(&format!("{PATH}/keys/gone")).await.expect(404);
        compact(&api, TOPIC).await;
    }
    let stored = api.get(&format!("{PATH}/records?redriven=true")).await;
    assert!(!stored.success().body.contains(r#""old""#));
    assert_eq!(poll(&api, "group", 10).await, ["same", "new"]);
    assert_eq!(drain(&api, "mails", "accept").await, ["same"]);

    set(&api, &[("same", Some("last"))]).await;
    compact(&api, TOPIC).await;
    let stored = api.get(&format!("{PATH}/records?redriven=true")).await;
    assert_eq!(stored.values(), ["new", "last"]);
}

#[tokio::test]
async fn a_message_that_another_queue_has_finished_stays_finished() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.put(PATH, json!({"cleanup": "compact"})).await.success();
    let queues = [("plain", false), ("reminders", true)];
    write(&api, "accepted").await;
    for (queue, latest_per_key) in queues {
        create_queue(&api, queue, latest_per_key).await;
        assert_eq!(drain(&api, queue, "accept").await, ["accepted"]);
    }
    for key in ["cancelled before", "cancelled after", "waiting"] {
        write(&api, key).await;
    }
    let cancel = async |offset: u64| {
        for (queue, _) in queues {
            let path = format!("/v1/queues/{queue}/messages/orders/0/{offset}");
            api.delete(&path).await.success();
        }
    };
    cancel(1).await;
    drain(&api, "mails", "reject").await;
    assert_eq!(redrive(&api, "queues/mails").await, 4);
    compact(&api, TOPIC).await;
    cancel(2).await;
    for (queue, _) in queues {
        assert_eq!(drain(&api, queue, "accept").await, ["waiting"]);
    }
    assert_eq!(drain(&api, "mails", "accept").await.len(), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_from_level_3_still_replaces_its_original() {
    let cluster = Unfinalized::start("redriven-738ea33").await;
    let api = Caller::anonymous(&cluster.nodes[0]);
    cluster.finalize();
    let path = format!("{PATH}/records");
    let stored = api.get(&format!("{path}?from=earliest")).await.json();
    let headers = &stored["records"][1]["headers"];
    assert_eq!(headers[1], json!(["redriven-replaces", "0"]));
    let again = json!([{"key": "a", "value": "a", "headers": headers}]);
    let refused = api.post(&path, again).await;
    assert!(refused.body.contains("without that header"), "{refused:?}");
    assert_eq!(drain(&api, "audit", "accept").await, [""; 0]);
    create_queue(&api, "reminders", true).await;
    api.get("/v1/queues/reminders").await.success();

    compact(&api, TOPIC).await;
    assert_eq!(api.get(&format!("{PATH}/keys/a")).await.body, "a");
    for queue in ["reminders", "mails"] {
        assert_eq!(drain(&api, queue, "accept").await, ["a"], "{queue}");
    }
    assert_eq!(poll(&api, "group", 10).await, ["a"]);
}

#[tokio::test]
async fn letters_that_share_a_key_survive_the_compaction_of_their_topic() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    let values = ["a", "b", "c"];
    set(&api, &values.map(|value| ("k", Some(value)))).await;
    drain(&api, "mails", "reject").await;
    api.get("/v1/queues/mails/dead-letters").await.success();
    enable_compaction(&api, "mails.dead-letters").await;
    compact(&api, "mails.dead-letters").await;
    assert_eq!(redrive(&api, "queues/mails").await, 3);
    assert_eq!(drain(&api, "mails", "accept").await, values);

    // A client's tombstone still deletes them.
    let tombstone = json!([{"key": "k", "value": null}]);
    let written = api.post("/v1/topics/mails.dead-letters/records", tombstone);
    written.await.success();
    compact(&api, "mails.dead-letters").await;
    let letters = api.get("/v1/queues/mails/dead-letters").await.success();
    assert_eq!(letters.values(), [""; 0]);
}

#[tokio::test]
async fn the_headers_of_a_letter_do_not_exempt_a_clients_record() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    let all = pilgrimage::broker::DEAD_LETTER_HEADERS.map(|name| match name {
        "dead-letter-topic" => format!(r#""{name}": "{TOPIC}""#),
        _ => format!(r#""{name}": "0""#),
    });
    // With an idempotency key, a record is alone in a batch like that of a letter.
    for (topic, headers, has_key) in [
        ("one-header", &all[..1], true),
        ("republished", &all[..], false),
        (TOPIC, &all[..], true),
    ] {
        let (path, headers) = (format!("/v1/topics/{topic}/records"), headers.join(", "));
        for value in ["old", "new"] {
            let body = format!(r#"[{{"key": "k", "value": "{value}", "headers": {{{headers}}}}}]"#);
            let mut request = api.request(Method::POST, &path).body(body);
            if has_key {
                request = request.header("idempotency-key", value);
            }
            let request = request.header("content-type", "application/json");
            Reply::to(request).await.success();
        }
        enable_compaction(&api, topic).await;
        compact(&api, topic).await;
        let stored = api.get(&format!("{path}?from=earliest")).await;
        assert_eq!(stored.values(), ["new"], "{topic}");
    }
}

/// All records of a topic, without their times.
async fn read_batches(api: &Caller, topic: &str) -> Vec<Record> {
    let path = format!("/v1/topics/{topic}/partitions/0/records?from=earliest");
    let request = api.request(Method::GET, &path).header("accept", BATCHES);
    let response = request.send().await.unwrap().error_for_status().unwrap();
    let mut records = Vec::new();
    for batch in split_batches(response.bytes().await.unwrap()).unwrap() {
        for record in batch.unpack().unwrap().records() {
            records.push(Record {
                timestamp: None,
                ..record.unwrap().to_stored().record
            });
        }
    }
    records
}

/// Writes a record alone in a binary batch, encoded exactly as a queue does it.
async fn write_batch(api: &Caller, topic: &str, record: &Record) -> Reply {
    let mut builder = BatchBuilder::default();
    builder.push_from_queue(record, Timestamp(0));
    let batch = builder.build(Codec::Zstd, Producer::default()).unwrap();
    let request = api.request(Method::POST, &format!("/v1/topics/{topic}/records"));
    let request = request.header("content-type", BATCHES);
    Reply::to(request.body(batch.bytes().clone())).await
}

#[tokio::test]
async fn a_letter_that_a_client_republishes_is_compacted() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    set(&api, &[("k", Some("old")), ("k", Some("new"))]).await;
    drain(&api, "mails", "reject").await;
    api.get("/v1/queues/mails/dead-letters").await.success();
    let letters = read_batches(&api, "mails.dead-letters").await;
    let page = api.get("/v1/topics/mails.dead-letters/records?from=earliest");
    let page = page.await.json();

    for (index, letter) in letters.iter().enumerate() {
        let once = api.with_header("idempotency-key", &index.to_string());
        let shown = &page["records"][index];
        let list = json!([{"key": "k", "value": shown["value"], "headers": shown["headers"]}]);
        for _retry in 0..2 {
            write_batch(&once, "binary", letter).await.success();
            let written = once.post("/v1/topics/json/records", list.clone());
            written.await.success();
        }
    }
    for topic in ["binary", "json"] {
        assert_eq!(read_batches(&api, topic).await, letters, "{topic}");
        enable_compaction(&api, topic).await;
        compact(&api, topic).await;
        assert_eq!(read_batches(&api, topic).await, letters[1..], "{topic}");
    }
}

#[tokio::test]
async fn a_redriven_copy_is_refused_in_a_binary_batch_for_its_own_topic() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    write(&api, "a").await;
    drain(&api, "mails", "reject").await;
    assert_eq!(redrive(&api, "queues/mails").await, 1);
    let stored = read_batches(&api, TOPIC).await;

    let refused = write_batch(&api, TOPIC, &stored[1]).await;
    assert!(refused.body.contains("without that header"), "{refused:?}");
    assert_eq!(read_batches(&api, TOPIC).await, stored);
    write_batch(&api, "elsewhere", &stored[1]).await.success();
    assert_eq!(read_batches(&api, "elsewhere").await, stored[1..]);
}
