//! Opens the archives in `tests/fixtures/`, compares their contents with what the release returned, and writes to them.

use std::path::Path;

use futures_util::future::join_all;
use reqwest::Method;
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::api::Api;
use super::{Node, command, wait_until};

use crate::ROOT;

/// The fields of a record in those releases. Later releases may return more.
const RECORD_FIELDS: [&str; 7] = [
    "offset",
    "timestamp",
    "key",
    "key_base64",
    "value",
    "value_base64",
    "headers",
];

const HOUR_MS: i64 = 3_600_000;

pub async fn single_node_opens(archive: &str) {
    let (dir, expected) = extract(archive, "single");
    opens_whole(dir.path(), &[("single", vec![])], expected).await;
}

/// Extracts the data directories of `part`, and returns what they should hold.
pub fn extract(archive: &str, part: &str) -> (TempDir, Value) {
    let dir = tempfile::tempdir().unwrap();
    let expected = format!("{part}.json");
    let file = std::fs::File::open(format!("{ROOT}/tests/fixtures/{archive}.tar.gz")).unwrap();
    let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(file));
    for mut entry in archive.entries().unwrap().map(Result::unwrap) {
        let path = entry.path().unwrap();
        // With this marker, an extracted directory would count as a restored copy (B1), and not as an upgrade in place.
        let is_marker = path.ends_with("original");
        if !is_marker && (path.starts_with(part) || path.starts_with(&expected)) {
            entry.unpack_in(&dir).unwrap();
        }
    }
    let expected = std::fs::read(dir.path().join(expected)).unwrap();
    (dir, serde_json::from_slice(&expected).unwrap())
}

/// Runs the nodes (name and arguments) twice: a migration must also survive the next start.
pub async fn opens_whole(dir: &Path, nodes: &[(&str, Vec<&str>)], mut expected: Value) {
    for first_start in [true, false] {
        let mut running = join_all(nodes.iter().map(|(name, arguments)| async move {
            let arguments = [&["--id", name], &arguments[..]].concat();
            Node::start_in(&dir.join(name), &arguments).await
        }))
        .await;
        let apis: Vec<Api> = running.iter().map(Api::of).collect();
        apis[0].wait_in_sync(nodes.len()).await;
        for api in &apis {
            assert_topics(api, &expected).await;
            assert_partitions(api, &expected).await;
            assert_consumer_state(api, &expected).await;
        }
        if first_start {
            resume_groups(&apis[0], &mut expected).await;
            resume_queue(&apis[0], &expected).await;
            resume_producers(&apis[0], &mut expected).await;
        }
        for node in &running {
            node.signal(Signal::TERM);
        }
        for node in &mut running {
            assert!(node.wait_end().success());
        }
    }
    // Reads may all have been served by leaders; this checks the files of every replica.
    for (name, _) in nodes {
        assert_logs_valid(dir, name);
    }
}

pub fn assert_logs_valid(dir: &Path, storage: &str) {
    let mut verify = command(dir);
    verify.args(["log", "verify"]).arg(dir.join(storage));
    let output = verify.output().unwrap();
    assert!(output.status.success(), "{storage}: {output:?}");
}

/// Compares the cluster's id, the list of topics and their settings.
pub async fn assert_topics(api: &Api, expected: &Value) {
    let cluster = api.get("/v1/cluster").await;
    assert_eq!(cluster["cluster_id"], expected["cluster_id"]);

    let topics = expected["topics"].as_object().unwrap();
    let listed = api.get("/v1/topics?limit=1000").await;
    let names = list(&listed["topics"]).iter().map(|it| text(&it["name"]));
    let names = sorted(names.filter(|name| !name.starts_with("__")));
    assert_eq!(names, sorted(topics.keys()));

    for (topic, settings) in topics {
        assert_fields(&api.get(&format!("/v1/topics/{topic}")).await, settings);
    }
}

pub async fn assert_partitions(api: &Api, expected: &Value) {
    for (topic, partitions) in expected["records"].as_object().unwrap() {
        for (partition, stored) in list(partitions).iter().enumerate() {
            let route = format!("/v1/topics/{topic}/partitions/{partition}/records?redriven=true");
            let (found, _) = api.read_pages(&route, "earliest").await;
            assert_records(&found, list(stored), &format!("{topic}/{partition}"));
        }
    }
}

pub fn assert_records(found: &[Value], stored: &[Value], partition: &str) {
    assert_eq!(found.len(), stored.len(), "{partition}");
    for (found, stored) in found.iter().zip(stored) {
        let [found, stored] = [found, stored].map(|it| RECORD_FIELDS.map(|f| it.get(f)));
        assert_eq!(found, stored, "{partition}");
    }
}

async fn assert_consumer_state(api: &Api, expected: &Value) {
    let cursor = text(&expected["cursor"]);
    let path = format!("/v1/topics/segments/partitions/0/records?from={cursor}&limit=1");
    assert_eq!(api.get(&path).await["records"][0]["offset"], 5);

    for (group, committed) in expected["groups"].as_object().unwrap() {
        let found = api.get(&format!("/v1/groups/{group}/offsets")).await;
        let found = list(&found["offsets"]).iter();
        let found = found
            .filter(|it| !it["offset"].is_null())
            .map(|it| json!([it["topic"], it["partition"], it["offset"]]));
        assert_eq!(sorted(found), sorted(list(committed)), "{group}");
    }

    let queue = api.get("/v1/queues/jobs").await;
    assert_fields(&queue, &expected["queue"]["settings"]);
    assert_eq!(queue["counts"]["dead"], 2);
    let dead = api.get("/v1/queues/jobs/dead-letters").await;
    let dead = list(&dead["records"]).iter().map(|it| text(&it["value"]));
    assert_eq!(sorted(dead), ["job 4", "job 5"]);
}

/// Groups continue at their stored offsets, and a transaction commits the next one.
async fn resume_groups(api: &Api, expected: &mut Value) {
    let cluster = api.get("/v1/cluster").await;
    for (group, position) in expected["positions"].as_object().unwrap() {
        let request = json!({"id": cluster["node"], "group": group, "timeout_ms": 30_000});
        let message = api.post("/consume", request).await;
        assert_eq!(message, format!("message {position}"));
    }

    let request = json!({"topics": ["packed"], "limit": 1, "wait": "30s"});
    let polled = api.post("/v1/groups/billing/poll", request).await;
    let committed = &mut expected["groups"]["billing"][0][2];
    assert_eq!(polled["records"][0]["offset"], *committed);
    *committed = json!(committed.as_u64().unwrap() + 1);
    let transaction = json!({
        "records": {"invoices": [{"partition": 0, "value": "new"}]},
        "group": {
            "group": "billing",
            "member": polled["member"],
            "generation": polled["generation"],
            "commit": polled["next"],
        },
    });
    let written = api.post("/v1/transactions", transaction).await;
    let written = &written["records"]["invoices"][0];
    expect_appended(expected, "invoices", "new", written);
}

/// The queue delivers exactly the unfinished messages, with their attempts counted.
async fn resume_queue(api: &Api, expected: &Value) {
    const ACKNOWLEDGE: &str = "/v1/queues/jobs/acknowledge";
    // Messages 6 and 7 come again: released here, or because their lock has expired.
    let tokens = expected["queue"]["in_flight"].as_object().unwrap().values();
    let release: Vec<_> = tokens.map(|token| json!({"token": token})).collect();
    api.post(ACKNOWLEDGE, json!({"release": release})).await;

    let mut attempts = json!({});
    while attempts.get("6").and(attempts.get("7")).is_none() {
        let request = json!({"max": 100, "wait": "30s"});
        let acquired = api.post("/v1/queues/jobs/acquire", request).await;
        let mut accept = Vec::new();
        for message in list(&acquired["messages"]) {
            attempts[message["offset"].to_string()] = message["attempt"].clone();
            accept.push(&message["token"]);
        }
        assert!(!accept.is_empty(), "only {attempts} were delivered");
        api.post(ACKNOWLEDGE, json!({"accept": accept})).await;
    }

    // Message 8 was released with a delay of seven days; message 10 is due in 2100.
    let due = attempts.as_object_mut().unwrap().remove("8").is_some();
    assert!(!due || !is_younger(expected, 6 * 24), "message 8 is early");
    let unfinished = json!({"6": 2, "7": 2, "11": 1, "12": 1, "13": 1, "14": 1});
    assert_eq!(attempts, unfinished);
    let counts = &api.get("/v1/queues/jobs").await["counts"];
    let waiting = ["delayed", "ready", "in_flight"].map(|it| counts[it].as_u64().unwrap());
    let waiting: u64 = waiting.iter().sum();
    assert_eq!(waiting, if due { 1 } else { 2 }, "{counts}");
}

/// Idempotence continues, and every partition, old or new, takes a record at its next offset.
async fn resume_producers(api: &Api, expected: &mut Value) {
    let old = expected["key"].clone();
    let path = "/v1/topics/keyed/records";
    let retried = api.outcome(Method::POST, path, &old["body"], text(&old["key"]));
    let retried = &retried.await.ok()["records"][0];
    // A key is known for 24 hours.
    if retried["offset"] != old["answer"]["records"][0]["offset"] {
        assert!(!is_younger(expected, 12), "the idempotency key is lost");
        expect_appended(expected, "keyed", "once", retried);
    }
    let producer = api.post("/v1/producers", Value::Null).await;
    assert!(producer["id"].as_u64() > expected["producer"].as_u64());

    let settings = json!({"partitions": 1});
    expected["topics"]["new"] = api.put("/v1/topics/new", settings).await;
    expected["records"]["new"] = json!([[]]);
    for (topic, partitions) in expected["records"].as_object().unwrap().clone() {
        let records: Vec<_> = (0..list(&partitions).len())
            .map(|partition| json!({"partition": partition, "value": "new"}))
            .collect();
        let path = format!("/v1/topics/{topic}/records");
        let written = api.post(&path, json!({"records": records})).await;
        assert_eq!(list(&written["records"]).len(), records.len());
        for written in list(&written["records"]) {
            expect_appended(expected, &topic, "new", written);
        }
    }
}

/// Checks that an acknowledged record follows the stored ones, and expects it from now on.
pub fn expect_appended(expected: &mut Value, topic: &str, value: &str, written: &Value) {
    let partition = written["partition"].as_u64().unwrap() as usize;
    let records = expected["records"][topic][partition]
        .as_array_mut()
        .unwrap();
    let last = records.last().and_then(|last| last["offset"].as_u64());
    let offset = last.map_or(0, |last| last + 1);
    assert_eq!(written["offset"], offset, "{topic}/{partition}");
    records.push(json!({"offset": offset, "timestamp": written["timestamp"], "value": value}));
}

/// Whether the data was written less than `hours` ago by this machine's clock.
pub fn is_younger(expected: &Value, hours: i64) -> bool {
    let age = jiff::Timestamp::now().as_millisecond() - expected["made_at_ms"].as_i64().unwrap();
    (0..hours * HOUR_MS).contains(&age)
}

/// Compares the fields that the release returned; later releases may return more.
pub fn assert_fields(found: &Value, stored: &Value) {
    assert!(has_fields(found, stored), "found {found}, stored {stored}");
}

fn has_fields(found: &Value, stored: &Value) -> bool {
    match (found, stored) {
        (Value::Object(found), Value::Object(stored)) => stored
            .iter()
            .all(|(name, stored)| found.get(name).is_some_and(|it| has_fields(it, stored))),
        (Value::Array(found), Value::Array(stored)) => {
            found.len() == stored.len() && found.iter().zip(stored).all(|(a, b)| has_fields(a, b))
        }
        _ => found == stored,
    }
}

pub fn list(value: &Value) -> &[Value] {
    value.as_array().unwrap()
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

pub fn sorted(items: impl IntoIterator<Item = impl ToString>) -> Vec<String> {
    let mut items: Vec<String> = items.into_iter().map(|it| it.to_string()).collect();
    items.sort();
    items
}

impl Api {
    pub async fn records(&self, topic: &str, partition: usize) -> Vec<Value> {
        self.read_from(topic, partition as u64, "earliest").await.0
    }

    pub async fn wait_in_sync(&self, nodes: usize) {
        wait_until("every node active and every replica in sync", || async {
            let cluster = self.get("/v1/cluster").await;
            let voters = list(&cluster["nodes"]).iter();
            let voters = voters.filter(|node| node["status"] == "active" && node["voter"] == true);
            let faults = ["under_min_in_sync", "under_replicated", "without_leader"];
            voters.count() == nodes && faults.iter().all(|it| cluster["partitions"][it] == 0)
        })
        .await;
    }
}
