//! Many jobs in one request: submitting and awaiting them, and results that travel with acknowledgements.

use reqwest::Method;
use serde_json::{Value, json};

use crate::support::api::{Api, list};
use crate::support::caller::{Caller, Reply};
use crate::support::jobs::{
    ACKNOWLEDGE, ACQUIRE, Endings, JOBS, QUEUE, RESULTS, all_stored, complete, done, id_of, lines,
    numbered, record, refusals, result, running, sorted, stored, take, untimed,
};
use crate::support::{ANY_PORT, Node, command, wait_until};

async fn state(api: &Api, message: &Value) -> Value {
    api.get(&format!("{JOBS}/{}", id_of(message))).await["state"].take()
}

async fn cancel(api: &Api, message: &Value) {
    let path = format!("{JOBS}/{}/cancel", id_of(message));
    assert_eq!(api.post(&path, json!({})).await["state"], "cancelled");
}

fn with(mut result: Value, field: &str, value: Value) -> Value {
    result[field] = value;
    result
}

#[tokio::test]
async fn one_request_submits_jobs_and_gets_the_results_that_travel_with_acquires() {
    let node = Node::start().await;
    let api = Api::of(&node);
    // Neither the queue nor its topics exist yet.
    let mut endings = Endings::open(&api.caller, numbered(3)).await;
    let mut finished = Vec::new();
    let mut message = take(&api, 1).await.remove(0);
    for (index, id) in endings.ids.clone().into_iter().enumerate() {
        assert_eq!(id, id_of(&message));
        let request = json!({"wait": if index < 2 { "50s" } else { "0s" }, "acknowledge": {"complete": [result(&message)]}});
        let mut acquired = api.caller.post(ACQUIRE, request).await.ok();
        assert_eq!(
            (&acquired["acknowledged"], &acquired["lost"]),
            (&json!(1), &json!([]))
        );
        assert_eq!(endings.line().await, Some(done(&message)));
        finished.push(message);
        message = list(&acquired["messages"].take()).pop().unwrap_or_default();
    }
    assert_eq!((endings.line().await, message), (None, Value::Null));

    let later = lines(&api.caller.post(JOBS, json!({"ids": endings.ids})).await);
    assert_eq!(later[0], json!({"ids": []}));
    assert_eq!(
        sorted(later[1..].to_vec()),
        sorted(finished.iter().map(done).collect())
    );
    let records = Vec::from_iter(finished.iter().map(record));
    assert_eq!(stored(&api, 0).await, records);
}

#[tokio::test]
async fn a_result_is_committed_while_its_acquire_waits_and_is_in_its_topic_after_a_wait() {
    let node = Node::start().await;
    let api = Api::of(&node);
    let mut endings = Endings::open(&api.caller, numbered(1)).await;
    let mut message = take(&api, 1).await.remove(0);
    let mut records = Vec::new();
    for round in 0..10 {
        let request = json!({"wait": "50s", "acknowledge": {"complete": [result(&message)]}});
        let caller = async {
            let job = format!("{JOBS}/{}?wait=50s", id_of(&message));
            let told = match round % 2 {
                0 => endings.line().await.unwrap(),
                _ => json!({"job": api.get(&job).await}),
            };
            assert_eq!(untimed(told), done(&message));
            records.push(record(&message));
            let page = api.caller.read(RESULTS).await;
            assert_eq!(page.values().len(), records.len());
            Endings::open(&api.caller, numbered(1)).await
        };
        let (mut acquired, next) = tokio::join!(api.post(ACQUIRE, request), caller);
        (message, endings) = (acquired["messages"][0].take(), next);
    }
    assert_eq!(stored(&api, 0).await, records);
}

#[tokio::test]
async fn a_caller_learns_of_every_kind_of_ending_and_of_ids_that_name_no_job() {
    let node = Node::start().await;
    let api = Api::of(&node);
    let jobs = running(&api, 5).await;
    let [accepted, rejected, cancelled, reported, unfinished] = &jobs[..] else {
        panic!("{jobs:?}");
    };
    let ids = Vec::from_iter(jobs.iter().map(id_of));
    let mut endings = Endings::open(&api.caller, json!({"ids": ids[..4]})).await;
    let progress = json!({"token": reported["token"], "values": ["half"]});
    api.post(&format!("{JOBS}/{}/progress", ids[3]), progress)
        .await;
    cancel(&api, cancelled).await;
    let verdicts = json!({
        "accept": [accepted["token"]],
        "reject": [{"token": rejected["token"], "reason": "no use"}],
        "complete": [with(result(reported), "has_progress", json!(true))],
    });
    assert_eq!(api.post(ACKNOWLEDGE, verdicts).await, all_stored(3));

    let mut expected = Vec::new();
    for id in &ids[..4] {
        expected.push(json!({"job": untimed(api.get(&format!("{JOBS}/{id}")).await)}));
    }
    let shown = |it: &Value| {
        json!([
            it["job"]["state"],
            it["job"]["last_error"],
            it["job"]["progress"]
        ])
    };
    assert_eq!(
        json!(Vec::from_iter(expected.iter().map(shown))),
        json!([
            ["done", null, null],
            ["dead", "no use", null],
            ["cancelled", null, null],
            ["done", null, "half"]
        ])
    );
    assert_eq!(endings.rest().await, sorted(expected));

    let asked = json!({"ids": [id_of(unfinished), "ai:0:99:1"]});
    for wait in ["", "?wait=1ms"] {
        let told = lines(
            &api.caller
                .post(&format!("{JOBS}{wait}"), asked.clone())
                .await,
        );
        let problems = told[1..]
            .iter()
            .map(|it| json!([it["id"], it["problem"]["code"]]));
        assert_eq!(
            Vec::from_iter(problems),
            [json!(["ai:0:99:1", "record_not_found"])]
        );
    }
}

#[tokio::test]
async fn each_result_of_a_request_is_judged_alone() {
    for carries in [false, true] {
        let node = Node::start().await;
        let api = Api::of(&node);
        api.caller
            .create(RESULTS, json!({"max_record_bytes": 1024}))
            .await;
        let jobs = running(&api, 8).await;
        let [
            first,
            stale,
            cancelled,
            large,
            unknown,
            swapped,
            foreign,
            last,
        ] = &jobs[..]
        else {
            panic!("{jobs:?}");
        };
        api.post(
            ACKNOWLEDGE,
            json!({"release": [{"token": stale["token"], "delay": "1h"}]}),
        )
        .await;
        cancel(&api, cancelled).await;
        let elsewhere = lines(&api.caller.post("/v1/queues/other/jobs", numbered(1)).await);
        let results = json!({"complete": [
            result(first),
            result(stale),
            result(cancelled),
            with(result(large), "value", json!("x".repeat(2000))),
            with(result(unknown), "id", json!("ai:0:99:1")),
            with(result(swapped), "id", json!(id_of(last))),
            with(result(foreign), "id", elsewhere[0]["ids"][0].clone()),
            result(last),
        ]});
        // The second time, it is a retry.
        for _ in 0..2 {
            let (path, body) = match carries {
                // It would outlast the request's timeout if it waited.
                true => (ACQUIRE, json!({"wait": "60s", "acknowledge": results})),
                false => (ACKNOWLEDGE, results.clone()),
            };
            let response = api.caller.post(path, body).await.ok();
            assert_eq!(response["acknowledged"], 2, "{response}");
            assert_eq!(
                response["lost"],
                json!([stale["token"], cancelled["token"]])
            );
            let refused = [(large, 413), (unknown, 404), (swapped, 400), (foreign, 400)];
            assert_eq!(
                refusals(&response),
                refused.map(|(it, status)| json!([it["token"], status]))
            );
        }
        let other = json!({"complete": [with(result(first), "value", json!("other"))]});
        assert_eq!(
            api.post(ACKNOWLEDGE, other).await["lost"],
            json!([first["token"]])
        );

        for refused in &jobs[3..7] {
            assert_eq!(state(&api, refused).await, "in_flight");
        }
        assert_eq!(complete(&api.caller, &jobs[3..7]).await, all_stored(4));
        assert_eq!(
            stored(&api, 0).await,
            [first, last, large, unknown, swapped, foreign].map(record)
        );
        assert_eq!(state(&api, stale).await, "retrying");
        assert_eq!(state(&api, cancelled).await, "cancelled");
    }
}

#[tokio::test]
async fn the_lost_result_of_a_cancelled_job_frees_its_slot() {
    let node = Node::start().await;
    let api = Api::of(&node);
    api.put(QUEUE, json!({"concurrency": 1})).await;
    api.caller.post(JOBS, numbered(4)).await.success();
    // The topic of results exists only the second time.
    for _ in 0..2 {
        let cancelled = take(&api, 1).await;
        cancel(&api, &cancelled[0]).await;
        assert_eq!(api.post(ACQUIRE, json!({})).await["messages"], json!([]));
        assert_eq!(
            complete(&api.caller, &cancelled).await["lost"],
            json!([cancelled[0]["token"]])
        );
        assert_eq!(
            complete(&api.caller, &take(&api, 1).await).await,
            all_stored(1)
        );
    }
}

#[tokio::test]
async fn a_refused_submission_stores_nothing() {
    let node = Node::start().await;
    let api = Api::of(&node);
    let caller = &api.caller;
    for topic in ["ai", "prompts"] {
        caller
            .create(topic, json!({"max_record_bytes": 1024}))
            .await;
    }
    api.put(QUEUE, json!({"topics": ["prompts"]})).await;
    for path in [JOBS.to_owned(), format!("{JOBS}?topic=typo&wait=1s")] {
        caller
            .post(&path, numbered(1))
            .await
            .refused(&["does not consume"]);
    }
    caller.get("/v1/topics/typo").await.expect(404);
    let path = &format!("{JOBS}?topic=prompts");
    let large = json!({"jobs": [{"value": 1}, {"value": "x".repeat(2000)}]});
    let problem = caller.post(path, large).await.expect(413).json();
    assert_eq!(
        (&problem["record"], &problem["outcome"]),
        (&json!(1), &json!("refused"))
    );
    caller
        .post(path, json!({"jobs": {"value": 1}}))
        .await
        .refused(&["list"]);
    caller
        .post(path, json!({"jobs": [{"value": 1}], "ids": ["ai:0"]}))
        .await
        .refused(&["ids"]);
    caller
        .post(path, numbered(10_001))
        .await
        .refused(&["number of jobs"]);
    api.post("/v1/groups/readers/poll", json!({"topics": ["ai"]}))
        .await;
    caller
        .post("/v1/queues/readers/jobs?topic=ai", numbered(1))
        .await
        .expect(409);
    for topic in ["ai", "prompts"] {
        assert_eq!(caller.read(topic).await.values(), [""; 0]);
    }

    let submitted = lines(&caller.post(path, numbered(1)).await);
    assert_eq!(
        submitted,
        [json!({"ids": [id_of(&take(&api, 1).await[0])]})]
    );
}

#[tokio::test]
async fn a_retry_under_one_key_gets_the_same_ids_and_the_endings_that_it_has_missed() {
    let node = Node::start().await;
    let api = Api::of(&node);
    let caller = api.caller.with_header("idempotency-key", "once");
    let first = lines(&caller.post(JOBS, numbered(2)).await);
    let jobs = take(&api, 2).await;
    assert_eq!(complete(&api.caller, &jobs[..1]).await, all_stored(1));

    let mut retried = Endings::open(&caller, numbered(2)).await;
    assert_eq!(first, [json!({"ids": retried.ids})]);
    assert_eq!(retried.line().await, Some(done(&jobs[0])));
    assert_eq!(complete(&api.caller, &jobs[1..]).await, all_stored(1));
    assert_eq!(retried.rest().await, [done(&jobs[1])]);
    caller
        .post(JOBS, numbered(3))
        .await
        .failed(422, "idempotency_key_reuse");
    // A client of version 0.8.0 may fall back to the route of a plain write between two attempts.
    let records = json!({"records": numbered(2)["jobs"]});
    caller
        .post("/v1/topics/ai/records", records)
        .await
        .success();
    assert_eq!(api.read_from("ai", 0, "earliest").await.0.len(), 2);
}

#[tokio::test]
async fn a_caller_beyond_the_bound_gets_429_while_jobs_are_stored_and_finished() {
    let dir = tempfile::tempdir().unwrap();
    let mut start = command(dir.path());
    start.arg("start").env("TEST_TUNING", "key_readers=20000");
    let node = Node::start_as(start, &dir.path().join("data"), ANY_PORT).await;
    let (api, caller) = (Api::of(&node), Caller::anonymous(&node));
    let jobs = running(&api, 2).await;
    let (path, asked) = (
        format!("{JOBS}?wait=50s"),
        json!({"ids": [id_of(&jobs[0])]}),
    );
    let mut admitted = Vec::new();
    let refused = loop {
        let request = caller.request(Method::POST, &path).json(&asked);
        let response = request.send().await.unwrap();
        if response.status() != 200 {
            break Reply::of(response).await;
        }
        admitted.push(response);
        assert!(admitted.len() < 100, "nothing bounds the callers");
    };
    refused.throttled();
    assert!(!admitted.is_empty());

    let submitted = lines(&caller.post(&path, numbered(1)).await);
    let (id, problem) = (&submitted[1]["id"], &submitted[1]["problem"]);
    assert_eq!(submitted[0], json!({"ids": [id]}));
    assert_eq!(
        (&problem["status"], &problem["retryable"]),
        (&json!(429), &json!(true))
    );
    let request = json!({"wait": "50s", "acknowledge": {"complete": [result(&jobs[0])]}});
    let acquired = caller.post(ACQUIRE, request).await.ok();
    assert_eq!(*id, id_of(&acquired["messages"][0]));
    for response in admitted {
        assert_eq!(lines(&Reply::of(response).await)[1..], [done(&jobs[0])]);
    }
    wait_until("room for another caller", || async {
        caller
            .post(JOBS, json!({"ids": [id_of(&jobs[1])]}))
            .await
            .is_success()
    })
    .await;
}
