//! A release's subscription keeps its attempts and retries, and sends each record that matched its filter when it was written.

use std::path::Path;

use serde_json::{Value, json};

use crate::support::api::Api;
use crate::support::receiver::{Receiver, status};
use crate::support::released::{
    assert_fields, assert_logs_valid, assert_partitions, assert_topics, extract, is_younger, list,
    sorted,
};
use crate::support::{Node, wait_until};

const SUBSCRIPTION: &str = "/v1/subscriptions/billing";

#[tokio::test(flavor = "multi_thread")]
async fn the_attempts_retries_and_earlier_filters_of_a651178_continue() {
    continues("webhooks-a651178").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn the_attempts_retries_and_earlier_filters_of_173f570_continue() {
    continues("webhooks-173f570").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn the_attempts_retries_and_earlier_filters_of_05eac2e_continue() {
    continues("webhooks-05eac2e").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn the_attempts_retries_and_earlier_filters_of_738ea33_continue() {
    continues("webhooks-738ea33").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_attempts_retries_and_earlier_filters_of_79beef0_continue() {
    continues("webhooks-79beef0").await;
}

async fn continues(archive: &str) {
    let (dir, expected) = extract(archive, "webhooks");

    // With this flag the node cannot reach the subscription's stored URL, even if it has lost the pause.
    let (mut node, _) = start(dir.path(), &["--push=false"], &expected).await;
    assert!(node.terminate().success());

    let (mut node, api) = start(dir.path(), &[], &expected).await;
    let receiver = Receiver::start(|_| status(204));
    let url = json!({"url": format!("{}/hook", receiver.url)});
    api.put(SUBSCRIPTION, url).await;
    let records = ["paid", "lost"]
        .map(|kind| json!({"value": format!("new {kind}"), "headers": {"type": kind}}));
    let path = "/v1/topics/orders/records";
    api.post(path, json!({"records": records})).await;
    api.post(&format!("{SUBSCRIPTION}/resume"), json!({})).await;
    api.post(&format!("{SUBSCRIPTION}/retry"), json!({})).await;

    let mut admitted = sorted(["refused paid 0", "refused sent 0", "new lost"]);
    for prefix in ["before paid", "before sent", "after lost"] {
        admitted.extend((0..20).map(|number| format!("{prefix} {number}")));
    }
    receiver.wait("/hook", admitted.len()).await;
    api.shows(SUBSCRIPTION, "/backlog", json!(0)).await;
    let requests = receiver.at("/hook");
    let delivered = sorted(requests.iter().map(|it| it.text()));
    assert_eq!(delivered, sorted(admitted));
    for request in &requests {
        let is_retry = request.text().starts_with("refused");
        assert_eq!(request.attempt(), 1 + u32::from(is_retry), "{request:?}");
    }
    assert!(node.terminate().success());
    assert_logs_valid(dir.path(), "webhooks");
}

/// Starts the node, and compares its records, the subscription and the attempts.
async fn start(dir: &Path, flags: &[&str], expected: &Value) -> (Node, Api) {
    let arguments = [&["--id", "webhooks"], flags].concat();
    let node = Node::start_in(&dir.join("webhooks"), &arguments).await;
    let api = Api::of(&node);
    api.wait_in_sync(1).await;
    assert_topics(&api, expected).await;
    assert_partitions(&api, expected).await;
    wait_until("the subscription's backlog", || async {
        api.get(SUBSCRIPTION).await["backlog"].is_u64()
    })
    .await;
    assert_fields(&api.get(SUBSCRIPTION).await, &expected["subscription"]);

    // Attempts have a retention of seven days.
    if is_younger(expected, 6 * 24) {
        let path = format!("{SUBSCRIPTION}/attempts");
        wait_until("the stored attempts", || async {
            !list(&api.get(&path).await["attempts"]).is_empty()
        })
        .await;
        assert_fields(&api.get(&path).await["attempts"], &expected["attempts"]);
    }
    (node, api)
}
