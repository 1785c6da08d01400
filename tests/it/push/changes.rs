//! Work that is under way survives a change of a subscription's filter or topics.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};

use super::{bodies, path};
use crate::support::Node;
use crate::support::caller::{Caller, Reply};
use crate::support::receiver::{Receiver, status};

fn filter(version: u32) -> Value {
    json!({"header": format!("version:{version}")})
}

/// A record whose key is its value.
fn record(value: &str, version: u32, delay: &str) -> Value {
    let headers = json!({"version": version.to_string(), "deliver-after": delay});
    json!({"key": value, "value": value, "headers": headers})
}

async fn change(caller: &Caller, name: &str, settings: Value) -> Reply {
    caller.put(&super::forced(name), settings).await
}

async fn one_partition(caller: &Caller, topic: &str) {
    let (path, settings) = (format!("/v1/topics/{topic}"), json!({"partitions": 1}));
    caller.put(&path, settings).await.success();
}

/// Everything that the subscription has sent, once it has sent `count` records and has no backlog.
async fn sent(caller: &Caller, receiver: &Receiver, name: &str, count: usize) -> Vec<String> {
    receiver.wait(&format!("/{name}"), count).await;
    caller.drained(name).await;
    let requests = receiver.at(&format!("/{name}"));
    let mut sent = Vec::from_iter(bodies(&requests).into_iter().map(str::to_owned));
    sent.sort();
    sent.dedup();
    sent
}

#[tokio::test]
async fn each_record_keeps_the_filter_under_which_it_was_written() {
    let dir = tempfile::tempdir().unwrap();
    let (storage, receiver) = (dir.path().join("data"), Receiver::start(|_| status(200)));
    let mut node = Node::start_in(&storage, &[]).await;
    let caller = Caller::anonymous(&node);
    one_partition(&caller, "t").await;
    let names = ["plain", "latest"];
    for name in names {
        let settings =
            json!({"topics": ["t"], "filter": filter(1), "latest_per_key": name == "latest"});
        caller.subscribe(name, &receiver, settings).await.success();
    }
    caller.append("t", [record("reminder", 1, "3s")]).await;
    for name in names {
        caller.act_on(name, "pause").await.success();
    }
    for (round, next) in [("a", filter(2)), ("b", json!({})), ("c", filter(1))] {
        let records = [1, 2].map(|it| record(&format!("{round}{it}"), it, "0s"));
        caller.append("t", records).await;
        for name in names {
            change(&caller, name, json!({"filter": next}))
                .await
                .success();
        }
    }
    for name in names {
        change(&caller, name, json!({"filter": filter(3)}))
            .await
            .success();
    }
    node.kill();

    let node = Node::start_in(&storage, &[]).await;
    let caller = Caller::anonymous(&node);
    let records = [record("d1", 1, "0s"), record("d3", 3, "0s")];
    caller.append("t", records).await;
    for name in names {
        caller.act_on(name, "resume").await.success();
    }
    for name in names {
        let expected = ["a1", "b2", "c1", "c2", "d3", "reminder"];
        assert_eq!(sent(&caller, &receiver, name, 6).await, expected, "{name}");
    }
}

#[tokio::test]
async fn a_redriven_letter_is_sent_under_a_new_filter_but_not_to_a_new_subscription() {
    let is_fixed = Arc::new(AtomicBool::new(false));
    let accepts = is_fixed.clone();
    let receiver = Receiver::start(move |_| match accepts.load(Ordering::SeqCst) {
        true => status(200),
        false => status(400),
    });
    let node = Node::start().await;
    let caller = Caller::anonymous(&node);
    one_partition(&caller, "s").await;
    let settings = json!({"filter": filter(1), "max_deliveries": 1});
    caller.subscribe("s", &receiver, settings).await.success();
    caller.append("s", [record("letter", 1, "0s")]).await;
    caller
        .subscription_with("s", "/counts/dead", json!(1))
        .await;
    change(&caller, "s", json!({"filter": filter(2)}))
        .await
        .success();
    is_fixed.store(true, Ordering::SeqCst);
    caller.act_on("s", "redrive").await.success();
    let requests = receiver.wait("/s", 2).await;
    assert_eq!(bodies(&requests), ["letter", "letter"]);
    assert_eq!(requests[1].header("pilgrimage-header-redriven-for"), "");

    caller.delete(&path("s")).await.success();
    let settings = json!({"filter": filter(2), "url": format!("{}/new", receiver.url)});
    caller.subscribe("s", &receiver, settings).await.success();
    caller.append("s", [record("new", 2, "0s")]).await;
    receiver.wait("/new", 1).await;
    caller.drained("s").await;
    assert_eq!(bodies(&receiver.at("/new")), ["new"]);
}

#[tokio::test]
async fn only_earlier_filters_with_pending_records_count_towards_their_limit() {
    let (node, receiver) = (Node::start().await, Receiver::start(|_| status(200)));
    let caller = Caller::anonymous(&node);
    one_partition(&caller, "s").await;
    let settings = json!({"filter": filter(0)});
    caller.subscribe("s", &receiver, settings).await.success();
    caller.act_on("s", "pause").await.success();
    let set = |version| change(&caller, "s", json!({"filter": filter(version)}));
    for version in 0..=100 {
        set(version).await.success();
        caller.append("s", [record("x", version, "1h")]).await;
    }
    assert_eq!(set(101).await.field("code"), "limit_reached");
    let described = caller.get(&path("s")).await.json();
    assert_eq!(described["filter"]["header"][0], "version:100");
    let message = format!("{}/messages/s/0/50", path("s"));
    caller.delete(&message).await.success();
    set(101).await.success();
}

#[tokio::test]
async fn a_cancellation_outlasts_the_removal_of_its_topic_but_not_its_deletion() {
    let dir = tempfile::tempdir().unwrap();
    let (storage, receiver) = (dir.path().join("data"), Receiver::start(|_| status(200)));
    let mut node = Node::start_in(&storage, &[]).await;
    let caller = Caller::anonymous(&node);
    let (names, both) = (
        ["plain", "latest"],
        json!({"topics": ["a", "b"], "start": "earliest"}),
    );
    for topic in ["a", "b"] {
        one_partition(&caller, topic).await;
        let records = [record("cancelled", 1, "1h"), record("kept", 1, "1h")];
        caller.append(topic, records).await;
    }
    for name in names {
        let settings = json!({"topics": ["a", "b"], "latest_per_key": name == "latest"});
        caller.subscribe(name, &receiver, settings).await.success();
        for topic in ["a", "b"] {
            let message = format!("{}/messages/{topic}/0/0", path(name));
            caller.delete(&message).await.success();
        }
        change(&caller, name, json!({"topics": ["c"]}))
            .await
            .success();
    }
    caller.delete("/v1/topics/b").await.success();
    one_partition(&caller, "b").await;
    caller.append("b", [record("recreated", 1, "1h")]).await;
    node.kill();

    let node = Node::start_in(&storage, &[]).await;
    let caller = Caller::anonymous(&node);
    for name in names {
        change(&caller, name, both.clone()).await.success();
        caller
            .subscription_with(name, "/counts/delayed", json!(2))
            .await;
        let delayed = caller.get(&format!("{}/delayed", path(name))).await.json();
        let messages = delayed["messages"].as_array().unwrap().iter();
        let keys = Vec::from_iter(messages.map(|it| &it["record"]["key"]));
        assert_eq!(keys, ["kept", "recreated"], "{name}");
    }
}
