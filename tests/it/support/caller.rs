//! An HTTP client with one credential, and assertions on its responses.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::header::HeaderMap;
use reqwest::{Method, RequestBuilder, Response};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::support::{Node, http};

/// Bounds a request, so that a test fails instead of hanging.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a stream or long poll may outlive its credential or its right.
pub const STREAM_REVOCATION: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub struct Caller {
    http: reqwest::Client,
    url: String,
    /// The header that carries the credential.
    credential: Option<(&'static str, String)>,
}

impl Caller {
    pub fn anonymous(node: &Node) -> Self {
        Self {
            http: http(),
            url: node.url(),
            credential: None,
        }
    }

    /// The same credential, for another node.
    pub fn at(&self, node: &Node) -> Self {
        Self {
            url: node.url(),
            ..self.clone()
        }
    }

    /// A caller with another credential. It shares the connections of this one, so every test also
    /// checks that a node authenticates requests and not connections.
    pub fn with_header(&self, name: &'static str, value: &str) -> Self {
        Self {
            credential: Some((name, value.to_owned())),
            ..self.clone()
        }
    }

    pub fn without_credential(&self) -> Self {
        Self {
            credential: None,
            ..self.clone()
        }
    }

    pub fn bearer(&self, token: &str) -> Self {
        self.with_header("authorization", &format!("Bearer {token}"))
    }

    pub fn basic(&self, user: &str, password: &str) -> Self {
        let pair = STANDARD.encode(format!("{user}:{password}"));
        self.with_header("authorization", &format!("Basic {pair}"))
    }

    /// The credential without its scheme.
    pub fn token(&self) -> &str {
        let (_, value) = self.credential.as_ref().unwrap();
        value.split_once(' ').unwrap().1
    }

    pub fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let request = self.http.request(method, format!("{}{path}", self.url));
        let request = request.timeout(REQUEST_TIMEOUT);
        match &self.credential {
            Some((name, value)) => request.header(*name, value),
            None => request,
        }
    }

    pub async fn get(&self, path: &str) -> Reply {
        Reply::to(self.request(Method::GET, path)).await
    }

    pub async fn delete(&self, path: &str) -> Reply {
        Reply::to(self.request(Method::DELETE, path)).await
    }

    pub async fn post(&self, path: &str, body: Value) -> Reply {
        Reply::to(self.request(Method::POST, path).json(&body)).await
    }

    pub async fn put(&self, path: &str, body: Value) -> Reply {
        Reply::to(self.request(Method::PUT, path).json(&body)).await
    }

    pub async fn send(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: impl Into<reqwest::Body>,
    ) -> Reply {
        let mut request = self.request(method, path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        Reply::to(request.body(body)).await
    }

    pub async fn whoami(&self) -> Reply {
        self.get("/v1/whoami").await
    }

    pub async fn login(&self, user: &str, password: &str) -> Reply {
        let body = json!({"username": user, "password": password});
        self.without_credential().post("/v1/login", body).await
    }

    pub async fn logout(&self) -> Reply {
        Reply::to(self.request(Method::POST, "/v1/logout")).await
    }

    /// Logs in, and returns a caller with the session's token.
    pub async fn session(&self, user: &str, password: &str) -> Self {
        self.bearer(&self.login(user, password).await.expect(200).field("token"))
    }

    /// Creates an API key, and returns its path and a caller that uses it.
    pub async fn api_key(&self, user: &str) -> (String, Self) {
        let body = json!({"user": user, "name": "test"});
        let key = self.post("/v1/api-keys", body).await.expect(201);
        let path = format!("/v1/api-keys/{}", key.field("id"));
        (path, self.bearer(&key.field("key")))
    }

    /// Creates a user, and returns a caller with an API key, which costs no password hash.
    pub async fn user(&self, name: &str, roles: &[&str]) -> Self {
        let path = format!("/v1/users/{name}");
        self.put(&path, json!({"roles": roles})).await.expect(201);
        self.api_key(name).await.1
    }

    /// Creates an ACL written as `ada allow read,write topic orders*`, and returns its path.
    pub async fn acl(&self, rule: &str) -> String {
        let acl = self.post("/v1/acls", acl_rule(rule)).await.expect(201);
        format!("/v1/acls/{}", acl.field("id"))
    }

    /// Creates a topic, with one partition unless `settings` say otherwise, and returns its description.
    pub async fn create(&self, topic: &str, mut settings: Value) -> Value {
        let fields = settings.as_object_mut().unwrap();
        fields.entry("partitions").or_insert(json!(1));
        self.put(&format!("/v1/topics/{topic}"), settings)
            .await
            .ok()
    }

    /// Creates a topic with one partition and these records.
    pub async fn topic(&self, name: &str, values: &[&str]) {
        let path = format!("/v1/topics/{name}");
        self.put(&path, json!({"partitions": 1})).await.expect(201);
        for value in values {
            self.publish(name, value).await.success();
        }
    }

    pub async fn publish(&self, topic: &str, value: &str) -> Reply {
        let request = self.request(Method::POST, &format!("/v1/topics/{topic}/publish"));
        let request = request.header("content-type", "text/plain");
        Reply::to(request.body(value.to_owned())).await
    }

    pub async fn read(&self, topic: &str) -> Reply {
        let path = format!("/v1/topics/{topic}/records?from=earliest&limit=1000");
        self.get(&path).await
    }

    /// Opens a stream in the format `accept`.
    pub async fn stream(&self, path: &str, accept: &str) -> Stream {
        let request = self.request(Method::GET, path).header("accept", accept);
        let response = request.send().await.unwrap();
        assert_eq!(response.status(), 200, "{path}");
        Stream {
            response,
            received: String::new(),
        }
    }

    pub async fn events(&self, path: &str) -> Stream {
        self.stream(path, "text/event-stream").await
    }
}

/// The JSON of an ACL written as `ada allow read,write topic orders*`.
pub fn acl_rule(rule: &str) -> Value {
    let words: Vec<&str> = rule.split(' ').collect();
    let [principal, effect, operations, resource, name] = words[..] else {
        panic!("{rule} is not a rule");
    };
    let operations: Vec<&str> = operations.split(',').collect();
    json!({"principal": principal, "effect": effect, "operations": operations, "resource": resource, "name": name})
}

/// A complete response.
#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: String,
}

impl Reply {
    pub async fn to(request: RequestBuilder) -> Self {
        Self::of(request.send().await.unwrap()).await
    }

    pub async fn of(response: Response) -> Self {
        Self {
            status: response.status().as_u16(),
            headers: response.headers().clone(),
            body: response.text().await.unwrap(),
        }
    }

    /// Null if the body is not JSON.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_default()
    }

    /// A string field of the body.
    #[track_caller]
    pub fn field(&self, name: &str) -> String {
        let text = self.json()[name].as_str().map(str::to_owned);
        text.unwrap_or_else(|| panic!("no {name} in {self:?}"))
    }

    /// The string field `name` of every element of the body's array `list`.
    #[track_caller]
    pub fn each(&self, list: &str, name: &str) -> Vec<String> {
        let Value::Array(elements) = self.json()[list].take() else {
            panic!("no {list} in {self:?}");
        };
        let field = |element: &Value| element[name].as_str().unwrap().to_owned();
        elements.iter().map(field).collect()
    }

    /// The values of the records in the body.
    #[track_caller]
    pub fn values(&self) -> Vec<String> {
        self.each("records", "value")
    }

    /// Empty if the header is missing.
    pub fn header(&self, name: &str) -> &str {
        let value = self.headers.get(name);
        value.map_or("", |value| value.to_str().unwrap())
    }

    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    fn is_problem(&self, status: u16, code: &str) -> bool {
        let problem = self.json();
        if self.header("content-type") == pilgrimage::api::v1::SCHEMA_REGISTRY {
            return self.status == status && problem["error_code"] == status;
        }
        self.status == status
            && self.header("content-type") == "application/problem+json"
            && problem["status"] == status
            && problem["code"] == code
    }

    pub fn is_unauthorized(&self) -> bool {
        self.is_problem(401, "forbidden") && self.header("www-authenticate").contains("Bearer")
    }

    pub fn is_forbidden(&self) -> bool {
        self.is_problem(403, "forbidden")
    }

    pub fn is_throttled(&self) -> bool {
        let seconds = self.header("retry-after").parse::<u32>();
        self.is_problem(429, "overloaded") && seconds.is_ok_and(|seconds| 0 < seconds)
    }

    #[track_caller]
    fn check(self, holds: bool, expected: &str) -> Self {
        assert!(holds, "expected {expected}, got {self:?}");
        self
    }

    #[track_caller]
    pub fn expect(self, status: u16) -> Self {
        let holds = self.status == status;
        self.check(holds, &status.to_string())
    }

    #[track_caller]
    pub fn success(self) -> Self {
        let holds = self.is_success();
        self.check(holds, "success")
    }

    /// Expects success, and returns [`Self::json`].
    #[track_caller]
    pub fn ok(&self) -> Value {
        assert!(self.is_success(), "{self:?}");
        self.json()
    }

    /// Expects this status, and a body that contains `part`.
    #[track_caller]
    pub fn failed(&self, status: u16, part: &str) {
        let holds = self.status == status && self.body.contains(part);
        assert!(holds, "expected {status} with {part:?}, got {self:?}");
    }

    /// Expects a 400 whose body contains all of `parts`, and returns [`Self::json`].
    #[track_caller]
    pub fn refused(&self, parts: &[&str]) -> Value {
        assert_eq!(self.status, 400, "{self:?}");
        parts.iter().for_each(|part| self.failed(400, part));
        self.json()
    }

    #[track_caller]
    pub fn unauthorized(self) -> Self {
        let holds = self.is_unauthorized();
        self.check(holds, "401 with a challenge")
    }

    /// Expects a 403 whose detail contains `what`, such as `write topic orders`.
    #[track_caller]
    pub fn denied(self, what: &str) -> Self {
        let holds = self.is_forbidden() && self.field("detail").contains(what);
        self.check(holds, &format!("403 naming {what:?}"))
    }

    #[track_caller]
    pub fn throttled(self) -> Self {
        let holds = self.is_throttled();
        self.check(holds, "429 with Retry-After")
    }
}

/// A response that stays open.
pub struct Stream {
    response: Response,
    pub received: String,
}

impl Stream {
    /// Reads one chunk; false at the end of the stream, also if the node aborts it.
    async fn read(&mut self) -> bool {
        let Ok(Some(chunk)) = self.response.chunk().await else {
            return false;
        };
        self.received += &String::from_utf8_lossy(&chunk);
        true
    }

    pub async fn receive(&mut self, text: &str) {
        while !self.received.contains(text) {
            let open = self.read().await;
            assert!(open, "the stream ended without {text}: {}", self.received);
        }
    }

    /// Expects the stream to end within [`STREAM_REVOCATION`].
    pub async fn ends(&mut self) {
        let ended = timeout(STREAM_REVOCATION, async { while self.read().await {} }).await;
        assert!(ended.is_ok(), "{} stays open", self.response.url());
    }
}
