//! Work that runs for long follows its owner's present rights and its topics' present settings.

use reqwest::Method;
use serde_json::{Value, json};

use crate::sqs::AccessKey;
use crate::support::caller::{Caller, Reply};
use crate::support::holds::Held;
use crate::support::kafka_transactional::Transactional;
use crate::support::server::Server;
use crate::support::{Node, wait_for, wait_until};

const FAILED: &str = "arn:aws:sqs:here:0:failed";

async fn alter(api: &Caller, topic: &str, settings: Value) {
    let request = api.request(Method::PATCH, &format!("/v1/topics/{topic}"));
    Reply::to(request.json(&settings)).await.success();
}

/// Creates the queue `jobs`, and its dead-letter queue `failed` with so many messages.
async fn letters(api: &Caller, key: &AccessKey, count: usize) {
    let policy = json!({"deadLetterTargetArn": FAILED, "maxReceiveCount": 1}).to_string();
    let jobs = json!({"QueueName": "jobs", "Attributes": {"RedrivePolicy": policy}});
    for queue in [json!({"QueueName": "failed"}), jobs] {
        key.call(api, "CreateQueue", queue).await.success();
    }
    let records = json!(vec![json!({"value": "letter"}); count]);
    let written = api.post("/v1/topics/failed/records", records).await;
    written.success();
}

async fn start_move(api: &Caller, key: &AccessKey) {
    let start = json!({"SourceArn": FAILED, "DestinationArn": "arn:aws:sqs:here:0:jobs", "MaxNumberOfMessagesPerSecond": 1});
    key.call(api, "StartMessageMoveTask", start).await.success();
}

async fn ended_move(api: &Caller, key: &AccessKey) -> Value {
    wait_for("the end of the task", || async {
        let listed = key.call(api, "ListMessageMoveTasks", json!({"SourceArn": FAILED}));
        Some(listed.await.json()["Results"][0].clone()).filter(|it| it["Status"] != "RUNNING")
    })
    .await
}

#[tokio::test]
async fn a_move_task_expires_letters_by_the_present_retention() {
    let node = Node::start().await;
    let (api, key) = (&Caller::anonymous(&node), &AccessKey::default());
    letters(api, key, 7).await;
    alter(api, "failed", json!({"retention_ms": 5000})).await;
    start_move(api, key).await;
    alter(api, "failed", json!({"retention_ms": 3_600_000})).await;
    ended_move(api, key).await;
    assert_eq!(api.read("jobs").await.values().len(), 7);
}

#[tokio::test]
async fn a_move_task_ends_when_its_owner_may_no_longer_alter_the_queue() {
    let server = Server::start().await;
    let admin = &server.admin;
    admin.user("ada", &["operator"]).await;
    let key = &AccessKey::create(admin, "ada").await;
    letters(admin, key, 100).await;
    start_move(admin, key).await;
    admin.acl("ada deny alter group failed").await;
    let task = ended_move(admin, key).await;
    let reason = task["FailureReason"].as_str().unwrap();
    assert!(reason.contains("lacks a permission"), "{task}");
}

#[tokio::test]
async fn a_redrive_ends_when_its_caller_loses_a_right() {
    // A redrive sends 100 letters in each step.
    const COUNT: usize = 101;
    let server = Server::start().await;
    let admin = &server.admin;
    let ada = admin.user("ada", &["operator"]).await;
    admin.put("/v1/queues/t", json!({})).await.success();
    let headers = json!({"dead-letter-queue": "t", "dead-letter-topic": "t"});
    let records = json!(vec![json!({"value": "v", "headers": headers}); COUNT]);
    let written = admin.post("/v1/topics/t.dead-letters/records", records);
    written.await.success();
    let sent = || async {
        let partitions = admin.get("/v1/topics/t/partitions").await.json();
        partitions["partitions"][0]["log_end"].as_u64().unwrap()
    };
    let steps = Held::new(server.node.storage(), "redrive");
    let revoke = async {
        steps.step().await;
        admin.acl("ada deny write topic t").await;
    };
    let redrive = ada.post("/v1/queues/t/redrive", json!({"max": COUNT}));
    tokio::join!(redrive, revoke).0.expect(403);
    assert_eq!(sent().await, 100);
}

#[tokio::test]
async fn a_subscription_pauses_when_its_owner_is_denied_the_dead_letter_topic() {
    let server = Server::start_with(&["--push-allow", "127.0.0.1"]).await;
    let admin = &server.admin;
    let ada = admin.user("ada", &["operator"]).await;
    let hook = json!({"topics": ["t"], "start": "earliest", "url": format!("{}/healthz", server.node.url())});
    ada.put("/v1/subscriptions/s", hook).await.success();
    admin.acl("ada deny write topic s*").await;
    wait_until("the pause", || async {
        let described = admin.get("/v1/subscriptions/s").await;
        described.json()["state"] == "paused" && described.body.contains("the dead-letter topic")
    })
    .await;
}

#[tokio::test]
async fn a_compaction_that_is_under_way_removes_nothing_once_it_is_switched_off() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start_in(&dir.path().join("data"), &["--kafka-listen", "0"]).await;
    let api = &Caller::anonymous(&node);
    let settings = json!({"cleanup": "compact", "partitions": 1});
    api.put("/v1/topics/t", settings).await.success();
    // The run waits for this transaction, after it has sealed the segment.
    let mut producer = Transactional::start(api, "billing").await;
    producer.write("t", "k", "old").await;
    producer.write("t", "k", "new").await;
    let switch_off = async {
        wait_until("the sealed segment", || async {
            api.get("/v1/topics/t/partitions").await.json()["partitions"][0]["segments"] == 2
        })
        .await;
        alter(api, "t", json!({"cleanup": "delete"})).await;
        assert_eq!(producer.end(true).await, 0);
    };
    tokio::join!(api.post("/v1/topics/t/compact", json!({})), switch_off);
    wait_until("both records", || async {
        api.read("t").await.values() == ["old", "new"]
    })
    .await;
}
