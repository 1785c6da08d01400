//! The user who takes as much of the node as it gives, with valid requests alone.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::io::Write;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use pilgrimage_kafka_wire::testing::compressed;
use pilgrimage_kafka_wire::{Compression, ErrorCode};
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::kafka::wire::kafka_address;
use crate::kafka::wire::security::login;
use crate::support::caller::{Caller, Reply};
use crate::support::kafka::{Connection, Message, batch, text};
use crate::support::receiver::Receiver;
use crate::support::server::Server;
use crate::support::{eventually, require};

/// More objects or connections of one kind than the smallest memory limit can hold.
const TOO_MANY: usize = 50_000;
const NOW_MS: i64 = 1_700_000_000_000;

/// One way to use up a node.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Load {
    Partitions,
    Queues,
    Groups,
    /// Their endpoint never responds.
    Subscriptions,
    Schedules,
    Connections,
    LargeLists,
    /// Small requests that grow the most when they are decoded.
    CompressedHeaders,
    SeeksByTime,
    UnreadResponses,
}

impl Load {
    /// These stay until they are deleted.
    pub(super) const OBJECTS: [Self; 5] = [
        Self::Partitions,
        Self::Queues,
        Self::Groups,
        Self::Subscriptions,
        Self::Schedules,
    ];
    pub(super) const REQUESTS: [Self; 5] = [
        Self::Connections,
        Self::LargeLists,
        Self::CompressedHeaders,
        Self::SeeksByTime,
        Self::UnreadResponses,
    ];
}

pub(super) struct Greedy {
    caller: Caller,
    http_address: String,
    kafka_address: String,
    endpoint: Receiver,
    /// How many requests of one kind it sends at once.
    crowd: usize,
    names: Cell<usize>,
    /// The paths of its objects, oldest first.
    objects: RefCell<Vec<String>>,
    /// Connections and unread responses.
    held: RefCell<Vec<Box<dyn Any>>>,
}

impl Greedy {
    pub(super) async fn set_up(server: &Server, crowd: usize) -> Self {
        let greedy = Self {
            caller: server.admin.user("greedy", &["operator"]).await,
            http_address: server.node.url().replace("http://", ""),
            kafka_address: kafka_address(&server.admin).await,
            endpoint: Receiver::start(|_| None),
            crowd,
            names: Cell::default(),
            objects: RefCell::default(),
            held: RefCell::default(),
        };
        let caller = &greedy.caller;
        for topic in ["sink", "readings", "events"] {
            caller.topic(topic, &[]).await;
        }
        let document = "x".repeat(500_000);
        caller.topic("documents", &[document.as_str(); 20]).await;
        let reminder = json!({"value": "later", "headers": {"deliver-after": "1d"}});
        let mut events = vec![json!({"value": "e".repeat(20_000)}); 10];
        events.extend(vec![reminder; 200]);
        let written = caller.post("/v1/topics/events/records", events.into());
        written.await.success();

        let reading = |n| Message {
            timestamp: Some(NOW_MS + n),
            ..text(&"0,".repeat(10_000))
        };
        let readings = batch(None, &Vec::from_iter((0..500).map(reading)));
        let readings = compressed(Compression::Zstd, readings);
        let written = greedy.kafka().await.produce("readings", readings).await;
        assert_eq!(written.error_code, ErrorCode::NONE);
        greedy
    }

    /// Objects and connections are added until one is refused. Requests are sent as one crowd.
    pub(super) async fn push(&self, load: Load) {
        match load {
            Load::Partitions => {
                for partitions in [500, 20] {
                    let settings = json!({"partitions": partitions});
                    let topic = async || self.create("topics", &settings).await;
                    until_refused(load, 1, topic).await;
                }
            }
            Load::Queues => until_refused(load, 8, async || self.queue().await).await,
            Load::Groups => until_refused(load, 8, async || self.group().await).await,
            Load::Subscriptions => until_refused(load, 8, async || self.subscription().await).await,
            Load::Schedules => {
                let settings = json!({"topic": "sink", "record": {"value": "tick"}, "every": "1h"});
                until_refused(load, 8, async || self.create("schedules", &settings).await).await;
            }
            Load::Connections => until_refused(load, 8, async || self.connect().await).await,
            Load::LargeLists => {
                let list = json!(vec![json!({"value": "x".repeat(4000)}); 1000]);
                self.write_as_crowd(list.to_string().into(), "identity")
                    .await;
            }
            Load::CompressedHeaders => {
                let record = json!({"value": "", "headers": vec![["a", ""]; 60]});
                let list = format!("[{}]", vec![record.to_string(); 3000].join(","));
                let mut body = flate2::write::GzEncoder::new(Vec::new(), Default::default());
                body.write_all(list.as_bytes()).unwrap();
                self.write_as_crowd(body.finish().unwrap().into(), "gzip")
                    .await;
            }
            Load::SeeksByTime => {
                let seek = async |_| {
                    let found = self.kafka().await.offset("readings", NOW_MS + 450).await;
                    assert_eq!((found.error_code, found.offset), (ErrorCode::NONE, 450));
                };
                join_all((0..self.crowd).map(seek)).await;
            }
            Load::UnreadResponses => {
                let path = "/v1/topics/documents/records?from=earliest&max_bytes=20000000";
                let read = |_| self.caller.request(Method::GET, path).send();
                let unread = join_all((0..self.crowd).map(read)).await;
                self.held.borrow_mut().push(Box::new(unread));
            }
        }
    }

    /// Closes its connections, and waits until the node has noticed.
    pub(super) async fn disconnect(&self) {
        drop(self.held.take());
        eventually("room for a crowd of connections", async || {
            let connected = join_all((0..2 * self.crowd).map(|_| self.connect())).await;
            drop(self.held.take());
            require(!connected.contains(&false), "a refusal")
        })
        .await;
    }

    /// Deletes the newest `count` of its objects. That must work however full the node is.
    pub(super) async fn delete(&self, count: usize) {
        let kept = self.objects.borrow().len().saturating_sub(count);
        let paths = self.objects.borrow_mut().split_off(kept);
        let delete = async |path: String| {
            self.caller.delete(&path).await.success();
        };
        stream::iter(paths).for_each_concurrent(8, delete).await;
    }

    pub(super) fn objects(&self) -> usize {
        self.objects.borrow().len()
    }

    async fn kafka(&self) -> Connection {
        let kafka = login(&self.kafka_address, "greedy", self.caller.token());
        kafka.await.unwrap()
    }

    fn new_path(&self, kind: &str) -> String {
        let number = self.names.replace(self.names.get() + 1);
        format!("/v1/{kind}/greedy-{number}")
    }

    /// Whether the object was created. A refusal must name the cause.
    fn is_created(&self, path: &str, reply: &Reply) -> bool {
        if reply.is_success() {
            self.objects.borrow_mut().push(path.to_owned());
        } else {
            let is_explained = reply.status < 500 && reply.body.contains("memory_limit");
            assert!(is_explained, "{path}: {}", reply.body);
        }
        reply.is_success()
    }

    async fn create(&self, kind: &str, settings: &Value) -> bool {
        let path = self.new_path(kind);
        self.is_created(&path, &self.caller.put(&path, settings.clone()).await)
    }

    /// A queue that has read the reminders, and has a message in flight.
    async fn queue(&self) -> bool {
        let path = self.new_path("queues");
        let created = self.caller.put(&path, json!({"topics": ["events"]})).await;
        let is_created = self.is_created(&path, &created);
        if is_created {
            let acquire = format!("{path}/acquire");
            let acquire = self.caller.request(Method::POST, &acquire);
            serve_or_refuse(acquire.json(&json!({"max": 11, "wait": "0s"}))).await;
        }
        is_created
    }

    /// Beyond the first objects, one subscription in eight has records to send. That is more than the node has
    /// connections for, while all of them would keep two cores of an unoptimised node busy with their locks.
    async fn subscription(&self) -> bool {
        let has_records = self.objects() < 100 || self.names.get().is_multiple_of(8);
        let start = if has_records { "earliest" } else { "latest" };
        let settings = json!({"topics": ["events"], "url": self.endpoint.url, "start": start});
        self.create("subscriptions", &settings).await
    }

    /// A group, which setting its offsets creates.
    async fn group(&self) -> bool {
        let path = self.new_path("groups");
        let offsets = json!({"topic": "events", "to": "earliest"});
        let committed = self.caller.put(&format!("{path}/offsets"), offsets).await;
        self.is_created(&path, &committed)
    }

    /// Whether the node served a request over a new connection, which then stays open.
    async fn connect(&self) -> bool {
        let (host, key) = (&self.http_address, self.caller.token());
        let request = format!(
            "GET /v1/whoami HTTP/1.1\r\nhost: {host}\r\nauthorization: Bearer {key}\r\n\r\n"
        );
        let mut stream = TcpStream::connect(host).await.unwrap();
        let mut status = [0; 12];
        let is_served = stream.write_all(request.as_bytes()).await.is_ok()
            && stream.read_exact(&mut status).await.is_ok()
            && &status == b"HTTP/1.1 200";
        if is_served {
            self.held.borrow_mut().push(Box::new(stream));
        }
        is_served
    }

    async fn write_as_crowd(&self, list: Bytes, encoding: &str) {
        let write = |_| {
            let request = self.caller.request(Method::POST, "/v1/topics/sink/records");
            let request = request.header("content-type", "application/json");
            serve_or_refuse((request.header("content-encoding", encoding)).body(list.clone()))
        };
        join_all((0..self.crowd).map(write)).await;
    }
}

/// Adds `at_once` at a time, so that requests race for the last room.
async fn until_refused(load: Load, at_once: usize, add: impl AsyncFn() -> bool) {
    for _ in 0..TOO_MANY / at_once {
        if join_all((0..at_once).map(|_| add())).await.contains(&false) {
            return;
        }
    }
    panic!("{load:?} were never refused");
}

async fn serve_or_refuse(request: RequestBuilder) {
    // The refusal of an upload may close its connection before the client reads it.
    if let Ok(response) = request.send().await {
        let reply = Reply::of(response).await;
        assert!([200, 429].contains(&reply.status), "{}", reply.body);
    }
}
