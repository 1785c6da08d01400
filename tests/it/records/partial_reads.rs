//! Readers of a few records at a time do not read their batch again and again, and get nothing that the log has lost.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::Range;

use pilgrimage::broker::MasterKeys;
use pilgrimage::record::{BatchBuilder, Codec, Producer, Record, split_batches};
use pilgrimage::types::Timestamp;
use reqwest::Method;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::trims::{await_partition, cluster, elect, join};
use crate::support::api::list;
use crate::support::caller::{Caller, Reply};
use crate::support::cluster::{Cluster, NODES};
use crate::support::kafka_transactional::Transactional;
use crate::support::{Node, eventually, keep_deadlines, require};

const BATCHES: &str = "application/vnd.pilgrimage.batches";
const PARTITION: &str = "/v1/topics/t/partitions/0/records";
const RECORDS: u64 = 4000;

/// About 100 bytes, which compress to no less than half.
fn value(label: &str, offset: u64) -> String {
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    let parts = (0..6).map(|part| format!("{:016x}", hasher.hash_one((offset, part))));
    label.to_owned() + &String::from_iter(parts)
}

fn values(label: &str, offsets: Range<u64>) -> Vec<String> {
    offsets.map(|offset| value(label, offset)).collect()
}

/// Appends one batch to the topic `t`, and returns its bytes. Each key has two records in a row.
async fn write(api: &Caller, codec: Codec, label: &str, offsets: Range<u64>) -> u64 {
    let mut builder = BatchBuilder::default();
    let now = Timestamp(std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64);
    for offset in offsets {
        let record = Record::text(value(label, offset)).with_key((offset / 2).to_string());
        builder.push(&record, now);
    }
    let batch = builder.build(codec, Producer::default()).unwrap();
    let request = api.request(Method::POST, "/v1/topics/t/records?partition=0");
    let request = request.header("content-type", BATCHES);
    Reply::to(request.body(batch.bytes().clone()))
        .await
        .success();
    batch.bytes().len() as u64
}

async fn page(api: &Caller, from: u64, options: &str) -> Reply {
    api.get(&format!("{PARTITION}?from={from}&limit=10{options}"))
        .await
}

/// The ways to read the first quarter of a batch in 40 parts.
#[derive(Debug, Clone, Copy)]
enum Reader {
    Polls,
    BinaryPolls,
    Pages,
    Jobs,
}

impl Reader {
    const ALL: [Self; 4] = [Self::Polls, Self::BinaryPolls, Self::Pages, Self::Jobs];

    async fn read(self, api: &Caller) -> Vec<String> {
        let (mut seen, mut poll) = (Vec::new(), json!({"topics": ["t"]}));
        for from in (0..40).map(|part| 25 * part) {
            (poll["limit"], poll["wait"]) = (json!(25), json!("50s"));
            let polled = match self {
                Self::Polls => {
                    let polled = api.post("/v1/groups/json/poll", poll.clone()).await;
                    seen.extend(polled.values());
                    polled.ok()
                }
                Self::BinaryPolls => binary_poll(api, &poll, from..from + 25, &mut seen).await,
                Self::Pages => {
                    let page = api.get(&format!("{PARTITION}?from={from}&limit=25")).await;
                    seen.extend(page.values());
                    continue;
                }
                Self::Jobs => {
                    finish_jobs(api, &mut seen).await;
                    continue;
                }
            };
            poll = json!({"member": polled["member"], "generation": polled["generation"], "commit": polled["next"]});
        }
        seen
    }
}

async fn binary_poll(
    api: &Caller,
    poll: &Value,
    offsets: Range<u64>,
    seen: &mut Vec<String>,
) -> Value {
    let request = api.request(Method::POST, "/v1/groups/binary/poll");
    let response = request
        .header("accept", BATCHES)
        .json(poll)
        .send()
        .await
        .unwrap();
    let membership = response.headers()["pilgrimage-membership"].as_bytes();
    let membership = serde_json::from_slice(membership).unwrap();
    for batch in split_batches(response.bytes().await.unwrap()).unwrap() {
        batch.verify().unwrap();
        let unpacked = batch.unpack().unwrap();
        let records = unpacked.records().map(Result::unwrap);
        let meant = records.filter(|it| offsets.contains(&it.offset.0));
        seen.extend(meant.map(|it| String::from_utf8(it.value.unwrap().to_vec()).unwrap()));
    }
    membership
}

/// Acquires 25 jobs, and gives the last of them a result, after looking it up.
async fn finish_jobs(api: &Caller, seen: &mut Vec<String>) {
    let request = json!({"max": 25, "wait": "50s", "lock": "1h"});
    let acquired = api.post("/v1/queues/t/acquire", request).await;
    seen.extend(acquired.each("messages", "value"));
    let job = list(&acquired.ok()["messages"]).pop().unwrap();
    let id = format!("t:0:{}:{}", job["offset"], job["timestamp"]);
    api.get(&format!("/v1/queues/t/jobs/{id}")).await.success();
    let result = json!({"complete": [{"token": job["token"], "id": id, "value": 1}]});
    let finished = api.post("/v1/queues/t/acknowledge", result).await.ok();
    assert_eq!(finished["acknowledged"], 1);
}

/// Without a cache, each reader takes at least 40 times the batch. Entries expire on a slow machine.
async fn assert_reads_little(api: &Caller, leader: &Node, codec: Codec) {
    let bytes = write(api, codec, "", 0..RECORDS).await;
    api.put("/v1/queues/t", json!({"start": "earliest"}))
        .await
        .success();
    for reader in Reader::ALL {
        let before = leader.bytes_read();
        assert_eq!(reader.read(api).await, values("", 0..1000), "{reader:?}");
        let times = (leader.bytes_read() - before) / bytes;
        assert!(times < 12, "{reader:?} have read the batch {times} times");
    }
}

async fn encrypting_node(dir: &tempfile::TempDir) -> Node {
    let key = dir.path().join("master.key");
    std::fs::write(&key, MasterKeys::generate().to_text().expose()).unwrap();
    let arguments = ["--master-key-file", key.to_str().unwrap()];
    Node::start_in(&dir.path().join("data"), &arguments).await
}

#[tokio::test]
async fn a_compressed_and_encrypted_batch_is_read_only_a_few_times() {
    let dir = tempfile::tempdir().unwrap();
    let node = encrypting_node(&dir).await;
    let api = Caller::anonymous(&node);
    api.create("t", json!({})).await;
    assert_reads_little(&api, &node, Codec::Zstd).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_of_another_node_is_read_only_a_few_times() {
    let cluster = Cluster::start().await;
    cluster.topic("t", 1).await;
    let leader = cluster.leader(&"t".parse().unwrap(), 0).await;
    let api = cluster.caller((leader + 1) % NODES);
    assert_reads_little(&api, &cluster.nodes[leader], Codec::None).await;
}

#[tokio::test]
async fn a_binary_reader_gets_the_stored_batch_while_others_read_parts_of_it() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.create("t", json!({})).await;
    let bytes = write(&api, Codec::Zstd, "", 0..RECORDS).await;
    assert_eq!(page(&api, 5, "").await.values(), values("", 5..15));
    let request = api.request(Method::GET, &format!("{PARTITION}?from=5&limit=10"));
    let response = request.header("accept", BATCHES).send().await.unwrap();
    assert_eq!(response.bytes().await.unwrap().len() as u64, bytes);
}

#[tokio::test]
async fn the_cache_serves_nothing_of_what_was_trimmed_compacted_or_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let node = encrypting_node(&dir).await;
    let api = Caller::anonymous(&node);
    api.create("t", json!({})).await;
    write(&api, Codec::Zstd, "old", 0..RECORDS).await;
    assert_eq!(page(&api, 0, "").await.values(), values("old", 0..10));

    api.delete(&format!("{PARTITION}?before=5")).await.success();
    assert!(!page(&api, 4, "").await.is_success());
    let poll = api.request(Method::POST, "/v1/groups/g/poll");
    let poll = poll.json(&json!({"topics": ["t"], "limit": 10, "wait": "50s"}));
    let polled = poll.header("accept", BATCHES).send().await.unwrap();
    let batches = split_batches(polled.bytes().await.unwrap()).unwrap();
    assert_eq!(batches[0].header.base_offset.0, 5);

    api.alter("t", json!({"cleanup": "compact"}))
        .await
        .success();
    assert_eq!(page(&api, 100, "").await.values(), values("old", 100..110));
    api.compact("t").await;
    for from in [100, 120] {
        let newest = Vec::from_iter((0..10).map(|it| value("old", from + 2 * it + 1)));
        assert_eq!(page(&api, from, "").await.values(), newest);
    }

    api.delete("/v1/topics/t").await.success();
    page(&api, 100, "").await.expect(404);
    api.create("t", json!({})).await;
    write(&api, Codec::Zstd, "new", 0..RECORDS).await;
    assert_eq!(page(&api, 100, "").await.values(), values("new", 100..110));
}

#[tokio::test]
async fn a_page_from_the_cache_has_the_current_end_and_nothing_of_an_open_or_aborted_transaction() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start_in(&dir.path().join("data"), &["--kafka-listen", "0"]).await;
    let api = Caller::anonymous(&node);
    api.create("t", json!({})).await;
    write(&api, Codec::None, "", 0..100).await;
    let mut producer = Transactional::start(&api, "billing").await;
    producer.write("t", "k", "aborted").await;
    write(&api, Codec::None, "", 101..200).await;
    let (first, again) = (page(&api, 95, "").await, page(&api, 95, "").await);
    assert_eq!(
        (first.values(), first.ok()),
        (values("", 95..100), again.ok())
    );
    assert_eq!(again.ok()["high_watermark"], 100);

    assert_eq!(producer.end(false).await, 0);
    eventually("the end of the transaction", async || {
        let end = page(&api, 0, "").await.ok()["high_watermark"].take();
        require(end == 201, end)
    })
    .await;
    let page = page(&api, 95, "").await;
    assert_eq!(
        page.values(),
        [values("", 95..100), values("", 101..106)].concat()
    );
    assert!(
        page.field("next").starts_with("106"),
        "{}",
        page.field("next")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_serves_nothing_from_its_cache_that_an_unclean_election_has_replaced() {
    keep_deadlines();
    let dir = tempfile::tempdir().unwrap();
    let [first, a, mut b] = cluster(dir.path(), 1).await;
    let (api, of_a) = (Caller::anonymous(&first), Caller::anonymous(&a));
    write(&api, Codec::None, "kept", 0..1).await;
    b.terminate();
    await_partition(&first, "isr", json!(["a"])).await;
    write(&api, Codec::None, "lost", 1..500).await;
    assert_eq!(page(&of_a, 9, "").await.values(), values("lost", 9..19));
    // A paused node keeps its cache.
    a.signal(Signal::STOP);
    let _b = join(dir.path(), "b", &first).await;
    await_partition(&first, "leader", Value::Null).await;
    elect(&first, json!({"node": "b", "unclean": true})).await;
    write(&api, Codec::None, "new", 1..500).await;
    a.signal(Signal::CONT);
    await_partition(&first, "isr", json!(["a", "b"])).await;
    let local = page(&of_a, 9, "&replica=local&wait=50s").await;
    assert_eq!(local.values(), values("new", 9..19));
    elect(&first, json!({"node": "a"})).await;
    assert_eq!(page(&of_a, 9, "").await.values(), values("new", 9..19));
}

#[tokio::test]
async fn the_samples_of_queues_and_groups_at_rest_read_nothing() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.create("t", json!({})).await;
    let bytes = write(&api, Codec::None, "", 0..RECORDS).await;
    let later = json!([{"value": "v", "headers": [["deliver-after", "1h"]]}]);
    api.post("/v1/topics/t/records", later).await.success();
    for queue in ["a", "b", "c"] {
        let settings = json!({"topics": ["t"], "start": "earliest"});
        api.put(&format!("/v1/queues/{queue}"), settings)
            .await
            .success();
    }
    // This queue counts other offsets than the rest.
    api.delete("/v1/queues/c/messages/t/0/7").await.success();
    Reader::Polls.read(&api).await;
    eventually("samples that read nothing", async || {
        let before = node.bytes_read();
        for (queue, ready) in [("a", RECORDS), ("b", RECORDS), ("c", RECORDS - 1)] {
            let counts = api.get(&format!("/v1/queues/{queue}")).await.ok()["counts"].take();
            require(counts["ready"] == ready && counts["delayed"] == 1, &counts)?;
            let report = api.get(&format!("/v1/queues/{queue}/report")).await.ok();
            require(report["oldest_due_ms"].is_u64(), &report)?;
        }
        api.get("/v1/groups/json").await.success();
        api.get("/metrics").await.success();
        let read = node.bytes_read() - before;
        require(read < bytes, format!("{read} bytes"))
    })
    .await;
}
