//! Plain reads skip redriven copies, unless they ask for them.

use std::time::Duration;

use pilgrimage::broker::{Broker, From};
use pilgrimage::types::TopicName;
use serde_json::json;

use super::{TOPIC, drain, redrive, write};
use crate::support::Node;
use crate::support::caller::Caller;
use crate::support::shell::Shell;

const RECORDS: &str = "/v1/topics/orders/records";

/// Writes `a`, `b`, their redriven copies, and `c`.
async fn write_with_copies(api: &Caller) {
    write(api, "a").await;
    write(api, "b").await;
    assert_eq!(drain(api, "mails", "reject").await, ["a", "b"]);
    assert_eq!(redrive(api, "queues/mails").await, 2);
    write(api, "c").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_and_commands_show_a_redriven_record_once() {
    let shell = Shell::start(&[]).await;
    let api = Caller::anonymous(&shell.node);
    write_with_copies(&api).await;
    for (query, expected) in [
        ("", &["a", "b", "c"][..]),
        ("key=a", &["a"]),
        ("text=mails", &[]),
        ("from=2&max_bytes=1", &["c"]),
        ("from=2&limit=1&decode=true", &["c"]),
        ("redriven=true", &["a", "b", "a", "b", "c"]),
        ("redriven=true&key=a", &["a", "a"]),
    ] {
        let page = api.get(&format!("{RECORDS}?{query}")).await;
        assert_eq!(page.success().values(), expected, "{query}");
    }
    for (accept, part) in [
        ("application/x-ndjson", r#""offset":4"#),
        ("application/octet-stream", "c"),
    ] {
        let caller = api.with_header("accept", accept);
        let first = caller.get(&format!("{RECORDS}?from=2&limit=1")).await;
        assert!(first.success().body.contains(part), "{accept}");
    }
    let named = api.get("/v1/topics/orders/partitions/0/records/2").await;
    assert_eq!(named.body, "a");

    let consume = "consume --topic orders --format raw";
    assert_eq!(shell.line(consume).text(), "a\nb\nc");
    let all = shell.line(&format!("{consume} --redriven"));
    assert_eq!(all.text(), "a\nb\na\nb\nc");
    let id = api.get("/v1/node").await.json()["brokers"][0].take();
    for expected in ["a", "b", "c", "No messages available"] {
        let next = api.post("/consume", json!({"id": id, "topic": TOPIC}));
        assert_eq!(next.await.ok(), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_stream_does_not_get_a_copy() {
    let shell = Shell::start(&[]).await;
    let api = Caller::anonymous(&shell.node);
    write(&api, "a").await;
    let mut streams = Vec::new();
    for query in ["", "?key=a"] {
        let mut stream = api.events(&format!("{RECORDS}{query}")).await;
        stream.receive(r#""offset":0"#).await;
        streams.push(stream);
    }
    drain(&api, "mails", "reject").await;
    assert_eq!(redrive(&api, "queues/mails").await, 1);
    write(&api, "a").await;
    for mut stream in streams {
        stream.receive(r#""offset":2"#).await;
        assert!(!stream.received.contains(r#""offset":1"#));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_embedded_subscription_skips_the_copies() {
    let dir = tempfile::tempdir().unwrap();
    let storage = dir.path().join("data");
    let mut node = Node::start_in(&storage, &["--id", "one"]).await;
    write_with_copies(&Caller::anonymous(&node)).await;
    assert!(node.terminate().success());
    let broker = Broker::new("one", 1, 1, &storage).await.unwrap();
    let topic: TopicName = TOPIC.parse().unwrap();
    let mut subscription = broker.subscribe(&topic, From::Earliest).await.unwrap();
    for offset in [0, 1, 4] {
        let next = tokio::time::timeout(Duration::from_secs(60), subscription.next());
        assert_eq!(next.await.unwrap().unwrap().unwrap().1.offset.0, offset);
    }
    broker.close().await;
}
