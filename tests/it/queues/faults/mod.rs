//! Consumers of a queue that are killed, forget, give up and come late, while their nodes are killed:
//! what the queue was told is done is never handed out again, and the rest is until it is done or dead.

mod history;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use pilgrimage::api::v1::{
    AcknowledgeRequest, AcquireRequest, Queue, QueuePatch, Record, Reject, Release,
};
use pilgrimage::client::{Client, Read};
use pilgrimage::types::{GroupName, Outcome, TopicName, TopicPatch};
use serde_json::value::RawValue;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::consumers::pipeline::{Nodes, RECORDS, audited, clients, fill, may_pass, node};
use crate::support::Rng;
use crate::support::cluster::rounds;
use crate::support::drill_topic::PARTITIONS;
use crate::support::{Node, wait_until};
use history::{Letter, Seen, broken_promises};

const WORKERS: usize = 4;
const LOCK: Duration = Duration::from_secs(1);
/// Few enough for those to die that are always given back.
const MAX_DELIVERIES: u32 = 8;

fn text(value: Option<&RawValue>) -> String {
    serde_json::from_str(value.unwrap().get()).unwrap()
}

/// A consumer that can be killed at any moment.
struct Consumer {
    nodes: Nodes,
    stop: watch::Receiver<bool>,
    /// Its other end is dropped when the consumer dies.
    life: watch::Receiver<()>,
    /// How many messages all consumers know to be done.
    done: Arc<AtomicUsize>,
    seen: Vec<Seen>,
}

impl Consumer {
    /// What a request answers; none if the consumer dies before that.
    async fn alive<T>(&mut self, request: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            answer = request => Some(answer),
            _ = self.life.changed() => None,
        }
    }

    /// Accepts most messages, late ones among them, rejects one of ten, gives one of ten back for ever,
    /// and forgets about one of seven at first.
    async fn run(mut self, mut turn: usize) -> Vec<Seen> {
        let queue: GroupName = "work".parse().unwrap();
        let acquire = AcquireRequest {
            max: Some(5),
            wait: Some("200ms".into()),
            ..AcquireRequest::default()
        };
        let mut late: Vec<(Instant, String, String)> = Vec::new();
        let mut rng = Rng(turn as u64);
        while !*self.stop.borrow() {
            turn += usize::from(rng.index(4) == 0);
            let client = node(&self.nodes, turn);
            let from = Instant::now();
            let wait = Duration::from_millis(200);
            let messages = match self.alive(client.acquire(&queue, &acquire, wait)).await {
                Some(Ok(acquired)) => acquired.messages,
                Some(Err(error)) => {
                    may_pass(&error);
                    turn += 1;
                    if error.outcome() != Outcome::Refused {
                        self.seen.push(Seen::Unanswered(from));
                    }
                    continue;
                }
                None => {
                    self.seen.push(Seen::Unanswered(from));
                    return self.seen;
                }
            };
            let to = Instant::now();
            let mut request = AcknowledgeRequest::default();
            let mut accepts = BTreeMap::new();
            for message in messages {
                let (value, token) = (text(message.record.value.as_deref()), message.token);
                self.seen.push(Seen::Delivered {
                    value: value.clone(),
                    attempt: message.attempt,
                    from,
                    to,
                });
                let n: usize = value.parse().unwrap();
                if n.is_multiple_of(10) {
                    self.seen.push(Seen::Rejected(value));
                    let reason = "a round number".into();
                    request.reject.push(Reject {
                        reason,
                        ..token.into()
                    });
                } else if n % 10 == 5 {
                    let attempt = message.attempt;
                    self.seen.push(Seen::Released { value, attempt });
                    let delay = Some("0ms".into());
                    request.release.push(Release {
                        delay,
                        ..token.into()
                    });
                } else if n.is_multiple_of(7) && message.attempt == 1 {
                    late.push((to + 2 * LOCK, token, value));
                } else {
                    accepts.insert(token, value);
                }
            }
            late.retain(|(due, token, value)| {
                let is_due = *due < to;
                if is_due {
                    accepts.insert(token.clone(), value.clone());
                }
                !is_due
            });
            request.accept = accepts.keys().cloned().collect();
            if request.is_empty() {
                continue;
            }
            // Until it is known: an answer that is lost leaves open what was done.
            let told = loop {
                let client = node(&self.nodes, turn);
                match self.alive(client.acknowledge(&queue, &request)).await {
                    Some(Err(error)) => {
                        may_pass(&error);
                        turn += 1;
                    }
                    told => break told.and_then(Result::ok),
                }
            };
            let at = Instant::now();
            for (token, value) in accepts {
                let outcome = match &told {
                    None => Outcome::Unknown,
                    Some(told) if told.lost.contains(&token) => Outcome::Refused,
                    Some(_) => {
                        self.done.fetch_add(1, Ordering::Relaxed);
                        Outcome::Applied
                    }
                };
                self.seen.push(Seen::Accepted { value, outcome, at });
            }
            if told.is_none() {
                return self.seen;
            }
        }
        self.seen
    }
}

fn letter(record: &Record) -> Letter {
    let mut headers = record.headers.iter();
    let attempts = headers.find(|(name, _)| name == "dead-letter-attempts");
    Letter {
        value: text(record.value.as_deref()),
        attempts: attempts.unwrap().1.parse().unwrap(),
    }
}

/// A queue and those who work on it.
pub(crate) struct Work {
    pub(crate) queue: GroupName,
    nodes: watch::Sender<Vec<Client>>,
    stop: watch::Sender<bool>,
    lives: Vec<watch::Sender<()>>,
    consumers: Vec<JoinHandle<Vec<Seen>>>,
    done: Arc<AtomicUsize>,
    sent: usize,
}

impl Work {
    /// Makes the queue over the topic `work`, which is there.
    pub(crate) async fn start(client: &Client, urls: impl IntoIterator<Item = String>) -> Self {
        let mut work = Self {
            queue: "work".parse().unwrap(),
            nodes: watch::channel(clients(urls)).0,
            stop: watch::channel(false).0,
            lives: Vec::new(),
            consumers: Vec::new(),
            done: Arc::default(),
            sent: 0,
        };
        let settings = QueuePatch {
            lock: Some(format!("{}ms", LOCK.as_millis())),
            backoff: Some("10ms".into()),
            max_deliveries: Some(MAX_DELIVERIES),
            ..QueuePatch::default()
        };
        client.put_queue(&work.queue, &settings).await.unwrap();
        (0..WORKERS).for_each(|_| work.hire());
        work
    }

    fn hire(&mut self) {
        let (alive, life) = watch::channel(());
        let consumer = Consumer {
            nodes: self.nodes.subscribe(),
            stop: self.stop.subscribe(),
            life,
            done: self.done.clone(),
            seen: Vec::new(),
        };
        let turn = self.consumers.len();
        self.consumers.push(tokio::spawn(consumer.run(turn)));
        self.lives.push(alive);
    }

    /// The consumer that has been there for longest dies, and another one comes.
    pub(crate) fn replace_one(&mut self) {
        drop(self.lives.remove(0));
        self.hire();
    }

    /// More messages, once most of the earlier ones are finished.
    pub(crate) async fn send(&mut self, client: &Client) {
        self.left(client, RECORDS / 2).await;
        fill(client, &"work".parse().unwrap(), self.sent).await;
        self.sent += RECORDS;
    }

    /// Waits until no more than so many messages are unfinished.
    async fn left(&self, client: &Client, most: usize) {
        wait_until("the end of the queue", || async {
            let queue = client.queue(&self.queue).await;
            let done = |queue: Queue| queue.partitions.iter().map(|at| at.done).sum::<u64>();
            queue.is_ok_and(|queue| self.sent <= done(queue) as usize + most)
        })
        .await;
    }

    /// Waits until so many more messages are done.
    pub(crate) async fn progress(&self, by: usize) {
        let want = self.done.load(Ordering::Relaxed) + by;
        let reached = || async { want <= self.done.load(Ordering::Relaxed) };
        wait_until("progress of the queue", reached).await;
    }

    /// Waits until everything is done or dead, and compares what everybody saw.
    pub(crate) async fn check(self, client: &Client) {
        self.left(client, 0).await;
        self.stop.send_replace(true);
        let mut seen = Vec::new();
        let consumers = self.consumers.len();
        for consumer in self.consumers {
            seen.extend(consumer.await.unwrap());
        }
        let mut read = Read {
            limit: Some(10_000),
            ..Read::default()
        };
        let topic: TopicName = "work.dead-letters".parse().unwrap();
        let mut letters = Vec::new();
        loop {
            let page = client.read(&topic, None, &read).await.unwrap();
            if page.records.is_empty() {
                break;
            }
            letters.extend(page.records.iter().map(letter));
            read.from = page.next.parse().unwrap();
        }
        let count = |is: fn(&Seen) -> bool| seen.iter().filter(|seen| is(seen)).count();
        println!(
            "{} messages, {consumers} consumers: {} deliveries seen, {} answers lost, {} accepted too late, {} dead",
            self.sent,
            count(|seen| matches!(seen, Seen::Delivered { .. })),
            count(|seen| matches!(seen, Seen::Unanswered(_))),
            count(|seen| matches!(
                seen,
                Seen::Accepted {
                    outcome: Outcome::Refused,
                    ..
                }
            )),
            letters.len(),
        );
        let mut broken = broken_promises(&seen, self.sent, &letters);
        let first = broken.len();
        broken.truncate(20);
        assert_eq!(broken, [""; 0], "the first of {first}");
        let counts = client.queue(&self.queue).await.unwrap().counts;
        assert_eq!(counts.dead as usize, letters.len());
        let nodes = self.nodes.borrow().clone();
        audited(&nodes).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: the same drill runs on three nodes"]
async fn a_queue_over_a_node_that_is_killed_hands_out_everything_until_it_is_done() {
    let dir = tempfile::tempdir().unwrap();
    let storage = dir.path().join("data");
    let mut node = Node::start_in(&storage, &[]).await;
    let patch = TopicPatch {
        partitions: Some(PARTITIONS),
        ..TopicPatch::default()
    };
    let topic = "work".parse().unwrap();
    node.client().create_topic(&topic, &patch).await.unwrap();
    let mut work = Work::start(&node.client(), [node.url()]).await;
    for _ in 0..rounds(3) {
        work.send(&node.client()).await;
        work.progress(RECORDS / 4).await;
        work.replace_one();
        node.kill();
        node = Node::start_in(&storage, &[]).await;
        work.nodes.send_replace(clients([node.url()]));
    }
    work.check(&node.client()).await;
    assert!(node.terminate().success());
}
