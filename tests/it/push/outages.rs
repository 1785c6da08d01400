//! Outages that outlast a runner, and records that become outdated during one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use serde_json::json;

use super::cluster::runner_of;
use super::{bodies, numbered, path};
use crate::queues::timers::fully_replicated;
use crate::support::caller::Caller;
use crate::support::cluster::{Cluster, replicated};
use crate::support::receiver::{Receiver, status, status_with};
use crate::support::{Node, wait_until};

/// Subscribes to 40 records, each with one attempt, and waits until the endpoint is probed. It responds with the
/// returned status. With 500, every request but a probe would make a dead letter.
async fn outage(caller: &Caller) -> (Receiver, Arc<AtomicU16>) {
    let code = Arc::new(AtomicU16::new(503));
    let shared = code.clone();
    let receiver = Receiver::start(move |_| status(shared.load(Ordering::Relaxed)));
    caller.append("t", numbered(0..40)).await;
    caller
        .subscribe(
            "t",
            &receiver,
            json!({"max_deliveries": 1, "backoff": "1m"}),
        )
        .await
        .expect(201);
    caller
        .subscription_with("t", "/state", json!("probing"))
        .await;
    (receiver, code)
}

async fn assert_probes(caller: &Caller, receiver: &Receiver) {
    receiver.wait("/t", receiver.at("/t").len() + 3).await;
    assert_eq!(
        caller.subscription_with("t", "/backlog", json!(40)).await["state"],
        "probing"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_are_trimmed_during_an_outage_are_not_sent_after_it() {
    let node = Node::start().await;
    let caller = Caller::anonymous(&node);
    let (_receiver, code) = outage(&caller).await;
    let trim = "/v1/topics/t/partitions/0/records?before=40";
    caller.delete(trim).await.success();
    caller.drained("t").await;
    code.store(200, Ordering::Relaxed);
    caller.append("t", numbered(40..41)).await;
    caller.subscription_with("t", "/delivered", json!(1)).await;
    assert_eq!(caller.drained("t").await["delivered"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_outlasts_a_pause_and_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::start_in(&dir.path().join("data"), &[]).await;
    let caller = Caller::anonymous(&node);
    let (receiver, code) = outage(&caller).await;
    caller.act_on("t", "pause").await.success();
    caller
        .subscription_with("t", "/counts/in_flight", json!(0))
        .await;
    code.store(500, Ordering::Relaxed);
    caller.act_on("t", "resume").await.success();
    assert_probes(&caller, &receiver).await;

    node.kill();
    let node = Node::start_in(&dir.path().join("data"), &[]).await;
    let caller = caller.at(&node);
    assert_probes(&caller, &receiver).await;
    code.store(200, Ordering::Relaxed);
    caller.act_on("t", "resume").await.success();
    let described = caller.drained("t").await;
    assert_eq!(described["counts"]["dead"], 0);
    caller
        .subscription_with("t", "/state", json!("active"))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_outlasts_a_failover() {
    let mut cluster = Cluster::start().await;
    let caller = Caller::anonymous(&cluster.nodes[0]);
    caller
        .put("/v1/topics/t", json!(replicated()))
        .await
        .success();
    let (receiver, code) = outage(&caller).await;
    fully_replicated(&cluster.nodes[0]).await;
    let runner = runner_of(&caller, "t").await;
    // A node stores its changes in order, so the outage is stored once this returns.
    caller
        .at(&cluster.nodes[runner])
        .act_on("t", "resume")
        .await
        .success();
    cluster.nodes[runner].kill();
    code.store(500, Ordering::Relaxed);
    assert_probes(&caller.at(&cluster.nodes[(runner + 1) % 3]), &receiver).await;
}

#[tokio::test]
async fn overdue_records_become_dead_letters_whatever_holds_them_up() {
    let receiver = Receiver::start(|request| match request.uri.path() {
        "/busy" => status_with(429, "retry-after", "3600"),
        path => status(path[1..].parse().unwrap()),
    });
    let (node, closed) = (Node::start().await, Receiver::down());
    let caller = Caller::anonymous(&node);
    let all = [
        ("closed", &closed),
        ("busy", &receiver),
        ("503", &receiver),
        ("422", &receiver),
    ];
    for (name, receiver) in all {
        caller
            .subscribe(
                name,
                receiver,
                json!({"topics": ["t"], "give_up_after": "2s", "backoff": "1h"}),
            )
            .await
            .expect(201);
    }
    let later = json!({"value": "not due", "headers": {"deliver-after": "1h"}});
    caller
        .append("t", std::iter::once(later).chain(numbered(0..25)))
        .await;
    for (name, _) in all {
        caller
            .subscription_with(name, "/counts/dead", json!(25))
            .await;
        caller.subscription_with(name, "/backlog", json!(1)).await;
        let letters = caller.get(&format!("{}/dead-letters", path(name))).await;
        assert_eq!(
            letters
                .body
                .matches("not delivered within give_up_after")
                .count(),
            25
        );
    }
}

#[tokio::test]
async fn records_that_wait_for_an_endpoint_are_replaced_and_cancelled() {
    let (node, mut receiver) = (Node::start().await, Receiver::down());
    let caller = Caller::anonymous(&node);
    caller.topic("t", &[]).await;
    caller
        .append(
            "t",
            ["a", "b"].map(|key| json!({"key": key, "value": "old"})),
        )
        .await;
    caller
        .subscribe(
            "t",
            &receiver,
            json!({"latest_per_key": true, "max_backoff": "250ms"}),
        )
        .await
        .expect(201);
    caller
        .put(&path("t"), json!({"latest_per_key": false}))
        .await
        .expect(409);
    caller
        .subscription_with("t", "/state", json!("probing"))
        .await;
    caller
        .append(
            "t",
            [
                json!({"key": "a", "value": null}),
                json!({"key": "b", "value": "new"}),
            ],
        )
        .await;
    wait_until("a probe with the new record", || async {
        caller.get(&path("t")).await.json()["last_error"]["offset"] == 3
    })
    .await;
    receiver.listen(|_| status(200));
    caller.drained("t").await;
    assert_eq!(bodies(&receiver.at("/t")), ["new"]);
}
