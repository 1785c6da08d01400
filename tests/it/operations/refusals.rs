//! A refused request of several steps leaves no topic, setting or entry behind.

use serde_json::json;

use crate::sqs::AccessKey;
use crate::support::Node;
use crate::support::caller::{Caller, Reply};
use crate::support::shell::Shell;

#[track_caller]
fn is_refused(reply: &Reply) {
    assert!((400..500).contains(&reply.status), "{reply:?}");
}

async fn new_topics(http: &Caller) -> Vec<String> {
    let listed = http.get("/v1/topics?prefix=New").await;
    listed.each("topics", "name")
}

#[tokio::test]
async fn a_refused_queue_subscription_or_transaction_creates_no_topic() {
    let shell = Shell::start(&["--push-allow", "127.0.0.1"]).await;
    let (node, http) = (&shell.node, Caller::anonymous(&shell.node));
    http.topic("old", &["a"]).await;
    let ordered = json!({"topics": ["old"], "key_ordered": true});
    http.put("/v1/queues/ordered", ordered).await.success();
    let url = node.url();
    for (path, body) in [
        ("queues/q", json!({"topics": ["New", "__groups"]})),
        ("queues/q", json!({"topics": ["New"], "start": "5"})),
        (
            "queues/ordered",
            json!({"topics": ["New", "old"], "key_ordered": false}),
        ),
        (
            "subscriptions/s",
            json!({"topics": ["New", "__groups"], "url": url}),
        ),
    ] {
        is_refused(&http.put(&format!("/v1/{path}"), body.clone()).await);
        assert_eq!(new_topics(&http).await, [""; 0], "{path} {body}");
    }
    is_refused(&http.get("/v1/queues/q").await);

    let record = json!([{"value": "a"}]);
    let small = json!({"max_record_bytes": 1024});
    http.put("/v1/topics/small", small).await.success();
    for records in [
        json!({"New": record, "__groups": record}),
        json!({"New": record, "small": [{"value": "x".repeat(2048)}]}),
    ] {
        is_refused(
            &http
                .post("/v1/transactions", json!({"records": records}))
                .await,
        );
        assert_eq!(new_topics(&http).await, [""; 0]);
    }
}

#[tokio::test]
async fn a_refused_sqs_queue_leaves_no_topic() {
    let node = Node::start().await;
    let (http, key) = (Caller::anonymous(&node), AccessKey::default());
    let ordered = json!({"topics": ["New"], "key_ordered": true});
    http.put("/v1/queues/New", ordered).await.success();
    http.delete("/v1/topics/New").await.success();

    let create = json!({"QueueName": "New", "tags": {"a": "b"}});
    is_refused(&key.call(&http, "CreateQueue", create).await);
    assert_eq!(new_topics(&http).await, [""; 0]);
}

#[tokio::test]
async fn a_refused_sqs_deletion_keeps_the_topic_of_the_queue() {
    let node = Node::start().await;
    let (http, key) = (Caller::anonymous(&node), AccessKey::default());
    let create = json!({"QueueName": "jobs"});
    key.call(&http, "CreateQueue", create).await.success();
    http.topic("other", &["doomed"]).await;
    // One node cannot write to this topic, so a letter stays uncopied.
    let unwritable = json!({"replication_factor": 2, "min_insync_replicas": 2});
    http.put("/v1/topics/dead", unwritable).await.success();
    let settings = json!({"topics": ["jobs", "other"], "dead_letter": "dead"});
    http.put("/v1/queues/jobs", settings).await.success();
    let acquire = json!({"wait": "30s"});
    let acquired = http.post("/v1/queues/jobs/acquire", acquire).await;
    let reject = json!({"reject": [{"token": acquired.each("messages", "token")[0]}]});
    let rejected = http.post("/v1/queues/jobs/acknowledge", reject).await;
    rejected.success();
    http.publish("jobs", "kept").await.success();

    let deleted = key.call(&http, "DeleteQueue", json!({"QueueUrl": "jobs"}));
    is_refused(&deleted.await);
    assert_eq!(http.read("jobs").await.success().values(), ["kept"]);
}

#[tokio::test]
async fn a_topic_command_with_a_refused_maximum_changes_no_setting() {
    let shell = Shell::start(&[]).await;
    shell
        .run(&["topic", "create", "t", "--partitions", "3"])
        .ok();
    let retention =
        || shell.run(&["topic", "describe", "t", "-o", "json"]).json()["retention_ms"].clone();
    let before = retention();
    let alter = shell.run(&[
        "topic",
        "alter",
        "t",
        "--retention",
        "1m",
        "--max-partitions",
        "2",
    ]);
    assert!(alter.err.contains("max_partitions"), "{}", alter.err);
    assert_eq!(retention(), before);
}
