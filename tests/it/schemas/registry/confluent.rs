//! What clients and migrations expect from Confluent's registry.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::avro;
use crate::support::Node;
use crate::support::caller::Caller;

const GUID: &str = "01010101-0101-0101-0101-010101010101";

#[tokio::test]
async fn a_first_schema_is_compatible_with_latest() {
    let node = Node::start().await;
    let http = Caller::anonymous(&node);
    let path = |version| format!("/compatibility/subjects/s/versions/{version}");
    for version in ["latest", "-1"] {
        let report = http.post(&path(version), avro(&[])).await;
        assert_eq!(report.json(), json!({"is_compatible": true}));
    }
    http.post(&path("1"), avro(&[])).await.error(40402);
    let invalid = avro(&["a-b:int"]);
    http.post(&path("latest"), invalid).await.error(42201);
}

#[tokio::test]
async fn a_setting_is_kept_or_refused() {
    let node = Node::start().await;
    let http = Caller::anonymous(&node);
    for (name, value) in [
        ("alias", json!("other")),
        ("compatibilityGroup", json!("major")),
        ("overrideMetadata", json!({"properties": {"owner": "a"}})),
        ("validateFields", json!(true)),
        ("normalise", json!(true)),
    ] {
        for path in ["/config", "/config/s"] {
            let refused = http.put(path, json!({"compatibility": "FULL", name: value}));
            assert!(refused.await.error(42203).contains(name));
        }
    }
    http.get("/config/s").await.error(40408);
    let off = json!({"compatibilityLevel": "FULL", "normalize": true, "alias": null, "validateFields": false});
    http.put("/config/s", off).await.expect(200);
    assert_eq!(
        http.read_json("/config/s").await,
        json!({"compatibilityLevel": "FULL", "normalize": true})
    );
}

#[tokio::test]
async fn a_resolved_schema_stands_alone_and_is_the_same_version() {
    let node = Node::start().await;
    let http = Caller::anonymous(&node);
    http.register("order", avro(&["id:int"])).await.expect(200);
    let body = json!({"schema": r#"["null","Order"]"#, "metadata": {"properties": {"owner": "a"}},
        "references": [{"name": "Order", "subject": "order", "version": 1}]});
    assert_eq!(http.register("s", body).await.id_and_version(), (2, 1));
    let order: Value = serde_json::from_str(avro(&["id:int"])["schema"].as_str().unwrap()).unwrap();
    let resolved = json!(["null", order]).to_string();
    for path in ["/schemas/ids/2", "/subjects/s/versions/latest"] {
        let found = http.get(&format!("{path}?format=resolved")).await;
        assert_eq!(found.field("schema"), resolved);
        let text = http.get(&format!("{path}/schema?format=resolved")).await;
        assert_eq!(text.body, resolved);
    }
    for path in ["/subjects/s", "/subjects/s/versions"] {
        let found = http.post(path, json!({ "schema": resolved })).await;
        assert_eq!(found.id_and_version(), (2, 1));
    }
}

#[tokio::test]
async fn imported_records_decode_by_their_guid() {
    let node = Node::start().await;
    let http = Caller::anonymous(&node);
    let mode = http.put("/mode", json!({"mode": "IMPORT"}));
    mode.await.expect(200);
    let schema = json!({"type": "record", "name": "Value", "namespace": "eu-db.shop",
        "fields": [{"name": "id", "type": "int"}]});
    let body = |guid| json!({"schema": schema.to_string(), "id": 41, "version": 1, "guid": guid});
    http.register("s", body("0101")).await.error(42201);
    assert_eq!(http.register("s", body(GUID)).await.field("guid"), GUID);
    for path in ["/schemas/ids/41", &format!("/schemas/guids/{GUID}")] {
        assert_eq!(http.get(path).await.field("guid"), GUID);
    }
    let header = [
        "__value_schema_id;base64".to_owned(),
        format!("base64:{}", STANDARD.encode([1; 17])),
    ];
    let records = json!({"records": [{"value_base64": "Dg==", "headers": [header]}]});
    http.put("/v1/topics/t", json!({"partitions": 1}))
        .await
        .success();
    http.post("/v1/topics/t/records", records).await.success();
    let read = http.read_json("/v1/topics/t/records?decode=true").await;
    assert_eq!(read["records"][0]["value"], json!({"id": 7}));
}

#[tokio::test]
async fn top_level_bytes_are_stored_as_serializers_write_them() {
    let node = Node::start().await;
    let http = Caller::anonymous(&node);
    let registered = http.register("s", json!({"schema": "\"bytes\""}));
    assert_eq!(registered.await.id_and_version(), (1, 1));
    http.put("/v1/topics/t", json!({"partitions": 1}))
        .await
        .success();
    let binding = json!({"value": {"subject": "s"}});
    http.put("/v1/topics/t/schema", binding).await.success();
    let serialized = STANDARD.encode(b"\0\0\0\0\x01\x06abc");
    let records = json!({"records": [{"value": "hello"}, {"value_base64": serialized}]});
    http.post("/v1/topics/t/records?encode=true", records)
        .await
        .success();
    let stored = http.get("/v1/topics/t/records").await;
    assert_eq!(
        stored.each("records", "value_base64"),
        [STANDARD.encode(b"\0\0\0\0\x01hello"), serialized]
    );
    let decoded = http.get("/v1/topics/t/records?decode=true").await;
    assert_eq!(decoded.each("records", "value"), ["hello", "\u{6}abc"]);
}

#[tokio::test]
async fn the_root_is_an_empty_object_for_a_client_that_prefers_json() {
    let node = Node::start().await;
    let http = Caller::anonymous(&node);
    for (accept, kind) in [
        ("application/json, text/plain, */*", "application/json"),
        (
            "application/vnd.schemaregistry.v1+json",
            "application/vnd.schemaregistry.v1+json",
        ),
        (
            "text/html, application/json;q=0.9",
            "text/html; charset=utf-8",
        ),
        ("*/*", "text/html; charset=utf-8"),
    ] {
        let root = http
            .with_header("accept", accept)
            .get("/")
            .await
            .expect(200);
        assert_eq!(root.header("content-type"), kind);
        assert_eq!(root.body == "{}", kind.ends_with("json"));
    }
}
