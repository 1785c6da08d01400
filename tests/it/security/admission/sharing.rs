//! One user cannot take a node's connections or memory from the others.

use std::process::Command;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::stream::{self, FuturesUnordered, StreamExt};
use pilgrimage_kafka_wire::messages::MetadataRequest;
use pilgrimage_kafka_wire::testing::{compress, compressed};
use pilgrimage_kafka_wire::{Compression, ErrorCode};
use reqwest::Method;
use serde_json::json;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{debt, set_limits, start};
use crate::kafka::wire::kafka_address;
use crate::kafka::wire::security::login;
use crate::queues::jobs::submit;
use crate::support::caller::{Caller, Reply};
use crate::support::kafka::{Message, batch, text};
use crate::support::server::{ADMIN_PASSWORD, Server};
use crate::support::{Node, binary};

const LIMIT: u64 = 192 << 20;

async fn start_limited() -> (Server, String) {
    let server = Server::start_with(&["--memory-limit", "192MiB", "--kafka-listen", "0"]).await;
    let address = kafka_address(&server.admin).await;
    (server, address)
}

fn assert_within_limit(node: &Node) {
    // The kernel can drop the pages of the program itself.
    let peak = node.memory("VmHWM:") - node.memory("RssFile:");
    assert!(peak < LIMIT, "{} MiB", peak >> 20);
}

async fn post_gzip(user: &Caller, path: &str, kind: &str, body: &str) -> Reply {
    let request = user.request(Method::POST, path);
    let request = request
        .header("content-type", kind)
        .header("content-encoding", "gzip");
    Reply::to(request.body(compress(Compression::Gzip, body.as_bytes()))).await
}

/// The same credentials on a connection of their own.
fn reconnected(user: &Caller, node: &Node) -> Caller {
    Caller::anonymous(node).bearer(user.token())
}

/// A node that takes 96 connections, and its admin.
async fn start_with_few_files(dir: &TempDir) -> (Node, Caller) {
    let mut command = Command::new("sh");
    let script = r#"ulimit -n 256 && exec "$0" start --auth --kafka-listen 0 "$@""#;
    command.args(["-c", script, binary()]);
    command.env("PILGRIMAGE_STATE_DIR", dir.path().join("state"));
    command.env("PILGRIMAGE_ADMIN_PASSWORD", ADMIN_PASSWORD);
    let node = Node::start_as(command, &dir.path().join("data"), "127.0.0.1:0").await;
    let admin = Caller::anonymous(&node)
        .session("admin", ADMIN_PASSWORD)
        .await;
    (node, admin)
}

#[tokio::test]
async fn callers_that_wait_for_a_job_leave_a_connection_for_its_worker() {
    let dir = tempfile::tempdir().unwrap();
    let (node, admin) = &start_with_few_files(&dir).await;
    admin.topic("t", &[]).await;
    let id = submit(admin, "t", json!({"value": "question"})).await;
    let job = format!("/v1/queues/t/jobs/{id}");
    let mut callers = Vec::new();
    let refused = loop {
        let request = reconnected(admin, node).request(Method::GET, &job);
        let response = request.header("accept", "text/event-stream").send().await;
        match response.unwrap() {
            following if following.status() == 200 => callers.push(following),
            refused => break refused,
        }
    };
    assert_eq!(refused.status(), 429, "after {} callers", callers.len());

    let worker = reconnected(admin, node);
    let acquired = worker.post("/v1/queues/t/acquire", json!({"wait": "50s"}));
    let token = &acquired.await.ok()["messages"][0]["token"];
    let (path, result) = (
        format!("{job}/result"),
        json!({"token": token, "value": 42}),
    );
    worker.post(&path, result).await.success();
    for caller in callers {
        assert!(caller.text().await.unwrap().contains(r#""result":42"#));
    }
}

#[tokio::test]
async fn a_verified_webhook_keeps_its_connection_beside_a_silent_crowd() {
    let dir = tempfile::tempdir().unwrap();
    let (node, admin) = &start_with_few_files(&dir).await;
    let source =
        json!({"topic": "t", "verify": "token", "header": "x-token", "secrets": ["secret"]});
    admin.put("/v1/sources/s", source).await.success();
    let address = node.url().replace("http://", "");
    let mut provider = TcpStream::connect(&address).await.unwrap();
    let mut send = async || {
        let request = "POST /v1/hooks/s HTTP/1.1\r\nhost: localhost\r\nx-token: secret\r\ncontent-length: 2\r\n\r\n{}";
        provider.write_all(request.as_bytes()).await.unwrap();
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(provider.read_u8().await.unwrap());
        }
        assert!(head.starts_with(b"HTTP/1.1 200"));
    };
    send().await;
    let mut silent = Vec::new();
    for _ in 0..200 {
        silent.push(TcpStream::connect(&address).await.unwrap());
    }
    // Its connection is behind the crowd in the backlog.
    Caller::anonymous(node).get("/healthz").await.success();
    send().await;
}

#[tokio::test]
async fn a_burst_of_webhooks_is_stored_while_one_user_has_all_connections() {
    let dir = tempfile::tempdir().unwrap();
    let (node, admin) = &start_with_few_files(&dir).await;
    let source =
        json!({"topic": "t", "verify": "token", "header": "x-token", "secrets": ["secret"]});
    admin.put("/v1/sources/s", source).await.success();
    let (kafka, ada) = (
        kafka_address(admin).await,
        admin.user("ada", &["producer"]).await,
    );
    let mut held = Vec::new();
    for _ in 0..96 {
        held.push(login(&kafka, "ada", ada.token()).await.unwrap());
    }
    let address = node.url().replace("http://", "");
    let mut providers = Vec::new();
    for _ in 0..30 {
        providers.push(TcpStream::connect(&address).await.unwrap());
    }
    let request = "POST /v1/hooks/s HTTP/1.1\r\nhost: localhost\r\nx-token: secret\r\ncontent-length: 2\r\n\r\n{}";
    for provider in &mut providers {
        provider.write_all(request.as_bytes()).await.unwrap();
    }
    for provider in &mut providers {
        let mut status = [0; 12];
        provider.read_exact(&mut status).await.unwrap();
        assert_eq!(&status, b"HTTP/1.1 200");
    }
}

#[tokio::test]
async fn neither_one_user_nor_a_silent_crowd_keeps_others_or_probes_from_connecting() {
    let dir = tempfile::tempdir().unwrap();
    let (node, admin) = &start_with_few_files(&dir).await;
    let address = kafka_address(admin).await;
    let (ada, bob) = (
        admin.user("ada", &["producer"]).await,
        admin.user("bob", &["producer"]).await,
    );
    admin.topic("t", &[]).await;

    // Three eighths of the open files, of which the admin has some.
    let mut held = Vec::new();
    for _ in 0..96 {
        held.push(login(&address, "ada", ada.token()).await.unwrap());
    }
    let refused = reconnected(&ada, node).whoami().await;
    refused.failed(503, "connection limit of 96");
    for listener in [address.clone(), node.url().replace("http://", "")] {
        let mut silent = Vec::new();
        for _ in 0..200 {
            silent.push(TcpStream::connect(&listener).await.unwrap());
        }
        // Its connection is behind the crowd in that listener's backlog.
        if listener == address {
            let mut producer = login(&address, "bob", bob.token()).await.unwrap();
            producer.call(&MetadataRequest::default()).await;
        }
        for probe in ["/healthz", "/readyz"] {
            Caller::anonymous(node).get(probe).await.success();
        }
        reconnected(&bob, node).publish("t", "x").await.success();
    }
    held[0].call(&MetadataRequest::default()).await;
}

#[tokio::test]
async fn unfinished_uploads_of_one_user_leave_memory_for_the_writes_of_another() {
    let (server, _) = start_limited().await;
    let admin = &server.admin;
    let (ada, bob) = (
        admin.user("ada", &["producer"]).await,
        admin.user("bob", &["producer"]).await,
    );
    admin.topic("t", &[]).await;
    let upload = |_| {
        let begun = stream::iter([Ok::<_, std::io::Error>(Bytes::from("x"))]);
        let request = ada.request(Method::POST, "/v1/topics/t/publish");
        let request = request.header("content-length", 256 * 1024);
        request
            .body(reqwest::Body::wrap_stream(begun.chain(stream::pending())))
            .send()
    };
    // The budget would hold 28 of them.
    let mut uploads = FuturesUnordered::from_iter((0..40).map(upload));
    for _ in 0..12 {
        uploads.next().await;
    }
    bob.publish("t", &"x".repeat(512 * 1024)).await.success();
}

#[tokio::test]
async fn a_request_that_would_outgrow_the_limit_is_refused_or_taken_in_pieces() {
    let (server, _) = start_limited().await;
    let (admin, path, json) = (&server.admin, "/v1/topics/t/records", "application/json");
    admin.topic("t", &[]).await;
    let record = json!({"value": "", "headers": {"a": vec![""; 60]}}).to_string();
    let list = format!("[{}]", vec![&*record; 9_000].join(","));
    let transaction = format!(r#"{{"records":{{"t":{list}}}}}"#);
    let tokens = json!({"queue": {"queue": "t", "release": vec![""; 600_000]}}).to_string();
    for (path, body) in [
        (path, &list),
        ("/v1/transactions", &transaction),
        ("/v1/transactions", &tokens),
    ] {
        post_gzip(admin, path, json, body)
            .await
            .failed(413, "memory_limit");
    }
    let lines = vec![&*record; 2_500].join("\n");
    post_gzip(admin, path, "application/x-ndjson", &lines)
        .await
        .success();

    let long_name = json!([{"value": "", "headers": {"a".repeat(4 << 20): vec![""; 64]}}]);
    let refused = post_gzip(admin, path, json, &long_name.to_string()).await;
    refused.failed(400, "at most 64 headers");
    let attributes = Vec::from_iter((0..2_000).map(|index| format!(r#""a{index}":1"#)));
    let event = format!("{{{}}}", attributes.join(","));
    let refused = post_gzip(admin, path, "application/cloudevents+json", &event).await;
    refused.failed(400, "at most 64 headers");
    assert_within_limit(&server.node);
}

#[tokio::test]
async fn seeks_and_key_searches_take_turns_with_a_large_compressed_batch() {
    let (server, address) = start_limited().await;
    let (admin, ada) = (&server.admin, &server.admin.user("ada", &["admin"]).await);
    let connect = async || login(&address, "ada", ada.token()).await.unwrap();
    let time = 1_790_000_000_000;
    let messages = Vec::from_iter((0..20_u8).map(|index| Message {
        timestamp: Some(time + i64::from(index)),
        key: Some(vec![b'a' + index]),
        ..text(&"x".repeat(1 << 20))
    }));
    let large = compressed(Compression::Zstd, batch(None, &messages));
    let topics = Vec::from_iter((0..6).map(|index| format!("t{index}")));
    for topic in &topics {
        admin.create(topic, json!({"cleanup": "compact"})).await;
        let produced = connect().await.produce(topic, large.clone()).await;
        assert_eq!(produced.error_code, ErrorCode::NONE);
    }
    let searches = topics.iter().map(async |topic| {
        let over_kafka = async { connect().await.offset(topic, time + 19).await.offset };
        let by_time = format!("/v1/topics/{topic}/records?from=2026-09-21T14:13:20.019Z");
        let by_key = format!("/v1/topics/{topic}/keys/t");
        let (offset, read, value) = tokio::join!(over_kafka, ada.get(&by_time), ada.get(&by_key));
        assert_eq!((offset, read.values().len()), (19, 1));
        value.success();
    });
    join_all(searches).await;
    assert_within_limit(&server.node);
}

#[tokio::test]
async fn what_is_decompressed_counts_against_the_quota_although_it_is_refused_or_empty() {
    let (server, address) = start().await;
    let admin = &server.admin;
    admin.create("t", json!({"max_record_bytes": 1000})).await;
    let limited = async |name: &str| {
        let user = admin.user(name, &["producer"]).await;
        set_limits(admin, name, json!({"bytes_per_second": 1000})).await;
        user
    };
    let blank = " ".repeat(2_000_000);
    for (name, kind, status) in [
        ("list", "application/json", 400),
        ("lines", "application/x-ndjson", 200),
    ] {
        let user = limited(name).await;
        post_gzip(&user, "/v1/topics/t/records", kind, &blank)
            .await
            .expect(status);
        assert!((1700..2100).contains(&debt(&user).await), "{name}");
    }
    let user = limited("kafka").await;
    let sent = compressed(Compression::Gzip, batch(None, &[text(&blank)]));
    let mut producer = login(&address, "kafka", user.token()).await.unwrap();
    assert_eq!(
        producer.produce("t", sent).await.error_code,
        ErrorCode::MESSAGE_TOO_LARGE
    );
    assert!((1700..2100).contains(&debt(&user).await));
}

#[tokio::test]
async fn the_http_2_requests_of_one_user_leave_room_for_those_of_another() {
    let (server, _) = start_limited().await;
    let admin = &server.admin;
    let (ada, bob) = (
        admin.user("ada", &["consumer"]).await,
        admin.user("bob", &["consumer"]).await,
    );
    admin.topic("t", &[]).await;
    let url = format!("{}/v1/topics/t/records?from=latest", server.node.url());
    let client = || {
        reqwest::Client::builder()
            .no_proxy()
            .http2_prior_knowledge()
            .build()
            .unwrap()
    };
    // The limit allows 1,536.
    let clients = [(); 8].map(|()| client());
    let waits = clients.iter().cycle().take(1_600);
    let waits = waits.map(|client| {
        Reply::to(
            client
                .get(format!("{url}&wait=60s"))
                .bearer_auth(ada.token()),
        )
    });
    let mut waits = FuturesUnordered::from_iter(waits);
    waits.next().await.unwrap().failed(429, "HTTP/2 requests");
    Reply::to(client().get(&url).bearer_auth(bob.token()))
        .await
        .success();
}
