//! A key keeps its bytes, however it is given and whatever versions its subject gets.

use pilgrimage::api::v1::BATCHES;
use pilgrimage::record::{BatchBuilder, Codec, Producer, Record};
use pilgrimage::types::{Clock, SystemClock};
use reqwest::Method;
use serde_json::{Value, json};

use super::{avro, base64, each, framed, note_field, order};
use crate::support::Node;
use crate::support::caller::Caller;
use crate::support::shell::Shell;

const KEY: &str = r#"{"id":1}"#;

/// The schema of [`order`] with a `doc`.
fn annotated() -> Value {
    let fields = json!([{"name": "id", "type": "long"}]);
    avro(json!({"type": "record", "name": "Order", "doc": "The key", "fields": fields}))
}

impl Caller {
    async fn create_with(&self, topic: &str, cleanup: &str) {
        let settings = json!({"partitions": 8, "cleanup": cleanup});
        self.create(topic, settings).await;
    }

    /// Binds the keys to a subject of the topic's name, and returns the id of `schema`.
    async fn bind_keys(&self, topic: &str, schema: Value) -> u32 {
        let id = self.registered(topic, schema).await;
        let binding = json!({"key": {"subject": topic}});
        self.put(&format!("/v1/topics/{topic}/schema"), binding)
            .await
            .ok();
        id
    }

    /// Writes one record, and returns its partition.
    async fn write_one(&self, topic: &str, encode: bool, record: Value) -> Value {
        let path = format!("/v1/topics/{topic}/records?encode={encode}");
        self.post(&path, json!([record])).await.ok()["records"][0]["partition"].clone()
    }

    async fn look_up(&self, topic: &str, key: &[u8]) -> Option<String> {
        let key: String = key.iter().map(|byte| format!("%{byte:02X}")).collect();
        let reply = self
            .get(&format!("/v1/topics/{topic}/keys?key={key}"))
            .await;
        assert!([200, 404].contains(&reply.status), "{reply:?}");
        (reply.status == 200).then_some(reply.body)
    }

    async fn stored(&self, topic: &str) -> Value {
        self.get(&format!("/v1/topics/{topic}/records")).await.ok()["records"].clone()
    }
}

#[tokio::test]
async fn plain_and_encoded_writes_tombstones_and_lookups_meet() {
    let shell = Shell::start(&[]).await;
    let api = Caller::anonymous(&shell.node);
    let proto = r#"syntax = "proto3"; message K { int32 id = 1; }"#;
    let proto = json!({"schemaType": "PROTOBUF", "schema": proto});
    let json = json!({"schemaType": "JSON", "schema": r#"{"type":"object"}"#});
    for (name, schema, payload) in [
        ("avro", order(&[]), &[2][..]),
        ("proto", proto, &[0, 8, 1]),
        ("json", json, br#"{ "id":1}"#),
    ] {
        for encode in [true, false] {
            let topic = &format!("{name}-{encode}");
            api.create_with(topic, "compact").await;
            let wire = framed(api.bind_keys(topic, schema.clone()).await, payload);
            assert_eq!(api.look_up(topic, KEY.as_bytes()).await, None);
            api.write_one(topic, encode, json!({"key": KEY, "value": "1"}))
                .await;
            api.write_one(topic, !encode, json!({"key": r#"{"id": 1}"#, "value": "2"}))
                .await;
            api.write_one(
                topic,
                false,
                json!({"key_base64": base64(&wire), "value": "3"}),
            )
            .await;
            for key in [KEY.as_bytes(), &wire] {
                assert_eq!(
                    api.look_up(topic, key).await.as_deref(),
                    Some("3"),
                    "{topic}"
                );
            }
            let mut delete = vec!["produce", topic, "--key", KEY, "--tombstone"];
            delete.extend((!encode).then_some("--encode"));
            shell.run(&delete).ok();
            assert_eq!(api.look_up(topic, KEY.as_bytes()).await, None);
            shell.run(&["topic", "compact", topic]).ok();
            let left = api.stored(topic).await;
            assert_eq!(each(&left, "value"), [Value::Null], "{topic}");
            assert_eq!(left[0]["key"] == KEY, !encode, "{topic}");
        }
    }
}

#[tokio::test]
async fn a_key_keeps_its_bytes_when_its_schema_is_annotated() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    for cleanup in ["delete", "compact"] {
        api.create_with(cleanup, cleanup).await;
        let first = api.bind_keys(cleanup, order(&[])).await;
        let record = json!({"key": KEY, "value": "v"});
        let partition = api.write_one(cleanup, true, record.clone()).await;
        assert_ne!(api.registered(cleanup, annotated()).await, first);
        assert_eq!(api.write_one(cleanup, true, record).await, partition);
        let page = api
            .get(&format!("/v1/topics/{cleanup}/records?decode=true"))
            .await
            .ok();
        assert_eq!(each(&page["records"], "key_schema_id"), [first; 2]);
    }

    // A new field is a real change, which only a compacted topic refuses.
    let wider = json!({"key": r#"{"id":1,"note":"n"}"#, "value": "v"});
    let id = api.registered("delete", order(&[note_field()])).await;
    api.write_one("delete", true, wider.clone()).await;
    let page = api.get("/v1/topics/delete/records?decode=true").await.ok();
    assert!(each(&page["records"], "key_schema_id").contains(&json!(id)));
    api.registered("compact", order(&[note_field()])).await;
    let refused = api
        .post("/v1/topics/compact/records?encode=true", json!([wider]))
        .await;
    refused.refused(&["and stores all its keys", "field /note"]);
    api.write_one("compact", false, json!({"key": KEY, "value": null}))
        .await;
    assert_eq!(api.look_up("compact", KEY.as_bytes()).await, None);
}

#[tokio::test]
async fn keys_in_the_log_decide_the_form() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.create_with("wire", "compact").await;
    let wire = framed(api.registered("wire", order(&[])).await, &[2]);
    api.write_one(
        "wire",
        false,
        json!({"key_base64": base64(&wire), "value": "v"}),
    )
    .await;
    api.bind_keys("wire", annotated()).await;
    let spaced = r#"{"id": 1}"#;
    api.create_with("text", "compact").await;
    api.write_one("text", false, json!({"key": spaced, "value": "v"}))
        .await;
    let id = api.bind_keys("text", order(&[])).await;
    for topic in ["wire", "text"] {
        assert_eq!(
            api.look_up(topic, spaced.as_bytes()).await.as_deref(),
            Some("v")
        );
        api.write_one(topic, true, json!({"key": spaced, "value": null}))
            .await;
        api.send(
            Method::POST,
            &format!("/v1/topics/{topic}/compact"),
            &[],
            "",
        )
        .await
        .ok();
        assert_eq!(each(&api.stored(topic).await, "value"), [Value::Null]);
    }

    let encoded = json!([{"key_base64": base64(&framed(id, &[2])), "value": null}]);
    let reply = api.post("/v1/topics/text/records", encoded).await;
    reply.refused(&["send the key as text"]);
    let send_batch = async |key: &[u8]| {
        let mut builder = BatchBuilder::default();
        builder.push(&Record::tombstone(key.to_vec()), SystemClock.now());
        let batch = builder.build(Codec::None, Producer::default()).unwrap();
        api.post_as("/v1/topics/wire/records", BATCHES, batch.bytes().clone())
            .await
    };
    send_batch(KEY.as_bytes())
        .await
        .refused(&["binary batches are not converted"]);
    send_batch(&wire).await.ok();
}

#[tokio::test]
async fn the_form_outlasts_a_change_of_the_subject() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.create_with("t", "compact").await;
    api.bind_keys("t", order(&[])).await;
    api.registered("other", annotated()).await;
    let path = "/v1/topics/t/schema";
    for unbinds in [false, true] {
        api.write_one("t", true, json!({"key": KEY, "value": "v"}))
            .await;
        if unbinds {
            api.delete(path).await.ok();
        }
        api.put(path, json!({"key": {"subject": "other"}}))
            .await
            .ok();
        assert_eq!(api.look_up("t", KEY.as_bytes()).await.as_deref(), Some("v"));
        api.write_one("t", false, json!({"key": KEY, "value": null}))
            .await;
        assert_eq!(api.look_up("t", KEY.as_bytes()).await, None);
    }
    let page = api.get("/v1/topics/t/records?decode=true").await.ok();
    let ids = each(&page["records"], "key_schema_id");
    assert_eq!(ids, vec![ids[0].clone(); 4]);

    api.registered(":.far:t", annotated()).await;
    let moved = api.put(path, json!({"key": {"subject": ":.far:t"}})).await;
    assert!(
        400 <= moved.status && moved.body.contains("context"),
        "{moved:?}"
    );
}

#[tokio::test]
async fn the_schema_of_stored_keys_cannot_be_deleted_permanently() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.create_with("t", "compact").await;
    api.bind_keys("t", order(&[])).await;
    api.write_one("t", true, json!({"key": KEY, "value": "v"}))
        .await;
    api.registered("t", annotated()).await;
    api.registered("other", annotated()).await;
    let path = "/v1/topics/t/schema";
    api.put(path, json!({"key": {"subject": "other"}}))
        .await
        .ok();
    for what in ["/subjects/t/versions/1", "/subjects/t"] {
        api.delete(what).await.ok();
        let refused = api.delete(&format!("{what}?permanent=true")).await;
        assert_eq!(refused.json()["error_code"], 42206, "{refused:?}");
        assert!(refused.body.contains("compacted topic"), "{refused:?}");
    }
    api.delete("/subjects/t/versions/2?permanent=true")
        .await
        .ok();
    assert_eq!(api.look_up("t", KEY.as_bytes()).await.as_deref(), Some("v"));
    api.delete(path).await.ok();
    api.delete("/subjects/t?permanent=true").await.ok();
}

#[tokio::test]
async fn a_tombstone_is_refused_while_its_key_has_a_value_under_another_id() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.create_with("t", "compact").await;
    let old = base64(&framed(api.registered("t", order(&[])).await, &[2]));
    let new = base64(&framed(api.registered("t", annotated()).await, &[4]));
    // The newest key decides the form.
    let now = SystemClock.now().0;
    for (key, time) in [(&old, now - 1000), (&new, now)] {
        let record = json!({"key_base64": key, "value": "v", "timestamp": time});
        api.write_one("t", false, record).await;
    }
    api.bind_keys("t", annotated()).await;
    let tombstone = json!({"key": KEY, "value": null});
    let refused = api.post("/v1/topics/t/records", json!([tombstone])).await;
    refused.refused(&["the tombstone would miss", &old]);
    api.write_one("t", false, json!({"key": r#"{"id":2}"#, "value": null}))
        .await;

    api.delete("/v1/topics/t/schema").await.ok();
    api.write_one("t", false, json!({"key_base64": old, "value": null}))
        .await;
    api.bind_keys("t", annotated()).await;
    api.write_one("t", false, tombstone).await;
}
