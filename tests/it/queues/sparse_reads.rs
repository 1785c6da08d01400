//! A fair queue reads a job without its whole batch, and serves none that the log has removed.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use pilgrimage::broker::MasterKeys;
use pilgrimage::record::{BatchBuilder, Codec, Producer, Record};
use pilgrimage::types::Timestamp;
use reqwest::Method;
use serde_json::json;

use crate::support::Node;
use crate::support::api::list;
use crate::support::caller::{Caller, Reply};
use crate::support::cluster::{Cluster, NODES};

/// Each key has one batch, so every job of a round is in another batch.
const KEYS: u64 = 40;
const BATCH_JOBS: u64 = 200;
const TOPIC: &str = "/v1/topics/jobs";

/// 192 bytes, which compress to no less than half.
fn value(offset: u64) -> String {
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    String::from_iter((0..12).map(|part| format!("{:016x}", hasher.hash_one((offset, part)))))
}

/// Writes the backlog, and takes enough rounds of it to have all batches split.
async fn begin(api: &Caller, codec: Codec) {
    api.put("/v1/queues/jobs", json!({"fair": true, "lock": "1h"}))
        .await
        .success();
    for key in 0..KEYS {
        let mut builder = BatchBuilder::default();
        for offset in key * BATCH_JOBS..(key + 1) * BATCH_JOBS {
            builder.push(
                &Record::text(value(offset)).with_key(key.to_string()),
                Timestamp(0),
            );
        }
        let batch = builder.build(codec, Producer::default()).unwrap();
        let request = api.request(Method::POST, &format!("{TOPIC}/records?partition=0"));
        let request = request.header("content-type", "application/vnd.pilgrimage.batches");
        Reply::to(request.body(batch.bytes().clone()))
            .await
            .success();
    }
    acquire(api, 10 * KEYS, KEYS).await;
}

/// The offsets of the next `count` jobs, whose values it checks.
async fn acquire(api: &Caller, count: u64, at_once: u64) -> Vec<u64> {
    let mut offsets = Vec::new();
    while let left @ 1.. = count - offsets.len() as u64 {
        let request = json!({"max": left.min(at_once), "wait": "50s"});
        let jobs = list(&api.post("/v1/queues/jobs/acquire", request).await.ok()["messages"]);
        assert!(!jobs.is_empty());
        for job in jobs {
            let offset = job["offset"].as_u64().unwrap();
            assert_eq!(job["value"], value(offset));
            offsets.push(offset);
        }
    }
    offsets
}

async fn assert_reads_little(api: &Caller, leader: &Node) {
    for at_once in [KEYS, 1] {
        // The best of three, because background work may read the log too.
        let mut least = u64::MAX;
        for _ in 0..3 {
            let before = leader.bytes_read();
            acquire(api, KEYS, at_once).await;
            least = least.min((leader.bytes_read() - before) / KEYS);
        }
        assert!(
            least < 5000,
            "{least} bytes for each job in acquires of {at_once}"
        );
    }
}

#[tokio::test]
async fn a_job_is_read_without_its_compressed_and_encrypted_batch() {
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("master.key");
    std::fs::write(&key, MasterKeys::generate().to_text().expose()).unwrap();
    let arguments = ["--master-key-file", key.to_str().unwrap()];
    let node = Node::start_in(&dir.path().join("data"), &arguments).await;
    let api = Caller::anonymous(&node);
    api.create("jobs", json!({})).await;
    begin(&api, Codec::Zstd).await;
    assert_reads_little(&api, &node).await;

    let files = std::fs::read_dir(format!("/proc/{}/fd", node.pid())).unwrap();
    let file = files.map(|it| it.unwrap().path()).find(|it| {
        it.read_link()
            .is_ok_and(|it| it.ends_with("split-batches.tmp (deleted)"))
    });
    let stored = std::fs::read(file.unwrap()).unwrap();
    assert!(!String::from_utf8_lossy(&stored).contains(&value(0)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_is_read_without_its_batch_from_another_node() {
    let cluster = Cluster::start().await;
    cluster.topic("jobs", 1).await;
    let leader = cluster.leader(&"jobs".parse().unwrap(), 0).await;
    let api = cluster.caller((leader + 1) % NODES);
    begin(&api, Codec::None).await;
    assert_reads_little(&api, &cluster.nodes[leader]).await;
}

#[tokio::test]
async fn split_batches_serve_nothing_that_a_trim_or_compaction_has_removed() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.create("jobs", json!({})).await;
    begin(&api, Codec::None).await;

    let start = BATCH_JOBS / 2;
    api.delete(&format!("{TOPIC}/partitions/0/records?before={start}"))
        .await
        .success();
    let offsets = acquire(&api, 3 * KEYS, KEYS).await;
    assert!(offsets.iter().all(|it| start <= *it), "{offsets:?}");

    let patch = api.request(Method::PATCH, TOPIC);
    Reply::to(patch.json(&json!({"cleanup": "compact"})))
        .await
        .success();
    api.post(&format!("{TOPIC}/compact?force=true"), json!({}))
        .await
        .success();
    let mut offsets = acquire(&api, KEYS, KEYS).await;
    offsets.sort_unstable();
    assert_eq!(
        offsets,
        Vec::from_iter((1..=KEYS).map(|key| key * BATCH_JOBS - 1))
    );
}
