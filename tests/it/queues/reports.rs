//! What holds a queue back, its workers, and the work that they could take.

use serde_json::{Value, json};

use crate::support::api::Api;
use crate::support::jobs::{ACKNOWLEDGE, ACQUIRE, QUEUE, id_of, running, take};
use crate::support::server::Server;
use crate::support::{Node, eventually, require};

/// Waits until a queue's cause, due messages, busy and idle workers and runnable messages are these.
async fn reports(api: &Api, queue: &str, expected: Value) -> Value {
    eventually(&format!("{queue}: {expected}"), async || {
        let report = api.get(&format!("{queue}/report")).await;
        let shown =
            ["held_by", "due", "busy_workers", "idle_workers", "runnable"].map(|it| &report[it]);
        require(json!(shown) == expected, &report).map(|()| report)
    })
    .await
}

/// The same while a worker asks for two more messages.
async fn reports_beside_a_worker(api: &Api, queue: &str, expected: Value) {
    let work = async {
        loop {
            api.post(
                &format!("{queue}/acquire"),
                json!({"max": 2, "wait": "50s", "lock": "1h"}),
            )
            .await;
        }
    };
    tokio::select! {
        () = work => {}
        _ = reports(api, queue, expected) => {}
    }
}

#[tokio::test]
async fn each_limit_is_named_and_leaves_only_what_it_allows_runnable() {
    let node = Node::start().await;
    let api = Api::of(&node);
    api.caller.create("t", json!({"partitions": 1})).await;
    let records = (0..20).map(|it| json!({"key": format!("{}", it % 2), "value": it}));
    api.post("/v1/topics/t/records", records.collect()).await;
    for (setting, value, expected) in [
        ("concurrency", json!(3), json!(["concurrency", 17, 3, 2, 3])),
        ("rate", json!("1/h"), json!(["rate", 19, 1, 2, 2])),
        (
            "key_concurrency",
            json!(2),
            json!(["key_concurrency", 16, 4, 2, 4]),
        ),
        ("key_rate", json!("1/h"), json!(["key_rate", 18, 2, 2, 3])),
        (
            "key_ordered",
            json!(true),
            json!(["key_order", 18, 2, 2, 2]),
        ),
        (
            "max_in_flight",
            json!(5),
            json!(["max_in_flight", 15, 5, 2, 5]),
        ),
        ("fair", json!(true), json!([null, 0, 20, 2, 20])),
    ] {
        let queue = format!("/v1/queues/{setting}");
        api.put(&queue, json!({"topics": ["t"], setting: value}))
            .await;
        reports_beside_a_worker(&api, &queue, expected).await;
    }
    // No worker has read its keys.
    api.put(QUEUE, json!({"topics": ["t"], "key_concurrency": 3}))
        .await;
    api.shows(
        &format!("{QUEUE}/backlog"),
        "",
        json!({"backlog": 20, "runnable": 6}),
    )
    .await;
    assert_eq!(
        api.get(&format!("{QUEUE}/report")).await["held_by"],
        "no_worker"
    );
    api.post(&format!("{QUEUE}/pause"), json!({})).await;
    reports(&api, QUEUE, json!(["paused", 20, 0, 0, 0])).await;
}

#[tokio::test]
async fn only_due_messages_have_an_age_and_call_for_workers() {
    let node = Node::start().await;
    let api = Api::of(&node);
    api.put(QUEUE, json!({"backoff": "1h", "max_backoff": "1h"}))
        .await;
    let jobs = running(&api, 2).await;
    api.post(ACKNOWLEDGE, json!({"release": [jobs[0]["token"]]}))
        .await;
    let write = async |record: Value| api.post("/v1/topics/ai/records", json!([record])).await;
    write(json!({"value": 1, "headers": {"deliver-after": "1h"}})).await;
    assert_eq!(
        reports(&api, QUEUE, json!([null, 0, 1, 0, 1])).await["oldest_due_ms"],
        0
    );

    // It has waited since its append, and not since the time that its producer gave it.
    write(json!({"value": 2, "timestamp": jobs[0]["timestamp"].as_u64().unwrap() - 1_800_000}))
        .await;
    eventually("an age of some seconds", async || {
        let report = reports(&api, QUEUE, json!(["too_few_workers", 1, 1, 0, 2])).await;
        require(
            report["oldest_due_ms"]
                .as_u64()
                .is_some_and(|it| (5_000..600_000).contains(&it)),
            &report,
        )
    })
    .await;
    api.post(
        ACKNOWLEDGE,
        json!({"renew": [{"token": jobs[1]["token"], "lock": "1ms"}]}),
    )
    .await;
    reports(&api, QUEUE, json!(["no_worker", 1, 0, 0, 1])).await;
    api.post(ACQUIRE, json!({"wait": "50s", "lock": "1h"}))
        .await;
    reports(&api, QUEUE, json!([null, 0, 1, 0, 1])).await;
}

#[tokio::test]
async fn a_worker_beyond_its_quota_is_reported_as_refused_and_a_stranger_is_not() {
    let server = Server::start().await;
    let admin = &server.admin;
    let api = Api {
        caller: admin.clone(),
    };
    let worker = admin.user("worker", &["consumer", "producer"]).await;
    let stranger = admin.user("stranger", &[]).await;
    api.put(QUEUE, json!({"concurrency": 1})).await;
    write_for_one_key(&api, 2).await;
    let job = &take(&api, 1).await[0];
    api.put("/v1/queues/other", json!({"topics": ["ai"]})).await;
    for user in ["worker", "stranger"] {
        let limits = json!({"limits": {"bytes_per_second": 1000}});
        api.put(&format!("/v1/users/{user}"), limits).await;
    }
    // These writes spend the quotas of many minutes.
    admin.topic("spent", &[]).await;
    admin.acl("stranger allow write topic spent").await;
    for user in [&worker, &stranger] {
        user.publish("spent", &"x".repeat(900_000)).await.success();
        user.publish("spent", "x").await.throttled();
    }
    assert!(stranger.post(ACQUIRE, json!({})).await.is_forbidden());

    let result = json!({"token": job["token"], "value": 1});
    for (queue, cause, path, body) in [
        ("/v1/queues/other", "no_worker", "acquire".into(), json!({})),
        (
            QUEUE,
            "concurrency",
            format!("jobs/{}/result", id_of(job)),
            result,
        ),
    ] {
        let report = format!("{queue}/report");
        assert_eq!(api.get(&report).await["held_by"], cause);
        eventually("the report to name the refusals", async || {
            worker
                .post(&format!("{queue}/{path}"), body.clone())
                .await
                .throttled();
            let report = api.get(&report).await;
            require(report["held_by"] == "workers_refused", report)
        })
        .await;
    }
    reports(&api, QUEUE, json!(["concurrency", 1, 1, 0, 1])).await;
}

/// Waits until the series that start with this have that sum.
async fn measures(api: &Api, series: &str, expected: f64) {
    eventually(series, async || {
        let found = api.metric(series).await;
        require(found == Some(expected), json!(found))
    })
    .await;
}

/// Writes so many jobs of one key.
async fn write_for_one_key(api: &Api, count: usize) {
    let records = (0..count).map(|it| json!({"key": "ada", "value": it}));
    api.post("/v1/topics/ai/records", records.collect()).await;
}

#[tokio::test]
async fn jobs_behind_a_busy_key_call_for_no_further_workers() {
    let node = Node::start().await;
    let api = Api::of(&node);
    api.put(QUEUE, json!({"key_ordered": true})).await;
    write_for_one_key(&api, 100).await;
    take(&api, 1).await;
    reports(&api, QUEUE, json!(["key_order", 99, 1, 0, 1])).await;
}

#[tokio::test]
async fn new_jobs_of_a_snoozed_key_are_not_runnable() {
    let node = Node::start().await;
    let api = Api::of(&node);
    api.put(QUEUE, json!({"fair": true})).await;
    write_for_one_key(&api, 1).await;
    let token = &take(&api, 1).await[0]["token"];
    let snooze = json!({"token": token, "delay": "1h", "whole_key": true});
    api.post(ACKNOWLEDGE, json!({"snooze": [snooze]})).await;
    write_for_one_key(&api, 100).await;
    reports(&api, QUEUE, json!(["key_snooze", 100, 0, 0, 0])).await;
}

#[tokio::test]
async fn a_queue_of_dead_letters_has_no_series_for_its_missing_worker() {
    let node = Node::start().await;
    let api = Api::of(&node);
    api.put("/v1/queues/letters", json!({})).await;
    api.put(QUEUE, json!({"dead_letter": "letters"})).await;
    api.post("/v1/topics/letters/records", json!([{"value": 1}]))
        .await;
    write_for_one_key(&api, 1).await;
    measures(&api, "queue_runnable_messages", 2.0).await;
    let causes = [
        api.metric(r#"queue_held_back{queue="ai",cause="no_worker""#)
            .await,
        api.metric(r#"queue_held_back{queue="letters""#).await,
    ];
    assert_eq!(causes, [Some(1.0), None]);
}

#[tokio::test]
async fn deleted_jobs_are_counted_without_a_worker() {
    let node = Node::start().await;
    let api = Api::of(&node);
    api.caller.create("ai", json!({"partitions": 1})).await;
    api.put(QUEUE, json!({})).await;
    write_for_one_key(&api, 10).await;
    api.delete("/v1/topics/ai/partitions/0/records?before=10")
        .await;
    let series = r#"queue_finished_total{queue="ai",outcome="expired""#;
    measures(&api, series, 10.0).await;
}

#[tokio::test]
async fn a_wait_begins_with_the_append_and_not_with_the_producers_timestamp() {
    let node = Node::start().await;
    let api = Api::of(&node);
    api.put(QUEUE, json!({})).await;
    let first = running(&api, 1).await[0]["timestamp"].as_u64().unwrap();
    let record = json!({"value": 1, "timestamp": first - 1_800_000});
    api.post("/v1/topics/ai/records", json!([record])).await;
    take(&api, 1).await;
    measures(&api, "queue_wait_seconds_count", 2.0).await;
    let waited = api.metric("queue_wait_seconds_sum").await.unwrap();
    assert!(waited < 600.0, "{waited}");
}
