//! An acknowledged cancellation is final, and the order in which a queue is deployed does not matter.

use reqwest::Method;
use serde_json::{Value, json};

use crate::support::caller::{Caller, Reply};
use crate::support::kafka_transactional::Transactional;
use crate::support::{Node, wait_until};

const QUEUE: &str = "/v1/queues/t";
const RECORDS: &str = "/v1/topics/t/records";

async fn set(api: &Caller, key: &str, value: Option<&str>) {
    let records = json!([{"key": key, "value": value}]);
    api.post(RECORDS, records).await.success();
}

async fn reminders(api: &Caller) {
    let settings = json!({"latest_per_key": true});
    api.put(QUEUE, settings).await.success();
}

/// Accepts the messages of one acquire, and returns their values.
async fn drain(api: &Caller) -> Vec<String> {
    let taken = api.post("/v1/queues/t/acquire", json!({"max": 100})).await;
    let tokens = taken.each("messages", "token");
    if !tokens.is_empty() {
        let accepted = api.post("/v1/queues/t/acknowledge", json!({"accept": tokens}));
        accepted.await.success();
    }
    taken.each("messages", "value")
}

async fn reset(api: &Caller) -> Reply {
    api.put("/v1/queues/t/offsets", json!({"to": "earliest"}))
        .await
}

async fn grow(api: &Caller) -> Reply {
    let request = api.request(Method::PATCH, "/v1/topics/t");
    Reply::to(request.json(&json!({"partitions": 4}))).await
}

#[tokio::test]
async fn only_the_keys_behind_an_open_transaction_wait_for_it() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start_in(&dir.path().join("data"), &["--kafka-listen", "0"]).await;
    let api = &Caller::anonymous(&node);
    reminders(api).await;
    for key in ["cancelled", "undecided", "free"] {
        set(api, key, Some(key)).await;
    }
    let mut producer = Transactional::start(api, "billing").await;
    producer.write("t", "undecided", "aborted").await;
    set(api, "cancelled", None).await;
    let first = api.post("/v1/queues/t/acquire", json!({"max": 1, "lock": "1h"}));
    assert_eq!(first.await.each("messages", "value"), ["free"]);
    assert_eq!(drain(api).await, [""; 0]);
    let hidden = api.delete("/v1/queues/t/messages/t/0/4").await.expect(429);
    assert_eq!(hidden.json()["retryable"], true);

    assert_eq!(producer.end(false).await, 0);
    let rest = api.post("/v1/queues/t/acquire", json!({"max": 9, "wait": "20s"}));
    assert_eq!(rest.await.each("messages", "value"), ["undecided"]);
}

#[tokio::test]
async fn a_message_behind_an_open_transaction_is_cancelled_by_its_offset() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start_in(&dir.path().join("data"), &["--kafka-listen", "0"]).await;
    let api = &Caller::anonymous(&node);
    api.put(QUEUE, json!({})).await.success();
    let mut producer = Transactional::start(api, "billing").await;
    producer.write("t", "k", "committed").await;
    set(api, "k", Some("cancelled")).await;
    api.delete("/v1/queues/t/messages/t/0/1").await.expect(204);
    assert_eq!(producer.end(true).await, 0);
    let all = api.post("/v1/queues/t/acquire", json!({"max": 9, "wait": "20s"}));
    assert_eq!(all.await.each("messages", "value"), ["committed"]);
}

#[tokio::test]
async fn a_reset_after_a_kill_delivers_no_cancelled_message() {
    for (is_latest, expected) in [(false, &["old", "kept"][..]), (true, &["kept"])] {
        let dir = tempfile::tempdir().unwrap();
        let mut node = Node::start_in(&dir.path().join("data"), &[]).await;
        let api = Caller::anonymous(&node);
        api.put(QUEUE, json!({"latest_per_key": is_latest}))
            .await
            .success();
        for (key, value) in [("a", "old"), ("a", "cancelled"), ("b", "kept")] {
            set(&api, key, Some(value)).await;
        }
        api.delete("/v1/queues/t/messages/t/0/1").await.expect(204);
        assert_eq!(drain(&api).await, expected);
        node.kill();
        let node = Node::start_in(&dir.path().join("data"), &[]).await;
        let api = api.at(&node);
        reset(&api).await.success();
        assert_eq!(drain(&api).await, expected);
    }
}

#[tokio::test]
async fn a_topic_grows_only_without_pending_reminders_and_its_older_ones_stay_finished() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    reminders(&api).await;
    set(&api, "a", Some("pending")).await;
    let refusal = grow(&api).await.expect(400).field("detail");
    assert!(refusal.contains("while queue t"), "{refusal}");
    assert_eq!(drain(&api).await, ["pending"]);
    grow(&api).await.success();

    let refusal = reset(&api).await.expect(409).field("detail");
    assert!(
        refusal.contains("before it got more partitions"),
        "{refusal}"
    );
    let other = |start| json!({"topics": ["t"], "latest_per_key": true, "start": start});
    api.put("/v1/queues/u", other("earliest")).await.expect(409);
    api.put("/v1/queues/u", other("latest")).await.expect(201);
    let mut hook = other("earliest");
    hook["url"] = format!("{}/healthz", node.url()).into();
    api.put("/v1/subscriptions/s", hook).await.expect(409);
}

#[tokio::test]
async fn a_reminder_in_the_partition_that_its_key_has_just_left_is_still_cancelled() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    reminders(&api).await;
    grow(&api).await.success();
    // These are written as by a producer that has not noticed the new partitions.
    let records = (0..40).map(|n| json!({"key": format!("k{n}"), "value": format!("v{n}")}));
    api.post("/v1/topics/t/records?partition=0", records.collect())
        .await
        .success();
    let tombstones = (0..40).filter(|n| n % 4 != 0);
    let tombstones = tombstones.map(|n| json!({"key": format!("k{n}"), "value": null}));
    api.post(RECORDS, tombstones.collect()).await.success();
    let kept = Vec::from_iter((0..40).step_by(4).map(|n| format!("v{n}")));
    assert_eq!(drain(&api).await, kept);
    assert_eq!(drain(&api).await, [""; 0]);
}

#[tokio::test]
async fn a_tombstone_meets_its_key_in_another_encoding() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.put("/v1/topics/t", json!({"partitions": 4}))
        .await
        .success();
    reminders(&api).await;
    let schema = json!({"schemaType": "JSON", "schema": r#"{"type":"object"}"#});
    api.post("/subjects/t-key/versions", schema).await.success();
    let binding = json!({"key": {"subject": "t-key"}});
    api.put("/v1/topics/t/schema", binding).await.success();
    let records = json!([
        {"key": r#"{"a":1,"b":2}"#, "value": "cancelled"},
        {"key": r#"{"a":2}"#, "value": "kept"},
    ]);
    api.post("/v1/topics/t/records?encode=true", records)
        .await
        .success();
    set(&api, r#"{ "b": 2, "a": 1 }"#, None).await;
    assert_eq!(drain(&api).await, ["kept"]);
}

#[tokio::test]
async fn without_a_consumer_the_list_drops_cancelled_reminders_and_health_names_misplaced_keys() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.put("/v1/topics/t", json!({"partitions": 2}))
        .await
        .success();
    reminders(&api).await;
    for partition in 0..2 {
        let records = json!([{"key": "a", "value": "pay"}, {"key": "a", "value": null}]);
        let path = format!("{RECORDS}?partition={partition}");
        api.post(&path, records).await.success();
    }
    wait_until("the counts and the finding", || async {
        let listed: Value = api.get("/v1/queues").await.json();
        let status = api.get("/v1/cluster").await;
        listed["queues"][0]["ready"] == 0 && status.body.contains("partitioner=murmur2_random")
    })
    .await;
}

#[tokio::test]
async fn a_queue_that_a_worker_created_gets_its_key_settings_later() {
    for setting in ["latest_per_key", "key_ordered"] {
        let dir = tempfile::tempdir().unwrap();
        let mut node = Node::start_in(&dir.path().join("data"), &[]).await;
        let api = Caller::anonymous(&node);
        set(&api, "a", Some("first")).await;
        let taken = api
            .post("/v1/queues/t/acquire", json!({"lock": "1h"}))
            .await;
        api.put(QUEUE, json!({setting: true})).await.expect(409);
        let accept = json!({"accept": taken.each("messages", "token")});
        api.post("/v1/queues/t/acknowledge", accept).await.success();
        api.put(QUEUE, json!({setting: true})).await.expect(200);
        api.put(QUEUE, json!({setting: false})).await.expect(409);

        node.kill();
        let node = Node::start_in(&dir.path().join("data"), &[]).await;
        let api = api.at(&node);
        set(&api, "a", Some("older")).await;
        set(&api, "a", Some("newer")).await;
        let expected = if setting == "key_ordered" {
            "older"
        } else {
            "newer"
        };
        assert_eq!(drain(&api).await, [expected]);
    }
}
