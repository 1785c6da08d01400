//! The OpenAPI document describes what the handlers take and return.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::{Value, json};

use super::Node;
use super::consumers::JSON;
use pilgrimage_api::v1::{BATCHES, CLOUDEVENT_BATCH, NDJSON};
use pilgrimage_core::record::{BatchBuilder, Codec, Producer, Record};
use pilgrimage_core::types::{Clock, SystemClock};

fn document() -> Value {
    serde_json::to_value(crate::document()).unwrap()
}

fn resolved<'a>(document: &'a Value, schema: &'a Value) -> &'a Value {
    match schema["$ref"].as_str() {
        Some(reference) => document.pointer(&reference[1..]).unwrap(),
        None => schema,
    }
}

/// Whether an object has the members that the schema requires.
fn fits(document: &Value, schema: &Value, object: &Value) -> bool {
    let schema = resolved(document, schema);
    let list = |name: &str| schema[name].as_array().cloned().unwrap_or_default();
    let fitting = |name| {
        list(name)
            .iter()
            .filter(|part| fits(document, part, object))
            .count()
    };
    let is_there = |name: &Value| object.get(name.as_str().unwrap()).is_some();
    schema["type"] != "null"
        && list("required").iter().all(is_there)
        && fitting("allOf") == list("allOf").len()
        && fitting("oneOf") == list("oneOf").len().min(1)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_response_to_a_write_fits_its_schema() {
    let (node, document) = (Node::start().await, document());
    let mut builder = BatchBuilder::default();
    builder.push(&Record::text("a"), SystemClock.now());
    let batch = builder.build(Codec::None, Producer::default()).unwrap();
    for (route, kind, body) in [
        ("records", JSON, &br#"{"records":[{"value":1}]}"#[..]),
        ("records", NDJSON, br#"{"value":1}"#),
        ("records", BATCHES, &batch.bytes()[..]),
        ("publish", JSON, b"1"),
        ("publish", CLOUDEVENT_BATCH, b"[]"),
    ] {
        for acks in ["all", "none"] {
            let path = format!("/v1/topics/t/{route}?acks={acks}");
            let response = node.post(&path, kind, body).await;
            assert!(response.status < 300, "{response:?}");
            let operation = &document["paths"][format!("/v1/topics/{{topic}}/{route}")]["post"];
            let content = &operation["responses"][response.status.to_string()]["content"];
            let schema = &content[response.header("content-type").unwrap()]["schema"];
            assert!(
                schema.is_object() && fits(&document, schema, &response.json()),
                "{path} {kind}: {}",
                response.text()
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_statuses_and_content_types_of_responses_are_listed() {
    let (node, document) = (Node::start().await, document());
    let record = "GET /v1/topics/{topic}/partitions/{partition}/records/{offset}";
    let beyond = r#"{"commit":[{"topic":"x","partition":0,"offset":9}]}"#;
    let schema = r#"{"schema":"\"int\""}"#;
    for (operation, accept, body, status) in [
        ("GET /subjects", "*/*", "", 200),
        ("GET /config", JSON, "", 200),
        ("GET /config", "text/html", "", 406),
        ("POST /subjects/{subject}/versions", "*/*", schema, 200),
        ("GET /schemas/ids/{id}/schema", "*/*", "", 200),
        ("POST /send", "*/*", "{}", 400),
        ("POST /status", "*/*", r#"{"id":"broker1"}"#, 200),
        (
            "POST /v1/api-keys",
            "*/*",
            r#"{"user":"a","name":"b"}"#,
            409,
        ),
        ("POST /v1/topics/{topic}/publish", "*/*", "1", 200),
        (record, "*/*", "", 200),
        ("POST /v1/groups/{group}/commit", "*/*", beyond, 416),
        (
            "POST /v1/groups/{group}/poll",
            BATCHES,
            r#"{"topics":["x"]}"#,
            200,
        ),
        ("GET /v1/queues/{group}", "*/*", "", 409),
    ] {
        let (method, route) = operation.split_once(' ').unwrap();
        let fill = |segment| match segment {
            "{topic}" | "{group}" | "{subject}" => "x",
            "{partition}" | "{offset}" => "0",
            "{id}" => "1",
            literal => literal,
        };
        let path = route.split('/').map(fill).collect::<Vec<_>>().join("/");
        let headers = [("accept", accept), ("content-type", JSON)];
        let response = node.ask(method, &path, &headers, body.as_bytes()).await;
        assert_eq!(response.status, status, "{operation}: {response:?}");
        let kind = response.header("content-type").unwrap();
        let responses = &document["paths"][route][method.to_lowercase()]["responses"];
        let listed = &responses[status.to_string()]["content"][kind];
        assert!(listed.is_object(), "{operation}: {status} {kind}");
    }
    let members = &document["components"]["schemas"]["Problem"]["properties"];
    assert!(members["missing"].is_object() && members["record"].is_object());
}

#[test]
fn binary_bodies_are_binary_strings() {
    let document = document();
    let members = |of: &Value| {
        of.as_object()
            .unwrap()
            .values()
            .cloned()
            .collect::<Vec<_>>()
    };
    let mut schemas = Vec::new();
    for operation in members(&document["paths"]).iter().flat_map(members) {
        let responses = members(&operation["responses"]);
        for body in responses.iter().chain([&operation["requestBody"]]) {
            for kind in [BATCHES, "application/octet-stream"] {
                schemas.extend(body["content"][kind].get("schema").cloned());
            }
        }
    }
    assert!(!schemas.is_empty());
    for schema in &schemas {
        let binary = json!({"type": "string", "format": "binary"});
        assert_eq!(resolved(&document, schema), &binary);
    }
}

/// Schemas are keyed by the bare name of their type, so one would silently replace the other.
#[test]
fn no_two_schemas_have_the_same_name() {
    let mut paths = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("..")];
    let mut names = BTreeSet::new();
    while let Some(path) = paths.pop() {
        if let Ok(entries) = path.read_dir() {
            paths.extend(entries.map(|entry| entry.unwrap().path()));
            continue;
        }
        if path.extension().is_none_or(|extension| extension != "rs") {
            continue;
        }
        let source = std::fs::read_to_string(&path).unwrap();
        for item in source.split("\n#[derive(").skip(1) {
            let (derives, rest) = item.split_once(")]").unwrap();
            if derives.contains("ToSchema") {
                let words = rest.split(|c: char| !c.is_alphanumeric());
                let mut words = words.filter(|word| !word.is_empty());
                words.find(|word| ["struct", "enum"].contains(word));
                let name = words.next().unwrap().to_owned();
                assert!(names.insert(name.clone()), "{name} in {}", path.display());
            }
        }
    }
    assert!(names.contains("Produced"));
}
