//! Key compaction: settings, writes, rewrites and readers.

mod copies;
mod interfaces;
mod keys;
mod readers;
mod settings;
mod writes;

use reqwest::Method;
use serde_json::{Value, json};

use crate::support::caller::{Caller, Reply};

const JSON: &str = "application/json";

impl Caller {
    /// As [`Self::create`], for a topic that is compacted unless `settings` say otherwise.
    pub(crate) async fn create_compacted(&self, topic: &str, mut settings: Value) -> Value {
        let fields = settings.as_object_mut().unwrap();
        fields.entry("cleanup").or_insert(json!("compact"));
        self.create(topic, settings).await
    }

    pub(crate) async fn alter(&self, topic: &str, settings: Value) -> Reply {
        let request = self.request(Method::PATCH, &format!("/v1/topics/{topic}"));
        Reply::to(request.json(&settings)).await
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
            format!("/v1/topics/{topic}/partitions/{partition}/records?redriven=true&limit=1000");
        let page = self.get(&path).await.ok();
        let records = page["records"].as_array().unwrap().iter();
        records
            .map(|it| json!([it["offset"], it["key"], it["value"]]))
            .collect()
    }
}
