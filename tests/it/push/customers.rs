//! One subscription for each customer: event types, given secrets, and finding one customer among many.

use serde_json::{Value, json};

use super::access::admin_of;
use super::{bodies, path};
use crate::support::Node;
use crate::support::caller::Caller;
use crate::support::receiver::{Receiver, status};
use crate::support::server::{NODE_ID, start_node};
use crate::support::shell::Shell;

/// An event of each type for each of two customers.
fn events(round: u32) -> [Value; 4] {
    [("ada", "paid"), ("ada", "sent"), ("bob", "paid"), ("bob", "sent")].map(|(key, kind)| {
        json!({"key": key, "value": format!("{round} {key} {kind}"), "headers": {"event-type": kind}})
    })
}

#[tokio::test]
async fn event_types_and_the_filter_change_independently_and_for_later_records() {
    let (dir, receiver) = (
        tempfile::tempdir().unwrap(),
        Receiver::start(|_| status(204)),
    );
    let mut node = Node::start_in(&dir.path().join("data"), &[]).await;
    let (api, hook) = (Caller::anonymous(&node), path("t"));
    let settings = json!({"filter": {"key": "ada"}, "event_types": ["paid"]});
    api.subscribe("t", &receiver, settings).await.success();
    // This is what an older client would send back.
    let mut described = api.act_on("t", "pause").await.ok();
    for field in ["event_types", "event_type_from"] {
        described.as_object_mut().unwrap().remove(field).unwrap();
    }
    for (round, change, drops_key) in [
        (1, described, false),
        (2, json!({"event_types": ["sent"]}), false),
        (3, json!({"filter": {}}), true),
        (
            4,
            json!({"filter": {"key": "bob"}, "event_types": []}),
            false,
        ),
    ] {
        let mut reply = api.put(&hook, change.clone()).await;
        if drops_key {
            reply.failed(409, "key ada");
            reply = api.put(&super::forced("t"), change).await;
        }
        reply.success();
        api.append("t", events(round)).await;
    }
    let misplaced = api.put(&format!("{hook}?event_types=a"), json!({})).await;
    misplaced.failed(400, "in the body");
    node.kill();

    let node = Node::start_in(&dir.path().join("data"), &[]).await;
    let api = api.at(&node);
    api.act_on("t", "resume").await.success();
    receiver.wait("/t", 6).await;
    api.drained("t").await;
    let requests = receiver.at("/t");
    let mut sent = bodies(&requests);
    sent.sort_unstable();
    sent.dedup();
    assert_eq!(
        sent.join(", "),
        "1 ada paid, 2 ada sent, 3 ada sent, 3 bob sent, 4 bob paid, 4 bob sent"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_customer_keeps_a_given_secret_and_is_found_among_others() {
    let (shell, receiver) = (Shell::start(&[]).await, Receiver::start(|_| status(204)));
    let api = Caller::anonymous(&shell.node);
    let [first, second] = ["a", "b"].map(|it| format!("whsec_{}", it.repeat(32)));
    let with_secret = |line: &str, secret: &str| {
        let line = format!("subscription {line} --secret-stdin");
        let (words, input) = (Vec::from_iter(line.split(' ')), format!("{secret}\n"));
        shell.feed(&words, input.as_bytes())
    };
    let url = &receiver.url;
    let create = format!("create ada {url}/ada -t t --filter-key ada --event-type paid");
    assert!(!with_secret(&create, &first).text().contains("whsec_"));
    with_secret("set ada", &first).ok();
    with_secret("set ada", &second).failed(4, "rotate-secret");
    for _ in 0..2 {
        with_secret("rotate-secret ada", &second).ok();
    }
    let settings = json!({"topics": ["t"], "filter": {"key": "bob"}});
    api.subscribe("bob", &receiver, settings).await.success();
    api.act_on("bob", "pause").await.success();
    api.append("t", events(1)).await;
    let request = receiver.wait("/ada", 1).await.remove(0);
    assert!(request.is_signed_with(&first) && request.is_signed_with(&second));
    assert_eq!(request.header("webhook-signature").split(' ').count(), 2);

    for (state, names) in [("active", "ada"), ("paused", "bob"), ("probing", "")] {
        let listed = api.get(&format!("/v1/subscriptions?state={state}")).await;
        assert_eq!(listed.each("subscriptions", "name").join(" "), names);
    }
    let trace = api.get("/v1/topics/t/trace?key=ada&fold=true").await.ok();
    assert_eq!(trace["records"][0]["consumers"][0]["name"], "ada");
    assert_eq!(trace["records"][0]["excluded"], 1);
    assert_eq!(trace["records"][1]["excluded"], 2);
    assert!(!shell.line("trace t --key ada").text().contains("bob"));
    assert!(shell.line("trace t --key ada --all").text().contains("bob"));
}

#[tokio::test]
async fn attempts_show_keys_only_to_readers_of_the_topic() {
    let (dir, receiver) = (
        tempfile::tempdir().unwrap(),
        Receiver::start(|_| status(204)),
    );
    let node = start_node(dir.path(), NODE_ID, &["--push-allow", "127.0.0.1"]).await;
    let admin = admin_of(&node).await;
    let support = admin.user("support", &[]).await;
    admin.acl("support allow describe group t").await;
    let settings = json!({"filter": {"key": "bob"}, "event_types": ["sent"]});
    admin.subscribe("t", &receiver, settings).await.success();
    admin.append("t", events(1)).await;
    for (caller, key) in [(&admin, json!("bob")), (&support, Value::Null)] {
        assert_eq!(caller.attempts("t", "", 1).await[0]["key"], key);
        let described = caller.subscription_with("t", "/delivered", json!(1)).await;
        assert_eq!(described["recent_attempts"][0]["key"], key);
        assert_eq!(described["event_types"].is_null(), key.is_null());
    }
}
