//! The connections of deliveries: their reuse, and endpoints that read slowly or respond early.

use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use super::path;
use crate::support::caller::Caller;
use crate::support::receiver::{Receiver, status};
use crate::support::{Node, PATIENCE};

const OK: &[u8] = b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n";

/// Subscribes a new listener to the topic `t`.
async fn listen(caller: &Caller, name: &str) -> TcpListener {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let settings = json!({"topics": ["t"], "url": url, "concurrency": 1, "timeout": "10m", "max_deliveries": 1});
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
        let length = connection.read_head().await;
        assert!(connection.read_body(length).await == document);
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
