//! NDJSON bodies: any length, in order, half bodies, bad lines.

use std::fmt::Write;

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

use super::{Answer, Node, PATIENCE};
use pilgrimage_api::v1::NDJSON;
use pilgrimage_core::types::limits;

pub(super) async fn create(node: &Node, topic: &str, settings: Value) {
    let (path, body) = (format!("/v1/topics/{topic}"), settings.to_string());
    let headers = [("content-type", "application/json")];
    let created = node.ask("PUT", &path, &headers, body.as_bytes()).await;
    assert_eq!(created.status, 201, "{created:?}");
}

/// All records of a topic.
pub(super) async fn stored(node: &Node, topic: &str) -> Vec<Value> {
    let (mut all, mut from) = (Vec::new(), "earliest".to_owned());
    loop {
        let path = format!("/v1/topics/{topic}/records?from={from}&limit=100000");
        let mut page = node.get(&path).await.json();
        match page["records"].as_array_mut().unwrap() {
            records if records.is_empty() => return all,
            records => all.append(records),
        }
        from = page["next"].as_str().unwrap().to_owned();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_stream_has_stored_exactly_the_lines_that_it_acknowledges() {
    let node = Node::start().await;
    let large = json!({"key": "k", "value": "x".repeat(5000)}).to_string();
    let causes = [
        large.as_str(),
        r#"{"key":"k","value":1,"partition":9}"#,
        r#"{"key":"k","value":1,"timestamp":-5}"#,
        r#"{"value":"no key"}"#,
        "nonsense",
    ];
    let line = |n: u64| json!({"key": n.to_string(), "value": n}).to_string();
    for (index, bad) in causes.into_iter().enumerate() {
        for (partitions, key) in [(1, None), (3, None), (3, Some(("idempotency-key", "k")))] {
            let topic = format!("t-{index}-{partitions}-{}", key.is_some());
            let settings =
                json!({"partitions": partitions, "max_record_bytes": 4096, "cleanup": "compact"});
            create(&node, &topic, settings).await;
            let mut lines = Vec::from_iter((0..5000).map(line));
            lines.insert(1500, bad.to_owned());
            let headers = Vec::from_iter([("content-type", NDJSON)].into_iter().chain(key));
            let (path, body) = (format!("/v1/topics/{topic}/records"), lines.join("\n"));
            let problem = node
                .ask("POST", &path, &headers, body.as_bytes())
                .await
                .json();
            assert_eq!(problem["line"], 1501, "{problem}");
            let records = stored(&node, &topic).await;
            let mut values = Vec::from_iter(records.iter().map(|it| it["value"].as_u64().unwrap()));
            values.sort_unstable();
            let acknowledged = problem["acknowledged"].as_u64().unwrap();
            assert_eq!(values, Vec::from_iter(0..acknowledged), "{problem}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_without_lines_succeeds_like_an_empty_list() {
    let node = Node::start().await;
    let sent = node.post("/v1/topics/t/records", NDJSON, "").await;
    let answer = sent.json();
    assert_eq!((sent.status, &answer["acknowledged"]), (200, &json!(0)));
    assert_eq!(node.get("/v1/topics/t").await.status, 404);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_body_is_appended_in_order_and_acknowledged_once() {
    let node = Node::start().await;
    let mut body = String::new();
    for i in 0..5000 {
        writeln!(body, r#"{{"value":{i},"partition":0}}"#).unwrap();
        if i % 1000 == 0 {
            body.push_str("\r\n  \n");
        }
    }
    let acked = node
        .post("/v1/topics/t/records", NDJSON, body.trim_end())
        .await;
    assert_eq!(
        (acked.status, acked.header("pilgrimage-durability")),
        (200, Some("fsync")),
        "{acked:?}"
    );
    let ack = acked.json();
    assert_eq!(
        (&ack["acknowledged"], &ack["done"]),
        (&json!(5010), &json!(true))
    );
    assert_eq!(ack["positions"][0]["offset"], 4999);
    let page = node
        .get("/v1/topics/t/partitions/0/records?limit=100000&max_bytes=9000000")
        .await
        .json();
    let values: Vec<_> = page["records"]
        .as_array()
        .unwrap()
        .iter()
        .map(|r| r["value"].as_u64().unwrap())
        .collect();
    assert_eq!(values, (0..5000).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lines_under_a_key_keep_their_order_also_where_nobody_sent_one_before() {
    let node = Node::start().await;
    node.post("/v1/topics/t/publish", "text/plain", "first")
        .await;
    let mut body = String::new();
    for i in 0..5000 {
        writeln!(body, r#"{{"value":{i},"partition":0}}"#).unwrap();
    }
    let headers = [("content-type", NDJSON), ("idempotency-key", "k")];
    let acked = node
        .ask("POST", "/v1/topics/t/records", &headers, body.as_bytes())
        .await;
    assert_eq!(acked.status, 200, "{acked:?}");
    let page = node
        .get("/v1/topics/t/partitions/0/records?from=1&limit=100000&max_bytes=9000000")
        .await
        .json();
    let records = page["records"].as_array().unwrap().iter();
    let values: Vec<_> = records.map(|r| r["value"].as_u64().unwrap()).collect();
    assert_eq!(values, (0..5000).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bad_line_is_named_and_the_lines_acknowledged_before_it_are_kept() {
    let node = Node::start().await;
    // A group has at most 1,000 lines, and ends earlier where the body pauses.
    let mut body = "{\"value\":1}\n".repeat(2000);
    body.push_str("{\"value\":}\n{\"value\":2}\n");
    let refused = node.post("/v1/topics/t/records", NDJSON, &body).await;
    assert_eq!(refused.problem(), "invalid_body");
    let problem = refused.json();
    // All of it sent again would double what is kept.
    assert_eq!(
        (&problem["line"], &problem["outcome"]),
        (&2001.into(), &"unknown".into())
    );
    assert_eq!(
        problem["detail"],
        "the line is not a record: expected value at column 10"
    );
    let kept =
        node.get("/v1/topics/t/partitions").await.json()["partitions"][0]["high_watermark"].clone();
    assert_eq!(problem["acknowledged"], kept);
    assert!(1000 <= kept.as_u64().unwrap(), "{kept}");

    let invalid = "{\"value\":1}\n\n{\"value\":2,\"timestamp\":-5}\n";
    let refused = node.post("/v1/topics/t/records", NDJSON, invalid).await;
    assert_eq!(
        (refused.problem(), refused.json()["line"].as_u64()),
        ("invalid_record".into(), Some(3))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_value_with_the_private_key_of_serde_json_is_written_and_read() {
    let node = Node::start().await;
    let value = r#"{"a":{"$serde_json::private::RawValue":"["}}"#;
    let line = format!("{{\"value\":{value}}}\n");
    let written = node.post("/v1/topics/t/records", NDJSON, &line).await;
    assert_eq!(written.json()["acknowledged"], 1);
    let page = node.get("/v1/topics/t/records").await;
    let page: pilgrimage_api::v1::RecordPage = serde_json::from_slice(&page.body).unwrap();
    assert_eq!(page.records[0].value.as_ref().unwrap().get(), value);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lines_are_acknowledged_while_the_body_still_comes() {
    let node = Node::start().await;
    let mut stream = BufReader::new(node.connect().await);
    let head = format!(
        "POST /v1/topics/t/records HTTP/1.1\r\nhost: localhost\r\ncontent-type: {NDJSON}\r\naccept: {NDJSON}\r\n\
         transfer-encoding: chunked\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    for line in 1..=3 {
        stream.write_all(b"c\r\n{\"value\":7}\n\r\n").await.unwrap();
        let ack = loop {
            let mut text = String::new();
            let read = tokio::time::timeout(PATIENCE, stream.read_line(&mut text))
                .await
                .unwrap()
                .unwrap();
            assert_ne!(read, 0);
            if text.starts_with('{') {
                break serde_json::from_str::<serde_json::Value>(&text).unwrap();
            }
        };
        assert_eq!(
            (&ack["acknowledged"], &ack["done"]),
            (&json!(line), &json!(false))
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_half_a_body_only_whole_lines_can_be_in_the_log() {
    let node = Node::start().await;
    let mut stream = node.connect().await;
    let head = format!(
        "POST /v1/topics/t/records HTTP/1.1\r\nhost: localhost\r\ncontent-type: {NDJSON}\r\ncontent-length: 1000\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    stream
        .write_all(b"{\"value\":1}\n{\"value\":12")
        .await
        .unwrap();
    stream.shutdown().await.unwrap();
    let mut rest = Vec::new();
    let _ = tokio::io::AsyncReadExt::read_to_end(&mut stream, &mut rest).await;
    if !rest.is_empty() {
        assert_eq!(Answer::parse(&rest).problem(), "invalid_body");
    }
    let page = node.get("/v1/topics/t/records").await.json();
    if let Some(records) = page["records"].as_array() {
        assert!(
            records.iter().all(|record| record["value"] == 1) && records.len() <= 1,
            "{records:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_can_demand_where_it_begins() {
    let node = Node::start().await;
    let body = "{\"value\":1}\n".repeat(2500);
    let first = node
        .post("/v1/topics/t/records?expected_offset=0", NDJSON, &body)
        .await;
    assert_eq!(
        (first.status, first.json()["acknowledged"].as_u64()),
        (200, Some(2500)),
        "{first:?}"
    );
    let again = node
        .post("/v1/topics/t/records?expected_offset=0", NDJSON, &body)
        .await;
    assert_eq!(
        (again.problem(), again.json()["end_offset"].as_u64()),
        ("offset_mismatch".into(), Some(2500))
    );
    assert_eq!(again.json()["acknowledged"], 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_body_gets_through_while_others_hold_nearly_all_memory() {
    let node = Node::start().await;
    let first = node.post("/v1/topics/t/records", NDJSON, r#"{"value":1}"#);
    assert_eq!(first.await.status, 200);
    // Room for one group of lines and a half: the second has to wait for the first.
    let room = 3 * 1024 * 1024 / 2;
    let held = node
        .app
        .admission
        .budgets()
        .requests
        .charge(limits::INFLIGHT_PRODUCE_BYTES - room);
    let lines = format!("{{\"value\":\"{}\"}}\n", "x".repeat(1000)).repeat(5000);
    let acked = node.post("/v1/topics/t/records", NDJSON, &lines);
    assert_eq!(acked.await.json()["acknowledged"], 5000);
    drop(held);
}
