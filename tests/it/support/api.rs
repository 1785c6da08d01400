//! A node's HTTP API as plain JSON, for tests in which nodes come and go.

use reqwest::Method;
use serde_json::Value;

use super::caller::{Caller, Reply};
use super::{Node, eventually, require};

/// One node's HTTP API. Its requests are retried until they succeed; those of `caller` are not.
#[derive(Clone)]
pub struct Api {
    pub caller: Caller,
}

impl Api {
    pub fn of(node: &Node) -> Self {
        let caller = Caller::anonymous(node);
        Self { caller }
    }

    /// Sends a request once, with an idempotency key unless that is empty.
    pub async fn attempt(
        &self,
        method: Method,
        path: &str,
        body: &Value,
        key: &str,
    ) -> Result<Reply, String> {
        let mut request = self.caller.request(method, path);
        if !body.is_null() {
            request = request.json(body);
        }
        if !key.is_empty() {
            request = request.header("idempotency-key", key);
        }
        let response = request.send().await.map_err(|error| format!("{error:?}"))?;
        Ok(Reply {
            status: response.status().as_u16(),
            headers: response.headers().clone(),
            body: response
                .text()
                .await
                .map_err(|error| format!("{error:?}"))?,
        })
    }

    /// The first response that is not a retryable error.
    pub async fn outcome(&self, method: Method, path: &str, body: &Value, key: &str) -> Reply {
        eventually(&format!("a response to {method} {path}"), async || {
            let reply = self.attempt(method.clone(), path, body, key).await?;
            let is_final = reply.is_success() || reply.json()["retryable"] != true;
            require(is_final, &reply.body)?;
            Ok(reply)
        })
        .await
    }

    /// The body of a successful response, as a string if it is not JSON. A retry appends no record twice.
    pub async fn call(&self, method: Method, path: &str, body: Value) -> Value {
        let appends = path.contains("/records") || path == "/v1/transactions";
        let key = (method == Method::POST && appends).then(|| uuid::Uuid::new_v4().to_string());
        let key = key.unwrap_or_default();
        let reply = self.outcome(method.clone(), path, &body, &key).await;
        assert!(reply.is_success(), "{method} {path}: {}", reply.body);
        serde_json::from_str(&reply.body).unwrap_or(Value::String(reply.body))
    }

    pub async fn get(&self, path: &str) -> Value {
        self.call(Method::GET, path, Value::Null).await
    }

    pub async fn post(&self, path: &str, body: Value) -> Value {
        self.call(Method::POST, path, body).await
    }

    pub async fn put(&self, path: &str, body: Value) -> Value {
        self.call(Method::PUT, path, body).await
    }

    pub async fn delete(&self, path: &str) {
        self.call(Method::DELETE, path, Value::Null).await;
    }

    /// The outcome of a `GET` that is expected to fail.
    pub async fn refused(&self, path: &str) -> Reply {
        self.outcome(Method::GET, path, &Value::Null, "").await
    }

    /// Waits until the JSON at `path` has `expected` at `pointer`.
    pub async fn shows(&self, path: &str, pointer: &str, expected: Value) {
        eventually(&format!("{expected} at {pointer} of {path}"), async || {
            let seen = self.get(path).await;
            require(seen.pointer(pointer) == Some(&expected), &seen)
        })
        .await;
    }

    /// Waits until the node sees `count` voters.
    pub async fn voters(&self, count: usize) {
        eventually(&format!("{count} voters"), async || {
            let reply = self.attempt(Method::GET, "/v1/cluster", &Value::Null, "");
            let reply = reply.await?;
            let nodes = list(&reply.json()["nodes"]);
            let voters = nodes.iter().filter(|node| node["voter"] == true);
            require(voters.count() == count, &reply.body)
        })
        .await;
    }

    /// Waits until every partition has a leader and `replicas` in sync.
    pub async fn in_sync(&self, topic: &str, replicas: usize) {
        let what = format!("{replicas} replicas of {topic} in sync");
        eventually(&what, async || {
            let seen = self.get(&format!("/v1/topics/{topic}/partitions")).await;
            let is_whole =
                |one: &Value| one["leader"].is_string() && list(&one["isr"]).len() == replicas;
            require(list(&seen["partitions"]).iter().all(is_whole), &seen)
        })
        .await;
    }

    /// A partition's records from the position `from` to its end, and the position after them.
    pub async fn read_from(&self, topic: &str, partition: u64, from: &str) -> (Vec<Value>, String) {
        let route = format!("/v1/topics/{topic}/partitions/{partition}/records?limit=1000");
        self.read_pages(&route, from).await
    }

    /// As [`read_from`](Self::read_from), for a route with any query.
    pub async fn read_pages(&self, route: &str, from: &str) -> (Vec<Value>, String) {
        let (mut all, mut from) = (Vec::new(), from.to_owned());
        loop {
            let page = self.get(&format!("{route}&from={from}")).await;
            let records = list(&page["records"]);
            if records.is_empty() {
                return (all, from);
            }
            all.extend(records);
            from = page["next"].as_str().unwrap().to_owned();
        }
    }

    /// The sum of the series that start with `pilgrimage_` and `series`; none if there is no such series.
    pub async fn metric(&self, series: &str) -> Option<f64> {
        let metrics = self.caller.get("/metrics").await.success().body;
        let series = format!("pilgrimage_{series}");
        let lines = metrics.lines().filter(|line| line.starts_with(&series));
        let values = lines.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap());
        values.reduce(|sum, value| sum + value)
    }

    /// The text of all health findings, in lower case.
    pub async fn findings(&self) -> String {
        let cluster = self.get("/v1/cluster").await;
        cluster["findings"].to_string().to_lowercase()
    }

    /// Waits for a health finding that contains one of `words`.
    pub async fn finds(&self, words: &[&str]) {
        eventually(&format!("a finding with one of {words:?}"), async || {
            let findings = self.findings().await;
            require(words.iter().any(|word| findings.contains(word)), &findings)
        })
        .await;
    }
}

/// Empty if `value` is not a list.
pub fn list(value: &Value) -> Vec<Value> {
    value.as_array().cloned().unwrap_or_default()
}
