//! What a job tells of its failures and its end, its timeout, and its retry.

use serde_json::{Value, json};

use crate::support::api::{Api, list};
use crate::support::jobs::{
    ACKNOWLEDGE, ACQUIRE, JOBS, QUEUE, complete, id_of, running, take, untimed,
};
use crate::support::{Node, eventually, require};

const STACK: &str = "Traceback:\n  File \"<app>\", line 1\nValueError: no";

fn path(message: &Value) -> String {
    format!("{JOBS}/{}", id_of(message))
}

async fn start(settings: Value) -> (Node, Api) {
    let node = Node::start().await;
    let api = Api::of(&node);
    for topic in ["ai", "ai.results"] {
        api.caller.create(topic, json!({"partitions": 1})).await;
    }
    api.put(QUEUE, settings).await;
    (node, api)
}

async fn trim(api: &Api, topic: &str, before: u64) {
    api.delete(&format!(
        "/v1/topics/{topic}/partitions/0/records?before={before}"
    ))
    .await;
}

#[tokio::test]
async fn a_retried_job_runs_once_more_and_all_its_history_outlasts_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::start_in(&dir.path().join("data"), &[]).await;
    let api = Api::of(&node);
    api.put(QUEUE, json!({"max_deliveries": 1})).await;
    let jobs = running(&api, 4).await;
    let failure = |job: &Value| json!({"token": job["token"], "reason": "no", "stack": STACK});
    let verdicts = json!({"release": [failure(&jobs[0])], "reject": [failure(&jobs[2])], "renew": [{"token": jobs[3]["token"], "lock": "1h"}]});
    api.post(ACKNOWLEDGE, verdicts).await;
    api.post(&format!("{}/cancel", path(&jobs[1])), json!({}))
        .await;
    let retry = async |api: &Api, job: &Value| {
        api.caller
            .post(&format!("{}/retry", path(job)), json!({}))
            .await
    };
    retry(&api, &jobs[3])
        .await
        .failed(409, "neither dead nor cancelled");
    for job in &jobs[..2] {
        let (one, other) = tokio::join!(retry(&api, job), retry(&api, job));
        assert_eq!(one.ok(), other.ok());
    }
    assert_eq!(
        api.post(&format!("{QUEUE}/redrive"), json!({})).await["redriven"],
        1
    );
    let copies = take(&api, 3).await;
    let mut before = Vec::new();
    for job in &jobs {
        before.push(api.get(&path(job)).await);
    }
    assert!(
        before.iter().all(|it| it["started_at"].is_i64()),
        "{before:?}"
    );
    assert!(
        before[..3].iter().all(|it| it["ended_at"].is_i64()),
        "{before:?}"
    );
    for n in [0, 2] {
        let dead = json!({"id": id_of(&jobs[n]), "state": "dead", "attempt": 1, "last_error": "no", "stack": STACK, "retried_as": id_of(&copies[n])});
        assert_eq!(
            (untimed(before[n].clone()), &copies[n]["headers"]),
            (dead, &jobs[n]["headers"])
        );
    }

    node.kill();
    let node = Node::start_in(&dir.path().join("data"), &[]).await;
    let api = Api::of(&node);
    for (job, before) in jobs.iter().zip(before) {
        assert_eq!(api.get(&path(job)).await, before);
    }
    for (job, copy) in jobs.iter().zip(&copies) {
        assert_eq!(retry(&api, job).await.ok()["id"], id_of(copy));
    }
    assert_eq!(api.post(ACQUIRE, json!({})).await["messages"], json!([]));
    assert_eq!(
        api.caller
            .get(&format!("{JOBS}?state=dead"))
            .await
            .each("jobs", "last_error"),
        ["no"; 2]
    );
    let other = api
        .post(
            "/v1/queues/other/acquire",
            json!({"topics": ["ai"], "max": 10}),
        )
        .await;
    assert_eq!(list(&other["messages"]).len(), 4);
}

#[tokio::test]
async fn a_job_keeps_its_key_with_its_result_and_tells_an_expired_result_from_none() {
    let (_node, api) = start(json!({})).await;
    let records = json!([{"key_base64": "/w==", "value": 0}, {"key": "ada", "value": 1}, {"value": 2}, {"value": 3}]);
    api.post("/v1/topics/ai/records", records).await;
    let jobs = take(&api, 4).await;
    complete(&api.caller, &jobs[..3]).await;
    api.post(ACKNOWLEDGE, json!({"accept": [jobs[3]["token"]]}))
        .await;
    let before = [
        api.get(&path(&jobs[0])).await,
        api.get(&path(&jobs[1])).await,
    ];
    trim(&api, "ai", 2).await;
    assert_eq!(
        [
            api.get(&path(&jobs[0])).await,
            api.get(&path(&jobs[1])).await
        ],
        before
    );

    trim(&api, "ai.results", 3).await;
    assert_eq!(
        untimed(api.get(&path(&jobs[2])).await),
        json!({"id": id_of(&jobs[2]), "state": "done", "result_expired": true})
    );
    assert_eq!(
        untimed(api.get(&path(&jobs[3])).await),
        json!({"id": id_of(&jobs[3]), "state": "done"})
    );
}

#[tokio::test]
async fn renewals_do_not_outlast_a_timeout_and_say_why_they_are_lost() {
    let (_node, api) = start(json!({"max_deliveries": 1, "lock": "1h"})).await;
    let cancelled = running(&api, 1).await.remove(0);
    api.post(&format!("{}/cancel", path(&cancelled)), json!({}))
        .await;
    api.post("/v1/topics/ai/publish", json!("hangs")).await;
    let acquired = api
        .caller
        .post(ACQUIRE, json!({"timeout": "200ms", "wait": "50s"}))
        .await;
    assert!(
        9 <= acquired
            .header("pilgrimage-cluster-level")
            .parse::<u32>()
            .unwrap()
    );
    let acquired = acquired.ok();
    let hung = &acquired["messages"][0];
    let tokens = [&cancelled["token"], &hung["token"]];
    assert_eq!(acquired["last_attempts"], json!([tokens[1]]));
    let renewals = tokens.map(|it| json!({"token": it, "lock": "1h"}));
    let lost = json!({"acknowledged": 0, "lost": tokens, "cancelled": [tokens[0]], "timed_out": [tokens[1]]});
    eventually("the timeout", async || {
        let renewed = api.post(ACKNOWLEDGE, json!({"renew": renewals})).await;
        require(renewed == lost, &renewed)
    })
    .await;
    let dead = api.get(&format!("{}?wait=50s", path(hung))).await;
    assert_eq!(
        [&dead["state"], &dead["last_error"]],
        [
            "dead",
            "the job exceeded its timeout, and its worker did not respond"
        ]
    );
    api.caller
        .post(ACQUIRE, json!({"timeout": "0s"}))
        .await
        .failed(400, "timeout");
    // Programs that mean a wait by this have always been served.
    let in_query = api
        .caller
        .post(&format!("{ACQUIRE}?timeout=0s"), json!({}))
        .await;
    assert!(
        in_query
            .success()
            .header("pilgrimage-warning")
            .contains("no effect")
    );
}

#[tokio::test]
async fn a_stream_tells_each_change_of_a_job_without_progress() {
    let (_node, api) = start(json!({"backoff": "1h", "max_backoff": "1h"})).await;
    let job = running(&api, 1).await.remove(0);
    let mut stream = api.caller.events(&path(&job)).await;
    stream.receive("event: start\ndata: {\"attempt\":1}").await;
    let renew = |lock: &str| json!({"renew": [{"token": job["token"], "lock": lock}]});
    api.post(ACKNOWLEDGE, renew("1ms")).await;
    stream
        .receive("event: retrying\ndata: {\"attempt\":1,\"due\":")
        .await;
    api.post(ACKNOWLEDGE, renew("1h")).await;
    stream.receive("event: resumed").await;
    stream.received.clear();
    api.post(
        ACKNOWLEDGE,
        json!({"snooze": [{"token": job["token"], "delay": "1h"}]}),
    )
    .await;
    stream.receive("event: retrying").await;
    trim(&api, "ai", 1).await;
    stream.receive("\"state\":\"expired\"").await;
    stream.ends().await;
}

#[tokio::test]
async fn a_new_queue_has_lost_no_record_that_was_trimmed_before_it() {
    let node = Node::start().await;
    let api = Api::of(&node);
    api.caller.create("ai", json!({"partitions": 1})).await;
    let records = (0..3).map(|value| json!({"value": value}));
    api.post("/v1/topics/ai/records", records.collect()).await;
    trim(&api, "ai", 2).await;
    assert_eq!(take(&api, 1).await[0]["offset"], 2);
    let queue = api.get(QUEUE).await;
    assert_eq!(queue["counts"]["expired"], 0, "{queue}");
    assert_eq!(queue["exits"]["expired"], 0, "{queue}");
}

/// A queue with so many partitions that each remembers only 200 times and 200 runs of dead jobs. Its jobs share one.
async fn start_with_one_busy_key(jobs: u64) -> (Node, Api) {
    let node = Node::start().await;
    let api = Api::of(&node);
    api.caller.create("ai", json!({"partitions": 50})).await;
    api.put(QUEUE, json!({"max_deliveries": 1})).await;
    let records = (0..jobs).map(|value| json!({"key": "ada", "value": value}));
    api.post("/v1/topics/ai/records", records.collect()).await;
    (node, api)
}

async fn reject(api: &Api, jobs: impl IntoIterator<Item = &Value>) {
    let rejections = jobs
        .into_iter()
        .map(|it| json!({"token": it["token"], "reason": "no"}));
    api.post(ACKNOWLEDGE, json!({"reject": Vec::from_iter(rejections)}))
        .await;
}

async fn await_burials(api: &Api) {
    eventually("the dead letters", async || {
        let queue = api.get(QUEUE).await;
        require(queue["dying"].as_u64().unwrap_or(0) == 0, &queue)
    })
    .await;
}

#[tokio::test]
async fn a_job_whose_death_is_forgotten_is_retried_by_its_letter() {
    let (_node, api) = start_with_one_busy_key(420).await;
    let jobs = take(&api, 420).await;
    complete(&api.caller, &jobs[1..2]).await;
    api.post(ACKNOWLEDGE, json!({"accept": [jobs[3]["token"]]}))
        .await;
    reject(&api, jobs.iter().step_by(2)).await;
    await_burials(&api).await;
    assert_eq!(api.get(&path(&jobs[0])).await["state"], "dead");
    let retry = async |job: &Value| {
        api.caller
            .post(&format!("{}/retry", path(job)), json!({}))
            .await
    };
    let copy = retry(&jobs[0]).await.ok()["id"].take();
    assert_eq!(copy, id_of(&take(&api, 1).await[0]));
    assert_eq!(retry(&jobs[0]).await.ok()["id"], copy);
    await_burials(&api).await;
    retry(&jobs[1])
        .await
        .failed(409, "neither dead nor cancelled");
    retry(&jobs[3]).await.failed(409, "no dead letter");
}

#[tokio::test]
async fn a_letter_tells_of_a_timeout_that_the_queue_has_forgotten() {
    let (_node, api) = start_with_one_busy_key(240).await;
    let acquired = api
        .post(ACQUIRE, json!({"max": 1, "timeout": "1ms", "wait": "50s"}))
        .await;
    let hung = path(&acquired["messages"][0]);
    api.get(&format!("{hung}?wait=50s")).await;
    reject(&api, &take(&api, 239).await).await;
    await_burials(&api).await;
    let job = api.get(&hung).await;
    assert_eq!(
        json!([job["started_at"], job["last_error"]]),
        json!([
            null,
            "the job exceeded its timeout, and its worker did not respond"
        ])
    );
}

#[tokio::test]
async fn the_jobs_of_a_redrive_that_is_cut_short_name_their_copies() {
    for key_ordered in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let mut node = Node::start_in(&dir.path().join("data"), &[]).await;
        let api = Api::of(&node);
        for topic in ["ai", "ai.dead-letters"] {
            api.caller.create(topic, json!({"partitions": 1})).await;
        }
        api.put(QUEUE, json!({"key_ordered": key_ordered})).await;
        let jobs = running(&api, 300).await;
        reject(&api, &jobs).await;
        await_burials(&api).await;
        let redrive = format!("{QUEUE}/redrive");
        // A redrive stores its progress after each 100 letters.
        tokio::select! {
            _ = api.post(&redrive, json!({})) => {}
            _ = take(&api, 101) => {}
        }
        node.kill();
        let node = Node::start_in(&dir.path().join("data"), &[]).await;
        let api = Api::of(&node);
        api.post(&redrive, json!({})).await;
        for job in jobs.iter().step_by(10) {
            let job = api.get(&path(job)).await;
            assert!(job["retried_as"].is_string(), "{job}");
        }
    }
}

#[tokio::test]
async fn a_stream_outlasts_its_queue_but_not_its_topic() {
    let (_node, api) = start(json!({})).await;
    let jobs = running(&api, 2).await;
    let mut first = api.caller.events(&path(&jobs[0])).await;
    let mut second = api.caller.events(&path(&jobs[1])).await;
    first.receive("event: start").await;
    second.receive("event: start").await;
    api.delete(QUEUE).await;
    // This wait lasts for several polls of the streams.
    let waiting = api.get(&format!("{}?wait=1s", path(&jobs[0]))).await;
    assert_eq!(waiting["state"], "not_reached");
    complete(&api.caller, &take(&api, 2).await[..1]).await;
    first.receive("\"state\":\"done\"").await;

    api.delete("/v1/topics/ai").await;
    second.receive("event: problem").await;
    second.receive("record_not_found").await;
}

#[tokio::test]
async fn a_stream_ends_with_its_topic_although_a_new_queue_never_had_its_job() {
    let (_node, api) = start(json!({})).await;
    let job = path(&running(&api, 1).await[0]);
    let mut stream = api.caller.events(&job).await;
    stream.receive("event: start").await;
    api.delete(QUEUE).await;
    // This wait lasts for several polls of the stream.
    api.get(&format!("{job}?wait=1s")).await;
    api.put(QUEUE, json!({"topics": ["other"]})).await;
    api.delete("/v1/topics/ai").await;
    stream.receive("record_not_found").await;
}

#[tokio::test]
async fn the_retry_of_one_queue_is_no_job_of_another() {
    let (_node, api) = start(json!({})).await;
    api.put("/v1/queues/other", json!({"topics": ["ai"]})).await;
    let jobs = running(&api, 1).await;
    reject(&api, &jobs).await;
    let copy = api
        .post(&format!("{}/retry", path(&jobs[0])), json!({}))
        .await;
    let foreign = format!("/v1/queues/other/jobs/{}", copy["id"].as_str().unwrap());
    let cancelled = api.post(&format!("{foreign}/cancel"), json!({})).await;
    assert_eq!(
        [&api.get(&foreign).await["state"], &cancelled["state"]],
        ["excluded"; 2]
    );
    api.put("/v1/queues/later", json!({"topics": ["ai"]})).await;
    let passed = foreign.replace("/other/", "/later/");
    api.post("/v1/topics/ai/records", json!([{"value": 1}]))
        .await;
    eventually("the queue to pass the copy", async || {
        api.post("/v1/queues/later/acquire", json!({"max": 9}))
            .await;
        let exits = api.get("/v1/queues/later").await["exits"].take();
        require(exits["skipped"] == 1, exits)
    })
    .await;
    assert_eq!(api.get(&passed).await["state"], "excluded");
    api.caller
        .post(&format!("{foreign}/retry"), json!({}))
        .await
        .failed(409, "neither dead nor cancelled");
}
