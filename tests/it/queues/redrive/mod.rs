//! Dead letters are listed at once, and a redrive reaches only their own queue or subscription.

mod bulk;
mod compaction;
mod keys;
mod old_jobs;
mod order;
mod readers;

use std::sync::atomic::{AtomicBool, Ordering};

use pilgrimage::broker::MasterKeys;
use serde_json::{Value, json};

use crate::support::caller::Caller;
use crate::support::receiver::{Receiver, status};
use crate::support::{Node, wait_until};

const TOPIC: &str = "orders";

async fn write(api: &Caller, key: &str) {
    let records = json!([{"key": key, "value": key}]);
    let path = format!("/v1/topics/{TOPIC}/records");
    api.post(&path, records).await.success();
}

/// Acquires all that is ready, and accepts or rejects it. Returns the values.
async fn drain(api: &Caller, queue: &str, action: &str) -> Vec<String> {
    let (acquire, acknowledge) = (
        format!("/v1/queues/{queue}/acquire"),
        format!("/v1/queues/{queue}/acknowledge"),
    );
    let mut values = Vec::new();
    loop {
        let request = json!({"topics": [TOPIC], "max": 100});
        let acquired = api.post(&acquire, request).await.success();
        assert!(!acquired.body.contains("redriven"), "{acquired:?}");
        let tokens = acquired.each("messages", "token");
        if tokens.is_empty() {
            return values;
        }
        values.extend(acquired.each("messages", "value"));
        let item = |token: &String| match action {
            "reject" => json!({"token": token, "reason": "no"}),
            _ => json!(token),
        };
        let items: Vec<Value> = tokens.iter().map(item).collect();
        let request = json!({action: items});
        api.post(&acknowledge, request).await.success();
    }
}

async fn redrive(api: &Caller, owner: &str) -> Value {
    let path = format!("/v1/{owner}/redrive");
    api.post(&path, json!({})).await.success().json()["redriven"].take()
}

/// The first page of a new group.
async fn poll(api: &Caller, group: &str, limit: usize) -> Vec<String> {
    let request = json!({"topics": [TOPIC], "limit": limit});
    let path = format!("/v1/groups/{group}/poll");
    api.post(&path, request).await.success().values()
}

#[tokio::test]
async fn dead_letters_are_listed_as_soon_as_their_reject_returns() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    for key in ["a", "b", "c"] {
        write(&api, key).await;
    }
    for queue in ["one", "two", "three"] {
        drain(&api, queue, "reject").await;
        let letters = api.get(&format!("/v1/queues/{queue}/dead-letters")).await;
        assert_eq!(letters.values(), ["a", "b", "c"]);
    }
}

#[tokio::test]
async fn a_chosen_letter_can_be_redriven_as_soon_as_its_reject_returns() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    write(&api, "a").await;
    for queue in ["one", "two", "three"] {
        let path = format!("/v1/queues/{queue}");
        let post = async |action: &str, body| api.post(&format!("{path}/{action}"), body).await;
        let acquired = post("acquire", json!({"topics": [TOPIC]})).await;
        let reject = json!({"reject": acquired.each("messages", "token")});
        post("acknowledge", reject).await.success();
        let chosen = json!({"letters": [{"partition": 0, "offset": 0}]});
        let sent = post("dead-letters/redrive", chosen).await.success();
        assert_eq!(sent.json()["redriven"], 1);
    }
}

#[tokio::test]
async fn a_reminder_of_a_deleted_topic_stays_pending() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    let settings = json!({"topics": [TOPIC], "latest_per_key": true});
    api.put("/v1/queues/mails", settings).await.success();
    write(&api, "a").await;
    drain(&api, "mails", "reject").await;
    let tombstone = json!([{"key": "a", "value": null}]);
    let written = api.post("/v1/topics/orders/records", tombstone);
    written.await.success();
    api.delete("/v1/topics/orders").await.success();
    api.put("/v1/topics/orders", json!({})).await.success();
    // The original's offset is beyond the end at first, and then has another record.
    for key in ["b", "c"] {
        let refused = api.post("/v1/queues/mails/redrive", json!({})).await;
        let detail = refused.field("detail");
        assert!(detail.contains("0:0 stays pending"), "{refused:?}");
        write(&api, key).await;
    }
}

#[tokio::test]
async fn other_queues_and_groups_skip_a_redriven_message() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    write(&api, "a").await;
    assert_eq!(drain(&api, "billing", "accept").await, ["a"]);
    for _ in 0..2 {
        assert_eq!(drain(&api, "mails", "reject").await, ["a"]);
        assert_eq!(redrive(&api, "queues/mails").await, 1);
    }
    let counts = async || api.get("/v1/queues/billing").await.json()["counts"].take();
    let nothing = json!({"ready": 0, "in_flight": 0, "delayed": 0, "dead": 0, "expired": 0});
    wait_until("billing has no backlog", || async {
        counts().await == nothing
    })
    .await;

    write(&api, "b").await;
    assert_eq!(drain(&api, "mails", "accept").await, ["a", "b"]);
    assert_eq!(drain(&api, "billing", "accept").await, ["b"]);
    assert_eq!(counts().await, nothing);
    assert_eq!(drain(&api, "late", "accept").await, ["a", "b"]);
    assert_eq!(poll(&api, "group", 2).await, ["a", "b"]);
}

#[tokio::test]
async fn others_skip_a_redriven_message_in_an_encrypted_topic() {
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("master.key");
    std::fs::write(&key, MasterKeys::generate().to_text().expose()).unwrap();
    let arguments = ["--master-key-file", key.to_str().unwrap()];
    let node = Node::start_in(&dir.path().join("data"), &arguments).await;
    let api = Caller::anonymous(&node);
    write(&api, "a").await;
    assert_eq!(drain(&api, "billing", "accept").await, ["a"]);
    assert_eq!(drain(&api, "mails", "reject").await, ["a"]);
    assert_eq!(redrive(&api, "queues/mails").await, 1);
    write(&api, "b").await;
    assert_eq!(drain(&api, "mails", "accept").await, ["a", "b"]);
    assert_eq!(drain(&api, "billing", "accept").await, ["b"]);
    assert_eq!(poll(&api, "group", 2).await, ["a", "b"]);
}

#[tokio::test]
async fn a_clients_record_with_the_header_of_a_redrive_is_delivered() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    write(&api, "a").await;
    assert_eq!(drain(&api, "mails", "reject").await, ["a"]);
    assert_eq!(redrive(&api, "queues/mails").await, 1);
    let page = api
        .get(&format!("/v1/topics/{TOPIC}/records?redriven=true"))
        .await
        .json();
    let headers = &page["records"][1]["headers"];
    assert_eq!(headers[0][0], "redriven-for");

    // In its own topic, the record would be taken for the copy.
    let copy = &page["records"][1];
    let again = json!([{"key": copy["key"], "value": "a", "headers": headers}]);
    let refused = api
        .post(&format!("/v1/topics/{TOPIC}/records"), again)
        .await;
    assert!(!refused.is_success() && refused.body.contains("without that header"));

    for (key, headers) in [("1", headers), ("2", &json!({"redriven-for": "bob"}))] {
        let records = json!([{"key": "a", "value": "a", "headers": headers}]);
        let once = api.with_header("idempotency-key", key);
        once.post("/v1/topics/copy/records", records)
            .await
            .success();
    }
    let request = json!({"topics": ["copy"], "max": 10});
    let acquired = api.post("/v1/queues/other/acquire", request).await;
    assert_eq!(acquired.success().each("messages", "value"), ["a", "a"]);
    let request = json!({"topics": ["copy"]});
    let polled = api.post("/v1/groups/group/poll", request).await;
    assert_eq!(polled.success().values(), ["a", "a"]);
}

#[tokio::test]
async fn a_queue_and_a_subscription_of_the_same_name_keep_their_redrives_apart() {
    let has_refused = AtomicBool::new(false);
    let receiver = Receiver::start(move |_| match has_refused.swap(true, Ordering::Relaxed) {
        true => status(200),
        false => status(422),
    });
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    write(&api, "a").await;
    let url = format!("{}/hook", receiver.url);
    let settings = json!({"topics": [TOPIC], "url": url, "max_deliveries": 1, "start": "earliest"});
    api.put("/v1/subscriptions/mails", settings).await.success();
    let is_at = async |pointer: &str, value: u64| {
        let described = api.get("/v1/subscriptions/mails").await.json();
        described.pointer(pointer) == Some(&json!(value))
    };
    wait_until("the record is dead", || is_at("/counts/dead", 1)).await;

    assert_eq!(drain(&api, "mails", "reject").await, ["a"]);
    assert_eq!(redrive(&api, "queues/mails").await, 1);
    assert_eq!(redrive(&api, "subscriptions/mails").await, 1);
    assert_eq!(drain(&api, "mails", "accept").await, ["a"]);
    receiver.wait("/hook", 2).await;
    wait_until("all is delivered", || is_at("/backlog", 0)).await;
    assert_eq!(receiver.at("/hook").len(), 2);
}

#[tokio::test]
async fn on_a_compacted_topic_every_consumer_gets_a_redriven_message_once() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    let topic = format!("/v1/topics/{TOPIC}");
    let settings = json!({"cleanup": "compact"});
    api.put(&topic, settings).await.success();
    write(&api, "a").await;
    assert_eq!(drain(&api, "billing", "accept").await, ["a"]);
    assert_eq!(drain(&api, "mails", "reject").await, ["a"]);
    assert_eq!(redrive(&api, "queues/mails").await, 1);
    assert_eq!(drain(&api, "billing", "accept").await, [""; 0]);

    let compact = format!("{topic}/compact?force=true");
    api.post(&compact, json!({})).await.success();
    assert_eq!(drain(&api, "mails", "accept").await, ["a"]);
    assert_eq!(drain(&api, "late", "accept").await, ["a"]);
    assert_eq!(poll(&api, "group", 10).await, ["a"]);
}

#[tokio::test]
async fn others_skip_the_copy_of_a_message_at_the_limit_of_headers() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    let records = json!([{"value": "a", "headers": vec![["name", "value"]; 64]}]);
    api.post("/v1/topics/orders/records", records)
        .await
        .success();
    drain(&api, "mails", "reject").await;
    assert_eq!(redrive(&api, "queues/mails").await, 1);
    for queue in ["mails", "billing"] {
        assert_eq!(drain(&api, queue, "accept").await, ["a"]);
    }
    assert_eq!(poll(&api, "group", 10).await, ["a"]);
}

#[tokio::test]
async fn letters_that_cannot_be_redriven_stay_pending() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    for (queue, value, header, why) in [
        ("cut", None, "dead-letter-cut", "has the message's value"),
        (
            "twice",
            Some("b"),
            "dead-letter-first",
            "a different record",
        ),
    ] {
        drain(&api, queue, "accept").await;
        let headers =
            json!({"dead-letter-queue": queue, "dead-letter-topic": TOPIC, header: "value"});
        let letters =
            [Some("a"), value].map(|value| json!({"key": "k", "value": value, "headers": headers}));
        api.post(
            &format!("/v1/topics/{queue}.dead-letters/records"),
            json!(letters),
        )
        .await
        .success();
        assert_eq!(redrive(&api, &format!("queues/{queue}")).await, 1);
        let refused = api
            .post(&format!("/v1/queues/{queue}/redrive"), json!({}))
            .await;
        assert!(refused.field("detail").contains(why), "{refused:?}");
    }
}
