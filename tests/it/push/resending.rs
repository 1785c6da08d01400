//! Sending finished records again, and waiting ones now.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};

use super::{bodies, numbered, path};
use crate::support::caller::{Caller, Reply};
use crate::support::receiver::{Receiver, status, status_with};
use crate::support::{Node, wait_until};

fn record(value: &str, kind: &str, delay: &str) -> Value {
    json!({"value": value, "headers": {"type": kind, "deliver-after": delay}})
}

async fn replay(caller: &Caller, name: &str, since: &str) -> Reply {
    let route = format!("{}/replay", path(name));
    caller.post(&route, json!({"since": since})).await
}

#[tokio::test]
async fn a_replay_sends_what_came_since_its_time_and_leaves_the_rest_as_it_is() {
    let (node, receiver) = (Node::start().await, Receiver::start(|_| status(204)));
    let caller = Caller::anonymous(&node);
    caller.topic("t", &[]).await;
    let filter = json!({"any_header": ["type:paid", "type:sent"]});
    let settings = json!({"filter": filter, "concurrency": 1, "give_up_after": "1d"});
    caller.subscribe("t", &receiver, settings).await.success();
    let earlier = [record("waits", "paid", "1h"), record("old", "sent", "0s")];
    caller.append("t", earlier).await;
    let old = receiver.wait("/t", 1).await.remove(0);
    let written: i64 = old.header("pilgrimage-timestamp").parse().unwrap();
    let later = [
        record("cancelled", "paid", "1h"),
        record("excluded", "seen", "0s"),
        record("new", "paid", "0s"),
    ];
    caller.append("t", later).await;
    receiver.wait("/t", 2).await;
    let cancelled = format!("{}/messages/t/0/2", path("t"));
    caller.delete(&cancelled).await.success();
    caller.subscription_with("t", "/backlog", json!(1)).await;

    for (since, code) in [
        ("-2d", 409),
        ("earliest", 409),
        ("2999-01-01", 409),
        ("latest", 400),
    ] {
        replay(&caller, "t", since).await.expect(code);
    }
    let since = format!("timestamp:{}", written + 1);
    replay(&caller, "t", &since).await.success();
    receiver.wait("/t", 3).await;
    caller.subscription_with("t", "/backlog", json!(1)).await;
    let delayed = caller.get(&format!("{}/delayed", path("t"))).await.json();
    let delayed = delayed["messages"].as_array().unwrap().iter();
    assert_eq!(
        Vec::from_iter(delayed.map(|it| &it["record"]["value"])),
        ["waits"]
    );

    for (message, code) in [
        ("t/0/0", 409),
        ("t/0/2", 409),
        ("t/0/3", 409),
        ("t/0/9", 404),
        ("t/7/0", 404),
        ("u/0/0", 404),
    ] {
        let action = format!("messages/{message}/resend");
        caller.act_on("t", &action).await.expect(code);
    }
    let resent = caller.act_on("t", "messages/t/0/1/resend").await.json();
    assert_eq!(resent["status"], 204);
    assert_eq!(caller.attempts("t", "message=t/0:1", 2).await[0], resent);
    let requests = receiver.at("/t");
    assert_eq!(bodies(&requests), ["old", "new", "new", "old"]);
    let ids = BTreeSet::from_iter(requests.iter().map(|it| it.header("webhook-id")));
    assert_eq!(ids.len(), 2);

    let ignored = caller.put(&path("t"), json!({"start": "-1h"})).await;
    assert!(ignored.header("pilgrimage-warning").contains("replay"));
}

#[tokio::test]
async fn an_event_keeps_its_id_and_is_replayed_once_and_its_delivery_settles_its_letter() {
    let is_fixed = Arc::new(AtomicBool::new(false));
    let fixed = is_fixed.clone();
    let receiver = Receiver::start(move |_| {
        status(if fixed.load(Ordering::SeqCst) {
            204
        } else {
            422
        })
    });
    let node = Node::start().await;
    let caller = Caller::anonymous(&node);
    let letters = format!("{}/dead-letters", path("t"));
    let pending = async || {
        caller.get(&letters).await.json()["records"]
            .as_array()
            .unwrap()
            .len()
    };
    caller.topic("t", &[]).await;
    let settings = json!({"key_ordered": true, "max_deliveries": 1});
    caller.subscribe("t", &receiver, settings).await.success();
    let events = ["created", "paid"];
    caller
        .append("t", events.map(|it| json!({"key": "k", "value": it})))
        .await;
    for dead in [2, 4] {
        caller
            .subscription_with("t", "/counts/dead", json!(dead))
            .await;
        assert_eq!(caller.act_on("t", "redrive").await.json()["redriven"], 2);
    }
    caller
        .subscription_with("t", "/counts/dead", json!(6))
        .await;

    // The letters of a replay that fails take the place of the older ones.
    replay(&caller, "t", "earliest").await.success();
    caller
        .subscription_with("t", "/counts/dead", json!(8))
        .await;
    caller.drained("t").await;
    wait_until("two letters", || async { pending().await == 2 }).await;

    is_fixed.store(true, Ordering::SeqCst);
    caller.act_on("t", "messages/t/0/0/resend").await.success();
    assert_eq!(pending().await, 1);
    let traced = async |offset: usize| {
        let trace = caller.get("/v1/topics/t/trace?key=k").await.json();
        trace["records"][offset]["consumers"][0].clone()
    };
    wait_until("the resend in the trace", || async {
        traced(0).await["state"] == "done"
    })
    .await;
    assert_eq!(traced(1).await["state"], "dead");
    let copy = traced(2).await;
    assert!(copy["detail"].as_str().unwrap().contains("a replay sends"));
    replay(&caller, "t", "earliest").await.success();
    assert_eq!(caller.act_on("t", "redrive").await.json()["redriven"], 0);
    caller.drained("t").await;
    assert_eq!(pending().await, 0);

    let requests = receiver.at("/t");
    let mut expected = events.repeat(5);
    expected.insert(8, "created");
    assert_eq!(bodies(&requests), expected);
    let ids = Vec::from_iter(requests.iter().map(|it| it.header("webhook-id")));
    assert_ne!(ids[0], ids[1]);
    let first_ids = expected.iter().map(|it| ids[usize::from(*it == "paid")]);
    assert_eq!(ids, Vec::from_iter(first_ids));
}

#[tokio::test]
async fn a_chosen_letter_is_not_copied_if_a_replay_is_about_to_send_its_record() {
    let (node, receiver) = (Node::start().await, Receiver::start(|_| status(422)));
    let caller = Caller::anonymous(&node);
    caller.topic("t", &[]).await;
    let settings = json!({"key_ordered": true, "max_deliveries": 1});
    caller.subscribe("t", &receiver, settings).await.success();
    let events = ["created", "paid"];
    caller
        .append("t", events.map(|it| json!({"key": "k", "value": it})))
        .await;
    caller
        .subscription_with("t", "/counts/dead", json!(2))
        .await;
    caller.act_on("t", "pause").await.success();
    replay(&caller, "t", "earliest").await.success();

    let route = format!("{}/dead-letters/redrive", path("t"));
    let chosen = json!({"letters": [{"partition": 0, "offset": 1}]});
    assert_eq!(caller.post(&route, chosen).await.json()["redriven"], 0);
    caller.act_on("t", "resume").await.success();
    receiver.wait("/t", 4).await;
    caller.drained("t").await;
    assert_eq!(bodies(&receiver.at("/t")), events.repeat(2));
}

#[tokio::test]
async fn a_filter_does_not_match_the_mark_of_a_copy_for_a_deleted_subscription() {
    let (node, receiver) = (Node::start().await, Receiver::start(|_| status(422)));
    let caller = Caller::anonymous(&node);
    caller.topic("t", &[]).await;
    let once = json!({"max_deliveries": 1});
    caller.subscribe("t", &receiver, once).await.success();
    caller.append("t", [json!({"value": "old"})]).await;
    let dead = async |count: u32| {
        caller
            .subscription_with("t", "/counts/dead", json!(count))
            .await
    };
    dead(1).await;
    caller.act_on("t", "redrive").await.success();
    dead(2).await;
    caller.delete(&path("t")).await.success();

    // The mark is the subscription's name, a slash and a hash.
    let settings = json!({"filter": {"text": "t/"}, "start": "earliest", "max_deliveries": 1});
    caller.append("t", [json!({"value": "t/new"})]).await;
    caller.subscribe("t", &receiver, settings).await.success();
    caller.drained("t").await;
    assert_eq!(bodies(&receiver.at("/t")), ["old", "old", "t/new"]);
}

#[tokio::test]
async fn a_replayed_record_is_not_given_up_before_its_request() {
    let (node, receiver) = (Node::start().await, Receiver::start(|_| status(204)));
    let caller = Caller::anonymous(&node);
    caller.append("t", numbered(0..3)).await;
    caller.subscribe("t", &receiver, json!({})).await.success();
    caller.subscription_with("t", "/delivered", json!(3)).await;
    caller.act_on("t", "pause").await.success();
    replay(&caller, "t", "earliest").await.success();
    caller
        .put(&path("t"), json!({"give_up_after": "1ms"}))
        .await
        .success();
    caller.act_on("t", "resume").await.success();
    receiver.wait("/t", 6).await;
    assert_eq!(caller.drained("t").await["counts"]["dead"], 0);
}

#[tokio::test]
async fn records_that_are_sent_again_meet_the_present_filter() {
    let (node, receiver) = (Node::start().await, Receiver::start(|_| status(204)));
    let caller = Caller::anonymous(&node);
    caller.topic("t", &[]).await;
    let only = |condition: &str| json!({"filter": {"any_header": [condition]}});
    let created = caller.subscribe("t", &receiver, only("type:paid")).await;
    created.success();
    let records = [
        record("waits", "paid", "1h"),
        record("missed", "sent", "0s"),
        record("first", "paid", "0s"),
    ];
    caller.append("t", records).await;
    receiver.wait("/t", 1).await;
    caller.subscription_with("t", "/backlog", json!(1)).await;
    caller
        .put(&super::forced("t"), only("type:sent"))
        .await
        .success();

    // The new filter would drop the record that waits.
    let refused = replay(&caller, "t", "earliest").await;
    refused.failed(409, "still pending");
    let resent = caller.act_on("t", "messages/t/0/1/resend").await;
    resent.success();
    let waiting = format!("{}/messages/t/0/0", path("t"));
    caller.delete(&waiting).await.success();
    replay(&caller, "t", "earliest").await.success();
    receiver.wait("/t", 3).await;
    caller.drained("t").await;
    assert_eq!(bodies(&receiver.at("/t")), ["first", "missed", "missed"]);
}

#[tokio::test]
async fn records_that_an_earlier_filter_excluded_during_a_pause_do_not_hold_up_a_replay() {
    let (node, receiver) = (Node::start().await, Receiver::start(|_| status(204)));
    let caller = Caller::anonymous(&node);
    caller.topic("t", &[]).await;
    let only = |condition: &str| json!({"filter": {"any_header": [condition]}});
    let created = caller.subscribe("t", &receiver, only("type:paid")).await;
    created.success();
    caller.act_on("t", "pause").await.success();
    caller.append("t", [record("missed", "sent", "0s")]).await;
    caller
        .put(&super::forced("t"), only("type:sent"))
        .await
        .success();
    caller.act_on("t", "resume").await.success();
    caller.drained("t").await;

    replay(&caller, "t", "earliest").await.success();
    receiver.wait("/t", 1).await;
    assert_eq!(bodies(&receiver.at("/t")), ["missed"]);
}

#[tokio::test]
async fn a_replay_of_reminders_sends_only_the_latest_of_each_key() {
    let (node, receiver) = (Node::start().await, Receiver::start(|_| status(204)));
    let caller = Caller::anonymous(&node);
    caller.topic("t", &[]).await;
    let settings = json!({"latest_per_key": true, "filter": {"any_json": [":1", ":2"]}});
    caller.subscribe("t", &receiver, settings).await.success();
    for (sent, value) in [(1, 1), (2, 2)] {
        let records = [
            json!({"key": "a", "value": value}),
            json!({"key": "b", "value": 3}),
        ];
        caller.append("t", records).await;
        receiver.wait("/t", sent).await;
    }
    caller.drained("t").await;
    replay(&caller, "t", "earliest").await.success();
    receiver.wait("/t", 3).await;
    caller.drained("t").await;
    assert_eq!(bodies(&receiver.at("/t")), ["1", "2", "2"]);
}

#[tokio::test]
async fn a_retry_ends_backoffs_and_retry_after_but_not_the_delays_of_producers() {
    let is_fixed = Arc::new(AtomicBool::new(false));
    let fixed = is_fixed.clone();
    let receiver = Receiver::start(move |request| match request.uri.path() {
        _ if fixed.load(Ordering::SeqCst) => status(204),
        "/refuses" => status(422),
        _ => status_with(503, "retry-after", "3600"),
    });
    let node = Node::start().await;
    let caller = Caller::anonymous(&node);
    caller.topic("t", &[]).await;
    caller.append("t", [record("waits", "any", "1h")]).await;
    caller.append("t", numbered(0..3)).await;
    let names = ["refuses", "rests"];
    for name in names {
        let settings = json!({"topics": ["t"], "backoff": "1h"});
        caller.subscribe(name, &receiver, settings).await.success();
    }
    caller
        .subscription_with("refuses", "/counts/delayed", json!(4))
        .await;
    caller
        .subscription_with("rests", "/last_error/status", json!(503))
        .await;
    is_fixed.store(true, Ordering::SeqCst);
    for name in names {
        caller.act_on(name, "retry").await.success();
        caller.subscription_with(name, "/delivered", json!(3)).await;
        caller.subscription_with(name, "/backlog", json!(1)).await;
    }
    caller.act_on("rests", "pause").await.success();
    caller.act_on("rests", "retry").await.expect(409);
}
