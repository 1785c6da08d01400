//! What standard clients and proxies rely on.

use serde_json::json;

use super::Node;
use super::consumers::JSON;
use super::input::stored;

const PUBLISH: &str = "/v1/topics/t/publish";
const NDJSON: &str = "application/x-ndjson";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn publish_takes_cloudevents_in_all_three_modes() {
    let node = Node::start().await;
    let binary = |version, key| {
        [
            ("content-type", JSON),
            ("ce-specversion", version),
            ("ce-id", "1"),
            ("ce-source", "/s"),
            ("ce-type", "t"),
            ("ce-partitionkey", key),
        ]
    };
    let quoted = binary("1.0", r#""a\"%20%C3%A9""#);
    assert_eq!(node.ask("POST", PUBLISH, &quoted, b"").await.status, 200);
    for invalid in [binary("2.0", "k"), binary("1.0", "%C0%A0")] {
        assert_eq!(node.ask("POST", PUBLISH, &invalid, b"").await.status, 400);
    }
    let event = r#"{"specversion":"1.0","id":"1","source":"/s","type":"t","partitionkey":"k",
        "datacontenttype":"text\/json","data":"word","data_base64":null}"#;
    let (one, batch) = (
        "application/cloudevents+json",
        "application/cloudevents-batch+json",
    );
    assert_eq!(node.post(PUBLISH, one, event).await.status, 200);
    assert_eq!(
        node.post(PUBLISH, batch, format!("[{event},{event}]"))
            .await
            .status,
        200
    );
    let unknown = node.post(PUBLISH, one, event.replace("1.0", "2.0")).await;
    assert_eq!(unknown.problem(), "invalid_body");

    let records = stored(&node, "t/records").await;
    let keys: Vec<_> = records.iter().map(|record| &record["key"]).collect();
    assert_eq!(keys, ["a\" é", "k", "k", "k"]);
    let raw = node.get("/v1/topics/t/partitions/0/records/1").await;
    assert_eq!(raw.text(), "\"word\"");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_position_in_a_wide_topic_fits_a_proxys_buffer_and_resumes_the_read() {
    let node = Node::start().await;
    let headers = [("content-type", JSON)];
    node.ask("PUT", "/v1/topics/t", &headers, br#"{"partitions":300}"#)
        .await;
    let records: Vec<_> = (0..300)
        .map(|partition| json!({"partition": partition, "value": 1}))
        .collect();
    node.post("/v1/topics/t/records", JSON, json!(records).to_string())
        .await;
    let page = node.get("/v1/topics/t/records?limit=1000").await;
    let next = page.header("pilgrimage-next").unwrap();
    assert!(next.len() < 200, "{next}");
    node.post("/v1/topics/t/publish?partition=299", JSON, "2")
        .await;
    let more = stored(&node, &format!("t/records?from={next}")).await;
    assert_eq!((more.len(), &more[0]["value"]), (1, &json!(2)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_event_stream_that_reaches_its_limit_tells_browsers_not_to_reconnect() {
    let node = Node::start().await;
    node.post(PUBLISH, JSON, "1").await;
    let accept = [("accept", "text/event-stream")];
    let events = node
        .ask("GET", "/v1/topics/t/records?limit=1", &accept, b"")
        .await;
    assert!(
        events.text().ends_with("\n\nretry: 2147483647\n\n"),
        "{events:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_key_of_a_stream_does_not_collide_with_that_of_another_request() {
    let node = Node::start().await;
    for (kind, key, body) in [
        (NDJSON, "job", r#"{"value":1}"#),
        (JSON, "job/1", r#"[{"value":1}]"#),
    ] {
        let headers = [("content-type", kind), ("idempotency-key", key)];
        let response = node
            .ask("POST", "/v1/topics/t/records", &headers, body.as_bytes())
            .await;
        assert_eq!(response.status, 200, "{response:?}");
    }
    assert_eq!(stored(&node, "t/records").await.len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_head_request_has_no_body_over_http2() {
    let node = Node::start().await;
    let client = reqwest::Client::builder()
        .no_proxy()
        .http2_prior_knowledge();
    let request = client
        .build()
        .unwrap()
        .head(format!("http://{}/v1/node", node.address));
    let response = request
        .header("origin", "http://other.invalid")
        .send()
        .await
        .unwrap();
    assert_eq!(response.status(), 403);
    assert_eq!(response.bytes().await.unwrap(), "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_give_the_size_and_the_records_of_each_topic() {
    let node = Node::start().await;
    node.post("/v1/topics/t/records", JSON, r#"[{"value":1},{"value":2}]"#)
        .await;
    let bytes = node.get("/v1/topics").await.json()["topics"][0]["bytes"].clone();
    let metrics = node.get("/metrics").await;
    let text = metrics.text();
    assert!(
        text.contains(&format!("pilgrimage_topic_bytes{{topic=\"t\"}} {bytes}\n")),
        "{text}"
    );
    assert!(
        text.contains("pilgrimage_topic_records_total{topic=\"t\"} 2\n"),
        "{text}"
    );
    assert_eq!(
        text.matches("# HELP").count(),
        text.matches("# TYPE").count()
    );
}
