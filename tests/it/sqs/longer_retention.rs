//! A longer `MessageRetentionPeriod` brings back no message that has outlived the shorter one, and `keep_unfinished` overrides both.

use std::path::Path;

use reqwest::Method;
use serde_json::json;

use super::AccessKey;
use crate::support::caller::{Caller, Reply};
use crate::support::cluster::Cluster;
use crate::support::fake_clock::FakeClock;
use crate::support::{Node, command, keep_deadlines, wait_until};

async fn start(dir: &Path, clock: &FakeClock, offset: &str) -> (Node, Caller) {
    clock.set(offset);
    let mut start = command(dir);
    start.envs(clock.environment(false)).arg("start");
    let node = Node::start_as(start, &dir.join("data"), "127.0.0.1:0").await;
    let http = Caller::anonymous(&node);
    (node, http)
}

#[tokio::test]
async fn an_expired_message_stays_expired_when_the_retention_grows() {
    let (dir, key) = (tempfile::tempdir().unwrap(), AccessKey::default());
    let clock = FakeClock::of(dir.path(), "node");
    let call = async |http: &Caller, name, body| key.call(http, name, body).await.expect(200);
    let message = |body| json!({"QueueUrl": "q", "MessageBody": body});
    let retention = |seconds: u32| {
        let attributes = json!({"MessageRetentionPeriod": seconds.to_string()});
        json!({"QueueUrl": "q", "Attributes": attributes})
    };
    let (mut node, http) = start(dir.path(), &clock, "+0").await;
    call(&http, "CreateQueue", json!({"QueueName": "q"})).await;
    call(&http, "SendMessage", message("old")).await;
    node.kill();

    let (_node, http) = start(dir.path(), &clock, "+3m").await;
    call(&http, "SendMessage", message("new")).await;
    wait_until("the old message has expired", || async {
        // After a late start, deletion by age is on hold.
        Reply::to(http.request(Method::POST, "/v1/cluster/resume-retention")).await;
        call(&http, "SetQueueAttributes", retention(120)).await;
        // SQS changes the topic's retention in the same way.
        let longer = http.request(Method::PATCH, "/v1/topics/q");
        Reply::to(longer.json(&json!({"retention_ms": 3_600_000})))
            .await
            .success();
        http.get("/v1/queues/q").await.json()["counts"]["expired"] == 1
    })
    .await;
    let request = json!({"QueueUrl": "q", "MaxNumberOfMessages": 10});
    let received = call(&http, "ReceiveMessage", request).await;
    assert_eq!(received.each("Messages", "Body"), ["new"]);
}

#[tokio::test]
async fn a_longer_retention_is_refused_while_the_expired_messages_cannot_be_found() {
    keep_deadlines();
    let mut cluster = Cluster::start_with(&["--replication", "1"]).await;
    let (key, create) = (AccessKey::default(), json!({"QueueName": "q"}));
    key.call(&cluster.caller(0), "CreateQueue", create)
        .await
        .expect(200);
    let leader = cluster.leader(&"q".parse().unwrap(), 0).await;
    let http = cluster.caller((leader + 1) % 3);
    // The node has the queue's profile once it has described the queue.
    key.call(&http, "GetQueueUrl", json!({"QueueName": "q"}))
        .await
        .expect(200);
    cluster.kill(&[leader]);
    wait_until("the refusal", || async {
        let longer = http.request(Method::PATCH, "/v1/topics/q");
        let reply = Reply::to(longer.json(&json!({"retention_ms": 1_000_000_000}))).await;
        assert!(!reply.is_success());
        let code = reply.expect(503).field("code");
        code == "no_leader" || code == "node_unreachable"
    })
    .await;
}

#[tokio::test]
async fn keep_unfinished_keeps_the_messages_of_a_pause_beyond_the_retention_period() {
    let (dir, key) = (tempfile::tempdir().unwrap(), AccessKey::default());
    let call = async |http: &Caller, name, body| key.call(http, name, body).await.expect(200);
    let retain = async |http: &Caller, queue: &str, seconds: &str| {
        let request = json!({"QueueUrl": queue, "Attributes": {"MessageRetentionPeriod": seconds}});
        call(http, "SetQueueAttributes", request).await;
    };
    let clock = FakeClock::of(dir.path(), "node");
    let (mut node, http) = start(dir.path(), &clock, "+0").await;
    for queue in ["kept", "plain"] {
        call(&http, "CreateQueue", json!({"QueueName": queue})).await;
        call(
            &http,
            "SendMessage",
            json!({"QueueUrl": queue, "MessageBody": "old"}),
        )
        .await;
        http.post(&format!("/v1/queues/{queue}/pause"), json!({}))
            .await
            .success();
    }
    http.put("/v1/queues/kept", json!({"keep_unfinished": true}))
        .await
        .success();
    node.kill();

    let (_node, http) = start(dir.path(), &clock, "+3m").await;
    wait_until("the other queue's message has expired", || async {
        Reply::to(http.request(Method::POST, "/v1/cluster/resume-retention")).await;
        for queue in ["plain", "kept"] {
            retain(&http, queue, "60").await;
            retain(&http, queue, "61").await;
        }
        http.get("/v1/queues/plain").await.json()["counts"]["expired"] == 1
    })
    .await;
    http.post("/v1/queues/kept/resume", json!({}))
        .await
        .success();
    let received = call(&http, "ReceiveMessage", json!({"QueueUrl": "kept"})).await;
    assert_eq!(received.each("Messages", "Body"), ["old"]);
}

#[tokio::test]
async fn the_period_of_a_queue_on_an_older_topic_ends_its_messages_and_no_record() {
    let (dir, key) = (tempfile::tempdir().unwrap(), AccessKey::default());
    let clock = FakeClock::of(dir.path(), "node");
    let call = async |http: &Caller, name, body| key.call(http, name, body).await.expect(200);
    // Producers' timestamps do not count.
    let write = async |http: &Caller, topic, value, count| {
        let records = vec![json!({"value": value, "timestamp": 4_000}); count];
        let path = format!("/v1/topics/{topic}/records");
        http.post(&path, json!({"records": records}))
            .await
            .success();
    };
    let period = |seconds: &str| json!({"MessageRetentionPeriod": seconds});
    let (mut node, http) = start(dir.path(), &clock, "+0").await;
    for name in ["kept", "raised"] {
        http.create(name, json!({"retention_ms": null})).await;
        write(&http, name, "old", 100).await;
        write(&http, name, "old", 100).await;
        let create = json!({"QueueName": name, "Attributes": period("120")});
        call(&http, "CreateQueue", create).await;
    }
    node.kill();

    let (_node, http) = start(dir.path(), &clock, "+3m").await;
    let queue = async |name| http.get(&format!("/v1/queues/{name}")).await.json();
    for name in ["kept", "raised"] {
        write(&http, name, "new", 1).await;
    }
    wait_until("the old messages have expired", || async {
        // After a late start, deletion by age is on hold.
        Reply::to(http.request(Method::POST, "/v1/cluster/resume-retention")).await;
        for seconds in ["120", "3600"] {
            let set = json!({"QueueUrl": "raised", "Attributes": period(seconds)});
            call(&http, "SetQueueAttributes", set).await;
        }
        queue("raised").await["counts"]["expired"] == 200
    })
    .await;
    for name in ["kept", "raised"] {
        let request = json!({"QueueUrl": name, "MaxNumberOfMessages": 10, "WaitTimeSeconds": 20});
        let received = call(&http, "ReceiveMessage", request).await;
        assert_eq!(received.each("Messages", "Body"), ["new"]);
        assert_eq!(queue(name).await["counts"]["expired"], 200);
        assert_eq!(http.read(name).await.values().len(), 201);
    }
}
