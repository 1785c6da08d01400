//! Topics that are bound to subjects: the check on every write path, encoding and decoding.

mod checking;
mod cluster;
mod coding;
mod interfaces;
mod keys;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::Method;
use serde_json::{Value, json};

use crate::support::caller::{Caller, Reply};

const JSON: &str = "application/json";
const RECORDS: &str = "/v1/topics/orders/records";

impl Caller {
    async fn post_as(&self, path: &str, kind: &str, body: impl Into<reqwest::Body>) -> Reply {
        let headers = [("content-type", kind)];
        self.send(Method::POST, path, &headers, body).await
    }

    async fn post_under(&self, key: &str, path: &str, body: &Value) -> Reply {
        let headers = [("content-type", JSON), ("idempotency-key", key)];
        self.send(Method::POST, path, &headers, body.to_string())
            .await
    }

    /// Registers a schema and returns its id.
    async fn registered(&self, subject: &str, schema: Value) -> u32 {
        self.register(subject, schema).await.ok()["id"]
            .as_u64()
            .unwrap() as u32
    }

    async fn bind(&self, topic: &str, subject: &str) {
        let binding = json!({"value": {"subject": subject}});
        let path = format!("/v1/topics/{topic}/schema");
        self.put(&path, binding).await.ok();
    }

    /// Creates a topic of one partition whose values have a subject of its name, and returns the schema's id.
    async fn bound_topic(&self, topic: &str, schema: Value) -> u32 {
        self.create(topic, json!({})).await;
        let id = self.registered(topic, schema).await;
        self.bind(topic, topic).await;
        id
    }

    async fn count(&self, topic: &str) -> u64 {
        let path = format!("/v1/topics/{topic}/records?limit=1");
        let page = self.get(&path).await.ok();
        page["high_watermark"].as_u64().unwrap()
    }
}

fn avro(schema: Value) -> Value {
    json!({ "schema": schema.to_string() })
}

/// A record with the field `id`, and more fields.
fn order(more: &[Value]) -> Value {
    let fields = [&[json!({"name": "id", "type": "long"})], more].concat();
    avro(json!({"type": "record", "name": "Order", "fields": fields}))
}

fn note_field() -> Value {
    json!({"name": "note", "type": "string", "default": ""})
}

/// A payload in the wire format.
fn framed(id: u32, payload: &[u8]) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes(), payload].concat()
}

fn base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// One field of each record in a list.
fn each(records: &Value, field: &str) -> Vec<Value> {
    let records = records.as_array().unwrap().iter();
    records.map(|record| record[field].clone()).collect()
}
