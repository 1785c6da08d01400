//! Jobs that are done, although their results cannot be stored.

use serde_json::json;

use crate::support::api::Api;
use crate::support::caller::Caller;
use crate::support::jobs::{
    ACKNOWLEDGE, Endings, JOBS, QUEUE, RESULTS, all_stored, complete, id_of, numbered, running,
    take, untimed,
};
use crate::support::{Node, command};

#[tokio::test(flavor = "multi_thread")]
async fn every_reader_learns_why_a_job_has_no_result() {
    let node = Node::start().await;
    let api = Api::of(&node);
    api.caller
        .create(RESULTS, json!({"max_record_bytes": 1024}))
        .await;
    api.put(QUEUE, json!({})).await;
    let mut endings = Endings::open(&api.caller, numbered(2)).await;
    let jobs = take(&api, 2).await;
    let (id, token) = (id_of(&jobs[0]), &jobs[0]["token"]);
    for invalid in [
        json!({"id": id, "token": token}),
        json!({"id": id, "token": token, "value": null, "error": "both"}),
    ] {
        let reply = api
            .caller
            .post(ACKNOWLEDGE, json!({"complete": [invalid]}))
            .await;
        reply.failed(400, "`value` or `error`");
    }

    let carried = json!({"complete": [{"id": id, "token": token, "error": "not JSON", "has_progress": false}]});
    for _retry in 0..2 {
        assert_eq!(api.post(ACKNOWLEDGE, carried.clone()).await, all_stored(1));
    }
    let other = json!({"complete": [{"id": id, "token": token, "error": "another"}]});
    assert_eq!(api.post(ACKNOWLEDGE, other).await["lost"], json!([token]));
    let first = json!({"id": id, "state": "done", "attempt": 1, "result_error": "not JSON"});
    assert_eq!(endings.line().await, Some(json!({"job": first})));
    assert_eq!(untimed(api.get(&format!("{JOBS}/{id}")).await), first);

    // The reason is shortened, and the topic's limit does not apply to it.
    let own = json!({"token": jobs[1]["token"], "error": "é".repeat(1000)});
    api.post(&format!("{JOBS}/{}/result", id_of(&jobs[1])), own)
        .await;
    let listed = api.caller.get(&format!("{JOBS}?state=done")).await;
    assert_eq!(
        listed.each("jobs", "result_error"),
        ["é".repeat(512), "not JSON".into()]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_takes_no_further_topic_creates_that_of_results() {
    let dir = tempfile::tempdir().unwrap();
    let mut start = command(dir.path());
    start
        .args(["start", "--memory-limit", "256MiB"])
        .env("TEST_TUNING", "objects=2097152");
    let node = Node::start_as(start, &dir.path().join("data"), "127.0.0.1:0").await;
    let api = Api::of(&node);
    api.put(QUEUE, json!({})).await;
    let jobs = running(&api, 1).await;
    for number in 0.. {
        let reply = api
            .caller
            .put(&format!("/v1/topics/t{number}"), json!({}))
            .await;
        if !reply.is_success() {
            reply.failed(422, "limit_reached");
            break;
        }
    }
    assert_eq!(complete(&api.caller, &jobs).await, all_stored(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_says_that_a_result_does_not_fit_the_schema() {
    let node = Node::start().await;
    let api = Api::of(&node);
    let schema = json!({"schemaType": "JSON", "schema": r#"{"type":"object"}"#});
    api.post("/subjects/results/versions", schema).await;
    api.caller.create(RESULTS, json!({})).await;
    let binding = json!({"value": {"subject": "results"}});
    api.put(&format!("/v1/topics/{RESULTS}/schema"), binding)
        .await;
    api.put(QUEUE, json!({})).await;
    let job = &running(&api, 1).await[0];
    let path = format!("{JOBS}/{}", id_of(job));
    let own = format!("{path}/result");
    let refused = json!({"token": job["token"], "value": 1});
    api.caller.post(&own, refused).await.expect(400);
    api.post(&own, json!({"token": job["token"], "error": "no object"}))
        .await;
    assert_eq!(api.get(&path).await["result_error"], "no object");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_learns_before_its_first_job_that_the_topic_of_results_is_missing() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start_in(&dir.path().join("data"), &["--auto-create-topics", "false"]).await;
    let api = Caller::anonymous(&node);
    let check = async || {
        let path = format!("{JOBS}/ai:2147483647:0:0/progress");
        let nothing = json!({"token": "0000000000", "values": []});
        api.post(&path, nothing).await.json()["code"].take()
    };
    assert_eq!(check().await, "topic_not_found");
    api.create(RESULTS, json!({})).await;
    assert_ne!(check().await, "topic_not_found");
}
