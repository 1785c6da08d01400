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

use crate::support::{Node, http};

const JSON: &str = "application/json";
const RECORDS: &str = "/v1/topics/orders/records";

/// Plain HTTP requests to one node.
struct Api {
    http: reqwest::Client,
    url: String,
}

#[derive(Debug, PartialEq)]
struct Reply {
    status: u16,
    text: String,
}

impl Reply {
    #[track_caller]
    fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or(Value::Null)
    }

    #[track_caller]
    fn ok(&self) -> Value {
        assert!(self.status < 300, "{self:?}");
        self.json()
    }

    /// Asserts a 400 whose text has all of `parts`.
    #[track_caller]
    fn refused(&self, parts: &[&str]) -> Value {
        assert_eq!(self.status, 400, "{self:?}");
        let has = |part: &&str| self.text.contains(part);
        assert!(parts.iter().all(has), "{parts:?}: {self:?}");
        self.json()
    }
}

impl Api {
    fn of(node: &Node) -> Self {
        let (http, url) = (http(), node.url());
        Self { http, url }
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: impl Into<reqwest::Body>,
    ) -> Reply {
        let mut request = self.http.request(method, format!("{}{path}", self.url));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let response = request.body(body).send().await.unwrap();
        let status = response.status().as_u16();
        let text = response.text().await.unwrap();
        Reply { status, text }
    }

    async fn get(&self, path: &str) -> Reply {
        self.send(Method::GET, path, &[], "").await
    }

    async fn delete(&self, path: &str) -> Reply {
        self.send(Method::DELETE, path, &[], "").await
    }

    async fn put(&self, path: &str, body: Value) -> Reply {
        let headers = [("content-type", JSON)];
        self.send(Method::PUT, path, &headers, body.to_string())
            .await
    }

    async fn post(&self, path: &str, body: Value) -> Reply {
        self.post_as(path, JSON, body.to_string()).await
    }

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
    async fn register(&self, subject: &str, schema: Value) -> u32 {
        let path = format!("/subjects/{subject}/versions");
        self.post(&path, schema).await.ok()["id"].as_u64().unwrap() as u32
    }

    async fn create(&self, topic: &str, partitions: u32) {
        let settings = json!({ "partitions": partitions });
        self.put(&format!("/v1/topics/{topic}"), settings)
            .await
            .ok();
    }

    async fn bind(&self, topic: &str, subject: &str) {
        let binding = json!({"value": {"subject": subject}});
        let path = format!("/v1/topics/{topic}/schema");
        self.put(&path, binding).await.ok();
    }

    /// Creates a topic of one partition whose values have a subject of its name, and returns the schema's id.
    async fn bound_topic(&self, topic: &str, schema: Value) -> u32 {
        self.create(topic, 1).await;
        let id = self.register(topic, schema).await;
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
