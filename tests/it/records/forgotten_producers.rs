//! Our producers continue in a partition that has forgotten them, unless that could duplicate a record.

use std::collections::VecDeque;
use std::io::Write;
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};

use axum::body::Bytes;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use pilgrimage::client::{Acks, Client, ClientOptions, ProduceOptions, Producer, Read};
use pilgrimage::record::{self, Batch, BatchBuilder, Codec, Record};
use pilgrimage::types::{Clock, Code, Outcome, Partition, SystemClock, TopicName, TopicPatch};
use tokio::net::TcpListener;

use crate::support::shell::{self, Ran, Shell};
use crate::support::{http, wait_until};

/// A node with one topic, and a proxy in front of it.
struct Site {
    shell: Shell,
    client: Client,
    topic: TopicName,
    proxy: String,
    /// Whether the proxy loses the response, for each of the next writes.
    losses: Arc<Mutex<VecDeque<bool>>>,
}

impl Site {
    async fn start() -> Self {
        let shell = Shell::start(&["--partitions", "1"]).await;
        let losses: Arc<Mutex<VecDeque<bool>>> = Arc::default();
        let (url, planned, http) = (shell.node.url(), losses.clone(), http());
        let forward = move |method: Method, uri: Uri, mut headers: HeaderMap, body: Bytes| {
            let is_lost = uri.path().ends_with("/records")
                && planned.lock().unwrap().pop_front() == Some(true);
            headers.remove("host");
            let request = http.request(method, format!("{url}{uri}"));
            async move {
                let response = request.headers(headers).body(body).send().await.unwrap();
                let status = response.status();
                match is_lost {
                    true => (StatusCode::BAD_GATEWAY, Bytes::new()),
                    false => (status, response.bytes().await.unwrap()),
                }
            }
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = format!("http://{}", listener.local_addr().unwrap());
        let router: axum::Router = axum::Router::new().fallback(forward);
        tokio::spawn(async move { axum::serve(listener, router).await });
        let site = Self {
            client: shell.node.client(),
            shell,
            topic: "orders".parse().unwrap(),
            proxy,
            losses,
        };
        site.create_topic().await;
        site
    }

    async fn create_topic(&self) {
        self.client
            .create_topic(&self.topic, &TopicPatch::default())
            .await
            .unwrap();
    }

    /// Recreates the topic, which then has no records and knows no producer.
    async fn forget(&self) {
        self.client.delete_topic(&self.topic).await.unwrap();
        self.create_topic().await;
    }

    fn lose(&self, responses: &[bool]) {
        self.losses
            .lock()
            .unwrap()
            .extend(responses.iter().copied());
    }

    async fn values(&self) -> Vec<String> {
        let page = self.client.read(&self.topic, None, &Read::default()).await;
        let records = page.unwrap().records.into_iter();
        records
            .map(|it| serde_json::from_str::<String>(it.value.unwrap().get()).unwrap())
            .collect()
    }

    async fn wait_for_records(&self, count: usize) {
        wait_until("the records are stored", || async {
            count <= self.values().await.len()
        })
        .await;
    }

    /// A producer that has stored one record.
    async fn producer(&self, attempts: u32) -> Producer {
        let options = ClientOptions {
            attempts,
            ..ClientOptions::default()
        };
        let client = Client::with_options(&self.proxy, options).unwrap();
        let mut producer = client.producer(&self.topic).await.unwrap();
        send(&mut producer, "first").await.unwrap();
        producer
    }

    /// A `pilgrimage produce` that has stored one line, and has been forgotten since.
    async fn forgotten_command(&self) -> Child {
        let mut child = shell::command(self.shell.dir.path())
            .args(["--url", self.proxy.as_str(), "produce", "orders"])
            .args(["--batch", "2", "--compress"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        child.stdin.as_mut().unwrap().write_all(b"first\n").unwrap();
        self.wait_for_records(1).await;
        self.forget().await;
        child
    }
}

async fn finish(mut command: Child, input: &str) -> Ran {
    writeln!(command.stdin.take().unwrap(), "{input}").unwrap();
    let output = tokio::task::spawn_blocking(move || command.wait_with_output().unwrap());
    Ran::new(&["produce"], output.await.unwrap())
}

async fn send(producer: &mut Producer, value: &str) -> Result<(), (Option<Code>, Outcome)> {
    let (records, options) = ([Record::text(value)], ProduceOptions::default());
    let sent = producer.send(Partition(0), &records, &options).await;
    sent.map(drop)
        .map_err(|error| (error.code(), error.outcome()))
}

fn batch(producer: record::Producer) -> (Batch, ProduceOptions) {
    let mut builder = BatchBuilder::default();
    builder.push(&Record::text("first"), SystemClock.now());
    let options = ProduceOptions {
        partition: Some(Partition(0)),
        ..ProduceOptions::default()
    };
    (builder.build(Codec::None, producer).unwrap(), options)
}

#[tokio::test]
async fn the_command_continues_in_order_although_the_response_to_its_restart_is_lost() {
    let site = Site::start().await;
    let command = site.forgotten_command().await;
    site.lose(&[false, true]);
    let lines: Vec<String> = (0..7).map(|n| format!("line {n}").repeat(20)).collect();
    finish(command, &lines.join("\n")).await.ok();
    assert_eq!(site.values().await, lines);
}

#[tokio::test]
async fn the_command_stops_if_an_attempt_may_have_stored_its_records() {
    let site = Site::start().await;
    let command = site.forgotten_command().await;
    site.lose(&[true]);
    finish(command, "a\nb\nc")
        .await
        .failed(1, "an earlier attempt may have stored these records");
    assert!(site.values().await.is_empty());
}

#[tokio::test]
async fn a_producer_restarts_in_an_epoch_that_recognises_retries_and_fences_delayed_requests() {
    let site = Site::start().await;
    let mut producer = site.producer(1).await;
    site.forget().await;
    site.lose(&[false, true]);
    assert_eq!(
        send(&mut producer, "a").await,
        Err((None, Outcome::Unknown))
    );
    send(&mut producer, "a").await.unwrap();
    send(&mut producer, "b").await.unwrap();
    let (delayed, options) = batch(record::Producer {
        id: producer.id(),
        ..record::Producer::default()
    });
    let sent = site
        .client
        .produce_batches(&site.topic, &[delayed], &options)
        .await;
    assert_eq!(sent.unwrap_err().code(), Some(Code::ProducerFenced));
    assert_eq!(site.values().await, ["a", "b"]);
}

#[tokio::test]
async fn a_producer_does_not_restart_while_an_earlier_send_has_an_unknown_outcome() {
    let site = Site::start().await;
    let mut producer = site.producer(1).await;
    site.lose(&[true]);
    send(&mut producer, "a").await.unwrap_err();
    site.forget().await;
    for _ in 0..2 {
        let forgotten = (Some(Code::UnknownProducer), Outcome::Unknown);
        assert_eq!(send(&mut producer, "a").await, Err(forgotten));
    }
    assert!(site.values().await.is_empty());
}

#[tokio::test]
async fn a_producer_continues_without_acknowledgements() {
    let site = Site::start().await;
    let mut producer = site.producer(2).await;
    site.forget().await;
    site.lose(&[true]);
    let options = ProduceOptions {
        acks: Acks::None,
        ..ProduceOptions::default()
    };
    for value in ["a", "b"] {
        producer
            .send(Partition(0), &[Record::text(value)], &options)
            .await
            .unwrap();
    }
    send(&mut producer, "c").await.unwrap();
    assert_eq!(site.values().await, ["a", "b", "c"]);
}

#[tokio::test]
async fn the_last_epoch_is_followed_by_a_new_id() {
    let site = Site::start().await;
    let id = site.client.new_producer().await.unwrap().id;
    let mut next = record::Producer {
        id,
        epoch: u16::MAX,
        base_sequence: 5,
    };
    let (batch, options) = batch(next);
    site.client
        .produce_in_sequence(&site.topic, batch, &mut next, false, &options)
        .await
        .unwrap();
    assert_ne!(next.id, id);
    assert_eq!((next.epoch, next.base_sequence), (0, 1));
    assert_eq!(site.values().await, ["first"]);
}
