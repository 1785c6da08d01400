//! What an endpoint can rely on, whatever becomes of its subscription's settings and of the other records.

use std::collections::BTreeSet;

use axum::Router;
use axum::http::StatusCode;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::{bodies, numbered, path};
use crate::support::caller::Caller;
use crate::support::receiver::{Receiver, Request, status, status_with};
use crate::support::{Node, wait_for, wait_until};

/// An endpoint that responds only once it is given a status.
struct Stalling {
    url: String,
    status: watch::Sender<Option<StatusCode>>,
}

impl Stalling {
    async fn start() -> Self {
        let status = watch::Sender::new(None);
        let given = status.clone();
        let respond = move || {
            let mut given = given.subscribe();
            async move { given.wait_for(Option::is_some).await.unwrap().unwrap() }
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(axum::serve(listener, Router::new().fallback(respond)).into_future());
        Self { url, status }
    }

    async fn has_in_flight(&self, count: usize) {
        wait_until("requests", || async {
            self.status.receiver_count() == count
        })
        .await;
    }
}

fn values(batch: &Request) -> Vec<u64> {
    let body = batch.json();
    let records = body["records"].as_array().unwrap().iter();
    Vec::from_iter(records.map(|it| it["value"].as_u64().unwrap()))
}

#[tokio::test]
async fn requests_outlast_changes_and_a_former_endpoint_cannot_pause_the_subscription() {
    let (node, receiver) = (Node::start().await, Receiver::start(|_| status(204)));
    let caller = Caller::anonymous(&node);
    for (name, code) in [("ok", StatusCode::OK), ("gone", StatusCode::GONE)] {
        let slow = Stalling::start().await;
        let settings = json!({"url": slow.url, "timeout": "10m", "max_deliveries": 1});
        caller
            .subscribe(name, &receiver, settings.clone())
            .await
            .success();
        caller.append(name, numbered(0..3)).await;
        slow.has_in_flight(3).await;
        caller.subscribe(name, &receiver, settings).await.success();
        caller.act_on(name, "rotate-secret").await.success();
        caller
            .subscribe(name, &receiver, json!({"concurrency": 4}))
            .await
            .success();
        caller.append(name, numbered(3..4)).await;
        // Only the changed subscription sends there.
        receiver.wait(&format!("/{name}"), 1).await;
        slow.has_in_flight(3).await;
        slow.status.send_replace(Some(code));

        let described = caller.drained(name).await;
        assert_eq!(
            json!([described["state"], described["delivered"]]),
            json!(["active", 4])
        );
        let requests = receiver.at(&format!("/{name}"));
        let attempts = Vec::from_iter(requests.iter().map(Request::attempt));
        assert_eq!(attempts, vec![1; if code.is_success() { 1 } else { 4 }]);
    }
}

#[tokio::test]
async fn neither_a_replay_nor_a_pause_overtakes_the_unanswered_request_of_a_key() {
    let (node, receiver) = (Node::start().await, Receiver::start(|_| status(204)));
    let (caller, slow) = (Caller::anonymous(&node), Stalling::start().await);
    let record = |key: &str, value: &str| json!({"key": key, "value": value});
    caller.topic("t", &[]).await;
    let settings = json!({"url": slow.url, "timeout": "10m", "key_ordered": true});
    caller.subscribe("t", &receiver, settings).await.success();
    caller
        .append("t", [record("a", "created"), record("a", "paid")])
        .await;
    slow.has_in_flight(1).await;

    caller.act_on("t", "pause").await.success();
    caller.subscribe("t", &receiver, json!({})).await.success();
    caller.append("t", [record("b", "other")]).await;
    caller.act_on("t", "resume").await.success();
    receiver.wait("/t", 1).await;
    let replay = format!("{}/replay", path("t"));
    caller
        .post(&replay, json!({"since": "earliest"}))
        .await
        .success();
    receiver.wait("/t", 2).await;
    caller.subscription_with("t", "/backlog", json!(2)).await;

    slow.status.send_replace(Some(StatusCode::OK));
    caller.drained("t").await;
    assert_eq!(
        bodies(&receiver.at("/t")),
        ["other", "other", "created", "paid"]
    );
}

#[tokio::test]
async fn records_that_wait_for_an_endpoint_take_the_new_batch_size_and_leave_with_their_topic() {
    let (down, up) = (
        Receiver::start(|_| status(503)),
        Receiver::start(|_| status(204)),
    );
    let node = Node::start().await;
    let caller = Caller::anonymous(&node);
    caller.append("t", numbered(0..30)).await;
    caller.append("removed", numbered(100..130)).await;
    let settings = json!({"topics": ["t", "removed"], "batch": 5, "max_deliveries": 1});
    caller.subscribe("t", &down, settings).await.success();
    caller
        .subscription_with("t", "/state", json!("probing"))
        .await;
    let moved = json!({"topics": ["t"], "url": format!("{}/t", up.url), "batch": 1});
    caller.put(&super::forced("t"), moved).await.success();
    caller.drained("t").await;
    let requests = up.wait("/t", 30).await;
    let mut sent = Vec::from_iter(requests.iter().map(|it| (it.json().as_u64(), it.attempt())));
    sent.sort();
    assert_eq!(sent, Vec::from_iter((0..30).map(|it| (Some(it), 1))));
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_after_outlasts_a_change_a_pause_and_a_restart() {
    let receiver = Receiver::start(|request| match request.uri.path() {
        "/t" => status_with(429, "retry-after", "600"),
        _ => status(204),
    });
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::start_in(&dir.path().join("data"), &[]).await;
    let caller = Caller::anonymous(&node);
    let settings = json!({"concurrency": 1});
    caller.subscribe("t", &receiver, settings).await.success();
    let settings = json!({"topics": ["t"]});
    caller
        .subscribe("witness", &receiver, settings)
        .await
        .success();
    caller.append("t", numbered(0..2)).await;
    caller.subscription_with("t", "/failed", json!(1)).await;
    for action in ["rotate-secret", "pause", "resume"] {
        caller.act_on("t", action).await.success();
    }
    caller.drained("witness").await;
    node.kill();

    let node = Node::start_in(&dir.path().join("data"), &[]).await;
    let caller = caller.at(&node);
    caller.append("t", numbered(2..3)).await;
    receiver.wait("/witness", 3).await;
    let warning = wait_for("a warning", || async {
        let described = caller.get(&path("t")).await.json();
        described["warning"].as_str().map(str::to_owned)
    });
    assert!(warning.await.contains("Retry-After"));
    assert_eq!(receiver.at("/t").len(), 1);
}

#[tokio::test]
async fn a_refused_batch_is_split_until_its_bad_records_are_alone() {
    let is_bad = |value: &u64| [17, 18, 80].contains(value);
    let receiver = Receiver::start(move |batch| match values(batch).iter().any(is_bad) {
        true => status(batch.uri.path()[1..].parse().unwrap()),
        false => status(204),
    });
    let node = Node::start().await;
    let caller = Caller::anonymous(&node);
    caller.topic("t", &[]).await;
    caller.append("t", numbered(0..100)).await;
    for (name, max_deliveries) in [("400", 2), ("413", 1), ("500", 3), ("501", 1)] {
        let settings = json!({"topics": ["t"], "batch": 100, "backoff": "1ms", "max_deliveries": max_deliveries});
        caller.subscribe(name, &receiver, settings).await.success();
        let described = caller.drained(name).await;
        assert_eq!(described["delivered"], 97, "{name}");
        caller
            .subscription_with(name, "/counts/dead", json!(3))
            .await;
        let batches = Vec::from_iter(receiver.at(&format!("/{name}")).iter().map(values));
        let alone = batches.iter().filter(|it| it.len() == 1 && is_bad(&it[0]));
        assert_eq!(BTreeSet::from_iter(alone).len(), 3, "{name}");
    }
    // Each record of a batch finds its attempts.
    let newest = caller.attempts("400", "message=t/0:60&limit=1", 1).await;
    assert_eq!(
        json!([newest[0]["offset"], newest[0]["status"]]),
        json!([60, 204])
    );
}

#[tokio::test]
async fn the_only_batch_is_split_if_one_of_its_records_crashes_the_backend() {
    let receiver = Receiver::start(|batch| match values(batch).contains(&1) {
        true => status(502),
        false => status(204),
    });
    let node = Node::start().await;
    let caller = Caller::anonymous(&node);
    caller.topic("t", &[]).await;
    caller.append("t", numbered(0..8)).await;
    let settings =
        json!({"batch": 8, "backoff": "1ms", "max_backoff": "250ms", "max_deliveries": 2});
    caller.subscribe("t", &receiver, settings).await.success();
    assert_eq!(caller.drained("t").await["delivered"], 7);
    caller
        .subscription_with("t", "/counts/dead", json!(1))
        .await;
}

#[tokio::test]
async fn pause_after_pauses_a_subscription_whose_endpoint_is_down() {
    let (node, mut receiver) = (Node::start().await, Receiver::down());
    let caller = Caller::anonymous(&node);
    let settings = json!({"retention_ms": 1});
    caller.put("/v1/topics/old", settings).await.success();
    let settings = json!({"max_backoff": "250ms"});
    caller.subscribe("old", &receiver, settings).await.success();
    caller.append("old", [json!({"value": "x"})]).await;
    wait_until("health", || async {
        let health = caller.get("/v1/consumer-health").await.json();
        health["consumers"][0]["problems"][0]["state"] == "failing"
    })
    .await;

    caller
        .put(&path("old"), json!({"pause_after": "1ms"}))
        .await
        .success();
    let paused = caller
        .subscription_with("old", "/state", json!("paused"))
        .await;
    assert_eq!(
        paused["paused_reason"],
        "the endpoint was down for longer than pause_after"
    );
    receiver.listen(|_| status(204));
    caller.act_on("old", "resume").await.success();
    receiver.wait("/old", 1).await;
}
