//! The W3C trace context of a write is stored with its records, and is no part of what identifies a retry.

use reqwest::Method;
use serde_json::{Value, json};

use crate::support::Node;
use crate::support::caller::{Caller, Reply};
use crate::support::receiver::{Receiver, status};

const FIRST: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
const SECOND: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-00";
const JSON: &str = "application/json";
const EVENT: &str = r#"{"specversion":"1.0","id":"1","source":"/s","type":"t"}"#;

/// A path, a content type and a body that write one record to the topic `t`.
type Write<'a> = (&'a str, &'a str, &'a str);

const WRITES: [Write<'_>; 5] = [
    ("topics/t/publish", "text/plain", "x"),
    ("topics/t/records", JSON, r#"[{"value":"x"}]"#),
    (
        "topics/t/records",
        "application/x-ndjson",
        r#"{"value":"x"}"#,
    ),
    ("topics/t/records", "application/cloudevents+json", EVENT),
    ("transactions", JSON, r#"{"records":{"t":[{"value":"x"}]}}"#),
];

async fn send(api: &Caller, (path, kind, body): Write<'_>, headers: &[(&str, &str)]) -> Reply {
    let request = api.request(Method::POST, &format!("/v1/{path}"));
    let mut request = request.header("content-type", kind).body(body.to_owned());
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    Reply::to(request).await.success()
}

/// The values of a record's trace headers.
fn trace_of(record: &Value) -> Vec<String> {
    let headers = record["headers"].as_array().into_iter().flatten();
    let is_trace = |pair: &&Value| {
        pair[0]
            .as_str()
            .unwrap()
            .to_lowercase()
            .starts_with("trace")
    };
    let values = headers.filter(is_trace).map(|pair| &pair[1]);
    values.map(|it| it.as_str().unwrap().to_owned()).collect()
}

async fn stored(api: &Caller, topic: &str) -> Vec<Vec<String>> {
    let page = api.read(topic).await.json();
    page["records"]
        .as_array()
        .unwrap()
        .iter()
        .map(trace_of)
        .collect()
}

#[tokio::test]
async fn every_write_stores_its_context_and_a_retry_may_have_another_or_none() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.topic("t", &[]).await;
    let traced = [("traceparent", FIRST), ("tracestate", "a=1")];
    let mut expected = Vec::new();
    // Release 0.1.0 stored every write as one without a context is stored now.
    for first in [&traced[..], &[]] {
        for write in WRITES {
            let key = expected.len().to_string();
            let key = [("idempotency-key", key.as_str())];
            let original = send(&api, write, &[&key[..], first].concat()).await;
            for retry in [&[("traceparent", SECOND)][..], &[]] {
                let again = send(&api, write, &[&key[..], retry].concat()).await;
                assert_eq!(again.json(), original.json(), "{write:?}");
            }
            expected.push(Vec::from_iter(first.iter().map(|(_, value)| *value)));
        }
    }
    assert_eq!(stored(&api, "t").await, expected);
}

#[tokio::test]
async fn an_invalid_context_is_ignored_a_records_own_wins_and_none_fails_a_write() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    let settings = json!({"partitions": 1, "max_record_bytes": 1024});
    api.put("/v1/topics/t", settings).await.success();
    let invalid = [("traceparent", "00-nonsense"), ("tracestate", "a=1")];
    send(&api, WRITES[0], &invalid).await;
    let records = json!([
        {"value": "x", "headers": {"Traceparent": SECOND}},
        {"value": "x".repeat(1024)},
        {"value": "x"},
    ]);
    let traced = [("traceparent", FIRST), ("tracestate", "a=1")];
    send(
        &api,
        ("topics/t/records", JSON, &records.to_string()),
        &traced,
    )
    .await;
    let expected = [vec![], vec![SECOND], vec![], vec![FIRST, "a=1"]];
    assert_eq!(stored(&api, "t").await, expected);
}

#[tokio::test]
async fn the_context_reaches_workers_dead_letters_and_push_endpoints() {
    let (node, receiver) = (Node::start().await, Receiver::start(|_| status(200)));
    let api = Caller::anonymous(&node);
    api.topic("t", &[]).await;
    send(
        &api,
        WRITES[0],
        &[("traceparent", FIRST), ("tracestate", "a=1")],
    )
    .await;
    for (name, batch) in [("single", 1), ("batch", 10)] {
        let url = format!("{}/{name}", receiver.url);
        let settings = json!({"topics": ["t"], "start": "earliest", "url": url, "batch": batch});
        api.put(&format!("/v1/subscriptions/{name}"), settings)
            .await
            .success();
        let request = receiver.wait(&format!("/{name}"), 1).await.remove(0);
        let headers = ["traceparent", "tracestate"].map(|name| request.header(name));
        assert_eq!(headers, [FIRST, "a=1"]);
    }
    // Neither the worker's own trace nor that of the redrive replaces it.
    let worker = api.with_header("traceparent", SECOND);
    for _ in 0..2 {
        let acquired = worker.post("/v1/queues/t/acquire", json!({})).await;
        assert_eq!(trace_of(&acquired.json()["messages"][0]), [FIRST, "a=1"]);
        let reject = json!({"reject": acquired.each("messages", "token")});
        worker
            .post("/v1/queues/t/acknowledge", reject)
            .await
            .success();
        worker
            .post("/v1/queues/t/redrive", json!({}))
            .await
            .success();
    }
    assert_eq!(stored(&api, "t.dead-letters").await, [[FIRST, "a=1"]; 2]);
}
