//! A large redrive shares flushes, keeps its order, sends each letter once, and ends.

use serde_json::{Value, json};

use super::{TOPIC, drain};
use crate::support::Node;
use crate::support::api::{Api, list};
use crate::support::caller::Caller;
use crate::support::cluster::Cluster;
use crate::support::keep_deadlines;
use crate::support::shell::{command, run};

const QUEUE: &str = "/v1/queues/mails";
const REDRIVE: &str = "/v1/queues/mails/redrive";
const LETTERS: &str = "/v1/topics/mails.dead-letters/records";

fn numbers(count: usize) -> Vec<String> {
    Vec::from_iter((0..count).map(|it| it.to_string()))
}

/// Makes a dead letter of each number, with a key of its own.
async fn fail(api: &Caller, count: usize) {
    let record = |it: String| json!({"key": it, "value": it});
    let records = Value::from_iter(numbers(count).into_iter().map(record));
    let path = format!("/v1/topics/{TOPIC}/records");
    api.post(&path, records).await.success();
    assert_eq!(drain(api, "mails", "reject").await.len(), count);
    // This waits for the letters.
    api.get(&format!("{QUEUE}/dead-letters")).await.success();
}

fn letter(topic: &str, key: &str, value: &str) -> Value {
    let headers = json!({"dead-letter-queue": "mails", "dead-letter-topic": topic});
    json!({"key": key, "value": value, "headers": headers})
}

async fn flushes(node: &Node) -> f64 {
    Api::of(node).metric("fsync_total").await.unwrap()
}

#[tokio::test]
async fn letters_share_flushes_and_keep_their_order() {
    const COUNT: usize = 300;
    let all = (0..COUNT).map(|it| json!({"partition": 0, "offset": it}));
    let chosen = json!({"letters": Value::from_iter(all)});
    for (topic, mut queue, route, body) in [
        (json!({}), json!({}), "redrive", json!({})),
        (json!({}), json!({}), "dead-letters/redrive", chosen),
        (
            json!({}),
            json!({"key_ordered": true}),
            "redrive",
            json!({}),
        ),
        (
            json!({}),
            json!({"latest_per_key": true}),
            "redrive",
            json!({}),
        ),
        (
            json!({"cleanup": "compact"}),
            json!({}),
            "redrive",
            json!({}),
        ),
    ] {
        let node = Node::start().await;
        let (api, case) = (Caller::anonymous(&node), format!("{topic} {queue} {route}"));
        api.create(TOPIC, topic).await;
        queue["topics"] = json!([TOPIC]);
        api.put(QUEUE, queue).await.success();
        fail(&api, COUNT).await;
        let before = flushes(&node).await;
        let sent = api.post(&format!("{QUEUE}/{route}"), body).await.ok();
        let used = flushes(&node).await - before;
        assert_eq!(sent, json!({"redriven": COUNT}), "{case}");
        assert!(used <= 40.0, "{used} flushes with {case}");
        let copies = format!("/v1/topics/{TOPIC}/records?from={COUNT}&limit=1000&redriven=true");
        assert_eq!(api.get(&copies).await.values(), numbers(COUNT), "{case}");
    }
}

#[tokio::test]
async fn pending_letters_share_flushes_too() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.create(TOPIC, json!({})).await;
    drain(&api, "mails", "accept").await;
    let topics = ["missing", TOPIC].into_iter().cycle();
    let letters = numbers(300).into_iter().zip(topics);
    let letters = letters.map(|(it, topic)| letter(topic, &it, &it));
    api.post(LETTERS, letters.collect()).await.success();
    let before = flushes(&node).await;
    let sent = api.post(REDRIVE, json!({})).await.ok();
    let used = flushes(&node).await - before;
    assert_eq!(sent, json!({"redriven": 150, "more": true}));
    assert!(used <= 40.0, "{used} flushes");
    let both = json!({"topics": [TOPIC, "missing"]});
    api.put(QUEUE, both).await.success();
    let sent = api.post(REDRIVE, json!({})).await.ok();
    assert_eq!(sent, json!({"redriven": 150}));
}

#[tokio::test]
async fn redrives_that_group_letters_differently_send_each_once() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    fail(&api, 250).await;
    let chosen = json!({"letters": [{"partition": 0, "offset": 7}]});
    let path = format!("{QUEUE}/dead-letters/redrive");
    api.post(&path, chosen).await.success();
    api.post(REDRIVE, json!({"max": 130})).await.success();
    // As if a crash had come before any progress was stored.
    api.delete("/v1/groups/mails.redrive").await.success();
    let redrive = || api.post(REDRIVE, json!({}));
    let sent = <[_; 2]>::from(tokio::join!(redrive(), redrive()));
    let sent = sent.map(|it| it.ok()["redriven"].as_u64().unwrap());
    assert_eq!(sent[0] + sent[1], 250 - 131);
    let mut expected = numbers(250);
    expected[..8].rotate_right(1);
    assert_eq!(drain(&api, "mails", "accept").await, expected);
}

#[tokio::test]
async fn a_letter_that_the_log_refuses_holds_back_only_its_own_key() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    let settings = json!({"topics": [TOPIC], "key_ordered": true});
    api.put(QUEUE, settings).await.success();
    // The second takes the idempotency key of the first.
    let mut letters = [("a", "a1"), ("b", "b1"), ("b", "b2"), ("c", "c1")]
        .map(|(key, value)| letter(TOPIC, key, value));
    for letter in &mut letters[..2] {
        letter["headers"]["dead-letter-first"] = json!("same");
    }
    api.post(LETTERS, json!(letters)).await.success();
    let sent = api.post(REDRIVE, json!({})).await.ok();
    assert_eq!(sent, json!({"redriven": 2, "more": true}));
    assert_eq!(drain(&api, "mails", "accept").await, ["a1", "c1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_that_pass_an_unavailable_partition_are_stored_as_handled() {
    keep_deadlines();
    let mut cluster = Cluster::start().await;
    let api = cluster.caller(0);
    let settings = json!({"partitions": 3, "replication_factor": 1});
    api.create(TOPIC, settings).await;
    cluster.topic("mails.dead-letters", 1).await;
    fail(&api, 30).await;
    // Node 0 leads one of the three partitions, so this takes another.
    let letters = "mails.dead-letters".parse().unwrap();
    let lost = if cluster.leader(&letters, 0).await == 1 {
        2
    } else {
        1
    };
    assert!(cluster.terminate(lost).await.success());
    let sent = api.post(REDRIVE, json!({})).await.ok();
    let sent = sent["redriven"].as_u64().unwrap();
    assert!(0 < sent && sent < 30, "{sent}");

    // A letter is no longer pending as soon as its copy is stored, so nothing depends on how long its key is known.
    let mut pending = 0;
    for key in numbers(30) {
        let found = api.get(&format!("{QUEUE}/dead-letters?key={key}")).await;
        pending += list(&found.ok()["records"]).len() as u64;
    }
    assert_eq!(pending, 30 - sent);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redrive_in_portions_ends_at_the_letters_that_it_began_with() {
    let dir = tempfile::tempdir().unwrap();
    let mut start = command(dir.path());
    start
        .arg("start")
        .env("TEST_TUNING", "redrive_portion_ms=1");
    let node = Node::start_as(start, &dir.path().join("data"), "127.0.0.1:0").await;
    let api = Caller::anonymous(&node);
    fail(&api, 150).await;
    let (mut until, mut again, mut requests) = (json!("now"), Vec::new(), 0);
    while let Some(token) = until.as_str() {
        let portion = api.with_header("pilgrimage-until", token);
        let reply = portion.post(REDRIVE, json!({})).await;
        (until, requests) = (reply.ok()["until"].take(), requests + 1);
        // A worker fails each copy at once.
        again.extend(drain(&api, "mails", "reject").await);
    }
    assert!(1 < requests);
    assert_eq!(again, numbers(150));

    for (limit, outcome) in [
        ("120", json!({"redriven": 120, "more": true})),
        ("1000000", json!({"redriven": 30})),
    ] {
        let line = ["queue", "redrive", "mails", "-n", limit, "-o", "json"];
        let ran = run(dir.path(), &line);
        assert_eq!(ran.json(), outcome);
        let warnings = ran.err.matches("dead letters remain").count();
        assert_eq!(warnings, usize::from(outcome["more"] == true));
    }
    assert_eq!(drain(&api, "mails", "accept").await, numbers(150));
    let garbled = api.with_header("pilgrimage-until", "then");
    let refused = garbled.post(REDRIVE, json!({})).await;
    refused.failed(400, "Pilgrimage-Until must be");
}
