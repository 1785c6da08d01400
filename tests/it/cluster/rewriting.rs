//! Compaction and recompression on three real nodes, each of which rewrites its own replica.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use pilgrimage::client::Client;
use pilgrimage::record::Header;
use pilgrimage::types::{Partition, TopicName};
use pilgrimage_storage::{StdDisk, inspect};
use reqwest::Method;
use serde_json::{Value, json};

use crate::support::Rng;
use crate::support::cluster::{Cluster, NAMES, NODES, loopback, rounds};
use crate::support::{command, http, wait_for, wait_until};

/// Offsets and values by key.
type Table = BTreeMap<String, (u64, Value)>;

/// A cluster with the topic `t`, of one partition with three replicas and small segments.
struct Site {
    cluster: Cluster,
    topic: TopicName,
    id: String,
    http: reqwest::Client,
}

impl Site {
    async fn start(cluster: Cluster, mut settings: Value) -> Self {
        settings["partitions"] = json!(1);
        settings["replication_factor"] = json!(3);
        settings["min_insync_replicas"] = json!(2);
        settings["segment_bytes"] = json!(4096);
        let mut site = Self {
            cluster,
            topic: "t".parse().unwrap(),
            id: String::new(),
            http: http(),
        };
        site.call(0, Method::PUT, "", &settings).await;
        site.cluster.settled(&site.topic).await;
        site.id = site.client(0).topic(&site.topic).await.unwrap().id;
        site
    }

    fn client(&self, node: usize) -> &Client {
        &self.cluster.clients()[node]
    }

    async fn leader(&self) -> usize {
        self.cluster.leader(&self.topic, 0).await
    }

    fn request(&self, node: usize, method: Method, path: &str) -> reqwest::RequestBuilder {
        let host = &self.cluster.seats[node].host;
        (self.http).request(method, format!("http://{host}:8080/v1/topics/t{path}"))
    }

    async fn call(&self, node: usize, method: Method, path: &str, body: &Value) -> Value {
        retry(|| with_json(self.request(node, method.clone(), path), body)).await
    }

    /// Writes each key with its value, exactly once under `id`.
    async fn write(&self, node: usize, id: &str, records: &[(String, Value)]) -> Value {
        let records = records.iter();
        let records = records.map(|(key, value)| json!({"key": key, "value": value}));
        let body = records.collect();
        let request = || self.request(node, Method::POST, "/records");
        retry(|| with_json(request().header("idempotency-key", id), &body)).await
    }

    async fn compact(&self, node: usize) {
        retry(|| self.request(node, Method::POST, "/compact")).await;
    }

    /// The records of a node's own replica, as key, offset and value.
    async fn records(&self, node: usize) -> Vec<(String, (u64, Value))> {
        let (mut found, mut from) = (Vec::new(), "earliest".to_owned());
        loop {
            let path = format!("/partitions/0/records?replica=local&limit=10000&from={from}");
            let page = retry(|| self.request(node, Method::GET, &path)).await;
            for record in page["records"].as_array().into_iter().flatten() {
                let key = record["key"].as_str().unwrap().to_owned();
                let offset = record["offset"].as_u64().unwrap();
                found.push((key, (offset, record["value"].clone())));
            }
            match page["next"].as_str() {
                Some(next) if next != from => from = next.to_owned(),
                _ => return found,
            }
        }
    }

    /// Compacts until the replica on each of `nodes` holds exactly `table`, both when read and on disk.
    async fn converges(&self, nodes: &[usize], table: &Table) {
        let mut expected = Vec::from_iter(table.clone());
        expected.sort_by_key(|(_, (offset, _))| *offset);
        wait_until("the latest record of each key, and no other", || async {
            self.compact(nodes[0]).await;
            for node in nodes {
                let stored: u32 = self.batches(*node).iter().map(|it| it.2.record_count).sum();
                if stored as usize != expected.len() || self.records(*node).await != expected {
                    return false;
                }
            }
            true
        })
        .await;
    }

    /// The valid batches in a node's files, with file and position. None if a file was replaced meanwhile.
    fn batches(&self, node: usize) -> Vec<(PathBuf, u64, Header)> {
        let dir = (self.cluster.seats[node].storage).join(format!("topics/{}/0", self.id));
        let mut found = Vec::new();
        let scanned = inspect::scan(&StdDisk, &dir, |seen| {
            let header = seen.batch.header.clone();
            found.push((seen.path.to_owned(), seen.position, header));
            true
        });
        scanned.map_or(Vec::new(), |_| found)
    }

    /// Corrupts the first batch of a node's replica, and waits until the scrubber has had it repaired.
    async fn corrupt_and_await_repair(&self, node: usize) {
        let first = || async { self.batches(node).into_iter().next() };
        let (path, position, header) = wait_for("a batch", first).await;
        assert!(header.is_rewritten());
        let file = std::fs::File::options().write(true).open(path).unwrap();
        file.write_all_at(b"corrupt!", position + 128).unwrap();
        wait_until("the repair", || async {
            let (first, offset) = (first().await, header.base_offset);
            first.is_some_and(|(_, _, first)| first.base_offset == offset)
        })
        .await;
    }

    async fn reassign(&self, nodes: &[usize]) {
        let names: Vec<_> = nodes.iter().map(|n| NAMES[*n].parse().unwrap()).collect();
        let client = self.client(nodes[0]);
        let moved = client.reassign(&self.topic, Partition(0), &names).await;
        moved.unwrap();
        let expected: Vec<String> = nodes.iter().map(|n| NAMES[*n].to_owned()).collect();
        self.await_replicas(|names| names == expected.as_slice())
            .await;
    }

    /// Waits until every node sees such replicas, all in sync. Returns the leader.
    async fn await_replicas(&self, accepts: impl Fn(&[String]) -> bool) -> usize {
        for client in self.cluster.clients() {
            wait_until("the reassignment", || async {
                let at = (client.partitions(&self.topic).await.unwrap().partitions).remove(0);
                at.leader.is_some() && at.isr.len() == at.replicas.len() && accepts(&at.replicas)
            })
            .await;
        }
        self.leader().await
    }
}

fn with_json(request: reqwest::RequestBuilder, body: &Value) -> reqwest::RequestBuilder {
    let request = request.header("content-type", "application/json");
    request.body(body.to_string())
}

/// Sends a request until it succeeds. Returns its JSON body, if it has one.
async fn retry(request: impl Fn() -> reqwest::RequestBuilder) -> Value {
    wait_for("a successful response", || async {
        let response = request().send().await.ok()?;
        let (status, text) = (response.status(), response.text().await.ok()?);
        assert_ne!(status, 400, "{text}");
        (status.is_success()).then(|| serde_json::from_str(&text).unwrap_or(Value::Null))
    })
    .await
}

/// Random writes and deletions of 30 keys, and the table that they leave.
struct Writer {
    rng: Rng,
    table: Table,
    end: u64,
}

impl Writer {
    fn new() -> Self {
        Self {
            rng: Rng(7),
            table: Table::new(),
            end: 0,
        }
    }

    async fn apply(&mut self, site: &Site, node: usize, records: &[(String, Value)]) -> Value {
        let response = site.write(node, &self.end.to_string(), records).await;
        for (key, value) in records {
            match value {
                Value::Null => self.table.remove(key),
                value => self.table.insert(key.clone(), (self.end, value.clone())),
            };
            self.end += 1;
        }
        response
    }

    async fn churn(&mut self, site: &Site, node: usize, requests: usize) {
        for _ in 0..requests {
            let mut record = |n| {
                let value = match self.rng.index(5) {
                    0 => Value::Null,
                    _ => json!(format!("{} {n} {}", self.end, "text ".repeat(20))),
                };
                (format!("key-{}", self.rng.index(30)), value)
            };
            let records: Vec<_> = (0..8).map(&mut record).collect();
            self.apply(site, node, &records).await;
        }
    }
}

fn compacted() -> Value {
    json!({"cleanup": "compact", "tombstone_retention_ms": 0})
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_missed_a_removed_tombstone_brings_no_key_back_when_it_leads() {
    let mut site = Site::start(Cluster::start().await, compacted()).await;
    let mut writer = Writer::new();
    let doomed = [("doomed".to_owned(), json!("value"))];
    let first = writer.apply(&site, 0, &doomed).await;
    writer.churn(&site, 0, 8).await;

    let stale = site.leader().await;
    let others = [(stale + 1) % NODES, (stale + 2) % NODES];
    site.cluster.kill(&[stale]);
    let tombstone = [("doomed".to_owned(), Value::Null)];
    writer.apply(&site, others[0], &tombstone).await;
    writer.churn(&site, others[0], 8).await;
    site.converges(&others, &writer.table).await;

    site.cluster.run(&[stale]).await;
    site.cluster.settled(&site.topic).await;
    // Of equal followers, the first in order of preference is elected.
    site.reassign(&[stale, others[0], others[1]]).await;
    let leader = site.leader().await;
    if leader != stale {
        assert!(site.cluster.terminate(leader).await.success());
        site.cluster.run(&[leader]).await;
        site.cluster.settled(&site.topic).await;
    }
    assert_eq!(site.leader().await, stale);
    site.converges(&[0, 1, 2], &writer.table).await;

    // A new replica gets only rewritten batches, and still recognises a retry.
    let patch = json!({"replication_factor": 1, "min_insync_replicas": 1});
    site.call(stale, Method::PATCH, "", &patch).await;
    let new = (site.await_replicas(|names| names.len() == 1).await + 1) % NODES;
    site.reassign(&[new]).await;
    let again = site.write(new, "0", &doomed).await;
    assert_eq!(again["records"], first["records"], "{again}");
    writer.churn(&site, new, 2).await;
    site.converges(&[new], &writer.table).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn encrypted_replicas_are_scrubbed_and_repaired_after_recompression_and_compaction() {
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("master.key");
    let mut generate = command(dir.path());
    let generated = generate.args(["keys", "generate"]).arg(&key).output();
    assert!(generated.unwrap().status.success());
    let mut seats = loopback(dir.path());
    for seat in &mut seats {
        seat.environment.extend([
            ("PILGRIMAGE_MASTER_KEY_FILE", key.display().to_string()),
            ("PILGRIMAGE_SCRUB_INTERVAL_MS", "1".to_owned()),
        ]);
    }
    let cluster = Cluster::seated(dir, seats).await;
    let site = Site::start(cluster, json!({"compression": "zstd"})).await;
    let (mut writer, leader) = (Writer::new(), site.leader().await);
    // Small and without marks, so that recompression merges them.
    for n in 0..40 {
        let (key, value) = (format!("key-{}", n % 9), json!(format!("value {n}")));
        let body = json!([{"key": key, "value": value}]);
        site.call(leader, Method::POST, "/records", &body).await;
        writer.table.insert(key, (writer.end, value));
        writer.end += 1;
    }
    let written = site.records(leader).await;
    assert_eq!(written.len(), 40);
    wait_until("recompression on every node", || async {
        let is_merged = |it: &(_, _, Header)| it.2.key_id != 0 && 1 < it.2.record_count;
        (0..NODES).all(|node| site.batches(node).first().is_some_and(is_merged))
    })
    .await;
    let follower = (leader + 1) % NODES;
    site.corrupt_and_await_repair(follower).await;
    assert_eq!(site.records(follower).await, written);

    site.call(leader, Method::PATCH, "", &compacted()).await;
    writer.churn(&site, leader, 4).await;
    site.converges(&[0, 1, 2], &writer.table).await;
    site.corrupt_and_await_repair(leader).await;
    site.converges(&[0, 1, 2], &writer.table).await;

    // Each replica was encrypted anew, so their bytes differ; that is no divergence.
    wait_until("only repaired ranges in the report", || async {
        let nodes = site.client(leader).cluster().await.unwrap().nodes;
        let reports = nodes.iter().flat_map(|node| &node.report);
        let ranges = reports.flat_map(|report| &report.damage);
        ranges.map(|range| range.state.as_str()).eq(["repaired"; 2])
    })
    .await;
}

async fn kill_while_compacting(rounds: usize) {
    let mut site = Site::start(Cluster::start().await, compacted()).await;
    let mut writer = Writer::new();
    for round in 0..rounds {
        let victim = (site.leader().await + round) % NODES;
        let node = (victim + 1) % NODES;
        writer.churn(&site, node, 12).await;
        let compaction = tokio::spawn(site.request(node, Method::POST, "/compact").send());
        // The kill comes at some step of the compaction.
        let requests = writer.rng.index(6);
        writer.churn(&site, node, requests).await;
        let victims = match round % 5 {
            4 => vec![0, 1, 2],
            _ => vec![victim],
        };
        site.cluster.kill(&victims);
        drop(compaction.await);
        if victims.len() == 1 {
            writer.churn(&site, node, 6).await;
            site.compact(node).await;
        }
        site.cluster.run(&victims).await;
        // A compaction also meets the replicas that are catching up.
        site.compact(node).await;
        site.cluster.settled(&site.topic).await;
    }
    site.converges(&[0, 1, 2], &writer.table).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a further drill with killed nodes"]
async fn kills_during_compaction_leave_the_latest_values_on_every_replica() {
    kill_while_compacting(rounds(2)).await;
}
