//! A release's source, paused fair queue, rotated API key, event types and key index continue where they were.

use std::path::Path;

use reqwest::Method;
use serde_json::{Value, json};

use crate::support::api::Api;
use crate::support::caller::{Caller, Reply};
use crate::support::receiver::{Receiver, status};
use crate::support::released::{
    assert_fields, assert_logs_valid, assert_partitions, assert_topics, extract, list, sorted, text,
};
use crate::support::{Node, wait_until};

const QUEUE: &str = "/v1/queues/jobs";
const SUBSCRIPTION: &str = "/v1/subscriptions/billing";
const EVENT: &str = r#"{"customer": "eve", "number": 11}"#;
/// Of `EVENT`, with the source's stored secret.
const SIGNATURE: &str = "sha256=1667abe8ce2a98eaa594e53d30e5d8e3f2a6149ff920339e8f9aefe5db8c49a8";

#[tokio::test(flavor = "multi_thread")]
async fn the_sources_fair_queues_and_key_index_of_173f570_continue() {
    continues("customers-173f570").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn the_sources_fair_queues_and_key_index_of_05eac2e_continue() {
    continues("customers-05eac2e").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn the_sources_fair_queues_and_key_index_of_738ea33_continue() {
    continues("customers-738ea33").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sources_fair_queues_and_key_index_of_79beef0_continue() {
    continues("customers-79beef0").await;
}

async fn continues(archive: &str) {
    let (dir, expected) = extract(archive, "customers");
    let dir = &dir.path().join("customers");

    // Without `--push-allow` the node cannot reach the subscription's stored URL, even if it has lost the pause.
    let (mut node, api) = start(dir, &[], &expected).await;
    assert_partitions(&api, &expected).await;
    send_event(&node).await;
    assert!(node.terminate().success());

    let (mut node, api) = start(dir, &["--push-allow", "127.0.0.1/32"], &expected).await;
    send_event(&node).await;
    assert_eq!(api.records("events", 0).await.len(), 12);
    resume_queue(&api).await;
    resume_subscription(&api, &expected).await;
    assert!(node.terminate().success());
    assert_logs_valid(dir, "data");
}

/// Starts the node, and compares its settings, both secrets of the rotated key, and one key's records.
async fn start(dir: &Path, arguments: &[&str], expected: &Value) -> (Node, Api) {
    let key = dir.join("master.key");
    let key = key.to_str().unwrap();
    let secured = ["--id", "secured", "--auth", "--master-key-file", key];
    let node = Node::start_in(&dir.join("data"), &[&secured, arguments].concat()).await;
    let [replaced, caller] = ["replaced", "current"]
        .map(|secret| Caller::anonymous(&node).bearer(text(&expected["api_key"][secret])));
    let api = Api { caller };
    api.wait_in_sync(1).await;
    replaced.get(QUEUE).await.unauthorized();
    assert_topics(&api, expected).await;
    for (path, stored) in expected["responses"].as_object().unwrap() {
        assert_fields(&api.get(path).await, stored);
    }

    let (mut offsets, mut from) = (Vec::new(), "0".to_owned());
    while offsets.len() < 10 {
        let path = format!("/v1/topics/pages/partitions/0/records?key=7&from={from}");
        let page = api.get(&path).await;
        offsets.extend(list(&page["records"]).iter().map(|it| it["offset"].clone()));
        assert_ne!(page["next"], from, "only {offsets:?} were found");
        from = text(&page["next"]).to_owned();
    }
    assert_eq!(offsets, Vec::from_iter((7..40_000_u64).step_by(4_000)));
    (node, api)
}

async fn send_event(node: &Node) {
    let request = Caller::anonymous(node)
        .request(Method::POST, "/v1/hooks/provider")
        .header("content-type", "application/json")
        .header("x-github-delivery", "event-11")
        .header("x-github-event", "paid")
        .header("x-hub-signature-256", SIGNATURE);
    Reply::to(request.body(EVENT)).await.expect(200);
}

/// The queue delivers nothing while it is paused, and then at most two messages of each key.
async fn resume_queue(api: &Api) {
    assert_eq!(acquire(api, "1s").await, [""; 0]);
    // No lock may expire on a slow machine.
    api.put(QUEUE, json!({"lock": "1h"})).await;
    api.post(&format!("{QUEUE}/resume"), json!({})).await;
    let mut offsets = Vec::new();
    while offsets.len() < 4 {
        let more = acquire(api, "30s").await;
        assert!(!more.is_empty(), "only {offsets:?} were delivered");
        offsets.extend(more);
    }
    offsets.extend(acquire(api, "1s").await);
    assert_eq!(sorted(offsets), sorted([1, 2, 10, 11]));
}

/// Returns the offsets of the messages.
async fn acquire(api: &Api, wait: &str) -> Vec<String> {
    let request = json!({"max": 20, "wait": wait});
    let acquired = api.post(&format!("{QUEUE}/acquire"), request).await;
    sorted(list(&acquired["messages"]).iter().map(|it| &it["offset"]))
}

/// The subscription sends the waiting events of its type, and a replay repeats the id that the release sent.
async fn resume_subscription(api: &Api, expected: &Value) {
    let receiver = Receiver::start(|_| status(204));
    let url = json!({"url": format!("{}/hook", receiver.url)});
    api.put(SUBSCRIPTION, url).await;
    api.post(&format!("{SUBSCRIPTION}/resume"), json!({})).await;
    receiver.wait("/hook", 6).await;
    api.shows(SUBSCRIPTION, "/backlog", json!(0)).await;
    let requests = receiver.at("/hook");
    let numbers = requests.iter().map(|it| it.json()["number"].clone());
    assert_eq!(sorted(numbers), sorted([2, 4, 6, 8, 10, 11]));

    let since = json!({"since": "2020-01-01T00:00:00Z"});
    api.post(&format!("{SUBSCRIPTION}/replay"), since).await;
    let first = || {
        let mut requests = receiver.at("/hook").into_iter();
        requests.find(|it| it.json()["number"] == 0)
    };
    wait_until("the replay", || async { first().is_some() }).await;
    let id = text(&expected["webhook_id"]);
    assert_eq!(first().unwrap().header("webhook-id"), id);
}
