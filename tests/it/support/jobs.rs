//! A caller and a worker of the queue `ai`, on the routes that serve many jobs in one request.

use reqwest::{Method, Response};
use serde_json::{Value, json};

use super::api::{Api, list};
use super::caller::{Caller, Reply};

pub const QUEUE: &str = "/v1/queues/ai";
pub const JOBS: &str = "/v1/queues/ai/jobs";
pub const ACQUIRE: &str = "/v1/queues/ai/acquire";
pub const ACKNOWLEDGE: &str = "/v1/queues/ai/acknowledge";
pub const RESULTS: &str = "ai.results";

/// Jobs with the values 0, 1, 2 and so on.
pub fn numbered(count: usize) -> Value {
    json!({"jobs": Vec::from_iter((0..count).map(|value| json!({"value": value})))})
}

/// A job, or a line with one, without its times. Those must be in order.
pub fn untimed(mut value: Value) -> Value {
    let pointer = if value["job"].is_object() { "/job" } else { "" };
    if let Some(job) = value.pointer_mut(pointer).and_then(Value::as_object_mut) {
        let times = ["submitted_at", "started_at", "ended_at"].map(|it| job.remove(it));
        assert!(
            times.iter().flatten().map(Value::as_i64).is_sorted(),
            "{times:?}"
        );
    }
    value
}

/// The lines of a successful response of [`JOBS`].
#[track_caller]
pub fn lines(reply: &Reply) -> Vec<Value> {
    let kind = (reply.status, reply.header("content-type"));
    assert_eq!(kind, (200, "application/x-ndjson"), "{reply:?}");
    let parse = |line: &str| untimed(serde_json::from_str(line).unwrap());
    reply.body.lines().map(parse).collect()
}

/// A response of [`JOBS`] that stays open.
pub struct Endings {
    pub ids: Vec<Value>,
    response: Response,
    unread: Vec<u8>,
}

impl Endings {
    /// Returns once the jobs are stored.
    pub async fn open(caller: &Caller, body: Value) -> Self {
        let request = caller.request(Method::POST, &format!("{JOBS}?wait=50s"));
        let response = request.json(&body).send().await.unwrap();
        assert_eq!(response.status(), 200, "{body}");
        let mut endings = Self {
            ids: Vec::new(),
            response,
            unread: Vec::new(),
        };
        endings.ids = list(&endings.line().await.unwrap()["ids"]);
        endings
    }

    /// None at the end of the response.
    pub async fn line(&mut self) -> Option<Value> {
        loop {
            if let Some(end) = self.unread.iter().position(|it| *it == b'\n') {
                let line = Vec::from_iter(self.unread.drain(..=end));
                return Some(untimed(serde_json::from_slice(&line).unwrap()));
            }
            let chunk = self.response.chunk().await.unwrap()?;
            self.unread.extend_from_slice(&chunk);
        }
    }

    /// The remaining lines, in any order.
    pub async fn rest(&mut self) -> Vec<Value> {
        let mut rest = Vec::new();
        while let Some(line) = self.line().await {
            rest.push(line);
        }
        sorted(rest)
    }
}

pub fn sorted(mut values: Vec<Value>) -> Vec<Value> {
    values.sort_by_key(Value::to_string);
    values
}

/// The id of the job of a message.
pub fn id_of(message: &Value) -> String {
    let [partition, offset, timestamp] =
        ["partition", "offset", "timestamp"].map(|it| &message[it]);
    let topic = message["topic"].as_str().unwrap();
    format!("{topic}:{partition}:{offset}:{timestamp}")
}

/// Acquires so many messages, and returns them in the order of their values.
pub async fn take(api: &Api, count: usize) -> Vec<Value> {
    let mut taken = Vec::new();
    while taken.len() < count {
        let request = json!({"max": count - taken.len(), "wait": "50s", "lock": "1h"});
        let messages = list(&api.post(ACQUIRE, request).await["messages"]);
        assert!(!messages.is_empty(), "only {taken:?} of {count} came");
        taken.extend(messages);
    }
    taken.sort_by_key(|it| it["value"].as_u64());
    taken
}

/// Submits [`numbered`] jobs, and acquires them.
pub async fn running(api: &Api, count: usize) -> Vec<Value> {
    let submitted = api
        .outcome(
            Method::POST,
            JOBS,
            &numbered(count),
            &uuid::Uuid::new_v4().to_string(),
        )
        .await;
    assert_eq!(lines(&submitted).len(), 1);
    take(api, count).await
}

fn value_of(message: &Value) -> String {
    format!(
        "result of attempt {} of {}",
        message["attempt"],
        id_of(message)
    )
}

/// The element of `complete` for a message. No other delivery has the same value.
pub fn result(message: &Value) -> Value {
    json!({"token": message["token"], "id": id_of(message), "value": value_of(message), "has_progress": false})
}

/// The key and the value of that result in its topic.
pub fn record(message: &Value) -> Value {
    json!([format!("{}/result", id_of(message)), value_of(message)])
}

/// The line that tells a caller of that result.
pub fn done(message: &Value) -> Value {
    let (id, attempt) = (id_of(message), &message["attempt"]);
    json!({"job": {"id": id, "state": "done", "attempt": attempt, "result": value_of(message)}})
}

/// Sends the results of these messages once, and returns the response.
pub async fn complete(caller: &Caller, messages: &[Value]) -> Value {
    let results = Vec::from_iter(messages.iter().map(result));
    caller
        .post(ACKNOWLEDGE, json!({"complete": results}))
        .await
        .ok()
}

/// The response to so many results that are all stored.
pub fn all_stored(count: usize) -> Value {
    json!({"acknowledged": count, "lost": []})
}

/// The token and the status of each refused result of a response.
pub fn refusals(response: &Value) -> Vec<Value> {
    let refusal = |it: &Value| json!([it["token"], it["problem"]["status"]]);
    list(&response["refused"]).iter().map(refusal).collect()
}

/// The keys and values in a partition of [`RESULTS`].
pub async fn stored(api: &Api, partition: u64) -> Vec<Value> {
    let (records, _) = api.read_from(RESULTS, partition, "earliest").await;
    Vec::from_iter(records.iter().map(|it| json!([it["key"], it["value"]])))
}
