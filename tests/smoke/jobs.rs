//! Jobs over HTTP: their results, progress and cancellation, snoozes, and the limits of a whole queue.

use reqwest::Method;
use serde_json::{Value, json};

use crate::support::Node;
use crate::support::api::Api;
use crate::support::caller::{Caller, Reply};
use crate::support::jobs::untimed;

const QUEUE: &str = "/v1/queues/ai";

/// Submits a job, and returns its id and its path.
async fn submit(api: &Api, topic: &str, key: &str) -> (String, String) {
    let path = format!("/v1/topics/{topic}/publish?key={key}");
    let at = api.post(&path, json!("prompt")).await;
    let id = format!(
        "{topic}:{}:{}:{}",
        at["partition"], at["offset"], at["timestamp"]
    );
    (id.clone(), format!("{QUEUE}/jobs/{id}"))
}

/// The token of the next job.
async fn take(api: &Api) -> Value {
    let request = json!({"wait": "60s", "lock": "1h"});
    api.post(&format!("{QUEUE}/acquire"), request).await["messages"][0]["token"].take()
}

/// The topics and keys of what an acquire gets at once.
async fn take_all(api: &Api) -> Vec<String> {
    let acquired = api
        .caller
        .post(
            &format!("{QUEUE}/acquire"),
            json!({"max": 10, "lock": "1h"}),
        )
        .await;
    let keys = acquired.each("messages", "key");
    let topics = acquired.each("messages", "topic").into_iter();
    topics
        .zip(keys)
        .map(|(topic, key)| format!("{topic} {key}"))
        .collect()
}

async fn acknowledge(api: &Api, actions: Value) -> Value {
    api.post(&format!("{QUEUE}/acknowledge"), actions).await
}

async fn progress(caller: &Caller, job: &str, token: &Value, values: Value) -> Reply {
    caller
        .post(
            &format!("{job}/progress"),
            json!({"token": token, "values": values}),
        )
        .await
}

async fn finish(caller: &Caller, job: &str, token: &Value, value: Value) -> Reply {
    caller
        .post(
            &format!("{job}/result"),
            json!({"token": token, "value": value}),
        )
        .await
}

async fn cancel(api: &Api, job: &str) -> Value {
    api.caller
        .send(Method::POST, &format!("{job}/cancel"), &[], "")
        .await
        .ok()
}

/// The type and the data of each event, and the id of the last that has one.
fn events(stream: &str) -> (Vec<String>, String) {
    let fields = |name: &'static str| stream.lines().filter_map(move |it| it.strip_prefix(name));
    let events = fields("event: ").zip(fields("data: "));
    let shown = events.map(|(kind, data)| match kind {
        "end" => format!(
            "end {}",
            serde_json::from_str::<Value>(data).unwrap()["state"]
        ),
        "retrying" => kind.into(),
        _ => format!("{kind} {data}"),
    });
    (
        shown.collect(),
        fields("id: ").next_back().unwrap_or_default().to_owned(),
    )
}

#[tokio::test]
async fn a_caller_gets_the_result_that_is_stored_once_and_outlasts_its_record() {
    let node = Node::start().await;
    let api = Api::of(&node);
    // The first job has neither a queue nor a topic of results yet, and the second has both.
    for value in [Value::Null, json!({"ok": true})] {
        let (id, job) = submit(&api, "ai", "ada").await;
        assert_eq!(
            untimed(api.get(&job).await),
            json!({"id": id, "key": "ada", "state": "not_reached"})
        );
        let waiting = format!("{job}?wait=60s");
        let work = async {
            let token = take(&api).await;
            progress(&api.caller, &job, &token, json!([1, 2]))
                .await
                .expect(204);
            let running =
                json!({"id": id, "key": "ada", "state": "in_flight", "attempt": 1, "progress": 2});
            assert_eq!(untimed(api.get(&format!("{job}?wait=1ms")).await), running);
            for _ in 0..2 {
                finish(&api.caller, &job, &token, value.clone())
                    .await
                    .expect(204);
            }
            finish(&api.caller, &job, &token, json!("other"))
                .await
                .failed(409, "lock_lost");
        };
        let (awaited, ()) = tokio::join!(api.get(&waiting), work);
        let done = json!({"id": id, "key": "ada", "state": "done", "attempt": 1, "progress": 2, "result": value});
        assert_eq!(
            [api.get(&job).await, cancel(&api, &job).await],
            [(); 2].map(|()| awaited.clone())
        );
        assert_eq!(untimed(awaited), done);

        api.delete("/v1/topics/ai").await;
        assert_eq!(api.get(&waiting).await["result"], value);
    }
    assert_eq!(api.read_from("ai.results", 0, "earliest").await.0.len(), 6);
}

#[tokio::test]
async fn a_bad_request_names_its_cause_and_leaves_the_job_as_it_was() {
    let node = Node::start().await;
    let api = Api::of(&node);
    let caller = &api.caller;
    caller
        .create("ai.results", json!({"max_record_bytes": 1024}))
        .await;
    let ((_, job), (_, other)) = (submit(&api, "ai", "a").await, submit(&api, "ai", "b").await);
    let stale = take(&api).await;
    acknowledge(&api, json!({"snooze": [stale]})).await;
    let token = take(&api).await;
    let before = api.get(&job).await;
    assert_eq!(
        (&before["state"], &before["attempt"]),
        (&json!("in_flight"), &json!(2))
    );

    caller
        .get(&format!("{QUEUE}/jobs/ai:0:0"))
        .await
        .failed(400, "TOPIC:PARTITION:OFFSET:TIMESTAMP");
    for unknown in ["ai:0:0:5", "ai:0:9:5", "ai:7:0:5", "nothing:0:0:5"] {
        let path = format!("{QUEUE}/jobs/{unknown}");
        caller.get(&path).await.failed(404, "has no job");
        finish(caller, &path, &token, json!(1))
            .await
            .failed(404, "has no job");
    }
    finish(caller, &job, &token, json!("x".repeat(2000)))
        .await
        .expect(413);
    finish(caller, &job, &stale, json!(1))
        .await
        .failed(409, "lock_lost");
    progress(caller, &job, &stale, json!([1]))
        .await
        .failed(409, "lock_lost");
    finish(caller, &other, &token, json!(1))
        .await
        .failed(400, "another message");
    finish(caller, &job, &json!("?"), json!(1))
        .await
        .failed(400, "not a token");
    caller
        .post(&format!("{job}/result"), json!({"token": token}))
        .await
        .failed(400, "value");
    let headers = [("accept", "text/event-stream"), ("last-event-id", "0:1")];
    caller
        .send(Method::GET, &job, &headers, "")
        .await
        .failed(400, "Last-Event-ID");
    assert_eq!(api.get(&job).await, before);
    finish(caller, &job, &token, json!(1)).await.expect(204);
}

#[tokio::test]
async fn a_stream_resumes_and_never_mixes_two_attempts() {
    let node = Node::start().await;
    let api = Api::of(&node);
    let (_, job) = submit(&api, "ai", "ada").await;
    let mut stream = api.caller.events(&job).await;
    let first = take(&api).await;
    let retried = api.caller.with_header("idempotency-key", "1");
    for _ in 0..2 {
        progress(&retried, &job, &first, json!(["a", "b\nc"]))
            .await
            .expect(204);
    }
    stream.receive("c\"\n\n").await;
    let (begun, position) = events(&stream.received);
    assert_eq!(
        begun,
        [
            r#"start {"attempt":1}"#,
            r#"progress "a""#,
            r#"progress "b\nc""#
        ]
    );

    acknowledge(&api, json!({"release": [{"token": first, "delay": "0s"}]})).await;
    stream.receive("event: retrying").await;
    let second = take(&api).await;
    // The page drops the first attempt's text before the second has any.
    stream.receive(r#"{"attempt":2}"#).await;
    assert_eq!(api.get(&job).await.get("progress"), None);
    progress(&api.caller, &job, &second, json!(["x"]))
        .await
        .expect(204);
    finish(&api.caller, &job, &second, json!(1))
        .await
        .expect(204);
    stream.ends().await;
    let rest = [r#"start {"attempt":2}"#, r#"progress "x""#, r#"end "done""#].map(String::from);
    let all = [&begun[..], &rest].concat();
    assert_eq!(
        events(&stream.received).0,
        [&begun[..], &["retrying".into()], &rest].concat()
    );

    for (id, expected) in [("", &all[..]), (&position, &rest)] {
        let mut stream = api
            .caller
            .with_header("last-event-id", id)
            .events(&job)
            .await;
        stream.ends().await;
        assert_eq!(events(&stream.received).0, expected);
    }
}

#[tokio::test]
async fn a_job_is_cancelled_in_any_state_and_then_takes_no_result() {
    let node = Node::start().await;
    let api = Api::of(&node);
    let (_, waiting) = submit(&api, "ai", "waiting").await;
    assert_eq!(cancel(&api, &waiting).await["state"], "cancelled");
    api.put(QUEUE, json!({"concurrency": 1})).await;
    let (_, retrying) = submit(&api, "ai", "retrying").await;
    let failure = json!({"token": take(&api).await, "delay": "1h", "reason": "busy"});
    acknowledge(&api, json!({"release": [failure]})).await;
    let (_, running) = submit(&api, "ai", "running").await;
    let token = take(&api).await;
    submit(&api, "ai", "next").await;

    let first = api.get(&format!("{QUEUE}/jobs?limit=1")).await;
    let next = format!(
        "{QUEUE}/jobs?page_token={}",
        first["next_page_token"].as_str().unwrap()
    );
    let listed = [first, api.get(&next).await].map(|page| {
        let job = &page["jobs"][0];
        json!([
            job["key"],
            job["state"],
            job["last_error"],
            page["jobs"].as_array().unwrap().len()
        ])
    });
    assert_eq!(
        listed,
        [
            json!(["retrying", "retrying", "busy", 1]),
            json!(["running", "in_flight", null, 1])
        ]
    );

    let mut stream = api.caller.events(&running).await;
    for job in [&retrying, &running, &running] {
        assert_eq!(cancel(&api, job).await["state"], "cancelled");
    }
    stream.ends().await;
    assert_eq!(
        events(&stream.received).0,
        [r#"start {"attempt":1}"#, r#"end "cancelled""#]
    );
    let lost = json!({"acknowledged": 0, "lost": [token]});
    assert_eq!(
        acknowledge(&api, json!({"renew": [{"token": token, "lock": "1h"}]})).await,
        json!({"acknowledged": 0, "lost": [token], "cancelled": [token]})
    );
    // The cancelled job keeps its place until its worker has stopped, which a result shows.
    assert_eq!(take_all(&api).await, [""; 0]);
    finish(&api.caller, &running, &token, json!(1))
        .await
        .failed(409, "cancelled");
    assert_eq!(take_all(&api).await, ["ai next"]);
    assert_eq!(acknowledge(&api, json!({"accept": [token]})).await, lost);
    assert_eq!(api.get(&running).await["state"], "cancelled");
    let exits = api.get(QUEUE).await["exits"].take();
    assert_eq!(
        (&exits["cancelled"], &exits["dead_lettered"]),
        (&json!(3), &json!(0))
    );
}

#[tokio::test]
async fn snoozes_spend_no_delivery_and_a_dead_job_keeps_its_error_after_a_crash() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::start_in(&dir.path().join("data"), &[]).await;
    let api = Api::of(&node);
    api.put(QUEUE, json!({"max_deliveries": 2, "backoff": "0s"}))
        .await;
    let (_, job) = submit(&api, "ai", "ada").await;
    let mut token = take(&api).await;
    for _ in 0..3 {
        let request = json!({"wait": "60s", "acknowledge": {"snooze": [token]}});
        token = api.post(&format!("{QUEUE}/acquire"), request).await["messages"][0]["token"].take();
    }
    acknowledge(
        &api,
        json!({"release": [{"token": token, "reason": "first"}]}),
    )
    .await;
    assert_eq!(api.get(&job).await["state"], "retrying");
    acknowledge(
        &api,
        json!({"release": [{"token": take(&api).await, "reason": "last"}]}),
    )
    .await;
    let dead = api.get(&format!("{job}?wait=60s")).await;
    assert_eq!(
        json!([dead["state"], dead["attempt"], dead["last_error"]]),
        json!(["dead", 5, "last"])
    );

    api.shows(QUEUE, "/exits/dead_lettered", json!(1)).await;
    node.kill();
    let node = Node::start_in(&dir.path().join("data"), &[]).await;
    assert_eq!(Api::of(&node).get(&job).await, dead);
}

#[tokio::test]
async fn an_urgent_job_goes_first_within_the_limits_and_a_resting_key_waits() {
    let node = Node::start().await;
    let api = Api::of(&node);
    api.caller
        .put(QUEUE, json!({"urgent": ["ai.now"]}))
        .await
        .failed(400, "urgent must name only topics of the queue");
    api.caller
        .put(QUEUE, json!({"rate": "fast"}))
        .await
        .failed(400, "\"rate must be");
    submit(&api, "ai", "ada").await;
    let unfair = json!({"snooze": [{"token": take(&api).await, "whole_key": true}]});
    let reply = api
        .caller
        .post(&format!("{QUEUE}/acknowledge"), unfair)
        .await;
    assert!(reply.header("pilgrimage-warning").contains("set fair=true"));

    let settings = json!({"topics": ["ai", "ai.now"], "urgent": ["ai.now"], "concurrency": 1, "rate": "1000/s"});
    let queue = api.put(QUEUE, settings).await;
    assert_eq!(
        json!([queue["urgent"], queue["concurrency"], queue["rate"]]),
        json!([["ai.now"], 1, "1000/1s"])
    );
    submit(&api, "ai", "ada").await;
    let rest = json!({"token": take(&api).await, "delay": "1h", "whole_key": true});
    acknowledge(&api, json!({"snooze": [rest]})).await;
    for (topic, key) in [("ai", "bob"), ("ai.now", "ada"), ("ai.now", "bob")] {
        submit(&api, topic, key).await;
    }
    assert_eq!(take_all(&api).await, ["ai.now bob"]);
    let keys = api.caller.get(&format!("{QUEUE}/keys")).await;
    assert_eq!(keys.each("keys", "limit"), ["snooze", "concurrency"]);

    let queue = api
        .put(
            &format!("{QUEUE}?force=true"),
            json!({"topics": ["ai"], "concurrency": 0, "rate": "1/h", "fair": true}),
        )
        .await;
    assert_eq!(queue["urgent"], json!([]));
    let delivered = api
        .post(&format!("{QUEUE}/acquire"), json!({"wait": "60s"}))
        .await;
    assert_eq!(delivered["messages"][0]["key"], "bob");
    submit(&api, "ai", "eve").await;
    assert_eq!(take_all(&api).await, [""; 0]);
}
