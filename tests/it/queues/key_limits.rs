//! Fair queues and subscriptions, their limits for each key, and paused queues.

use reqwest::Method;
use serde_json::{Value, json};

use crate::support::api::Api;
use crate::support::caller::{Caller, Reply};
use crate::support::receiver::{Receiver, status};
use crate::support::shell::Shell;
use crate::support::{Node, wait_until};

const QUEUE: &str = "/v1/queues/jobs";
const KEYS: &str = "/v1/queues/jobs/keys";
const HOOK: &str = "/v1/subscriptions/hook";
const HOOK_KEYS: &str = "/v1/subscriptions/hook/keys";

/// Writes a record for each letter, which is its key and its value.
async fn write(api: &Api, keys: &str) {
    let records = keys.chars().map(|key| json!({"key": key, "value": key}));
    api.post("/v1/topics/jobs/records", records.collect()).await;
}

async fn with_backlog(node: &Node, keys: &str) -> Api {
    let api = Api::of(node);
    api.caller.topic("jobs", &[]).await;
    write(&api, keys).await;
    api
}

/// The sorted keys of what one acquire gets.
async fn acquire(api: &Caller, max: usize, wait: &str) -> String {
    let request = json!({"max": max, "wait": wait, "lock": "1h"});
    let acquired = api.post("/v1/queues/jobs/acquire", request).await;
    let mut keys = acquired.each("messages", "key");
    keys.sort();
    keys.concat()
}

fn settings(of: &Value) -> Value {
    json!([of["fair"], of["key_concurrency"], of["key_rate"]])
}

#[tokio::test]
async fn a_backlog_becomes_fair_and_limited_and_shows_which_keys_wait() {
    let shell = Shell::start(&[]).await;
    let api = with_backlog(&shell.node, "aaaaaaaab").await;
    api.put(QUEUE, json!({})).await;
    let unfair = api.get(KEYS).await;
    assert_eq!(unfair["keys"], json!([{"waiting": 9, "in_flight": 0}]));
    assert!(
        unfair["warnings"]
            .to_string()
            .contains("queue set jobs --fair")
    );

    shell.line("queue set jobs --fair").ok();
    api.shows(
        KEYS,
        "/keys/1",
        json!({"key": "b", "waiting": 1, "in_flight": 0}),
    )
    .await;
    assert_eq!(acquire(&api.caller, 2, "0s").await, "ab");
    shell.line("queue set jobs --key-concurrency 3").ok();
    assert_eq!(acquire(&api.caller, 9, "0s").await, "aa");

    // No consumer has read these.
    let records = json!([{"key": "a", "value": 1}, {"key_base64": "/w==", "value": 1}]);
    api.post("/v1/topics/jobs/records", records).await;
    let trace = "/v1/topics/jobs/trace?key=a&limit=1";
    api.shows(
        trace,
        "/records/0/consumers/0/limit",
        json!("key_concurrency"),
    )
    .await;
    let keys = json!([
        {"key": "a", "waiting": 6, "in_flight": 3, "limit": "key_concurrency"},
        {"key_base64": "/w==", "waiting": 1, "in_flight": 0},
        {"key": "b", "waiting": 0, "in_flight": 1},
    ]);
    assert_eq!(api.get(KEYS).await, json!({"keys": keys, "warnings": []}));
    assert_eq!(shell.line("queue keys jobs -o json").json(), keys);
}

#[tokio::test]
async fn a_change_keeps_the_other_limits_and_a_refused_one_changes_nothing() {
    let node = Node::start().await;
    let api = Api::of(&node);
    let created = api.put(QUEUE, json!({})).await;
    assert_eq!(settings(&created), json!([false, 0, "none"]));
    tokio::join!(
        api.put(QUEUE, json!({"key_concurrency": 5})),
        api.put(QUEUE, json!({"key_rate": "100/m"})),
    );
    let described = api.put(QUEUE, json!({"lock": "1m"})).await;
    assert_eq!(settings(&described), json!([false, 5, "100/1m"]));
    assert_eq!(api.put(QUEUE, described.clone()).await, described);
    for (mut patch, cause) in [
        (json!({"key_ordered": true}), "key_concurrency"),
        (json!({"key_rate": "1/2h"}), "key_rate"),
        (json!({"key_concurrency": -1}), "key_concurrency"),
        (json!({"paused": true}), "/pause"),
    ] {
        (patch["fair"], patch["topics"]) = (json!(true), json!(["other"]));
        api.caller.put(QUEUE, patch).await.failed(400, cause);
    }
    assert_eq!(api.get(QUEUE).await, described);
    api.caller.get("/v1/topics/other").await.expect(404);
}

#[tokio::test]
async fn a_paused_queue_looks_empty_until_it_is_resumed() {
    let shell = Shell::start(&[]).await;
    let api = with_backlog(&shell.node, "a").await;
    api.caller
        .post("/v1/queues/jobs/pause", json!({}))
        .await
        .expect(404);
    let first = api
        .post("/v1/queues/jobs/acquire", json!({"lock": "1h"}))
        .await;
    shell.line("queue pause jobs").ok();
    write(&api, "b").await;
    let accept = json!({"accept": [first["messages"][0]["token"]]});
    assert_eq!(
        api.post("/v1/queues/jobs/acknowledge", accept).await["acknowledged"],
        1
    );
    assert_eq!(acquire(&api.caller, 1, "0s").await, "");
    assert_eq!(api.put(QUEUE, json!({"fair": true})).await["paused"], true);
    assert_eq!(shell.line("queue list -o json").json()[0]["paused"], true);
    api.shows(KEYS, "/keys/0/key", json!("b")).await;
    let resume = async {
        let trace = api.get("/v1/topics/jobs/trace?key=b").await;
        assert_eq!(
            trace["records"][0]["consumers"][0]["detail"],
            "the queue is paused"
        );
        shell.line("queue resume jobs").ok();
    };
    let (acquired, ()) = tokio::join!(acquire(&api.caller, 1, "50s"), resume);
    assert_eq!(acquired, "b");
}

fn requests(receiver: &Receiver, key: &str) -> usize {
    receiver
        .at("/")
        .iter()
        .filter(|it| it.text() == key)
        .count()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_hangs_takes_only_its_share_of_an_endpoint() {
    let shell = Shell::start(&[]).await;
    let api = with_backlog(&shell.node, "aaaaaabbbbbb").await;
    let receiver = Receiver::start(|it| status(204).filter(|_| it.text() == "b"));
    let hook = json!({"topics": ["jobs"], "start": "earliest", "url": receiver.url, "concurrency": 4, "timeout": "15m", "key_concurrency": 2});
    api.put(HOOK, hook).await;
    let keys = json!([{"key": "a", "waiting": 4, "in_flight": 2, "limit": "key_concurrency"}]);
    api.shows(HOOK_KEYS, "/keys", keys).await;
    receiver.wait("/", 8).await;
    assert_eq!(["a", "b"].map(|key| requests(&receiver, key)), [2, 6]);
    let changed = shell.line("subscription set hook --key-concurrency 3 -o json");
    assert_eq!(settings(&changed.json()), json!([false, 3, "none"]));
    assert_eq!(receiver.wait("/", 9).await.len(), 9);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscriptions_retries_use_the_rate_and_the_records_that_it_gives_up_do_not() {
    let node = Node::start().await;
    let api = Api::of(&node);
    api.caller.topic("jobs", &[]).await;
    let yesterday = jiff::Timestamp::now().as_millisecond() - 86_400_000;
    let old = json!({"key": "a", "value": "old", "timestamp": yesterday});
    api.post("/v1/topics/jobs/records", json!([old, old])).await;
    write(&api, "a").await;
    // The runner retries this status itself, without a new lease.
    let receiver = Receiver::start(|_| status(503));
    let hook = json!({"topics": ["jobs"], "start": "earliest", "url": receiver.url, "max_backoff": "1ms", "give_up_after": "1h", "key_rate": "1/h"});
    api.put(HOOK, hook).await;
    api.shows(HOOK, "/failed", json!(1)).await;
    api.caller.publish("jobs", "no key").await.success();
    wait_until("retries of a record without a key", || async {
        3 <= requests(&receiver, "no key")
    })
    .await;
    assert_eq!(["old", "a"].map(|key| requests(&receiver, key)), [0, 1]);
    api.put(HOOK, json!({"key_rate": "none"})).await;
    wait_until("the retry", || async { 1 < requests(&receiver, "a") }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_records_leave_the_slot_and_the_rate_of_their_key_to_others_between_attempts() {
    good_records_pass_bad_ones("key_concurrency", json!(1)).await;
    good_records_pass_bad_ones("key_rate", json!("2/s")).await;
}

async fn good_records_pass_bad_ones(setting: &str, limit: serde_json::Value) {
    let node = Node::start().await;
    let api = Api::of(&node);
    api.caller.topic("jobs", &[]).await;
    let records = ["bad", "bad", "good", "good"].map(|it| json!({"key": "a", "value": it}));
    api.post("/v1/topics/jobs/records", json!(records)).await;
    let receiver = Receiver::start(|it| status(if it.text() == "bad" { 502 } else { 204 }));
    let hook = json!({"topics": ["jobs"], "start": "earliest", "url": receiver.url, "max_backoff": "1ms", setting: limit});
    api.put(HOOK, hook).await;
    wait_until("the good records", || async {
        requests(&receiver, "good") == 2
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_waits_while_another_record_has_the_slot_of_its_key() {
    let node = Node::start().await;
    let api = with_backlog(&node, "a").await;
    api.post(
        "/v1/topics/jobs/records",
        json!([{"key": "a", "value": "hangs"}]),
    )
    .await;
    let receiver = Receiver::start(|it| match it.text() {
        "hangs" => None,
        "a" => status(502),
        _ => status(400),
    });
    let hook = json!({
        "topics": ["jobs"], "start": "earliest", "url": receiver.url, "backoff": "200ms", "max_backoff": "500ms", "timeout": "15m", "key_concurrency": 1,
    });
    api.put(HOOK, hook).await;
    wait_until("the second record", || async {
        requests(&receiver, "hangs") == 1
    })
    .await;
    let before = requests(&receiver, "a");
    write(&api, "b").await;
    wait_until("the retries of another key", || async {
        4 <= requests(&receiver, "b")
    })
    .await;
    assert_eq!(requests(&receiver, "a"), before);
}

#[tokio::test]
async fn a_pause_or_resume_that_names_a_key_is_refused_and_other_bodies_are_ignored() {
    let node = Node::start().await;
    let api = Api::of(&node);
    let receiver = Receiver::start(|_| status(204));
    api.put(QUEUE, json!({"fair": true})).await;
    api.put(
        HOOK,
        json!({"topics": ["jobs"], "start": "earliest", "url": receiver.url}),
    )
    .await;
    for (path, field) in [(QUEUE, "paused"), (HOOK, "state")] {
        for action in ["pause", "resume"] {
            let (route, before) = (format!("{path}/{action}"), api.get(path).await);
            let post =
                |body: &'static str| Reply::to(api.caller.request(Method::POST, &route).body(body));
            for body in [
                r#"{"key":"a"}"#,
                r#"{"keys":["a"]}"#,
                r#"{"key_base64":"YQ=="}"#,
                "key=a",
            ] {
                post(body).await.failed(400, "single key");
            }
            assert_eq!(api.get(path).await[field], before[field]);
            for body in ["", "null", r#"{"reason":"key=a","key":null}"#] {
                assert_ne!(post(body).await.expect(200).json()[field], before[field]);
            }
        }
    }
}

#[tokio::test]
async fn a_dry_run_refuses_the_same_changes_of_a_busy_queue_as_a_put() {
    let node = Node::start().await;
    let api = with_backlog(&node, "ab").await;
    api.put(QUEUE, json!({"key_concurrency": 2})).await;
    assert_eq!(acquire(&api.caller, 2, "0s").await, "ab");
    for (patch, field) in [
        (json!({"key_ordered": true}), Some("key_concurrency")),
        (json!({"key_concurrency": 1}), None),
        (json!({"key_ordered": true}), Some("key_ordered")),
        (
            json!({"key_ordered": true, "latest_per_key": true}),
            Some("latest_per_key"),
        ),
        (json!({"key_rate": "1/2h"}), Some("key_rate")),
    ] {
        let step = json!({"action": "put", "kind": "queue", "name": "jobs", "settings": patch});
        let tried = api.post("/v1/dry-run", json!({"step": step})).await;
        assert_eq!(tried["refusal"]["field"].as_str(), field);
        let done = api.caller.put(QUEUE, patch).await.json();
        assert_eq!(tried["refusal"]["detail"], done["detail"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_without_a_slot_is_still_replaced_by_a_newer_one() {
    let node = Node::start().await;
    let api = with_backlog(&node, "a").await;
    let receiver = Receiver::start(|_| status(502));
    let hook = json!({"topics": ["jobs"], "start": "earliest", "url": receiver.url, "max_backoff": "1ms", "key_concurrency": 1, "latest_per_key": true});
    api.put(HOOK, hook).await;
    receiver.wait("/", 2).await;
    let newer = json!([{"key": "a", "value": "new"}]);
    api.post("/v1/topics/jobs/records", newer).await;
    let keys = json!([{"key": "a", "waiting": 0, "in_flight": 1}]);
    wait_until("the newer one", || async { 1 < requests(&receiver, "new") }).await;
    api.shows(HOOK_KEYS, "/keys", keys).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_that_is_set_in_an_outage_returns_the_untried_records_to_the_queue() {
    let node = Node::start().await;
    let api = Api::of(&node);
    api.caller.topic("jobs", &[]).await;
    api.post(
        "/v1/topics/jobs/records",
        json!(vec![json!({"key": "a", "value": "a"}); 2_000]),
    )
    .await;
    let receiver = Receiver::start(|_| status(503));
    api.put(
        HOOK,
        json!({"topics": ["jobs"], "start": "earliest", "url": receiver.url, "max_backoff": "200ms"}),
    )
    .await;
    let in_flight = async || api.caller.get(HOOK).await.ok()["counts"]["in_flight"].as_u64();
    wait_until("the runner to hold the backlog", || async {
        Some(1_000) < in_flight().await
    })
    .await;
    api.put(HOOK, json!({"key_rate": "1/1h"})).await;
    wait_until("the backlog to return", || async {
        in_flight().await.is_some_and(|it| it < 1_000)
    })
    .await;
}
