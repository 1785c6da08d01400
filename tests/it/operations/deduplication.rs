//! A node whose memory for deduplication is full still recognises retries for ten minutes.

use std::path::Path;

use futures_util::{StreamExt, stream};
use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::DescribeTransactionsRequest;
use reqwest::Method;
use serde_json::{Value, json};

use crate::support::caller::{Caller, Reply};
use crate::support::fake_clock::FakeClock;
use crate::support::kafka::{Connection, kafka_address};
use crate::support::kafka_transactional::Transactional;
use crate::support::{Node, command, wait_until};

async fn start(dir: &Path, tuning: &str, clock: &FakeClock) -> (Node, Caller) {
    start_with(dir, tuning, clock, &[]).await
}

async fn start_with(dir: &Path, tuning: &str, clock: &FakeClock, args: &[&str]) -> (Node, Caller) {
    let mut start = command(dir);
    start.args(["start", "--memory-limit", "256MiB"]).args(args);
    start.args(["--kafka-listen", "127.0.0.1:0"]);
    start
        .env("TEST_TUNING", tuning)
        .envs(clock.environment(false));
    start.stderr(std::fs::File::create(dir.join("log")).unwrap());
    let node = Node::start_as(start, &dir.join("data"), "127.0.0.1:0").await;
    let http = Caller::anonymous(&node);
    (node, http)
}

async fn send(http: &Caller, path: &str, body: &Value, key: usize) -> Reply {
    let request = http
        .request(Method::POST, path)
        .header("idempotency-key", key);
    Reply::to(request.json(body)).await
}

/// Sends a request under a key, and returns whether it was recognised as a retry.
async fn is_replayed(http: &Caller, path: &str, body: &Value, key: usize) -> bool {
    let reply = send(http, path, body, key).await.success();
    reply.headers.contains_key("idempotent-replayed")
}

async fn is_reported(http: &Caller, kind: &str) -> bool {
    let series = format!("pilgrimage_deduplication_window_seconds{{kind=\"{kind}\"}}");
    let finding = format!("it remembers {} for only", kind.replace('_', " "));
    http.get("/metrics").await.body.contains(&series)
        && http.get("/v1/cluster").await.body.contains(&finding)
}

#[tokio::test]
async fn only_the_largest_topic_forgets_keys_and_only_after_the_minimum() {
    let (dir, tuning) = (tempfile::tempdir().unwrap(), "deduplication_bytes=30000");
    let clock = FakeClock::of(dir.path(), "clock");
    clock.set("+0");
    let (mut node, http) = start(dir.path(), tuning, &clock).await;
    let (idle, busy) = ("/v1/topics/idle/records", "/v1/topics/busy/records");
    let one = json!([{"value": 1}]);
    let all = Value::from_iter((0..4).map(|partition| json!({"partition": partition, "value": 1})));
    http.create("idle", json!({"partitions": 1})).await;
    http.create("busy", json!({"partitions": 4})).await;
    for key in 0..160 {
        assert!(!is_replayed(&http, idle, &one, key).await);
    }
    for key in 0..640 {
        assert!(!is_replayed(&http, busy, &all, key).await);
        assert!(is_replayed(&http, busy, &all, key / 3).await);
    }
    assert!(!is_reported(&http, "idempotency_keys").await);
    node.kill();
    let (mut node, http) = start(dir.path(), tuning, &clock).await;
    for key in (0..640).step_by(20) {
        assert!(is_replayed(&http, busy, &all, key).await);
    }
    node.kill();
    clock.set("+11m");
    let (_node, http) = start(dir.path(), tuning, &clock).await;
    assert!(is_replayed(&http, busy, &all, 639).await);
    wait_until("the report", || is_reported(&http, "idempotency_keys")).await;
    assert!(is_replayed(&http, idle, &one, 0).await);
}

#[tokio::test]
async fn a_partition_knows_more_than_its_snapshots_hold_and_takes_new_writes_after_a_trim() {
    let (dir, tuning) = (
        tempfile::tempdir().unwrap(),
        "snapshot_keys=20,snapshot_producers=10",
    );
    let clock = FakeClock::of(dir.path(), "clock");
    clock.set("+0");
    let (mut node, http) = start(dir.path(), tuning, &clock).await;
    http.create("t", json!({"partitions": 1, "segment_bytes": 65_536}))
        .await;
    let (path, records) = (
        "/v1/topics/t/records",
        json!([{"partition": 0, "value": "x".repeat(2_000)}]),
    );
    let numbered =
        |id: usize| json!({"records": records, "producer": {"id": id, "epoch": 0, "sequence": 0}});
    let write_all = async |http: &Caller, is_retry| {
        for number in 1..=100 {
            assert_eq!(is_replayed(http, path, &records, number).await, is_retry);
            let reply = http.post(path, numbered(number)).await.success();
            assert_eq!(reply.headers.contains_key("idempotent-replayed"), is_retry);
        }
    };
    write_all(&http, false).await;
    node.kill();
    let (mut node, http) = start(dir.path(), tuning, &clock).await;
    write_all(&http, true).await;

    http.delete("/v1/topics/t/partitions/0/records?before=200")
        .await
        .success();
    node.kill();
    let (_node, http) = start(dir.path(), tuning, &clock).await;
    write_all(&http, true).await;
    let reply = http.post(path, numbered(101)).await.success();
    assert!(!reply.headers.contains_key("idempotent-replayed"));
    assert!(!is_replayed(&http, path, &records, 101).await);
}

#[tokio::test]
async fn a_partition_that_is_restored_behind_young_keys_takes_new_ones_and_none_of_those() {
    let dir = tempfile::tempdir().unwrap();
    let clock = FakeClock::of(dir.path(), "clock");
    clock.set("+0");
    let (tuning, bucket) = (
        "snapshot_keys=20,snapshot_overflow=500",
        dir.path().join("bucket"),
    );
    let store = format!("file://{}", bucket.display());
    let mut args = vec!["--object-store", &store, "--upload-interval", "1s"];
    let (mut node, http) = start_with(dir.path(), tuning, &clock, &args).await;
    http.create("t", json!({"partitions": 1, "segment_bytes": 65_536}))
        .await;
    let (path, records) = (
        "/v1/topics/t/records",
        json!([{"value": "x".repeat(4_000)}]),
    );
    for key in 0..100 {
        assert!(!is_replayed(&http, path, &records, key).await);
    }
    wait_until("an extended seed in the bucket", || async {
        http.post(path, records.clone()).await.success();
        let topics = std::fs::read_dir(bucket.join("topics"))
            .into_iter()
            .flatten()
            .flatten();
        let mut files = topics
            .flat_map(|it| std::fs::read_dir(it.path().join("0")))
            .flatten()
            .flatten();
        files.any(|it| std::fs::read(it.path()).is_ok_and(|it| it.starts_with(b"PLP\x02")))
    })
    .await;
    assert!(node.terminate().success());
    std::fs::remove_dir_all(dir.path().join("data")).unwrap();

    args.push("--restore");
    let (_node, http) = start_with(dir.path(), tuning, &clock, &args).await;
    for key in 100..150 {
        assert!(!is_replayed(&http, path, &records, key).await);
    }
    assert!(is_replayed(&http, path, &records, 0).await);
    for key in 1..100 {
        let reply = send(&http, path, &records, key).await;
        if !reply.headers.contains_key("idempotent-replayed") {
            reply.failed(429, "cannot tell");
        }
    }
}

#[tokio::test]
#[ignore = "soak: takes half a minute"]
async fn transactions_beyond_the_budget_are_accepted_and_known_after_a_crash_or_a_bad_page() {
    let dir = tempfile::tempdir().unwrap();
    let clock = FakeClock::of(dir.path(), "clock");
    clock.set("+0");
    let tuning = "deduplication_bytes=200000,coordinator_refilled=5";
    let (path, body) = (
        "/v1/transactions",
        json!({"records": {"t": [{"value": 1}]}}),
    );
    let send_all = async |http: &Caller, step, is_retry| {
        let body = &body;
        stream::iter((0..2_000).step_by(step))
            .for_each_concurrent(16, |key| async move {
                assert_eq!(is_replayed(http, path, body, key).await, is_retry, "{key}");
            })
            .await;
    };
    let (mut node, http) = start(dir.path(), tuning, &clock).await;
    send_all(&http, 1, false).await;
    node.kill();
    for suffix in ["", "-wal", "-shm"] {
        std::fs::remove_file(dir.path().join(format!("data/consumers.db{suffix}"))).unwrap();
    }
    let (mut node, http) = start(dir.path(), tuning, &clock).await;
    send_all(&http, 7, true).await;
    // The new table has only some of the transactions by now.
    node.kill();
    let (node, http) = start(dir.path(), tuning, &clock).await;
    send_all(&http, 7, true).await;

    let files = std::fs::read_dir(format!("/proc/{}/fd", node.pid())).unwrap();
    let pages = files.flatten().map(|it| it.path()).find(|it| {
        it.read_link()
            .is_ok_and(|name| name.to_string_lossy().contains("idempotency-keys.tmp"))
    });
    std::fs::write(pages.unwrap(), "").unwrap();
    send_all(&http, 7, true).await;
    assert!(
        std::fs::read_to_string(dir.path().join("log"))
            .unwrap()
            .contains("cannot read the keys of transactions")
    );
}

#[tokio::test]
async fn transactional_ids_beyond_the_budget_are_admitted_and_still_fence_after_a_crash() {
    let dir = tempfile::tempdir().unwrap();
    let clock = FakeClock::of(dir.path(), "clock");
    clock.set("+0");
    // Each coordinator has room for one id.
    let tuning = "transactional_ids=16384,deduplication_bytes=20000,coordinator_refilled=5";
    let connect = async |http: &Caller| Connection::open(&kafka_address(http).await).await;
    let (mut node, mut http) = start(dir.path(), tuning, &clock).await;
    http.create("t", json!({"partitions": 1})).await;
    let mut zombie = Transactional::start(&http, "app").await;
    let mut successor = Transactional::start(&http, "app").await;
    for loses_table in [false, true] {
        stream::iter(0..150)
            .for_each_concurrent(16, |number| {
                let (http, id) = (&http, format!("{loses_table}-{number}"));
                async move { drop(Transactional::start(http, &id).await) }
            })
            .await;
        node.kill();
        for suffix in ["", "-wal", "-shm"].iter().filter(|_| loses_table) {
            std::fs::remove_file(dir.path().join(format!("data/consumers.db{suffix}"))).unwrap();
        }
        (node, http) = start(dir.path(), tuning, &clock).await;
        (zombie.kafka, successor.kafka) = (connect(&http).await, connect(&http).await);
        assert_eq!(zombie.add("t").await, ErrorCode::PRODUCER_FENCED.0);
        successor.write("t", "k", "v").await;
        assert_eq!(successor.end(true).await, 0);
    }

    let known = async |http: &Caller| {
        let transactional_ids = Vec::from_iter((0..150).map(|it| format!("false-{it}")));
        let request = DescribeTransactionsRequest { transactional_ids };
        let states = connect(http).await.call(&request).await.transaction_states;
        let count = |code| states.iter().filter(|it| it.error_code == code).count();
        (
            count(ErrorCode::NONE),
            count(ErrorCode::TRANSACTIONAL_ID_NOT_FOUND),
        )
    };
    wait_until("all ids", || async { known(&http).await == (150, 0) }).await;
    node.kill();
    clock.set("+16m");
    let (_node, http) = start(dir.path(), tuning, &clock).await;
    // The jump of the clock holds deletion by age.
    let resume = http.request(Method::POST, "/v1/cluster/resume-retention");
    Reply::to(resume).await.success();
    wait_until("their expiry", || async { known(&http).await == (0, 150) }).await;
}
