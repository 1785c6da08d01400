//! Schemas as people save them, and schemas that must be refused.

use std::net::TcpListener;

use serde_json::json;

use super::typed;
use crate::support::Node;
use crate::support::caller::Caller;

#[tokio::test]
async fn a_file_with_a_byte_order_mark_and_crlf_is_the_same_schema() {
    let node = Node::start().await;
    let http = Caller::anonymous(&node);
    for (kind, text) in [
        ("AVRO", "{\n\"type\": \"string\"\n}\n"),
        ("JSON", "{\n\"type\": \"string\"\n}\n"),
        (
            "PROTOBUF",
            "syntax = \"proto3\";\n// One.\nmessage A {\n  int32 a = 1;\n}\n",
        ),
    ] {
        let clean = http
            .register(kind, typed(kind, text))
            .await
            .id_and_version();
        let saved = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        assert_eq!(
            http.register(kind, typed(kind, saved))
                .await
                .id_and_version(),
            clean
        );
    }
}

#[tokio::test]
async fn oversized_deep_and_unresolved_schemas_are_refused() {
    let node = Node::start().await;
    let http = Caller::anonymous(&node);
    for bytes in [(1 << 20) + 1, 3 << 20] {
        http.register("s", typed("JSON", " ".repeat(bytes) + "{}"))
            .await
            .error(42209);
    }
    let nested =
        |open: &str, inner: &str| format!("{}{inner}{}", open.repeat(10_000), "}".repeat(10_000));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let url = format!("http://{}/s.json", listener.local_addr().unwrap());
    let dir = tempfile::tempdir().unwrap();
    let (json_file, proto_file) = (dir.path().join("s.json"), dir.path().join("s.proto"));
    std::fs::write(&json_file, "{}").unwrap();
    std::fs::write(&proto_file, "syntax = \"proto3\";").unwrap();
    let mut dangling = typed("AVRO", "\"Part\"");
    dangling["references"] = json!([{"name": "Part", "subject": "s", "version": 1}]);
    let mut reserved = typed("JSON", "{}");
    reserved["metadata"] = json!({"$serde_json::private::RawValue": "["});
    for body in [
        reserved,
        typed("AVRO", nested(r#"{"type":"array","items":"#, "\"int\"")),
        typed("JSON", nested(r#"{"not":"#, "true")),
        typed("PROTOBUF", nested("message A {", "")),
        typed("JSON", json!({"$ref": url})),
        typed(
            "JSON",
            json!({"$ref": format!("file://{}", json_file.display())}),
        ),
        typed(
            "PROTOBUF",
            format!("syntax = \"proto3\"; import {proto_file:?};"),
        ),
        dangling,
    ] {
        http.register("s", body).await.error(42201);
    }
    assert!(listener.accept().is_err());
    assert_eq!(http.read_json("/subjects").await, json!([]));
}

#[tokio::test]
async fn a_list_of_schemas_is_bounded_although_versions_share_one() {
    let node = Node::start().await;
    let http = Caller::anonymous(&node);
    let large = typed("JSON", json!({"description": "a".repeat(1_000_000)}));
    for n in 0..17 {
        http.register(&format!("s{n}"), large.clone())
            .await
            .expect(200);
    }
    assert!(http.get("/schemas").await.error(42209).contains("first 16"));
    assert_eq!(
        http.read_json("/schemas?offset=16")
            .await
            .as_array()
            .unwrap()
            .len(),
        1
    );
}
