//! The requests that the tests share, and records whose values follow from their offsets.

use std::ops::Range;
use std::time::Instant;

use reqwest::Method;
use serde_json::{Value, json};

use super::{TIMEOUT, eventually, require};
use crate::support::caller::{Caller, Reply};

pub const VALUE_BYTES: u64 = 4096;
/// Records that fill more than one block, so that their object is not replaced by the next upload.
pub const OBJECT: u64 = 300;
/// Records that [`Api::append`] sends in one request.
const BATCH: u64 = 50;
/// 2020-01-01T00:00:00Z. A record's timestamp is as many seconds later as its offset says.
const FIRST_TIMESTAMP: u64 = 1_577_836_800_000;

/// The value of the record at `offset`.
pub fn value(offset: u64) -> String {
    format!("r{offset:06} ").repeat(VALUE_BYTES as usize / 8)
}

/// The body of a request that appends the records for these offsets.
pub fn records(offsets: Range<u64>) -> Value {
    let record = |offset| {
        let timestamp = FIRST_TIMESTAMP + offset * 1000;
        json!({"key": format!("k{offset}"), "value": value(offset), "timestamp": timestamp})
    };
    json!({"records": offsets.map(record).collect::<Vec<_>>()})
}

/// Expects exactly the records with these offsets, in order and with their values.
#[track_caller]
pub fn assert_records(reader: &str, records: &[Value], expected: Range<u64>) {
    let mut runs: Vec<Range<u64>> = Vec::new();
    for record in records {
        let offset = number(&record["offset"]);
        let seen = record["value"].as_str().unwrap_or_default();
        let is_intact = seen == value(offset);
        assert!(is_intact, "{reader}: offset {offset} holds {seen:.40}");
        match runs.last_mut() {
            Some(run) if run.end == offset => run.end += 1,
            _ => runs.push(offset..offset + 1),
        }
    }
    let expected = Vec::from_iter((!expected.is_empty()).then_some(expected));
    assert_eq!(runs, expected, "the offsets that {reader} got");
}

/// Expects an error with this status and code, and returns it.
#[track_caller]
pub fn assert_problem(what: &str, reply: &Reply, status: u16, code: &str) -> Value {
    let problem = reply.json();
    let (seen, body) = (reply.status, &reply.body);
    let holds = seen == status && problem["code"] == code;
    assert!(
        holds,
        "{what}: expected {status} {code}, saw {seen} {body:.400}"
    );
    problem
}

#[track_caller]
pub fn number(value: &Value) -> u64 {
    let number = value.as_u64();
    number.unwrap_or_else(|| panic!("{value} is not a number"))
}

/// Empty if `value` is not a list.
pub fn list(value: &Value) -> Vec<Value> {
    value.as_array().cloned().unwrap_or_default()
}

/// The route that reads partition 0.
pub fn read_path(topic: &str, from: impl std::fmt::Display) -> String {
    format!("/v1/topics/{topic}/partitions/0/records?from={from}")
}

/// One node's HTTP API. Its requests are retried until they succeed; those of `caller` are not.
#[derive(Clone)]
pub struct Api {
    pub caller: Caller,
}

impl Api {
    /// Sends a request once, with an idempotency key unless that is empty.
    pub async fn attempt(
        &self,
        method: Method,
        path: &str,
        body: &Value,
        key: &str,
    ) -> Result<Reply, String> {
        let mut request = self.caller.request(method, path);
        if !body.is_null() {
            request = request.json(body);
        }
        if !key.is_empty() {
            request = request.header("idempotency-key", key);
        }
        let response = request.send().await.map_err(|error| format!("{error:?}"))?;
        Ok(Reply {
            status: response.status().as_u16(),
            headers: response.headers().clone(),
            body: response
                .text()
                .await
                .map_err(|error| format!("{error:?}"))?,
        })
    }

    /// The first response that is not a retryable error.
    pub async fn outcome(&self, method: Method, path: &str, body: &Value, key: &str) -> Reply {
        eventually(&format!("a response to {method} {path}"), async || {
            let reply = self.attempt(method.clone(), path, body, key).await?;
            let is_final = reply.is_success() || reply.json()["retryable"] != true;
            require(is_final, &reply.body)?;
            Ok(reply)
        })
        .await
    }

    pub async fn call(&self, method: Method, path: &str, body: Value) -> Value {
        let appends = path.contains("/records") || path == "/v1/transactions";
        let key = (method == Method::POST && appends).then(|| uuid::Uuid::new_v4().to_string());
        let key = key.unwrap_or_default();
        let reply = self.outcome(method.clone(), path, &body, &key).await;
        assert!(reply.is_success(), "{method} {path}: {}", reply.body);
        reply.json()
    }

    pub async fn get(&self, path: &str) -> Value {
        self.call(Method::GET, path, Value::Null).await
    }

    pub async fn post(&self, path: &str, body: Value) -> Value {
        self.call(Method::POST, path, body).await
    }

    pub async fn put(&self, path: &str, body: Value) -> Value {
        self.call(Method::PUT, path, body).await
    }

    pub async fn delete(&self, path: &str) {
        self.call(Method::DELETE, path, Value::Null).await;
    }

    /// The outcome of a `GET` that is expected to fail.
    pub async fn refused(&self, path: &str) -> Reply {
        self.outcome(Method::GET, path, &Value::Null, "").await
    }

    /// Waits until the JSON at `path` has `expected` at `pointer`.
    pub async fn shows(&self, path: &str, pointer: &str, expected: Value) {
        eventually(&format!("{expected} at {pointer} of {path}"), async || {
            let seen = self.get(path).await;
            require(seen.pointer(pointer) == Some(&expected), &seen)
        })
        .await;
    }

    /// Creates a topic, and returns its id.
    pub async fn create(&self, topic: &str, settings: Value) -> String {
        let created = self.put(&format!("/v1/topics/{topic}"), settings).await;
        created["id"].as_str().unwrap().to_owned()
    }

    /// Creates a topic whose first `count` records are only in the store, and returns its id.
    pub async fn create_cold(&self, topic: &str, count: u64) -> String {
        let id = self
            .create(topic, json!({"local_retention_bytes": 0}))
            .await;
        self.append(topic, 0..count).await;
        self.evict(topic, count).await;
        id
    }

    /// Appends to partition 0, which must end at the first of the offsets.
    pub async fn append(&self, topic: &str, offsets: Range<u64>) {
        let path = format!("/v1/topics/{topic}/records?partition=0");
        for first in offsets.clone().step_by(BATCH as usize) {
            let batch = records(first..offsets.end.min(first + BATCH));
            let appended = self.post(&path, batch).await;
            let offset = &appended["records"][0]["offset"];
            assert_eq!(offset, first, "the offset of an append to {topic}");
        }
    }

    pub async fn offload(&self, topic: &str) -> Value {
        let path = format!("/v1/topics/{topic}/offload");
        self.post(&path, Value::Null).await
    }

    /// Offloads a topic that keeps nothing locally, and expects partition 0 to leave the disk up to `end`.
    pub async fn evict(&self, topic: &str, end: u64) {
        let storage = self.offload(topic).await;
        let uploaded_to = &storage["partitions"][0]["uploaded_to"];
        assert_eq!(uploaded_to, end, "offload of {topic}: {storage}");
        let path = format!("/v1/topics/{topic}/partitions");
        self.shows(&path, "/partitions/0/local_start", json!(end))
            .await;
    }

    /// The description of partition 0.
    pub async fn partition(&self, topic: &str) -> Value {
        let mut all = self.get(&format!("/v1/topics/{topic}/partitions")).await;
        all["partitions"][0].take()
    }

    /// Waits until every partition has a leader and `replicas` in sync.
    pub async fn in_sync(&self, topic: &str, replicas: usize) {
        let what = format!("{replicas} replicas of {topic} in sync");
        eventually(&what, async || {
            let seen = self.get(&format!("/v1/topics/{topic}/partitions")).await;
            let is_whole =
                |one: &Value| one["leader"].is_string() && list(&one["isr"]).len() == replicas;
            require(list(&seen["partitions"]).iter().all(is_whole), &seen)
        })
        .await;
    }

    /// A partition's records from the position `from` to its end, and the position after them.
    pub async fn read_from(&self, topic: &str, partition: u64, from: &str) -> (Vec<Value>, String) {
        let route = format!("/v1/topics/{topic}/partitions/{partition}/records?limit=1000");
        let (mut all, mut from) = (Vec::new(), from.to_owned());
        loop {
            let page = self.get(&format!("{route}&from={from}")).await;
            let records = list(&page["records"]);
            if records.is_empty() {
                return (all, from);
            }
            all.extend(records);
            from = page["next"].as_str().unwrap().to_owned();
        }
    }

    /// All records of partition 0.
    pub async fn read(&self, topic: &str) -> Vec<Value> {
        self.read_from(topic, 0, "earliest").await.0
    }

    /// Polls as the group's only member until it has `count` records, or for [`TIMEOUT`].
    pub async fn consume(&self, group: &str, topic: &str, count: u64) -> Vec<Value> {
        let mut poll = first_poll(topic);
        let (mut all, began) = (Vec::new(), Instant::now());
        while (all.len() as u64) < count && began.elapsed() < TIMEOUT {
            let page = self.post(&format!("/v1/groups/{group}/poll"), poll).await;
            all.extend(list(&page["records"]));
            poll = json!({
                "member": page["member"], "generation": page["generation"],
                "commit": page["next"], "limit": 1000, "wait": "1s",
            });
        }
        all
    }

    /// Acquires and accepts messages until it has `count`, or for [`TIMEOUT`]. Sorted by offset.
    pub async fn drain(&self, queue: &str, count: u64) -> Vec<Value> {
        let path = format!("/v1/queues/{queue}");
        let (mut all, began) = (Vec::new(), Instant::now());
        while (all.len() as u64) < count && began.elapsed() < TIMEOUT {
            let acquire = json!({"max": count - all.len() as u64, "wait": "1s"});
            let messages = list(&self.post(&format!("{path}/acquire"), acquire).await["messages"]);
            if !messages.is_empty() {
                let tokens: Vec<&Value> = messages.iter().map(|one| &one["token"]).collect();
                let accept = json!({"accept": tokens});
                self.post(&format!("{path}/acknowledge"), accept).await;
            }
            all.extend(messages);
        }
        all.sort_by_key(|message| number(&message["offset"]));
        all
    }

    /// Commits an offset of partition 0 for a group without members.
    pub async fn commit(&self, group: &str, topic: &str, offset: u64) {
        let commit = json!({"commit": [{"topic": topic, "partition": 0, "offset": offset}]});
        self.post(&format!("/v1/groups/{group}/commit"), commit)
            .await;
    }

    /// The sum of the series that start with `pilgrimage_` and `series`; none if there is no such series.
    pub async fn metric(&self, series: &str) -> Option<f64> {
        let metrics = self.caller.get("/metrics").await.success().body;
        let series = format!("pilgrimage_{series}");
        let lines = metrics.lines().filter(|line| line.starts_with(&series));
        let values = lines.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap());
        values.reduce(|sum, value| sum + value)
    }

    /// The text of all health findings, in lower case.
    pub async fn findings(&self) -> String {
        let cluster = self.get("/v1/cluster").await;
        cluster["findings"].to_string().to_lowercase()
    }

    /// Waits for a health finding that contains one of `words`.
    pub async fn finds(&self, words: &[&str]) {
        eventually(&format!("a finding with one of {words:?}"), async || {
            let findings = self.findings().await;
            require(words.iter().any(|word| findings.contains(word)), &findings)
        })
        .await;
    }
}

/// A poll that joins a group, in place of any member that joined with it before.
pub fn first_poll(topic: &str) -> Value {
    json!({"topics": [topic], "instance": "only", "limit": 1000, "wait": "1s"})
}
