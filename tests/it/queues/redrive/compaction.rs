//! Compaction takes neither a redriven copy nor a dead letter for a new value of its key.

use reqwest::Method;

use super::*;
use crate::support::caller::Reply;

const PATH: &str = "/v1/topics/orders";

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

async fn compact(api: &Caller, topic: &str) {
    let path = format!("/v1/topics/{topic}/compact");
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
    let stored = api.get(&format!("{PATH}/records?from=earliest")).await;
    assert!(!stored.success().body.contains(r#""old""#));
    assert_eq!(poll(&api, "group", 10).await, ["same", "new"]);
    assert_eq!(drain(&api, "mails", "accept").await, ["same"]);

    set(&api, &[("same", Some("last"))]).await;
    compact(&api, TOPIC).await;
    let stored = api.get(&format!("{PATH}/records?from=earliest")).await;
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

#[tokio::test]
async fn a_copy_from_level_4_still_replaces_its_original() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.put(PATH, json!({"cleanup": "compact"})).await.success();
    write(&api, "a").await;
    create_queue(&api, "reminders", true).await;
    api.get("/v1/queues/reminders").await.success();
    assert_eq!(drain(&api, "billing", "accept").await, ["a"]);

    // Such a copy differs from today's in one header.
    drain(&api, "mails", "reject").await;
    assert_eq!(redrive(&api, "queues/mails").await, 1);
    let path = format!("{PATH}/records");
    let stored = api.get(&format!("{path}?from=earliest")).await.json();
    let headers = json!([
        stored["records"][1]["headers"][0],
        ["redriven-replaces", "0"]
    ]);
    let records = json!([{"key": "a", "value": "a", "headers": headers}]);
    api.post(&path, records).await.success();
    assert_eq!(drain(&api, "billing", "accept").await, [""; 0]);

    compact(&api, TOPIC).await;
    assert_eq!(api.get(&format!("{PATH}/keys/a")).await.body, "a");
    assert_eq!(drain(&api, "reminders", "accept").await, ["a"]);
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
