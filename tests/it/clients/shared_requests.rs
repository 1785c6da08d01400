//! The requests that the Rust client's calls share, counted by a relay in front of a node.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::join_all;
use pilgrimage::api::v1::{Job, JobId, MessageState, Problem, Published};
use pilgrimage::client::{
    Client, ClientError, ClientOptions, Credentials, Idempotency, JobOutcome, Jobs, ProduceOptions,
    Publish, RunningJob,
};
use pilgrimage::types::{Code, Outcome, Timestamp};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::support::caller::Caller;
use crate::support::receiver::Receiver;
use crate::support::server::Server;
use crate::support::{Node, PATIENCE, eventually, http, require, shell};

const PARTITION_COUNT: HeaderName = HeaderName::from_static("pilgrimage-partition-count");

#[derive(Debug, Clone, Copy, PartialEq)]
enum Link {
    Direct,
    /// A proxy that passes a response on once it is whole.
    Buffering,
    /// A proxy that drops the headers of responses.
    Stripping,
    /// The response to the first list of records is lost.
    Lossy,
}

#[derive(Clone)]
struct Relay {
    url: String,
    upstream: String,
    link: Link,
    http: reqwest::Client,
    /// The method and path of each request.
    seen: Arc<Mutex<Vec<String>>>,
    has_lost: Arc<AtomicBool>,
}

impl Relay {
    async fn start(node: &Node, link: Link) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let relay = Self {
            url: format!("http://{}", listener.local_addr().unwrap()),
            upstream: node.url(),
            link,
            http: http(),
            seen: Arc::default(),
            has_lost: Arc::default(),
        };
        let shared = relay.clone();
        let handle = move |method: Method, uri: Uri, headers: HeaderMap, body: Bytes| {
            shared.clone().pass(method, uri, headers, body)
        };
        tokio::spawn(axum::serve(listener, Router::new().fallback(handle)).into_future());
        relay
    }

    async fn pass(self, method: Method, uri: Uri, headers: HeaderMap, body: Bytes) -> Response {
        let line = format!("{method} {}", uri.path());
        self.seen.lock().unwrap().push(line.clone());
        let request = self.http.request(method, format!("{}{uri}", self.upstream));
        let Ok(response) = request.headers(headers).body(body).send().await else {
            return StatusCode::BAD_GATEWAY.into_response();
        };
        if self.link == Link::Lossy
            && line.ends_with("/records")
            && !self.has_lost.swap(true, Ordering::SeqCst)
        {
            return StatusCode::BAD_GATEWAY.into_response();
        }
        let (status, mut headers) = (response.status(), HeaderMap::new());
        if self.link != Link::Stripping {
            let count = response.headers().get(PARTITION_COUNT).cloned();
            headers.extend(count.map(|it| (PARTITION_COUNT, it)));
        }
        let body = match self.link {
            Link::Buffering => Body::from(response.bytes().await.unwrap_or_default()),
            _ => Body::from_stream(response.bytes_stream()),
        };
        (status, headers, body).into_response()
    }

    fn client(&self) -> Client {
        Client::new(&self.url).unwrap()
    }

    fn jobs(&self) -> Jobs {
        self.client().jobs(&"ai".parse().unwrap())
    }

    /// The requests since the last call.
    fn take(&self) -> Vec<String> {
        std::mem::take(&mut *self.seen.lock().unwrap())
    }
}

async fn node_with_queue() -> (Node, Caller) {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    for topic in ["ai", "t"] {
        let settings = json!({"partitions": 1, "max_record_bytes": 4096});
        api.create(topic, settings).await;
    }
    api.put("/v1/queues/ai", json!({"lock": "1h"}))
        .await
        .success();
    (node, api)
}

/// Runs the program beside a worker that returns each job's value, and never finishes `slow`.
async fn beside_worker(jobs: Jobs, places: usize, program: impl Future<Output = ()>) {
    let echo = async |job: RunningJob| {
        let value: String = job.value().unwrap();
        if value == "slow" {
            std::future::pending::<()>().await;
        }
        let lines = RawValue::from_string(format!("[\n{}\n]", json!(value))).unwrap();
        Ok::<_, ClientError>(JobOutcome::Done(lines))
    };
    let worker = jobs.worker().at_once(places).grace(Duration::ZERO);
    worker
        .timeout(10 * PATIENCE)
        .run(program, echo)
        .await
        .unwrap();
}

/// The client stops sharing requests and checking topics after a slow response, so a check that fails is repeated if it
/// has taken long enough for that.
async fn unless_stalled<T>(what: &str, check: impl AsyncFn() -> Result<T, String>) -> T {
    const STALL_MIN: Duration = Duration::from_millis(250);
    eventually(what, async || {
        let began = Instant::now();
        let checked = check().await;
        checked.inspect_err(|seen| assert!(STALL_MIN <= began.elapsed(), "{what}: {seen}"))
    })
    .await
}

fn result(job: &Job) -> Value {
    job.result.as_ref().unwrap().get().parse().unwrap()
}

async fn call(jobs: &Jobs, number: usize) {
    let value = format!("job {number}");
    let id = jobs.submit(&Publish::new(value.clone())).await.unwrap();
    let job = jobs.wait(&id, PATIENCE).await.unwrap();
    assert_eq!((result(&job), job.id), (json!([value]), id));
}

async fn publish(client: &Client, topic: &str, record: Publish) -> Result<Published, ClientError> {
    let (topic, options) = (topic.parse().unwrap(), ProduceOptions::default());
    client.publish(&topic, &record, &options).await
}

/// It shares a request although the client does not know the number of partitions yet.
fn keyed(value: &str) -> Publish {
    Publish {
        key: Some("k".into()),
        ..Publish::new(value.to_owned())
    }
}

fn offset(published: Result<Published, ClientError>) -> u64 {
    published.unwrap().position.unwrap().offset
}

#[tokio::test]
async fn a_job_takes_one_request_of_its_caller_and_one_of_its_worker() {
    let (node, _) = node_with_queue().await;
    let relay = Relay::start(&node, Link::Direct).await;
    let expected = ["acquire", "jobs"].map(|it| vec![format!("POST /v1/queues/ai/{it}"); 5]);
    // A busy machine adds requests, because waits run out.
    let program = eventually("two requests for each job", async || {
        let jobs = relay.jobs();
        call(&jobs, 0).await;
        relay.take();
        for number in 0..5 {
            call(&jobs, number).await;
        }
        let mut seen = relay.take();
        seen.sort();
        require(seen == expected.concat(), format!("{seen:?}"))
    });
    beside_worker(relay.jobs(), 8, program).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_submits_and_waits_in_one_request() {
    let (node, _) = node_with_queue().await;
    let (relay, dir) = (
        Relay::start(&node, Link::Direct).await,
        tempfile::tempdir().unwrap(),
    );
    let run = async |queue: &'static str, wait: &'static str| {
        let (url, dir) = (relay.url.clone(), dir.path().to_owned());
        let run = move || {
            shell::run(
                &dir,
                &["--url", &url, "job", "submit", queue, "x", "--wait", wait],
            )
        };
        tokio::task::spawn_blocking(run).await.unwrap()
    };
    let program = eventually("one request", async || {
        relay.take();
        assert_eq!(run("ai", "1m").await.text(), r#"["x"]"#);
        let seen = relay.take();
        require(seen == ["POST /v1/queues/ai/jobs"], format!("{seen:?}"))
    });
    beside_worker(node.client().jobs(&"ai".parse().unwrap()), 1, program).await;

    let waiting = run("none", "10ms").await;
    assert_eq!(waiting.code, Some(9));
    let queue = Caller::anonymous(&node);
    queue.get("/v1/queues/none").await.ok();
    queue
        .put("/v1/queues/other", json!({"topics": ["t"]}))
        .await
        .success();
    run("other", "1m")
        .await
        .failed(4, "does not consume topic other");
}

#[tokio::test]
async fn many_callers_and_their_worker_need_few_requests() {
    const CALLERS: usize = 1_500;
    let (node, api) = node_with_queue().await;
    let relay = Relay::start(&node, Link::Direct).await;
    let jobs = relay.jobs();
    let program = join_all((0..CALLERS).map(|number| call(&jobs, number))).map(drop);
    beside_worker(relay.jobs(), 200, program).await;
    let seen = relay.take();
    assert!(seen.len() < CALLERS / 10, "{seen:?}");
    eventually("each result once", async || {
        let stored = api
            .get("/v1/topics/ai.results/records?from=earliest&limit=10000")
            .await;
        let count = stored.ok()["records"].as_array().unwrap().len();
        require(count == CALLERS, count)
    })
    .await;
}

#[tokio::test]
async fn jobs_end_behind_a_proxy_that_buffers_or_drops_headers() {
    for link in [Link::Buffering, Link::Stripping] {
        let (node, api) = node_with_queue().await;
        let relay = Relay::start(&node, link).await;
        let jobs = relay.jobs().awaiting();
        let program = async {
            let slow = jobs.submit(&Publish::new("slow")).await.unwrap();
            let (jobs, relay) = (&jobs, &relay);
            let callers = (0..8).map(|caller| async move {
                call(jobs, caller).await;
                call(&relay.jobs(), caller).await;
            });
            tokio::select! {
                job = jobs.wait(&slow, Duration::MAX) => panic!("{job:?}"),
                _ = join_all(callers) => {}
            }
        };
        beside_worker(relay.jobs(), 4, program).await;
        assert_eq!(api.read("ai").await.values().len(), 17, "{link:?}");
    }
}

#[tokio::test]
async fn a_submit_refuses_a_topic_that_its_queue_does_not_consume() {
    let (node, api) = node_with_queue().await;
    let (relay, topic) = (
        Relay::start(&node, Link::Direct).await,
        "t".parse().unwrap(),
    );
    let all = ["a".to_owned(), "b".to_owned(), "c".repeat(100_000)].map(Publish::new);
    unless_stalled("three refusals", async || {
        let (jobs, before) = (relay.jobs(), api.read("t").await.values());
        let submits = all
            .iter()
            .map(|it| jobs.submit_to(&topic, it, Idempotency::Own));
        for refused in join_all(submits).await {
            let error = refused.err().ok_or("a job was taken")?;
            require(
                error.to_string().contains("does not consume topic t"),
                &error,
            )?;
            assert_eq!(error.outcome(), Outcome::Refused);
        }
        assert_eq!(api.read("t").await.values(), before);
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn a_key_finds_its_job_again() {
    let (node, api) = node_with_queue().await;
    api.create("wide", json!({"partitions": 8})).await;
    let queue = json!({"topics": ["ai", "wide"]});
    api.put("/v1/queues/ai", queue).await.success();
    let (topic, mut ids) = ("wide".parse().unwrap(), BTreeSet::<JobId>::new());
    for _ in 0..2 {
        let jobs = node.client().jobs(&"ai".parse().unwrap());
        for (number, job) in varied().iter().enumerate() {
            let key = Idempotency::Key(format!("order-{number}"));
            ids.insert(jobs.submit_to(&topic, job, key).await.unwrap());
        }
    }
    assert_eq!(ids.len(), varied().len());
}

fn varied() -> Vec<Publish> {
    let typed = |content_type: &str, value: &'static [u8]| Publish {
        content_type: Some(content_type.to_owned()),
        ..Publish::new(value)
    };
    let headers = [("B", "1"), ("a", "ü"), ("b", "")];
    vec![
        Publish::new(""),
        Publish::new("null"),
        Publish::new("\"Grüße\"\n"),
        Publish::new(&b"\xff\x00"[..]),
        typed("application/json", b"null"),
        typed("application/json", br#""a\u0062""#),
        typed(
            "Application/Problem+JSON; charset=utf-8",
            b"{ \"a\":\n1.0 }",
        ),
        typed("text/csv", b"a,b"),
        typed("text/plain", b"\xff"),
        typed("image/png", b"text"),
        Publish {
            key: Some("k +&".into()),
            headers: headers
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .into(),
            timestamp: Some(Timestamp(1_795_382_203_298)),
            ..typed("application/json", b"[1]")
        },
        // These go alone.
        typed("application/json", b" 1\n"),
        typed("application/x-www-form-urlencoded", b"a=b"),
    ]
}

#[tokio::test]
async fn concurrent_writes_share_a_request_and_store_what_lone_ones_do() {
    let (node, api) = node_with_queue().await;
    let relay = Relay::start(&node, Link::Direct).await;
    let records = [vec![Publish::new("first")], varied()].concat();
    let expected =
        ["publish", "publish", "publish", "records"].map(|it| format!("POST /v1/topics/t/{it}"));
    let shared = unless_stalled("a shared request", async || {
        let client = relay.client();
        // The client learns the number of partitions.
        join_all(["a", "b"].map(|it| publish(&client, "t", keyed(it)))).await;
        relay.take();
        let shared = join_all(records.iter().map(|it| publish(&client, "t", it.clone()))).await;
        let mut seen = relay.take();
        seen.sort();
        require(seen == expected, format!("{seen:?}")).map(|()| shared)
    })
    .await;
    let (client, mut lone) = (relay.client(), Vec::new());
    for record in records {
        lone.push(publish(&client, "t", record).await);
    }
    let exact = api.with_header("pilgrimage-values", "exact");
    let all = "/v1/topics/t/records?from=earliest&limit=10000";
    let stored = exact.get(all).await.ok()["records"].take();
    let content = |published| {
        let mut record = stored[offset(published) as usize].clone();
        let fields = record.as_object_mut().unwrap();
        fields.remove("offset");
        if !fields.contains_key("key") || fields["key"].is_null() {
            fields.remove("timestamp");
        }
        record
    };
    let [shared, lone] = [shared, lone].map(|it| Vec::from_iter(it.into_iter().map(content)));
    assert_eq!(shared, lone);
}

#[tokio::test]
async fn a_bad_record_a_cancellation_and_a_missing_right_affect_only_their_own_calls() {
    let server = Server::start().await;
    let settings = json!({"partitions": 1, "max_record_bytes": 4096});
    server.admin.create("t", settings).await;
    let client = Client::new(&server.node.url()).unwrap();
    let admin = client.with_credentials(Credentials::token(server.admin.token()));
    let reader = server.admin.user("reader", &["consumer"]).await;
    let reader = client.with_credentials(Credentials::token(reader.token()));
    let write = |client, value: &str| publish(client, "t", keyed(value));

    let cancelled = async { assert!(write(&admin, "cancelled").now_or_never().is_none()) };
    let (a, (), b, denied) = tokio::join!(
        write(&admin, "a"),
        cancelled,
        write(&admin, "b"),
        write(&reader, "denied")
    );
    assert_eq!(denied.unwrap_err().status(), Some(403));
    let large = "x".repeat(5000);
    let alone = write(&admin, &large).await;
    let (c, large, d) = tokio::join!(
        write(&admin, "c"),
        write(&admin, &large),
        write(&admin, "d")
    );
    assert_eq!(
        large.unwrap_err().to_string(),
        alone.unwrap_err().to_string()
    );
    let stored = server.admin.read("t").await.values();
    assert_eq!(stored.len(), 4, "{stored:?}");
    assert_eq!(
        [a, b, c, d].map(|it| &stored[offset(it) as usize]),
        ["a", "b", "c", "d"]
    );
}

#[tokio::test]
async fn a_burst_without_keys_is_spread_over_the_partitions() {
    let (node, api) = node_with_queue().await;
    for link in [Link::Direct, Link::Stripping] {
        api.create("wide", json!({"partitions": 4})).await;
        let relay = Relay::start(&node, link).await;
        let burst = async |client: &Client| {
            let writes = (0..41).map(|_| publish(client, "wide", Publish::new("x")));
            let written = join_all(writes).await.into_iter();
            BTreeSet::from_iter(written.map(|it| it.unwrap().position.unwrap().partition)).len()
        };
        let client = unless_stalled("a spread burst", async || {
            let client = relay.client();
            // The client learns the number of partitions.
            join_all(["a", "b"].map(|it| publish(&client, "wide", Publish::new(it)))).await;
            relay.take();
            let (partitions, requests) = (burst(&client).await, relay.take().len());
            let is_spread = match link {
                Link::Direct => (partitions, requests) == (4, 2),
                _ => 1 < partitions && 40 <= requests,
            };
            require(is_spread, format!("{partitions} {requests}")).map(|()| client)
        })
        .await;
        // The next write creates it with fewer partitions.
        api.delete("/v1/topics/wide").await.success();
        burst(&client).await;
        assert_eq!(api.read("wide").await.values().len(), 41);
        api.delete("/v1/topics/wide").await.success();
    }
}

#[tokio::test]
async fn a_shared_write_whose_response_is_lost_is_stored_once() {
    let (node, api) = node_with_queue().await;
    let relay = Relay::start(&node, Link::Lossy).await;
    let client = relay.client();
    let writes = ["a", "b", "c"].map(|it| publish(&client, "t", keyed(it)));
    let written = join_all(writes).await;
    assert_eq!(relay.take().len(), 3);
    let stored = api.read("t").await.values();
    assert_eq!(stored.len(), 3, "{stored:?}");
    let values = written.into_iter().map(|it| &stored[offset(it) as usize]);
    assert_eq!(Vec::from_iter(values), ["a", "b", "c"]);
}

#[tokio::test]
async fn a_failed_partition_fails_only_its_own_calls() {
    let node = Receiver::start(|request| {
        if request.uri.path().ends_with("/publish") {
            let published =
                json!({"partition": 0, "offset": 0, "timestamp": 1, "durability": "fsync"});
            return Some(axum::Json(published).into_response());
        }
        let mut problem = json!(Problem::new(Code::Overloaded, "says the test"));
        problem["outcome"] = json!("unknown");
        problem["stored"] = json!([{"record": 1, "partition": 0, "offset": 7, "timestamp": 1}]);
        Some((StatusCode::TOO_MANY_REQUESTS, axum::Json(problem)).into_response())
    });
    let client = Client::new(&node.url).unwrap();
    let write = |value: &'static str| publish(&client, "t", keyed(value));
    let (first, failed, stored) = tokio::join!(write("first"), write("failed"), write("stored"));
    assert_eq!([first, stored].map(offset), [0, 7]);
    assert_eq!(failed.unwrap_err().outcome(), Outcome::Unknown);
    let attempts = node.at("/v1/topics/t/records");
    let sent = attempts
        .iter()
        .map(|it| (it.header("idempotency-key"), it.text()));
    assert_eq!((attempts.len(), BTreeSet::from_iter(sent).len()), (3, 1));
}

#[tokio::test]
async fn a_partial_wait_is_asked_for_once_and_costs_a_slow_partition_no_attempt() {
    let node = Receiver::start(|request| {
        let at = |offset| json!({"partition": 0, "offset": offset, "timestamp": 1, "durability": "fsync"});
        if request.uri.path().ends_with("/publish") {
            return Some(axum::Json(at(0)).into_response());
        }
        if !request.headers.contains_key("pilgrimage-partial-wait") {
            let produced = json!({"records": [at(3), at(7)], "durability": "fsync"});
            return Some(axum::Json(produced).into_response());
        }
        let mut problem = json!(Problem::new(Code::NotReady, "says the test"));
        problem["outcome"] = json!("unknown");
        problem["stored"] = json!([{"record": 1, "partition": 0, "offset": 7, "timestamp": 1}]);
        Some((StatusCode::SERVICE_UNAVAILABLE, axum::Json(problem)).into_response())
    });
    let options = ClientOptions {
        attempts: 1,
        ..ClientOptions::default()
    };
    let client = Client::with_options(&node.url, options).unwrap();
    let write = |value: &'static str| publish(&client, "t", keyed(value));
    let written = tokio::join!(write("first"), write("slow"), write("healthy"));
    assert_eq!(<[_; 3]>::from(written).map(offset), [0, 3, 7]);
    assert_eq!(node.at("/v1/topics/t/records").len(), 2);
}

#[tokio::test]
async fn a_call_that_hangs_holds_up_no_other() {
    let node = Receiver::start(|request| {
        let at = json!({"partition": 0, "offset": 7, "timestamp": 1});
        let produced = json!({"records": [at], "durability": "fsync"});
        (request.text() != "hangs").then(|| axum::Json(produced).into_response())
    });
    let client = Client::new(&node.url).unwrap();
    tokio::select! {
        biased;
        hung = publish(&client, "t", Publish::new("hangs")) => panic!("{hung:?}"),
        other = publish(&client, "t", Publish::new("other")) => assert_eq!(offset(other), 7),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_outlasts_the_runtimes_that_end_within_its_calls() {
    let (node, _) = node_with_queue().await;
    let jobs = node.client().jobs(&"ai".parse().unwrap());
    let in_turn = move || {
        let slow = Publish::new("slow");
        let mut id = None;
        for _ in 0..3 {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            runtime.enable_all().build().unwrap().block_on(async {
                join_all((0..8).map(|number| call(&jobs, number))).await;
                let id = id.insert(jobs.submit(&slow).await.unwrap());
                let left = join_all([jobs.submit(&slow), jobs.submit(&slow)]);
                let mut left = Box::pin(futures_util::future::join(left, jobs.wait(id, PATIENCE)));
                assert!((&mut left).now_or_never().is_none());
                std::mem::forget(left);
            });
        }
        id.unwrap()
    };
    let jobs = node.client().jobs(&"ai".parse().unwrap());
    let program = async {
        let id = tokio::task::spawn_blocking(in_turn).await.unwrap();
        assert_eq!(
            jobs.cancel(&id).await.unwrap().state,
            MessageState::Cancelled
        );
    };
    beside_worker(jobs.clone(), 16, program).await;
}
