//! Sources in passing trouble: a failover, forgotten idempotency keys, a spent quota and a lack of memory.

use futures_util::StreamExt;
use futures_util::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};

use crate::support::caller::{Caller, Reply};
use crate::support::cluster::Cluster;
use crate::support::kafka_transactional::Transactional;
use crate::support::server::Server;
use crate::support::{ANY_PORT, Node, command, keep_deadlines, wait_until};

const SOURCE: &str = "/v1/sources/forms";
const HOOK: &str = "/v1/hooks/forms";

fn settings() -> Value {
    json!({"topic": "forms", "verify": "token", "header": "x-token", "secrets": ["s"], "id_from": "/id", "key_from": "/key"})
}

async fn send(to: &Caller, event: Value) {
    to.without_credential()
        .with_header("x-token", "s")
        .post(HOOK, event)
        .await
        .expect(200);
}

async fn stored(api: &Caller) -> usize {
    api.read("forms").await.ok()["records"]
        .as_array()
        .unwrap()
        .len()
}

async fn start(dir: &std::path::Path, tuning: &str) -> (Node, Caller) {
    let mut start = command(dir);
    start.arg("start").env("TEST_TUNING", tuning);
    let node = Node::start_as(start, &dir.join("data"), ANY_PORT).await;
    let api = Caller::anonymous(&node);
    (node, api)
}

#[tokio::test(flavor = "multi_thread")]
async fn events_are_stored_once_while_a_leader_of_their_topic_and_of_the_ids_crashes() {
    keep_deadlines();
    let mut cluster = Cluster::start().await;
    cluster.topic("forms", 3).await;
    cluster.caller(0).put(SOURCE, settings()).await.expect(201);
    send(&cluster.caller(0), json!({"id": 0})).await;
    cluster.in_sync("__pilgrimage_event_ids", 3).await;
    let leader = cluster
        .leader(&"__pilgrimage_event_ids".parse().unwrap(), 0)
        .await;
    let api = cluster.caller((leader + 1) % 3);
    cluster.pause(leader);
    let events = (0..20).flat_map(|it| [json!({"id": it}), json!({"key": it})]);
    let crash = async {
        crate::support::wait_until("an event at a live leader", || async {
            api.get("/metrics")
                .await
                .body
                .contains("pilgrimage_source_requests_total{result=\"accepted\"}")
        })
        .await;
        cluster.kill(&[leader]);
    };
    tokio::join!(join_all(events.map(|it| send(&api, it))), crash);
    assert_eq!(stored(&api).await, 40);
}

/// The retries go to other partitions, which have never had their idempotency keys.
#[tokio::test]
async fn a_retry_is_recognised_after_a_kill_without_its_idempotency_key() {
    let dir = tempfile::tempdir().unwrap();
    for round in 0..3 {
        let (mut node, api) = start(dir.path(), "recent_keys=4").await;
        api.put("/v1/topics/forms", json!({"partitions": 8}))
            .await
            .success();
        api.put(SOURCE, settings()).await.success();
        join_all((0..40).map(|id| send(&api, json!({"id": id, "key": id + round})))).await;
        // The first kill comes at once, while the ids are not yet marked as stored.
        if round != 0 {
            assert_eq!(stored(&api).await, 40);
        }
        node.kill();
    }
}

#[tokio::test]
async fn concurrent_copies_of_events_that_share_an_id_are_each_stored_once() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.put("/v1/topics/forms", json!({"partitions": 4}))
        .await
        .success();
    let mut typed = settings();
    typed["event_type_from"] = json!("/key");
    api.put(SOURCE, typed).await.expect(201);
    // Each id has three events in several partitions, and each event is sent four times.
    futures_util::stream::iter(0..360_u32)
        .for_each_concurrent(12, |it| send(&api, json!({"id": it / 12, "key": it % 3})))
        .await;
    assert_eq!(stored(&api).await, 90);
}

#[tokio::test]
async fn events_behind_an_open_transaction_are_each_stored_once() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start_in(&dir.path().join("data"), &["--kafka-listen", "0"]).await;
    let api = Caller::anonymous(&node);
    api.topic("forms", &[]).await;
    let mut typed = settings();
    typed["event_type_from"] = json!("/key");
    api.put(SOURCE, typed).await.expect(201);
    let mut producer = Transactional::start(&api, "billing").await;
    producer.write("forms", "undecided", "aborted").await;
    // Each id has two events, and each event is sent four times.
    futures_util::stream::iter(0..80_u32)
        .for_each_concurrent(8, |it| send(&api, json!({"id": it / 8, "key": it % 2})))
        .await;
    assert_eq!(producer.end(false).await, 0);
    wait_until("the events", || async { stored(&api).await != 0 }).await;
    assert_eq!(stored(&api).await, 20);
}

#[tokio::test]
async fn a_burst_waits_for_its_owners_quota() {
    let server = Server::start().await;
    server.admin.topic("forms", &[]).await;
    let owner = server.admin.user("ada", &["consumer", "producer"]).await;
    owner.put(SOURCE, settings()).await.expect(201);
    let limits = json!({"limits": {"requests_per_second": 20}});
    server.admin.put("/v1/users/ada", limits).await.success();
    join_all((0..60).map(|id| send(&owner, json!({"id": id})))).await;
    assert_eq!(stored(&server.admin).await, 60);
}

#[tokio::test]
async fn a_burst_waits_for_memory_whether_or_not_its_length_is_announced() {
    let dir = tempfile::tempdir().unwrap();
    let (_node, api) = start(dir.path(), "source_bodies=262144").await;
    api.put(SOURCE, settings()).await.expect(201);
    let post = async |number: usize| {
        let text = "x".repeat(100_000);
        let body = match number % 2 {
            0 => text.into(),
            _ => reqwest::Body::wrap_stream(futures_util::stream::iter([Ok::<_, std::io::Error>(
                text,
            )])),
        };
        Reply::to(
            api.request(Method::POST, HOOK)
                .header("x-token", "s")
                .body(body),
        )
        .await
        .expect(200);
    };
    join_all((0..30).map(post)).await;
    assert_eq!(api.get(SOURCE).await.ok()["accepted"], 30);
}
