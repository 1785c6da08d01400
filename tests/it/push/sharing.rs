//! Subscriptions share a node's file descriptors, memory and filter comparisons.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use serde_json::json;

use super::{bodies, numbered, path};
use crate::support::caller::Caller;
use crate::support::receiver::{Receiver, status};
use crate::support::{Node, binary, wait_until};

/// A node that may open 512 files, which leaves it no connections to lend.
pub(super) async fn start_with_few_descriptors(dir: &Path, flags: &[&str]) -> Node {
    let mut limited = Command::new("sh");
    limited.args(["-c", r#"ulimit -n 512 && exec "$0" start "$@""#, binary()]);
    limited.args(flags);
    limited.env("PILGRIMAGE_STATE_DIR", dir.join("state"));
    Node::start_as(limited, &dir.join("data"), "127.0.0.1:0").await
}

#[tokio::test(flavor = "multi_thread")]
async fn subscriptions_reach_their_concurrency_on_a_small_idle_node_and_hold_up_no_other() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start_in(&dir.path().join("data"), &["--memory-limit", "256MiB"]).await;
    let caller = Caller::anonymous(&node);
    // Only the record 0 gets a response, so all other requests are in flight together.
    let receiver = Receiver::start(|request| status(200).filter(|_| request.text() == "0"));
    for (name, concurrency, records) in [("untried", 48, 1..49), ("tried", 200, 0..1)] {
        caller.append(name, numbered(records)).await;
        let settings = json!({"concurrency": concurrency, "timeout": "10m"});
        caller
            .subscribe(name, &receiver, settings)
            .await
            .expect(201);
    }
    receiver.wait("/untried", 48).await;
    caller
        .subscription_with("tried", "/delivered", json!(1))
        .await;
    caller.append("tried", numbered(1..201)).await;
    receiver.wait("/tried", 201).await;

    let healthy = Receiver::start(|_| status(200));
    caller.append("new", numbered(0..20)).await;
    let created = caller.subscribe("new", &healthy, json!({})).await;
    created.expect(201);
    healthy.wait("/new", 20).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hanging_endpoints_leave_descriptors_to_the_logs_and_to_other_subscriptions() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with_few_descriptors(dir.path(), &[]).await;
    let caller = Caller::anonymous(&node);
    let (hanging, healthy) = (Receiver::start(|_| None), Receiver::start(|_| status(200)));
    caller.append("t", numbered(0..256)).await;
    let names = ["a", "b", "c"];
    for name in names {
        let settings = json!({"topics": ["t"], "concurrency": 256, "timeout": "10m"});
        let created = caller.subscribe(name, &hanging, settings).await;
        created.expect(201);
    }
    for name in names {
        wait_until("the warning", || async {
            let described = caller.get(&path(name)).await;
            described.body.contains("waits for its share")
        })
        .await;
    }
    let requests = names.map(|name| hanging.at(&format!("/{name}")).len());
    assert!(!requests.contains(&0), "{requests:?}");
    assert!(requests.iter().sum::<usize>() <= 512 / 8, "{requests:?}");

    caller.append("new", numbered(0..100)).await;
    let created = caller.subscribe("new", &healthy, json!({})).await;
    created.expect(201);
    assert_eq!(caller.drained("new").await["failed"], 0);
    assert_eq!(healthy.at("/new").len(), 100);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_path_that_works_is_served_while_more_paths_of_its_host_hang_than_there_are_connections()
{
    let dir = tempfile::tempdir().unwrap();
    let node = start_with_few_descriptors(dir.path(), &["--memory-limit", "256MiB"]).await;
    let caller = Caller::anonymous(&node);
    let host = Receiver::start(|request| status(200).filter(|_| request.text() != "hangs"));
    caller.topic("news", &["first"]).await;
    caller.topic("working", &["first"]).await;
    let names = Vec::from_iter((0..70).map(|number| format!("s{number}")));
    caller
        .subscribe("working", &host, json!({}))
        .await
        .expect(201);
    for name in &names {
        let settings = json!({"topics": ["news"], "timeout": "10m"});
        caller.subscribe(name, &host, settings).await.expect(201);
    }
    for name in &names {
        caller.subscription_with(name, "/delivered", json!(1)).await;
    }
    caller
        .append("news", (0..16).map(|_| json!({"value": "hangs"})))
        .await;
    for name in &names {
        wait_until("the warning", || async {
            let described = caller.get(&path(name)).await;
            described.body.contains("waits for its share")
                || 16 < host.at(&format!("/{name}")).len()
        })
        .await;
    }

    caller.append("working", numbered(0..20)).await;
    host.wait("/working", 21).await;
    let hanging = names
        .iter()
        .map(|name| host.at(&format!("/{name}")).len() - 1);
    assert!(hanging.sum::<usize>() <= 512 / 8);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_holds_up_nobody_and_its_records_arrive_whole_as_first_attempts() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start_in(&dir.path().join("data"), &["--memory-limit", "192MiB"]).await;
    let caller = Caller::anonymous(&node);
    let code = Arc::new(AtomicU16::new(503));
    let shared = code.clone();
    let down = Receiver::start(move |_| status(shared.load(Ordering::Relaxed)));
    let healthy = Receiver::start(|_| status(200));
    let documents = ["a", "b"].map(|letter| letter.repeat(400_000));
    let records = documents
        .iter()
        .map(|it| json!({"value": it, "headers": {"kind": "report"}}));
    caller.append("t", records).await;
    let names = Vec::from_iter((0..8).map(|number| format!("s{number}")));
    for (name, batch) in names.iter().zip([1, 2].into_iter().cycle()) {
        let settings =
            json!({"topics": ["t"], "batch": batch, "max_backoff": "250ms", "max_deliveries": 1});
        caller.subscribe(name, &down, settings).await.expect(201);
    }
    for name in &names {
        caller
            .subscription_with(name, "/state", json!("probing"))
            .await;
    }
    let created = caller
        .subscribe("up", &healthy, json!({"topics": ["t"]}))
        .await;
    created.expect(201);
    healthy.wait("/up", 2).await;

    code.store(200, Ordering::Relaxed);
    for name in &names {
        caller.subscription_with(name, "/delivered", json!(2)).await;
    }
    for request in down.at("/s0") {
        assert!(documents.iter().any(|it| it == request.text()));
        assert_eq!(request.header("pilgrimage-header-kind"), "report");
        assert_eq!(request.attempt(), 1);
    }
    let batches = down.at("/s1");
    assert!(batches.iter().all(|it| it.body == batches[0].body));
    assert!(batches[0].json()["records"][1]["value"] == documents[1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn costly_filters_hold_up_no_other_subscription_of_their_topic() {
    let (node, receiver) = (Node::start().await, Receiver::start(|_| status(200)));
    let caller = Caller::anonymous(&node);
    caller.topic("t", &[]).await;
    let texts = (0..30).map(|number| {
        (
            format!("s{number}"),
            json!({"text": format!("wanted-{number}.")}),
        )
    });
    for (name, filter) in texts.chain([("pager".to_owned(), json!({"key": "fire"}))]) {
        let settings = json!({"topics": ["t"], "filter": filter});
        caller
            .subscribe(&name, &receiver, settings)
            .await
            .expect(201);
    }
    let all = Vec::from_iter((0..30).map(|number| format!("wanted-{number}.")));
    let records = [
        json!({"value": "é".repeat(1_000_000)}),
        json!({"value": all.concat()}),
        json!({"key": "fire", "value": "alarm"}),
    ];
    caller.append("t", records).await;
    let alarms = receiver.wait("/pager", 1).await;
    assert_eq!(bodies(&alarms), ["alarm"]);
    let served = (0..30).flat_map(|number| receiver.at(&format!("/s{number}")));
    assert!(served.filter(|it| it.at < alarms[0].at).count() < 10);
}
