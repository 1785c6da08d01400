//! Subscriptions on three nodes that are killed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use reqwest::Method;
use serde_json::json;

use super::{bodies, path};
use crate::support::caller::{Caller, Reply};
use crate::support::cluster::{Cluster, NAMES, all_in_sync, replicated, rounds};
use crate::support::receiver::{Receiver, Request, status};
use crate::support::{wait_for, wait_until};

const KEYS: u32 = 20;

/// Appends the numbers once, each with the key `number % KEYS`.
async fn produce(caller: &Caller, numbers: Range<u32>) {
    let records = numbers
        .clone()
        .map(|n| json!({"key": (n % KEYS).to_string(), "value": n}));
    let body = json!({"records": Vec::from_iter(records)});
    wait_until("an append", || async {
        let request = caller.request(Method::POST, "/v1/topics/t/records");
        let request = request.header("idempotency-key", numbers.start.to_string());
        Reply::to(request.json(&body)).await.is_success()
    })
    .await;
}

/// A cluster with the topic `t` and the subscriptions `ordered` and `unordered`.
async fn start(receiver: &Receiver) -> Cluster {
    let (cluster, topic) = (Cluster::start().await, "t".parse().unwrap());
    let caller = Caller::anonymous(&cluster.nodes[0]);
    caller
        .put("/v1/topics/t", json!(replicated()))
        .await
        .success();
    for name in ["ordered", "unordered"] {
        let settings =
            json!({"topics": ["t"], "key_ordered": name == "ordered", "backoff": "10ms"});
        caller.subscribe(name, receiver, settings).await.expect(201);
    }
    all_in_sync(&cluster.nodes[0].client(), &topic).await;
    cluster
}

/// The index of the node that runs the subscription.
pub(super) async fn runner_of(caller: &Caller, name: &str) -> usize {
    wait_for("a runner", || async {
        let described = caller.get(&path(name)).await.json();
        NAMES.iter().position(|node| described["node"] == *node)
    })
    .await
}

/// Every number has arrived with one id; in order per key, a duplicate only directly after its original.
async fn assert_delivered(caller: &Caller, receiver: &Receiver, count: u32) {
    for name in ["ordered", "unordered"] {
        let path = format!("/{name}");
        let arrived = || BTreeSet::from_iter(bodies(&receiver.at(&path))).len() as u32;
        // In steps, so that a long backlog on a slow machine is not taken for a stall.
        for goal in (0..count).step_by(100).chain([count]) {
            let what = format!("{goal} of {count} records at {path}");
            wait_until(&what, || std::future::ready(goal <= arrived())).await;
        }
        assert_eq!(arrived(), count);
        assert_eq!(caller.drained(name).await["counts"]["dead"], 0);
        let requests = receiver.at(&path);
        let ids = BTreeSet::from_iter(requests.iter().map(|it| it.header("webhook-id")));
        assert_eq!(ids.len(), count as usize);
    }
    let mut by_key = BTreeMap::<u32, Vec<u32>>::new();
    for request in receiver.at("/ordered") {
        let number: u32 = request.text().parse().unwrap();
        by_key.entry(number % KEYS).or_default().push(number);
    }
    for numbers in by_key.values() {
        assert!(numbers.is_sorted(), "{numbers:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_moves_when_its_node_dies() {
    let hangs = Arc::new(AtomicBool::new(true));
    let is_hanging = hangs.clone();
    let receiver = Receiver::start(move |request| match (request.uri.path(), request.text()) {
        ("/ordered", "25") if is_hanging.load(Ordering::Relaxed) => None,
        _ => status(200),
    });
    let mut cluster = start(&receiver).await;
    let runner = runner_of(&Caller::anonymous(&cluster.nodes[0]), "ordered").await;
    let caller = Caller::anonymous(&cluster.nodes[(runner + 1) % 3]);
    produce(&caller, 0..60).await;
    // 25 is in flight, and 45 waits behind it. No node has sent anything twice.
    caller
        .subscription_with("ordered", "/delivered", json!(58))
        .await;
    caller
        .subscription_with("ordered", "/backlog", json!(2))
        .await;
    assert_eq!(receiver.wait("/ordered", 59).await.len(), 59);
    cluster.nodes[runner].kill();
    hangs.store(false, Ordering::Relaxed);
    produce(&caller, 60..100).await;
    assert_delivered(&caller, &receiver, 100).await;
    assert_eq!(
        bodies(&receiver.at("/ordered"))
            .iter()
            .filter(|body| **body == "25")
            .count(),
        2
    );
    assert_ne!(runner_of(&caller, "ordered").await, runner);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: kills a node in the middle of deliveries, round after round"]
async fn every_record_arrives_in_key_order_through_a_kill_loop() {
    // The ordered subscription sends only one record of each key at a time, and must keep up.
    const ROUND: u32 = 200;
    let is_flaky = |request: &Request| request.text().ends_with("37") && request.attempt() == 1;
    let receiver =
        Receiver::start(move |request| status(if is_flaky(request) { 500 } else { 200 }));
    let mut cluster = start(&receiver).await;
    let (topic, rounds) = ("t".parse().unwrap(), 2 * rounds(3) as u32);
    for round in 0..rounds {
        let name = ["ordered", "unordered"][round as usize % 2];
        let victim = runner_of(&Caller::anonymous(&cluster.nodes[0]), name).await;
        let caller = Caller::anonymous(&cluster.nodes[(victim + 1) % 3]);
        let (path, first) = (format!("/{name}"), round * ROUND);
        let before = receiver.at(&path).len();
        produce(&caller, first..first + ROUND / 2).await;
        receiver.wait(&path, before + 50).await;
        cluster.nodes[victim].kill();
        produce(&caller, first + ROUND / 2..first + ROUND).await;
        cluster.run(&[victim]).await;
        all_in_sync(&cluster.nodes[victim].client(), &topic).await;
    }
    assert_delivered(
        &Caller::anonymous(&cluster.nodes[0]),
        &receiver,
        rounds * ROUND,
    )
    .await;
    for name in ["/ordered", "/unordered"] {
        println!(
            "{name}: {} requests for {} records",
            receiver.at(name).len(),
            rounds * ROUND
        );
    }
}
