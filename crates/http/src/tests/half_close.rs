//! Clients that close their sending side, and clients that have gone.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::consumers::JSON;
use super::{Answer, Node, PATIENCE, unchunk};
use pilgrimage_api::v1::{NDJSON, SSE};

fn post(path: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "POST {path} HTTP/1.1\r\nhost: localhost\r\ncontent-type: {JSON}\r\ncontent-length: {length}\r\n\r\n{body}"
    )
}

async fn send_and_half_close(node: &Node, request: &str) -> TcpStream {
    let mut stream = node.connect().await;
    stream.write_all(request.as_bytes()).await.unwrap();
    stream.shutdown().await.unwrap();
    stream
}

async fn read_until(stream: &mut TcpStream, received: &mut Vec<u8>, text: &str) {
    while !String::from_utf8_lossy(received).contains(text) {
        let read = timeout(PATIENCE, stream.read_buf(received)).await;
        assert_ne!(read.unwrap().unwrap(), 0, "{received:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_whole_write_is_carried_out_although_its_sender_has_closed() {
    let node = Node::start().await;
    let requests = [
        post("/v1/topics/t/publish", "1"),
        post("/v1/topics/t/records", r#"[{"value":1}]"#),
        post("/v1/transactions", r#"{"records":{"t":[{"value":1}]}}"#),
        format!(
            "POST /v1/topics/t/records HTTP/1.1\r\nhost: localhost\r\ncontent-type: {NDJSON}\r\n\
             transfer-encoding: chunked\r\n\r\nb\r\n{{\"value\":1}}\r\n0\r\n\r\n"
        ),
    ];
    for request in &requests {
        let answer = Answer::read(&mut send_and_half_close(&node, request).await).await;
        assert_eq!(answer.status, 200, "{request}");
    }
    // This sender does not even wait for the response.
    drop(send_and_half_close(&node, &requests[0]).await);
    let last = node.get("/v1/topics/t/records?from=4&wait=20s").await;
    assert_eq!(last.json()["high_watermark"], 5);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_poll_of_a_half_closed_client_gets_what_comes_later() {
    let node = Node::start().await;
    node.ask("PUT", "/v1/topics/t", &[], b"").await;
    let request = "GET /v1/topics/t/records?from=0&wait=20s HTTP/1.1\r\nhost: localhost\r\n\r\n";
    let (mut stream, mut received) = (send_and_half_close(&node, request).await, Vec::new());
    read_until(&mut stream, &mut received, "HTTP/1").await;
    node.post("/v1/topics/t/publish", JSON, "\"later\"").await;
    stream.read_to_end(&mut received).await.unwrap();
    let answer = Answer::parse(&received);
    assert!(received.starts_with(b"HTTP/1.1 200 OK\r\n"), "{answer:?}");
    assert!(answer.text().contains("later"), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_goes_on_for_a_half_closed_client() {
    let node = Node::start().await;
    node.ask("PUT", "/v1/topics/t", &[], b"").await;
    let request = format!(
        "GET /v1/topics/t/records?limit=1 HTTP/1.1\r\nhost: localhost\r\naccept: {SSE}\r\n\r\n"
    );
    let (mut stream, mut received) = (send_and_half_close(&node, &request).await, Vec::new());
    read_until(&mut stream, &mut received, "\n\n\r\n00").await;
    node.post("/v1/topics/t/publish", JSON, "\"later\"").await;
    stream.read_to_end(&mut received).await.unwrap();
    let head = received.windows(4).position(|it| it == b"\r\n\r\n");
    let events = String::from_utf8(unchunk(&received[head.unwrap() + 4..])).unwrap();
    assert!(
        events.starts_with("retry: 1000\n") && events.contains(r#""value":"later""#),
        "{events}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flowing_stream_of_http_1_0_is_whole_for_a_half_closed_client() {
    let node = Node::start().await;
    let records = format!(
        "[{}]",
        vec![format!(r#"{{"value":"{}"}}"#, "x".repeat(1000)); 300].join(",")
    );
    for _ in 0..3 {
        node.post("/v1/topics/t/records", JSON, &records).await;
    }
    let request = format!(
        "GET /v1/topics/t/records?limit=900 HTTP/1.0\r\nhost: localhost\r\naccept: {SSE}\r\n\r\n"
    );
    let (mut stream, mut received) = (send_and_half_close(&node, &request).await, String::new());
    stream.read_to_string(&mut received).await.unwrap();
    assert_eq!(received.matches("\ndata: ").count(), 900);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_has_gone_frees_its_long_poll_and_locks_nothing() {
    let node = Node::start().await;
    node.ask("PUT", "/v1/topics/t", &[], b"").await;
    node.ask("PUT", "/v1/queues/t", &[], b"").await;
    // Each connection holds the app.
    let idle = async |holders| {
        while holders < std::sync::Arc::strong_count(&node.app) {
            tokio::task::yield_now().await;
        }
    };
    let holders = std::sync::Arc::strong_count(&node.app);
    // An acquire ends without a probe, whose reset might come only after a message is locked.
    let acquire = post("/v1/queues/t/acquire", r#"{"wait":"60s"}"#);
    let (mut stream, mut received) = (send_and_half_close(&node, &acquire).await, Vec::new());
    let closed = timeout(PATIENCE, stream.read_to_end(&mut received)).await;
    assert!(closed.is_ok() && received.is_empty(), "{received:?}");
    for request in [
        "GET /v1/topics/t/records?wait=60s HTTP/1.1\r\nhost: localhost\r\n\r\n",
        "GET /v1/topics/t/records?follow=true HTTP/1.1\r\nhost: localhost\r\n\r\n",
    ] {
        let mut stream = send_and_half_close(&node, request).await;
        read_until(&mut stream, &mut Vec::new(), "H").await;
        drop(stream);
        timeout(PATIENCE, idle(holders)).await.expect(request);
    }
    node.post("/v1/topics/t/publish", JSON, "\"free\"").await;
    let taken = node.post("/v1/queues/t/acquire", JSON, "{}").await;
    assert!(taken.text().contains("free"), "{taken:?}");
}
