//! Retention and compaction wait for unfinished work, and what they keep for it is bounded.

use std::path::Path;
use std::time::{Duration, Instant};

use pilgrimage_kafka_wire::ErrorCode;
use reqwest::Method;
use serde_json::{Value, json};

use crate::kafka::wire::kafka_address;
use crate::sqs::AccessKey;
use crate::support::caller::{Caller, Reply};
use crate::support::cluster::{Cluster, Seat};
use crate::support::fake_clock::retention_runs;
use crate::support::kafka::{Connection, batch, text};
use crate::support::receiver::{Receiver, status};
use crate::support::{ANY_PORT, Node, command, wait_for, wait_until};

/// Unfinished work may keep ten of the large records.
const TUNING: &str = "interval_ms=100,held_bytes=105000";
const LARGE: usize = 10_000;

fn tune(seat: &mut Seat) {
    seat.environment.push(("TEST_TUNING", TUNING.into()));
}

async fn start(dir: &Path) -> (Node, Caller) {
    let mut start = command(dir);
    start
        .args(["start", "--kafka-listen", "0"])
        .env("TEST_TUNING", TUNING);
    let node = Node::start_as(start, &dir.join("data"), ANY_PORT).await;
    let api = Caller::anonymous(&node);
    (node, api)
}

/// Creates a topic whose records are too old at once, and each of which has a segment.
async fn short_lived(api: &Caller, topic: &str) {
    api.create(topic, json!({"retention_ms": 1, "segment_bytes": 4096}))
        .await;
}

/// Writes large records in one request.
async fn write(api: &Caller, topic: &str, count: usize) -> Reply {
    let records = vec![json!({"value": "x".repeat(LARGE)}); count];
    api.post(&format!("/v1/topics/{topic}/records"), json!(records))
        .await
}

/// Acquires exactly `count` messages, and accepts or rejects them.
async fn finish(api: &Caller, queue: &str, count: usize, action: &str) {
    let mut left = count;
    while left != 0 {
        let asked = json!({"max": left, "wait": "50s"});
        let acquired = api
            .post(&format!("/v1/queues/{queue}/acquire"), asked)
            .await;
        let tokens = acquired.success().each("messages", "token");
        assert!(
            !tokens.is_empty(),
            "{queue} lacks {left} of {count} messages"
        );
        left -= tokens.len();
        let path = format!("/v1/queues/{queue}/acknowledge");
        api.post(&path, json!({action: tokens})).await.success();
    }
}

async fn offsets(api: &Caller, topic: &str) -> Vec<u64> {
    let records = api.records(topic, 0).await;
    let records = records.as_array().unwrap().iter();
    records.map(|it| it[0].as_u64().unwrap()).collect()
}

async fn holds(api: &Caller, topic: &str, expected: &[u64]) {
    let what = format!("{topic} has the offsets {expected:?}");
    wait_until(&what, || async { offsets(api, topic).await == expected }).await;
}

async fn health_says(api: &Caller, words: &str) {
    wait_until(words, || async {
        let findings = api.get("/v1/cluster").await.json()["findings"].to_string();
        findings.contains(words)
    })
    .await;
}

#[tokio::test]
async fn retention_stops_at_the_first_pending_letter_of_any_queue_also_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let (mut node, api) = start(dir.path()).await;
    short_lived(&api, "failed").await;
    for (queue, keeps) in [("careless", false), ("mails", true), ("prints", true)] {
        let settings = json!({"dead_letter": "failed", "keep_unfinished": keeps});
        api.put(&format!("/v1/queues/{queue}"), settings)
            .await
            .success();
        write(&api, queue, 1).await.success();
        finish(&api, queue, 1, "reject").await;
        // A list waits for the copy.
        api.get(&format!("/v1/queues/{queue}/dead-letters"))
            .await
            .success();
    }
    holds(&api, "failed", &[1, 2]).await;
    node.kill();

    let (_node, api) = start(dir.path()).await;
    retention_runs(&api, "canary").await;
    assert_eq!(offsets(&api, "failed").await, [1, 2]);
    let letters = json!({"letters": [{"partition": 0, "offset": 1}]});
    api.post("/v1/queues/mails/dead-letters/discard", letters)
        .await
        .success();
    holds(&api, "failed", &[2]).await;
    api.post("/v1/queues/prints/redrive", json!({}))
        .await
        .success();
    finish(&api, "prints", 1, "accept").await;
    holds(&api, "failed", &[]).await;
}

#[tokio::test]
async fn only_the_topic_that_an_idle_queue_has_filled_refuses_writes_and_health_says_so_before() {
    let dir = tempfile::tempdir().unwrap();
    let (_node, api) = start(dir.path()).await;
    for topic in ["payouts", "other"] {
        short_lived(&api, topic).await;
        api.put(&format!("/v1/queues/{topic}"), json!({}))
            .await
            .success();
    }
    api.publish("other", "small").await.success();
    write(&api, "payouts", 4).await.success();
    health_says(&api, "topic payouts will refuse writes").await;
    write(&api, "payouts", 16).await.success();
    health_says(&api, "topic payouts refuses writes").await;

    let remedy = "pilgrimage queue set payouts --keep-unfinished false";
    write(&api, "payouts", 1).await.failed(507, remedy);
    let job = json!({"jobs": [{"value": 1}]});
    api.post("/v1/queues/payouts/jobs", job)
        .await
        .failed(507, remedy);
    let transaction = json!({"records": {"payouts": [{"value": 1}]}});
    let request = api.with_header("idempotency-key", "once");
    request
        .post("/v1/transactions", transaction)
        .await
        .failed(507, remedy);
    let (key, message) = (
        AccessKey::default(),
        json!({"QueueUrl": "payouts", "MessageBody": "x"}),
    );
    key.call(&api, "SendMessage", message)
        .await
        .failed(503, remedy);
    let mut kafka = Connection::open(&kafka_address(&api).await).await;
    let refused = kafka.produce("payouts", batch(None, &[text("x")])).await;
    assert_eq!(refused.error_code, ErrorCode::KAFKA_STORAGE_ERROR);
    assert!(refused.error_message.unwrap().contains(remedy));
    api.publish("other", "small").await.success();

    // The workers go on, and free the topic.
    finish(&api, "payouts", 20, "accept").await;
    wait_until("a write", || async {
        write(&api, "payouts", 20).await.is_success()
    })
    .await;
    health_says(&api, "topic payouts refuses writes").await;
    api.put("/v1/queues/payouts", json!({"keep_unfinished": false}))
        .await
        .success();
    holds(&api, "payouts", &[]).await;
    wait_until("a write", || async {
        write(&api, "payouts", 1).await.is_success()
    })
    .await;
}

#[tokio::test]
async fn a_full_dead_letter_topic_makes_copying_wait_and_loses_no_letter() {
    let dir = tempfile::tempdir().unwrap();
    let (_node, api) = start(dir.path()).await;
    short_lived(&api, "mails.dead-letters").await;
    api.put("/v1/queues/mails", json!({})).await.success();
    write(&api, "mails", 22).await.success();
    finish(&api, "mails", 20, "reject").await;
    let queue = async || api.get("/v1/queues/mails").await.json();
    wait_until("the letters", || async {
        queue().await["counts"]["dead"] == 20
    })
    .await;
    wait_until("a full topic", || async {
        let metrics = api.get("/metrics").await.body;
        let held = metrics
            .lines()
            .find_map(|it| it.strip_prefix("pilgrimage_held_bytes "));
        20 * LARGE <= held.unwrap().parse().unwrap()
    })
    .await;

    finish(&api, "mails", 1, "reject").await;
    finish(&api, "mails", 1, "accept").await;
    wait_until("a refused copy", || async {
        let error = queue().await["dead_letter_error"].to_string();
        error.contains("pilgrimage queue redrive mails")
    })
    .await;
    let trim = "/v1/topics/mails.dead-letters/partitions/0/records?before=20";
    api.delete(trim).await.success();
    holds(&api, "mails.dead-letters", &[20]).await;
}

#[tokio::test]
async fn letters_are_redriven_into_a_topic_that_refuses_other_writes() {
    let dir = tempfile::tempdir().unwrap();
    let (_node, api) = start(dir.path()).await;
    short_lived(&api, "mails").await;
    api.put("/v1/queues/mails", json!({})).await.success();
    write(&api, "mails", 22).await.success();
    finish(&api, "mails", 2, "reject").await;
    health_says(&api, "topic mails refuses writes").await;
    write(&api, "mails", 1).await.failed(507, "refuses writes");

    let redriven = api.post("/v1/queues/mails/redrive", json!({})).await;
    assert_eq!(redriven.success().json()["redriven"], 2);
    finish(&api, "mails", 22, "accept").await;
}

#[tokio::test]
async fn a_job_without_a_letter_is_retried_in_a_topic_that_refuses_other_writes() {
    let dir = tempfile::tempdir().unwrap();
    let (_node, api) = start(dir.path()).await;
    short_lived(&api, "mails").await;
    let settings = json!({"topics": ["mails"], "dead_letter": ""});
    for queue in ["mails", "idle"] {
        let path = format!("/v1/queues/{queue}");
        api.put(&path, settings.clone()).await.success();
    }
    let job = json!({"jobs": [{"value": 1}]});
    let submitted = api.post("/v1/queues/mails/jobs", job).await;
    let id = submitted.success().json()["ids"][0].take();
    finish(&api, "mails", 1, "reject").await;
    write(&api, "mails", 20).await.success();
    health_says(&api, "topic mails refuses writes").await;

    let retry = format!("/v1/queues/mails/jobs/{}/retry", id.as_str().unwrap());
    api.post(&retry, json!({})).await.success();
    finish(&api, "mails", 21, "accept").await;
}

#[tokio::test]
async fn health_names_every_consumer_that_keeps_much_of_a_topic() {
    let dir = tempfile::tempdir().unwrap();
    let (_node, api) = start(dir.path()).await;
    short_lived(&api, "t").await;
    for queue in ["first", "second", "busy"] {
        let path = format!("/v1/queues/{queue}");
        api.put(&path, json!({"topics": ["t"]})).await.success();
    }
    for _ in 0..8 {
        write(&api, "t", 1).await.success();
    }
    finish(&api, "second", 1, "accept").await;
    finish(&api, "busy", 7, "accept").await;
    let named = "queue set first --keep-unfinished false`. Next in line with unfinished work there: queue second\"";
    health_says(&api, named).await;
}

#[tokio::test]
async fn a_burst_that_a_filter_excludes_is_not_kept_for_its_subscription() {
    let dir = tempfile::tempdir().unwrap();
    let (_node, api) = start(dir.path()).await;
    short_lived(&api, "t").await;
    let receiver = Receiver::start(|_| status(200));
    let filter = json!({"filter": {"key": "acme"}});
    api.subscribe("t", &receiver, filter).await.success();
    // Otherwise each burst would stay for a minute, and all of them for longer than a wait lasts.
    wait_until("the removal of five bursts", || async {
        let partition = &api.get("/v1/topics/t/partitions").await.json()["partitions"][0];
        if partition["log_start"] == partition["high_watermark"] {
            write(&api, "t", 20).await;
        }
        100 <= partition["log_start"].as_u64().unwrap()
    })
    .await;
}

#[tokio::test]
async fn a_leader_refuses_writes_for_which_a_follower_has_no_room() {
    let mut cluster = Cluster::adjusted(|seat| {
        seat.environment
            .push(("TEST_TUNING", "interval_ms=100".into()));
    })
    .await;
    let topic = "mails".parse().unwrap();
    short_lived(&cluster.caller(0), "mails").await;
    cluster.in_sync("mails", 3).await;
    let leader = cluster.leader(&topic, 0).await;
    let (api, small) = (cluster.caller(leader), (leader + 1) % 3);
    cluster.kill(&[small]);
    cluster.seats[small].environment.pop();
    tune(&mut cluster.seats[small]);
    cluster.run(&[small]).await;
    cluster.in_sync("mails", 3).await;
    api.put("/v1/queues/mails", json!({})).await.success();
    // A follower seals a segment when it gets the next record.
    for count in [20, 1] {
        write(&api, "mails", count).await.success();
    }

    let name = &cluster.seats[small].name;
    let why = format!("on node {name}, topic mails refuses writes");
    wait_until("the leader's refusal", || async {
        // A write that is refused in any case adds no message.
        let path = "/v1/topics/mails/publish?partition=0&expected_offset=0";
        let reply = api.send(Method::POST, path, &[], "x").await;
        reply.status == 507 && reply.body.contains(&why)
    })
    .await;
    api.publish("other", "small").await.success();

    // A node that is down stops no topic.
    cluster.kill(&[small]);
    wait_until("a write", || async {
        write(&api, "mails", 1).await.is_success()
    })
    .await;
}

#[tokio::test]
async fn every_node_names_the_consumer_and_a_failover_keeps_its_messages_and_letters() {
    let mut cluster = Cluster::adjusted(tune).await;
    let api = cluster.caller(0);
    for topic in ["mails", "mails.dead-letters"] {
        short_lived(&api, topic).await;
        cluster.in_sync(topic, 3).await;
    }
    api.put("/v1/queues/mails", json!({})).await.success();
    write(&api, "mails", 21).await.success();
    finish(&api, "mails", 1, "reject").await;
    holds(&api, "mails.dead-letters", &[0]).await;
    // A write that is refused in any case adds no message.
    let refusal = async |api: &Caller| {
        let path = "/v1/topics/mails/publish?partition=0&expected_offset=0";
        let reply = api.send(Method::POST, path, &[], "x").await;
        reply.status == 507 && reply.body.contains("queue mails has unfinished messages")
    };
    for api in [0, 1, 2].map(|node| cluster.caller(node)) {
        wait_until("a refusal", || refusal(&api)).await;
    }

    let leader = cluster.leader(&"mails".parse().unwrap(), 0).await;
    cluster.kill(&[leader]);
    let api = cluster.caller((leader + 1) % 3);
    wait_until("the new leader's refusal", || refusal(&api)).await;
    let redrive = async || api.post("/v1/queues/mails/redrive", json!({})).await;
    wait_until("a coordinator", || async {
        api.get("/v1/queues/mails").await.is_success()
    })
    .await;
    finish(&api, "mails", 20, "accept").await;
    wait_until("a redrive", || async { redrive().await.is_success() }).await;
    finish(&api, "mails", 1, "accept").await;
}

#[tokio::test]
async fn a_node_without_a_replica_refuses_a_transaction_for_a_full_topic() {
    // If the leader takes longer to respond, a node takes transactions for a few seconds.
    const PROBE_TIMEOUT: Duration = Duration::from_millis(150);
    let cluster = Cluster::adjusted(tune).await;
    let api = cluster.caller(0);
    let settings = json!({"retention_ms": 1, "replication_factor": 1, "min_insync_replicas": 1});
    api.create("mails", settings).await;
    api.put("/v1/queues/mails", json!({})).await.success();
    write(&api, "mails", 20).await.success();
    health_says(&api, "topic mails refuses writes").await;
    for node in 0..3 {
        let send = async || {
            let key = uuid::Uuid::new_v4().to_string();
            let api = cluster.caller(node).with_header("idempotency-key", &key);
            let transaction = json!({"records": {"mails": [{"value": 1}]}});
            api.post("/v1/transactions", transaction).await
        };
        let began = Instant::now();
        let mut reply = send().await;
        if reply.is_success() && PROBE_TIMEOUT <= began.elapsed() {
            reply = wait_for("the next probe", || async {
                Some(send().await).filter(|it| !it.is_success())
            })
            .await;
        }
        reply.failed(507, "queue mails");
    }
}

async fn compact(api: &Caller, topic: &str, query: &str) -> (Vec<u64>, String) {
    let path = format!("/v1/topics/{topic}/compact{query}");
    let reply = api.send(Method::POST, &path, &[], "").await.success();
    let warning = reply.header("pilgrimage-warning").to_owned();
    (offsets(api, topic).await, warning)
}

async fn compacted_with_queue(api: &Caller, name: &str, settings: Value) {
    api.create_compacted(name, json!({})).await;
    api.put(&format!("/v1/queues/{name}"), settings)
        .await
        .success();
    api.write(name, &[("17", Some("placed"))]).await;
}

#[tokio::test]
async fn compaction_waits_for_unfinished_messages_unless_they_are_given_up() {
    let dir = tempfile::tempdir().unwrap();
    let (_node, api) = start(dir.path()).await;
    let paid = [("17", Some("paid"))];
    compacted_with_queue(&api, "orders", json!({})).await;
    api.write("orders", &paid).await;
    let (kept, warning) = compact(&api, "orders", "").await;
    assert_eq!(kept, [0, 1]);
    assert!(
        warning.contains("queue orders has unfinished messages"),
        "{warning}"
    );
    finish(&api, "orders", 2, "accept").await;
    holds(&api, "orders", &[1]).await;
    api.write("orders", &[paid[0]; 2]).await;
    assert_eq!(
        compact(&api, "orders", "?force=true").await,
        (vec![3], String::new())
    );

    compacted_with_queue(&api, "careless", json!({"keep_unfinished": false})).await;
    api.write("careless", &paid).await;
    assert_eq!(
        compact(&api, "careless", "").await,
        (vec![1], String::new())
    );
}

#[tokio::test]
async fn with_latest_per_key_compaction_waits_only_for_a_message_in_flight() {
    let dir = tempfile::tempdir().unwrap();
    let (_node, api) = start(dir.path()).await;
    compacted_with_queue(&api, "exports", json!({"latest_per_key": true})).await;
    let acquired = api
        .post("/v1/queues/exports/acquire", json!({"wait": "50s"}))
        .await;
    api.write("exports", &[("17", Some("again")); 2]).await;
    assert_eq!(compact(&api, "exports", "").await.0, [0, 1, 2]);
    let accept = json!({"accept": acquired.each("messages", "token")});
    api.post("/v1/queues/exports/acknowledge", accept)
        .await
        .success();
    assert_eq!(compact(&api, "exports", "").await, (vec![2], String::new()));
}
