//! The connections of deliveries: their reuse, and endpoints that read slowly, or respond early or at length.

use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use super::path;
use super::sharing::start_with_few_descriptors;
use crate::support::caller::Caller;
use crate::support::receiver::{Receiver, status};
use crate::support::{Node, PATIENCE, wait_until};

const OK: &[u8] = b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n";

/// Subscribes a new listener to the topic `t`.
async fn listen(caller: &Caller, name: &str) -> TcpListener {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let settings = json!({"topics": ["t"], "start": "earliest", "url": url, "concurrency": 1, "timeout": "10m", "max_deliveries": 1});
    caller.put(&path(name), settings).await.expect(201);
    listener
}

struct Connection(BufReader<TcpStream>);

impl Connection {
    async fn accept(listener: &TcpListener) -> Self {
        let accepted = timeout(PATIENCE, listener.accept()).await;
        Self(BufReader::new(accepted.unwrap().unwrap().0))
    }

    /// Returns the length of the body.
    async fn read_head(&mut self) -> usize {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            let read = timeout(PATIENCE, self.0.read_line(&mut head)).await;
            assert_ne!(read.unwrap().unwrap(), 0, "{head}");
        }
        let length = head
            .lines()
            .find_map(|it| it.strip_prefix("content-length: "));
        length.unwrap().parse().unwrap()
    }

    async fn read_body(&mut self, length: usize) -> String {
        let mut body = vec![0; length];
        let read = timeout(PATIENCE, self.0.read_exact(&mut body)).await;
        read.unwrap().unwrap();
        String::from_utf8(body).unwrap()
    }

    /// Reads a request, and returns its body.
    async fn read_request(&mut self) -> String {
        let length = self.read_head().await;
        self.read_body(length).await
    }

    /// What the node's kernel holds of the request.
    fn unsent(&self) -> usize {
        let [node, own] = [self.0.get_ref().peer_addr(), self.0.get_ref().local_addr()]
            .map(|it| format!(":{:04X}", it.unwrap().port()));
        let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
        let mut rows = table
            .lines()
            .map(|it| Vec::from_iter(it.split_whitespace()));
        let row = rows.find(|it| it[1].ends_with(&node) && it[2].ends_with(&own));
        usize::from_str_radix(&row.unwrap()[4][..8], 16).unwrap()
    }

    async fn write(&mut self, response: &[u8]) {
        self.0.write_all(response).await.unwrap();
    }
}

/// About 1.3 MB in which no part repeats.
fn document() -> String {
    String::from_iter((0..200_000).map(|number| format!("{number} ")))
}

#[tokio::test(flavor = "multi_thread")]
async fn endpoints_that_stop_reading_keep_no_memory_and_still_get_their_whole_request() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start_in(&dir.path().join("data"), &["--memory-limit", "192MiB"]).await;
    let (caller, document) = (Caller::anonymous(&node), document());
    caller.topic("t", &[&document]).await;
    // The memory for requests holds only two of these.
    let mut stalled = Vec::new();
    for name in ["a", "b", "c", "d"] {
        stalled.push((name, Connection::accept(&listen(&caller, name).await).await));
    }
    let healthy = Receiver::start(|_| status(200));
    caller.subscribe("t", &healthy, json!({})).await.expect(201);
    assert!(healthy.wait("/t", 1).await[0].text() == document);
    for (name, mut connection) in stalled {
        assert!(connection.unsent() <= 96 * 1024, "{}", connection.unsent());
        assert!(connection.read_request().await == document);
        connection.write(OK).await;
        assert_eq!(caller.drained(name).await["failed"], 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_is_reused_and_a_response_may_come_before_the_body_is_read() {
    let (node, document) = (Node::start().await, document());
    let caller = Caller::anonymous(&node);
    caller.topic("t", &[&document, &document]).await;
    let listener = listen(&caller, "t").await;
    let mut connection = Connection::accept(&listener).await;
    let length = connection.read_head().await;
    connection.write(OK).await;
    assert!(connection.read_body(length).await == document);
    connection.read_head().await;
    connection.write(b"HTTP/1.1 413 Too Large\r\n\r\n").await;
    let described = caller
        .subscription_with("t", "/counts/dead", json!(1))
        .await;
    assert_eq!(described["delivered"], 1);
    assert_eq!(described["last_error"]["status"], 413);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endpoint_may_echo_the_body_while_it_reads() {
    let (node, document) = (Node::start().await, document());
    let caller = Caller::anonymous(&node);
    // The sockets can hold all of the second one.
    let records = [document.as_str(), &document[..100_000]];
    caller.topic("t", &records).await;
    let mut connection = Connection::accept(&listen(&caller, "t").await).await;
    for record in records {
        let (length, mut received) = (connection.read_head().await, String::new());
        // More than the sockets hold, so the node has to read while it writes.
        let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", 16 * length);
        connection.write(head.as_bytes()).await;
        while received.len() < length {
            let piece = connection
                .read_body(4096.min(length - received.len()))
                .await;
            received += &piece;
            let echo = piece.repeat(16);
            timeout(PATIENCE, connection.write(echo.as_bytes()))
                .await
                .unwrap();
        }
        assert!(received == record);
    }
    let described = caller.drained("t").await;
    assert_eq!([&described["delivered"], &described["failed"]], [2, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_is_not_used_again_after_a_response_that_ends_it() {
    let node = Node::start().await;
    let caller = Caller::anonymous(&node);
    let responses = [
        "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 204\r\nconnection: close\r\n\r\n",
        "HTTP/1.0 200 OK\r\ncontent-length: 2\r\n\r\nok",
        "HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\ntoo long",
        "HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\ntoo short",
        "HTTP/1.1 200 OK\r\n\r\nendless",
    ];
    caller.topic("t", &responses).await;
    let (listener, mut open) = (listen(&caller, "t").await, Vec::new());
    for response in responses {
        let mut connection = Connection::accept(&listener).await;
        assert_eq!(connection.read_request().await, response);
        connection.write(response.as_bytes()).await;
        open.push(connection);
    }
    let described = caller.drained("t").await;
    assert_eq!([&described["delivered"], &described["failed"]], [5, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn long_response_headers_are_bounded_and_hold_up_no_short_response() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start_in(&dir.path().join("data"), &["--memory-limit", "192MiB"]).await;
    let caller = Caller::anonymous(&node);
    caller.topic("t", &["record"]).await;
    let start = |bytes| {
        format!(
            "HTTP/1.1 204 No Content\r\nset-cookie: {}",
            "c".repeat(bytes)
        )
    };
    // The memory for long responses holds only three of these.
    let mut stalled = Vec::new();
    for name in ["a", "b", "c", "d", "e"] {
        let mut connection = Connection::accept(&listen(&caller, name).await).await;
        connection.read_request().await;
        connection.write(start(10_000).as_bytes()).await;
        stalled.push((name, connection));
    }
    let healthy = Receiver::start(|_| status(200));
    caller.subscribe("t", &healthy, json!({})).await.expect(201);
    assert_eq!(caller.drained("t").await["delivered"], 1);
    let rest = format!("{}\r\n\r\n", "c".repeat(50_000));
    for (name, mut connection) in stalled {
        connection.write(rest.as_bytes()).await;
        assert_eq!(caller.drained(name).await["failed"], 0);
    }

    let mut connection = Connection::accept(&listen(&caller, "f").await).await;
    connection.read_request().await;
    connection.write(start(66_000).as_bytes()).await;
    let error = json!("no response: message head is too large");
    caller
        .subscription_with("f", "/last_error/error", error)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_slow_response_does_not_put_an_endpoint_behind_those_that_hang() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with_few_descriptors(dir.path(), &["--memory-limit", "192MiB"]).await;
    let caller = Caller::anonymous(&node);
    caller.topic("t", &["first", "second"]).await;
    let listener = listen(&caller, "t").await;
    let mut slow = Connection::accept(&listener).await;
    slow.read_request().await;
    let mut hanging = Vec::new();
    for number in 0..48 {
        hanging.push(listen(&caller, &format!("s{number}")).await);
    }
    // The warning takes a second, after which a response counts as slow.
    wait_until("the warning", || async {
        let described = caller.get(&path("s47")).await;
        described.body.contains("waits for its share")
    })
    .await;
    slow.write(b"HTTP/1.0 204 No Content\r\n\r\n").await;
    let mut next = Connection::accept(&listener).await;
    assert_eq!(next.read_request().await, "second");
}
