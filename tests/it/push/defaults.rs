//! What a subscription does when its creator leaves a setting out, or leaves it null.

use std::collections::BTreeSet;

use serde_json::json;

use crate::support::caller::Caller;
use crate::support::receiver::{Receiver, status};
use crate::support::shell::Shell;
use crate::support::{Node, wait_until};

const HOOK: &str = "/v1/subscriptions/hook";

#[tokio::test]
async fn a_topic_with_records_is_added_only_with_a_start() {
    let (node, receiver) = (Node::start().await, Receiver::start(|_| status(204)));
    let api = Caller::anonymous(&node);
    api.topic("empty", &[]).await;
    api.topic("old", &["old"]).await;
    api.topic("older", &["older"]).await;
    let of = |topics: &[&str]| json!({"topics": topics, "url": receiver.url});
    let refusal = ["start is needed", "topic old", "latest", "earliest"];
    api.put(HOOK, of(&["missing", "old"]))
        .await
        .refused(&refusal);
    api.get("/v1/topics/missing").await.expect(404);

    api.put(HOOK, of(&["empty"])).await.expect(201);
    api.publish("empty", "first").await.success();
    receiver.wait("/", 1).await;
    api.put(HOOK, of(&["empty"])).await.expect(200);
    api.put(HOOK, of(&["empty", "old"])).await.refused(&refusal);

    let latest = json!({"topics": ["empty", "old"], "start": "latest"});
    api.put(HOOK, latest).await.expect(200);
    let all = json!({"topics": ["empty", "old", "older"]});
    api.put(HOOK, all).await.expect(200);
    api.publish("older", "second").await.success();
    let requests = receiver.wait("/", 2).await;
    let bodies = Vec::from_iter(requests.iter().map(|it| it.text()));
    assert_eq!(bodies, ["first", "second"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_needs_a_start_for_stored_records_and_keeps_the_ids_that_a_subscription_has() {
    let (shell, receiver) = (Shell::start(&[]).await, Receiver::start(|_| status(204)));
    let api = Caller::anonymous(&shell.node);
    api.topic("old", &["old"]).await;
    let apply = |settings: &str| {
        let hook = format!("{{topics: [old], url: '{}', {settings}}}", receiver.url);
        let text = format!("topics: {{first: {{}}}}\nsubscriptions: {{hook: {hook}}}");
        std::fs::write(shell.dir.path().join("hook.yaml"), text).unwrap();
        shell.line("apply -f hook.yaml --secrets-out secrets")
    };
    apply("batch: 1").failed(2, "start is needed");
    api.get("/v1/topics/first").await.expect(404);
    apply("start: latest, filter: {key: }").failed(2, "key");

    apply("start: latest, stable_ids: false").ok();
    apply("batch: 2").ok();
    let changed = api.put(HOOK, json!({"url": receiver.url})).await.ok();
    assert_eq!(changed["batch"], 2);
    assert_eq!(changed["stable_ids"], false);
}

#[tokio::test]
async fn a_redriven_record_keeps_its_id() {
    let (node, receiver) = (Node::start().await, Receiver::start(|_| status(400)));
    let api = Caller::anonymous(&node);
    let settings = json!({"topics": ["t"], "url": receiver.url, "max_deliveries": 1});
    api.put(HOOK, settings).await.expect(201);
    api.publish("t", "order").await.success();
    wait_until("a redrive", || async {
        let redrive = format!("{HOOK}/redrive");
        api.post(&redrive, json!({})).await.json()["redriven"] == 1
    })
    .await;
    let requests = receiver.wait("/", 2).await;
    let ids = BTreeSet::from_iter(requests.iter().map(|it| it.header("webhook-id")));
    assert_eq!(ids.len(), 1);
}

#[tokio::test]
async fn a_null_or_empty_condition_is_refused() {
    let (node, receiver) = (Node::start().await, Receiver::start(|_| status(204)));
    let api = Caller::anonymous(&node);
    let settings = json!({"topics": ["t"], "url": receiver.url, "filter": {"key": "ada"}});
    api.put(HOOK, settings.clone()).await.expect(201);
    let described = api.get(HOOK).await.ok();
    for field in ["key", "text", "header", "json", "any_header", "any_json"] {
        for (path, body) in [("/v1/subscriptions/new", &settings), (HOOK, &described)] {
            let mut body = body.clone();
            body["filter"][field] = json!(null);
            api.put(path, body).await.expect(400);
        }
    }
    for (field, empty) in [
        ("text", json!("")),
        ("any_header", json!([])),
        ("any_json", json!([])),
    ] {
        let mut body = settings.clone();
        body["filter"][field] = empty;
        api.put(HOOK, body).await.failed(400, "is empty");
    }
    assert_eq!(api.get(HOOK).await.ok()["filter"], settings["filter"]);
}
