//! Key compaction: settings, writes, rewrites and readers.

mod copies;
mod interfaces;
mod keys;
mod readers;
mod settings;
mod writes;

use reqwest::Method;
use serde_json::{Value, json};

use crate::support::{Node, http};

const JSON: &str = "application/json";

/// Plain HTTP requests to one node.
pub(crate) struct Api {
    http: reqwest::Client,
    url: String,
}

#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) text: String,
}

impl Reply {
    /// Asserts success and returns the body, or `null` if it is not JSON.
    #[track_caller]
    pub(crate) fn ok(&self) -> Value {
        assert!(self.status < 300, "{self:?}");
        serde_json::from_str(&self.text).unwrap_or(Value::Null)
    }

    /// Asserts this status and a text that contains `part`.
    #[track_caller]
    pub(crate) fn failed(&self, status: u16, part: &str) {
        assert!(
            self.status == status && self.text.contains(part),
            "{self:?}"
        );
    }
}

impl Api {
    pub(crate) fn of(node: &Node) -> Self {
        let (http, url) = (http(), node.url());
        Self { http, url }
    }

    pub(crate) async fn send(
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

    pub(crate) async fn get(&self, path: &str) -> Reply {
        self.send(Method::GET, path, &[], "").await
    }

    pub(crate) async fn json(&self, method: Method, path: &str, body: Value) -> Reply {
        let headers = [("content-type", JSON)];
        self.send(method, path, &headers, body.to_string()).await
    }

    pub(crate) async fn post(&self, path: &str, body: Value) -> Reply {
        self.json(Method::POST, path, body).await
    }

    /// Creates a topic. Unless `settings` say otherwise, it is compacted and has one partition.
    pub(crate) async fn create(&self, topic: &str, mut settings: Value) -> Value {
        let fields = settings.as_object_mut().unwrap();
        fields.entry("cleanup").or_insert(json!("compact"));
        fields.entry("partitions").or_insert(json!(1));
        let path = format!("/v1/topics/{topic}");
        self.json(Method::PUT, &path, settings).await.ok()
    }

    pub(crate) async fn alter(&self, topic: &str, settings: Value) -> Reply {
        let path = format!("/v1/topics/{topic}");
        self.json(Method::PATCH, &path, settings).await
    }

    /// Writes keys and text values in one request. No value is a tombstone.
    pub(crate) async fn write(&self, topic: &str, records: &[(&str, Option<&str>)]) {
        let record = |(key, value): &(&str, Option<&str>)| json!({"key": key, "value": value});
        let path = format!("/v1/topics/{topic}/records");
        self.post(&path, records.iter().map(record).collect())
            .await
            .ok();
    }

    /// Seals and compacts now, and returns the result.
    pub(crate) async fn compact(&self, topic: &str) -> Value {
        let path = format!("/v1/topics/{topic}/compact");
        self.send(Method::POST, &path, &[], "").await.ok()
    }

    /// The first 1,000 records of a partition, as a list of `[offset, key, value]`.
    pub(crate) async fn records(&self, topic: &str, partition: u32) -> Value {
        let path =
            format!("/v1/topics/{topic}/partitions/{partition}/records?from=earliest&limit=1000");
        let page = self.get(&path).await.ok();
        let records = page["records"].as_array().unwrap().iter();
        records
            .map(|it| json!([it["offset"], it["key"], it["value"]]))
            .collect()
    }
}
