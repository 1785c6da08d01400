//! What a subscription warns of, and when its outage is over.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use serde_json::json;

use super::{numbered, path};
use crate::consumers::health::wait_for_health;
use crate::support::caller::Caller;
use crate::support::receiver::{Receiver, status};
use crate::support::{Node, wait_until};

#[tokio::test]
async fn a_request_warns_of_excluded_records_that_cancel() {
    let (node, receiver) = (Node::start().await, Receiver::start(|_| status(200)));
    let caller = Caller::anonymous(&node);
    for (name, settings, expected) in [
        (
            "d",
            json!({"latest_per_key": true, "filter": {"key": "k"}}),
            None,
        ),
        (
            "d",
            json!({"filter": {"key": "k", "text": "due"}}),
            Some("still cancels"),
        ),
    ] {
        let reply = caller.subscribe(name, &receiver, settings).await.success();
        let warning = reply.header("pilgrimage-warning");
        assert!(
            expected.map_or(warning.is_empty(), |it| warning.contains(it)),
            "{name}: {warning}"
        );
    }
}

#[tokio::test]
async fn an_outage_that_uses_up_attempts_says_so() {
    let receiver = Receiver::start(|request| status(request.uri.path()[1..].parse().unwrap()));
    let node = Node::start().await;
    let caller = Caller::anonymous(&node);
    caller.append("t", numbered(0..10)).await;
    for name in ["500", "503"] {
        let settings = json!({"topics": ["t"], "backoff": "1m"});
        caller.subscribe(name, &receiver, settings).await.success();
        let described = caller
            .subscription_with(name, "/state", json!("probing"))
            .await;
        assert_eq!(described["warning"].is_string(), name == "500");
    }
    wait_for_health(
        &caller,
        &["subscription 500 failing", "subscription 503 failing"],
    )
    .await;
    let list = caller.get("/v1/consumer-health").await.json();
    let warns = |index: usize| {
        let detail = &list["consumers"][index]["problems"][0]["detail"];
        detail.as_str().unwrap().contains("should respond with 503")
    };
    assert_eq!([0, 1].map(warns), [true, false]);
}

#[tokio::test]
async fn an_outage_without_a_backlog_is_not_failing_and_ends_with_a_successful_test() {
    let code = Arc::new(AtomicU16::new(503));
    let current = code.clone();
    let receiver = Receiver::start(move |_| status(current.load(Ordering::Relaxed)));
    let node = Node::start().await;
    let caller = Caller::anonymous(&node);
    caller
        .subscribe("t", &receiver, json!({"max_backoff": "1s"}))
        .await
        .success();
    caller.append("t", numbered(0..8)).await;
    wait_for_health(&caller, &["subscription t failing"]).await;
    caller
        .put(&path("t"), json!({"give_up_after": "1ms"}))
        .await
        .success();
    wait_for_health(&caller, &["subscription t dead_letters"]).await;
    caller.act_on("t", "test").await.success();
    assert_eq!(caller.drained("t").await["state"], "probing");

    code.store(204, Ordering::Relaxed);
    caller.act_on("t", "test").await.success();
    assert_eq!(caller.drained("t").await["state"], "active");
    caller
        .put(&path("t"), json!({"give_up_after": "never"}))
        .await
        .success();
    caller.append("t", [json!({"value": "after"})]).await;
    wait_until("a delivery", || {
        std::future::ready(receiver.at("/t").iter().any(|it| it.text() == "after"))
    })
    .await;
}
