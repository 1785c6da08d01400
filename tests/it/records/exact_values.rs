//! Values are stored exactly, and nothing is accepted and then dropped.

use pilgrimage::api::v1::{BATCHES, NDJSON};
use reqwest::Method;
use serde_json::{Value, json};

use crate::support::caller::Caller;
use crate::support::shell::{Ran, Shell};
use crate::support::{Node, http};

const JSON: &str = "application/json";

async fn stored(api: &Caller, topic_and_query: &str) -> Vec<Value> {
    let page = api.get(&format!("/v1/topics/{topic_and_query}")).await.ok();
    page["records"].as_array().unwrap().clone()
}

/// Creates a topic of one partition whose values have this schema.
async fn bind(api: &Caller, topic: &str, kind: &str, schema: &str) {
    let schema = json!({"schemaType": kind, "schema": schema});
    api.post(&format!("/subjects/{topic}/versions"), schema)
        .await
        .ok();
    api.create(topic, json!({"cleanup": "delete"})).await;
    let (path, binding) = (
        format!("/v1/topics/{topic}/schema"),
        json!({"value": {"subject": topic}}),
    );
    api.put(&path, binding).await.ok();
}

fn run(shell: &Shell, line: &str, input: &str) -> Ran {
    shell.feed(&line.split(' ').collect::<Vec<_>>(), input.as_bytes())
}

#[tokio::test]
async fn request_headers_apply_to_every_record_or_are_refused() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.create("t", json!({"cleanup": "delete"})).await;
    let send = async |path: &str, kind: &str, body: &str| {
        let key = format!("{kind}-{}", body.len());
        let headers = [
            ("content-type", kind),
            ("deliver-after", "1h"),
            ("pilgrimage-header-source", "web"),
            ("idempotency-key", &key),
        ];
        api.send(Method::POST, path, &headers, body.to_owned())
            .await
    };
    let records = "/v1/topics/t/records";
    let event = r#"{"specversion":"1.0","id":"1","source":"/s","type":"t"}"#;
    // Long enough to be streamed to its leader otherwise.
    let long = json!(vec![json!({"value": "v".repeat(600_000)}); 2]).to_string();
    for (path, kind, body) in [
        (records, JSON, r#"[{"value":1},{"value":2}]"#),
        (records, JSON, &long),
        (records, NDJSON, "{\"value\":1}\n"),
        (records, "application/cloudevents+json", event),
        (
            records,
            "application/cloudevents-batch+json",
            &format!("[{event}]"),
        ),
        (
            "/v1/transactions",
            JSON,
            r#"{"records":{"t":[{"value":1}]}}"#,
        ),
    ] {
        send(path, kind, body).await.ok();
    }
    send(records, BATCHES, "")
        .await
        .failed(400, "binary batches are stored as they are");
    let headers = [("content-type", JSON), ("ce-id", "1")];
    let reply = api
        .send(Method::POST, records, &headers, r#"[{"value":1}]"#)
        .await;
    reply.failed(400, "send it to /publish");

    let all = stored(&api, "t/records?max_bytes=8MiB").await;
    assert_eq!(all.len(), 8);
    for record in all {
        let headers = record["headers"].as_array().unwrap();
        for header in [json!(["deliver-after", "1h"]), json!(["source", "web"])] {
            assert!(headers.contains(&header), "{headers:?}");
        }
    }
}

#[tokio::test]
async fn a_timestamp_in_seconds_is_refused_but_a_stored_one_is_copied() {
    const SAYS: &str = "multiply seconds by 1000";
    let shell = Shell::start(&["--partitions", "1"]).await;
    let api = Caller::anonymous(&shell.node);
    let record = json!({"value": 1, "timestamp": 1_798_300_000});
    api.post("/v1/topics/t/records", json!([record]))
        .await
        .failed(400, SAYS);
    let publish = api.post("/v1/topics/t/publish?timestamp=1798300000", json!(1));
    publish.await.failed(400, SAYS);
    run(&shell, "produce t --format ndjson", &record.to_string()).failed(1, SAYS);

    let dated = json!([{"value": 1, "timestamp": "1970-01-21T19:31:40Z"}]);
    api.post("/v1/topics/t/records", dated).await.ok();
    bind(&api, "copy", "AVRO", "\"int\"").await;
    let read = stored(&api, "t/records").await;
    api.post("/v1/topics/copy/records", json!(read)).await.ok();
    for line in [
        "produce copy --format ndjson",
        "produce copy --format ndjson --encode",
    ] {
        run(&shell, line, &read[0].to_string()).ok();
    }
    let copies = stored(&api, "copy/records").await;
    let times: Vec<_> = copies.iter().map(|it| it["timestamp"].clone()).collect();
    assert_eq!(times, [1_798_300_000; 3]);
}

#[tokio::test]
async fn a_cloudevent_gains_no_content_type() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.create("t", json!({"cleanup": "delete"})).await;
    let headers = [
        ("ce-specversion", "1.0"),
        ("ce-id", "1"),
        ("ce-source", "/s"),
        ("ce-type", "t"),
    ];
    for (offset, data) in [&br#"{"a": 1}"#[..], b"\xff", b""].into_iter().enumerate() {
        api.send(Method::POST, "/v1/topics/t/publish", &headers, data)
            .await
            .ok();
        let url = format!("{}/v1/topics/t/partitions/0/records/{offset}", node.url());
        let response = http().get(url).send().await.unwrap();
        assert_eq!(response.headers().get("content-type"), None);
        assert_eq!(response.bytes().await.unwrap(), data);
    }
}

#[tokio::test]
async fn csv_loses_no_row_and_fills_the_fields_of_a_schema() {
    let shell = Shell::start(&["--partitions", "1"]).await;
    let api = Caller::anonymous(&shell.node);
    let rows = "1,12.000000000000000001,TRUE\n2,,false\n";
    run(&shell, "produce plain --format csv", rows).failed(1, "--no-header");
    let unclear = run(
        &shell,
        "produce words --format csv",
        "Ada,London\nBob,Paris\n",
    );
    assert!(
        unclear.err.contains("line 1 is taken as the header"),
        "{}",
        unclear.err
    );
    run(&shell, "produce plain --format csv --no-header", rows).ok();
    let plain = stored(&api, "plain/records").await;
    assert_eq!(
        (plain.len(), &plain[0]["value"]["column_1"]),
        (2, &json!("1"))
    );
    run(&shell, "produce plain --format csv --columns a,a", rows).failed(2, "twice");

    let price = json!({"type": "bytes", "logicalType": "decimal", "precision": 20, "scale": 18});
    let avro = json!({"type": "record", "name": "R", "fields": [
        {"name": "id", "type": "long"}, {"name": "price", "type": ["null", price]}, {"name": "paid", "type": "boolean"},
    ]});
    let schema = json!({"properties": {"id": {"type": "integer"}, "price": {"type": "number"}, "paid": {"type": "boolean"}}});
    let proto =
        r#"syntax = "proto3"; message R { int64 id = 1; double price = 2; bool paid = 3; }"#;
    for (kind, schema, first, second) in [
        (
            "AVRO",
            avro.to_string(),
            r#""12.000000000000000001""#,
            r#""price":null,"#,
        ),
        ("JSON", schema.to_string(), "12.000000000000000001", ""),
        ("PROTOBUF", proto.to_owned(), "12", r#""price":0,"#),
    ] {
        bind(&api, kind, kind, &schema).await;
        let line =
            format!("produce {kind} --format csv --columns id,price,paid --key-field ID --encode");
        run(&shell, &line, rows).ok();
        let consume = |filter| {
            run(
                &shell,
                &format!("consume --topic {kind} --decode --format raw {filter}"),
                "",
            )
        };
        let wanted = format!(r#"{{"id":1,"price":{first},"paid":true}}"#);
        assert_eq!(consume("--filter-key 1").text(), wanted);
        let wanted = format!(r#"{{"id":2,{second}"paid":false}}"#);
        assert_eq!(consume("--filter-json /paid=false").text(), wanted);
    }
}

#[tokio::test]
async fn text_output_tells_a_tombstone_from_null() {
    let shell = Shell::start(&["--partitions", "1"]).await;
    run(&shell, "produce t --key a --format json", "null").ok();
    run(&shell, "produce t --key b --tombstone", "").ok();
    for how in [
        "--from earliest",
        "--follow --from earliest",
        "--group g",
        "--group q --queue",
    ] {
        let shown = run(&shell, &format!("consume --topic t -n 2 {how}"), "");
        let values = shown
            .text()
            .lines()
            .map(|line| line.rsplit("  ").next().unwrap());
        assert_eq!(Vec::from_iter(values), ["null", "(tombstone)"], "{how}");
    }
}

#[tokio::test]
async fn a_transaction_reports_the_append_time_that_its_topic_stores() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    let settings = json!({"cleanup": "delete", "timestamp_type": "append"});
    api.create("t", settings).await;
    let records = json!({"records": {"t": [{"value": 1, "timestamp": 1000}, {"value": 2}]}});
    let written = api.post("/v1/transactions", records).await.ok();

    let times =
        |records: &[Value]| Vec::from_iter(records.iter().map(|it| it["timestamp"].clone()));
    assert_eq!(
        times(written["records"]["t"].as_array().unwrap()),
        times(&stored(&api, "t/records?from=earliest").await)
    );
}
