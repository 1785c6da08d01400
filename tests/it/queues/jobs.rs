//! Jobs and their callers, when the coordinator of their queue fails.

use std::cell::RefCell;

use reqwest::Method;
use serde_json::{Value, json};

use super::timers::fully_replicated;
use crate::support::api::{Api, list};
use crate::support::caller::{Caller, Reply};
use crate::support::cluster::{Cluster, NODES};
use crate::support::jobs::untimed;
use crate::support::{Node, eventually, require};

const QUEUE: &str = "/v1/queues/t";
const ACKNOWLEDGE: &str = "/v1/queues/t/acknowledge";

/// Writes a record, and returns the id of its job.
pub async fn submit(caller: &Caller, topic: &str, record: Value) -> String {
    let path = format!("/v1/topics/{topic}/records");
    let written = caller.post(&path, json!([record])).await.ok();
    let [partition, offset, timestamp] =
        ["partition", "offset", "timestamp"].map(|it| &written["records"][0][it]);
    format!("{topic}:{partition}:{offset}:{timestamp}")
}

/// Acquires all that the queue delivers, which must be this one job, and returns its token.
async fn acquire_only(api: &Api, value: &str) -> Value {
    let request = json!({"max": 9, "wait": "50s"});
    let acquired = api.post(&format!("{QUEUE}/acquire"), request).await;
    let messages = list(&acquired["messages"]);
    let values = Vec::from_iter(messages.iter().map(|it| it["value"].clone()));
    assert_eq!(values, [value]);
    messages[0]["token"].clone()
}

async fn report(api: &Api, job: &str, token: &Value, value: &str) -> Reply {
    let (path, body) = (
        format!("{job}/progress"),
        json!({"token": token, "values": [value]}),
    );
    api.outcome(Method::POST, &path, &body, value).await
}

/// Waits as a client does, which asks again after a retryable error or while the job runs.
async fn wait_for_end(api: &Api, job: &str) -> Value {
    eventually("the end of the job", async || {
        let seen = api.get(&format!("{job}?wait=50s")).await;
        require(seen["state"] != "in_flight", &seen).map(|()| untimed(seen))
    })
    .await
}

/// Resumes a stream after what it has `received`, until the job ends. Returns the name and data of all its events.
async fn resume(api: &Api, job: &str, received: String) -> Vec<(String, Value)> {
    let received = RefCell::new(received);
    eventually("the end of the stream", async || {
        let earlier = received.borrow().clone();
        let last = earlier.lines().rev().find_map(|it| it.strip_prefix("id: "));
        let request = api.caller.request(Method::GET, job);
        let request = request.header("accept", "text/event-stream");
        let reply = Reply::to(request.header("last-event-id", last.unwrap())).await;
        require(reply.is_success(), &reply.body)?;
        received.borrow_mut().push_str(&reply.body);
        require(reply.body.contains("event: end"), &reply.body)
    })
    .await;
    let event = |text: &str| {
        let field = |name: &str| text.lines().find_map(|line| line.strip_prefix(name));
        let data: Value = serde_json::from_str(field("data: ")?).unwrap();
        let name = field("event: ")?.to_owned();
        let data = if name == "retrying" {
            data["attempt"].clone()
        } else {
            untimed(data)
        };
        (name != "problem" || data["retryable"] != true).then_some((name, data))
    };
    received.take().split("\n\n").filter_map(event).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_job_its_callers_and_the_limits_of_its_queue_outlast_their_coordinator() {
    let mut cluster = Cluster::start().await;
    for topic in ["t", "t.now"] {
        cluster.topic(topic, 3).await;
    }
    let settings = json!({"topics": ["t", "t.now"], "urgent": ["t.now"], "concurrency": 2, "lock": "1h", "backoff": "1ms"});
    Api::of(&cluster.nodes[0]).put(QUEUE, settings).await;
    fully_replicated(&cluster.nodes[0]).await;
    let coordinator = cluster.coordinator(&"t".parse().unwrap()).await;
    let [api, other] = &[1, 2].map(|it| Api::of(&cluster.nodes[(coordinator + it) % NODES]));
    let new_job = async |topic: &str, value: &str| {
        let id = submit(&api.caller, topic, json!({"value": value})).await;
        format!("{QUEUE}/jobs/{id}")
    };

    let job = &new_job("t", "question").await;
    let mut stream = api.caller.events(job).await;
    let failed = acquire_only(api, "question").await;
    report(api, job, &failed, "draft").await.success();
    stream.receive("draft").await;
    api.post(ACKNOWLEDGE, json!({"release": [failed]})).await;
    stream.receive("event: retrying").await;
    let token = acquire_only(other, "question").await;
    report(other, job, &token, "one").await.success();
    stream.receive("\"one\"\n\n").await;
    for topic in ["t.now", "t.results"] {
        api.in_sync(topic, NODES).await;
    }

    let running = new_job("t", "running").await;
    let interrupted = acquire_only(api, "running").await;
    let waiting = new_job("t", "waiting").await;
    new_job("t", "ordinary").await;
    new_job("t.now", "urgent").await;
    let work = async {
        report(api, job, &token, "two").await.success();
        for cancelled in [&running, &waiting] {
            api.post(&format!("{cancelled}/cancel"), json!({})).await;
        }
        cluster.kill(&[coordinator]);

        let stale = report(api, job, &failed, "stale").await;
        stale.failed(409, "lock_lost");
        report(api, job, &token, "three").await.success();
        // The cancelled job still has the second slot.
        let acquired = api.post(&format!("{QUEUE}/acquire"), json!({})).await;
        assert_eq!(acquired["messages"], json!([]));
        for node in [api, other] {
            let result = json!({"token": token, "value": "answer"});
            node.post(&format!("{job}/result"), result).await;
        }
    };
    let (first, second, events, ()) = tokio::join!(
        wait_for_end(api, job),
        wait_for_end(other, job),
        resume(other, job, std::mem::take(&mut stream.received)),
        work
    );

    let id = job.rsplit('/').next().unwrap();
    let done =
        json!({"id": id, "state": "done", "attempt": 2, "progress": "three", "result": "answer"});
    assert_eq!([&first, &second], [&done; 2]);
    let expected = json!([
        ["start", {"attempt": 1}],
        ["progress", "draft"],
        ["retrying", 1],
        ["start", {"attempt": 2}],
        ["progress", "one"],
        ["progress", "two"],
        ["progress", "three"],
        ["end", done],
    ]);
    assert_eq!(json!(events), expected);
    let results = format!("/v1/topics/t.results/records?from=earliest&key={id}/result");
    assert_eq!(list(&api.get(&results).await["records"]).len(), 1);

    acquire_only(api, "urgent").await;
    let accepted = api.post(ACKNOWLEDGE, json!({"accept": [interrupted]}));
    assert_eq!(accepted.await["lost"], json!([interrupted]));
    acquire_only(api, "ordinary").await;
    for cancelled in [&running, &waiting] {
        assert_eq!(other.get(cancelled).await["state"], "cancelled");
    }
}

#[tokio::test]
async fn a_cancelled_job_whose_lock_has_expired_stays_cancelled_after_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::start_in(&dir.path().join("data"), &[]).await;
    let api = Api::of(&node);
    api.put(QUEUE, json!({"lock": "2s", "backoff": "1ms"}))
        .await;
    let id = submit(&api.caller, "t", json!({"value": "abandoned"})).await;
    let job = format!("{QUEUE}/jobs/{id}");
    let token = acquire_only(&api, "abandoned").await;
    api.post(&format!("{job}/cancel"), json!({})).await;
    api.shows(QUEUE, "/exits/cancelled", json!(1)).await;

    node.kill();
    let node = Node::start_in(&dir.path().join("data"), &[]).await;
    let api = Api::of(&node);
    assert_eq!(api.get(&job).await["state"], "cancelled");
    let accepted = api.post(ACKNOWLEDGE, json!({"accept": [token]})).await;
    assert_eq!(accepted["lost"], json!([token]));
}

#[tokio::test]
async fn a_job_at_the_end_of_its_partition_is_not_found() {
    let node = Node::start().await;
    let caller = Caller::anonymous(&node);
    let job = submit(&caller, "t", json!({"value": 1})).await;
    caller.put(QUEUE, json!({})).await.success();
    let next = job.replacen(":0:0:", ":0:1:", 1);
    let reply = caller.get(&format!("{QUEUE}/jobs/{next}")).await;
    reply.failed(404, "record_not_found");
}
