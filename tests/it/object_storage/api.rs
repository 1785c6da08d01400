//! The requests that the tests share, and records whose values follow from their offsets.

use std::ops::Range;
use std::time::Instant;

use serde_json::{Value, json};

use crate::support::PATIENCE;
use crate::support::api::{Api, list};
use crate::support::caller::Reply;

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

/// The route that reads partition 0.
pub fn read_path(topic: &str, from: impl std::fmt::Display) -> String {
    format!("/v1/topics/{topic}/partitions/0/records?from={from}")
}

impl Api {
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

    /// All records of partition 0.
    pub async fn read(&self, topic: &str) -> Vec<Value> {
        self.read_from(topic, 0, "earliest").await.0
    }

    /// Polls as the group's only member until it has `count` records, or for [`PATIENCE`].
    pub async fn consume(&self, group: &str, topic: &str, count: u64) -> Vec<Value> {
        let mut poll = first_poll(topic);
        let (mut all, began) = (Vec::new(), Instant::now());
        while (all.len() as u64) < count && began.elapsed() < PATIENCE {
            let page = self.post(&format!("/v1/groups/{group}/poll"), poll).await;
            all.extend(list(&page["records"]));
            poll = json!({
                "member": page["member"], "generation": page["generation"],
                "commit": page["next"], "limit": 1000, "wait": "1s",
            });
        }
        all
    }

    /// Acquires and accepts messages until it has `count`, or for [`PATIENCE`]. Sorted by offset.
    pub async fn drain(&self, queue: &str, count: u64) -> Vec<Value> {
        let path = format!("/v1/queues/{queue}");
        let (mut all, began) = (Vec::new(), Instant::now());
        while (all.len() as u64) < count && began.elapsed() < PATIENCE {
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
}

/// A poll that joins a group, in place of any member that joined with it before.
pub fn first_poll(topic: &str) -> Value {
    json!({"topics": [topic], "instance": "only", "limit": 1000, "wait": "1s"})
}
