//! Whoever has seen a part of a transaction finds all of it: each reader over whichever node answers,
//! while nodes are killed and sleep.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use pilgrimage::api::v1::{
    AcquireRequest, GroupPosition, NewRecord, ProduceRequest, QueuePatch, TransactionGroup,
    TransactionQueue, TransactionRequest,
};
use pilgrimage::client::{Client, ProduceOptions, Read, Start};
use pilgrimage::types::{Code, GroupName, Offset, Partition, TopicName};
use rustix::process::Signal;
use serde_json::value::RawValue;
use tokio::sync::watch;

use crate::consumers::pipeline::{Nodes, clients_with_timeout, fill, may_pass, node, topics};
use crate::support::cluster::{Cluster, NAMES, all_in_sync, replicated, rounds};
use crate::support::{Node, keep_deadlines, wait_until};

/// Where each transaction writes its number. It also commits it as the group's offset.
const PLACES: [(&str, u32); 6] = [
    ("left", 0),
    ("left", 1),
    ("left", 2),
    ("right", 0),
    ("right", 1),
    ("right", 2),
];
const GROUP: &str = "whole";
/// A queue that hands out [`messages`] one after another.
const QUEUE: &str = "jobs";
/// How long it is waited for the next one.
const WAIT: Duration = Duration::from_millis(500);
/// What the last place gets beside the number takes longer than what the others get: who shows
/// parts as they come is found out.
const LOAD: usize = 600_000;

/// Grows with the rounds, so that the later faults also interrupt transactions.
fn messages() -> u64 {
    50 + 25 * rounds(2) as u64
}

/// On a slow machine, a transaction of this size takes several seconds.
fn clients(urls: Vec<String>) -> Vec<Client> {
    clients_with_timeout(urls, Duration::from_secs(10))
}

fn group() -> GroupName {
    GROUP.parse().unwrap()
}

/// Transaction after transaction, each for the next message of a queue. That message is finished by it, and
/// its number committed. So the next one comes once all of the transaction has happened, and otherwise the
/// same one again.
async fn write(nodes: Nodes, stop: watch::Receiver<bool>, done: Arc<AtomicU64>) {
    let (queue, mut turn, mut last) = (QUEUE.parse().unwrap(), 0, 0);
    let mut one = AcquireRequest::default();
    while last < messages() && !*stop.borrow() {
        turn += 1;
        let message = match node(&nodes, turn).acquire(&queue, &one, WAIT).await {
            Ok(mut acquired) => acquired.messages.pop(),
            Err(error) => {
                may_pass(&error);
                None
            }
        };
        let Some(message) = message else { continue };
        let number = message.record.offset + 1;
        assert!(
            number == last + 1 || (number == last && 1 < message.attempt),
            "{number} comes after {last}"
        );
        last = number;
        // On a slow machine, a transaction can outlast the shortest lock every time.
        one.lock = Some(format!("{}s", 2 * message.attempt));
        let mut records = BTreeMap::<String, Vec<NewRecord>>::new();
        for (at, (topic, partition)) in PLACES.into_iter().enumerate() {
            let load = if at + 1 == PLACES.len() { LOAD } else { 0 };
            let value = format!("\"{number} {}\"", "x".repeat(load));
            records.entry(topic.into()).or_default().push(NewRecord {
                value: Some(RawValue::from_string(value).unwrap()),
                partition: Some(partition),
                ..NewRecord::default()
            });
        }
        let transaction = TransactionRequest {
            records,
            group: Some(TransactionGroup {
                group: GROUP.into(),
                member: None,
                generation: None,
                commit: vec![GroupPosition {
                    topic: "in".into(),
                    partition: 0,
                    offset: number,
                    from: None,
                }],
            }),
            queue: Some(TransactionQueue {
                queue: QUEUE.into(),
                accept: vec![message.token],
                release: Vec::new(),
                reject: Vec::new(),
            }),
        };
        turn += 1;
        match node(&nodes, turn).transact(&transaction).await {
            Ok(_) => {
                done.store(number, Ordering::Relaxed);
            }
            // Whoever has the message finishes it for the first time.
            Err(error) => {
                assert_ne!(error.code(), Some(Code::StaleMember), "{number}: {error}");
                may_pass(&error);
            }
        }
    }
}

/// Makes the queue and its messages: of one key, so that each waits for the one before.
async fn line_up(client: &Client) {
    let topic: TopicName = QUEUE.parse().unwrap();
    client.create_topic(&topic, &replicated()).await.unwrap();
    all_in_sync(client, &topic).await;
    let message = |_| NewRecord {
        key: Some("k".into()),
        value: Some(RawValue::from_string("1".into()).unwrap()),
        partition: Some(0),
        ..NewRecord::default()
    };
    let request = ProduceRequest {
        records: (0..messages()).map(message).collect(),
        producer: None,
    };
    let options = ProduceOptions::default();
    client.produce(&topic, &request, &options).await.unwrap();
    let settings = QueuePatch {
        key_ordered: Some(true),
        lock: Some("2s".into()),
        backoff: Some("0s".into()),
        max_deliveries: Some(100),
        ..QueuePatch::default()
    };
    let queue = QUEUE.parse().unwrap();
    client.put_queue(&queue, &settings).await.unwrap();
}

/// Reads the places, each from where it was to its end.
struct Reader {
    nodes: Nodes,
    turn: usize,
    next: BTreeMap<(&'static str, u32), u64>,
}

impl Reader {
    fn node(&mut self) -> Client {
        self.turn += 1;
        node(&self.nodes, self.turn)
    }

    /// The last number there: all before it are there, too, each once.
    async fn look(&mut self, place: (&'static str, u32)) -> u64 {
        let topic: TopicName = place.0.parse().unwrap();
        loop {
            let next = *self.next.entry(place).or_default();
            let read = Read {
                from: Start::Offset(Offset(next)),
                ..Read::default()
            };
            let node = self.node();
            match node.read(&topic, Some(Partition(place.1)), &read).await {
                Ok(page) if page.records.is_empty() => return next,
                Ok(page) => {
                    for (number, record) in (next + 1..).zip(&page.records) {
                        let value = record.value.as_ref().unwrap().get();
                        assert!(value.starts_with(&format!("\"{number} ")), "{value:.9}");
                    }
                    self.next.insert(place, next + page.records.len() as u64);
                }
                Err(error) => may_pass(&error),
            }
        }
    }

    /// What the group has finished.
    async fn committed(&mut self) -> u64 {
        loop {
            match self.node().group(&group()).await {
                Ok(group) => return group.offsets.first().and_then(|at| at.offset).unwrap_or(0),
                Err(error) if error.code() == Some(Code::GroupNotFound) => return 0,
                Err(error) => may_pass(&error),
            }
        }
    }

    /// What has just come to one place, whichever, is found everywhere else after that.
    async fn check(&mut self, first: usize, before: u64) -> u64 {
        let seen = match PLACES.get(first) {
            Some(place) => self.look(*place).await,
            None => self.committed().await,
        };
        if seen == before {
            return seen;
        }
        for place in PLACES {
            let found = self.look(place).await;
            assert!(
                seen <= found,
                "{seen} is seen ({first}), and {place:?} ends at {found}"
            );
        }
        let committed = self.committed().await;
        assert!(
            seen <= committed,
            "{seen} is seen ({first}), and {committed} committed"
        );
        seen
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_is_seen_whole_or_not_at_all_while_nodes_die_and_sleep() {
    keep_deadlines();
    let mut cluster = Cluster::start().await;
    let client = cluster.nodes[0].client();
    let topics = ["left", "right"].map(|name| name.parse().unwrap());
    for topic in topics.iter().chain(&self::topics()[..1]) {
        client.create_topic(topic, &replicated()).await.unwrap();
        all_in_sync(&client, topic).await;
    }
    // The group cannot commit an offset beyond the end of its partition.
    for _ in 0..rounds(1) {
        fill(&client, &self::topics()[0], 0).await;
    }
    line_up(&client).await;
    let urls = |cluster: &Cluster| cluster.nodes.iter().map(Node::url).collect::<Vec<_>>();
    let (nodes, seen) = watch::channel(clients(urls(&cluster)));
    let (stop, stopped) = watch::channel(false);
    let done = Arc::new(AtomicU64::new(0));
    let writer = tokio::spawn(write(seen.clone(), stopped.clone(), done.clone()));
    // Each begins at another place, the last one with the group.
    let readers = [0, 3, 5, PLACES.len()].map(|turn| {
        let (nodes, stop) = (seen.clone(), stopped.clone());
        tokio::spawn(async move {
            let next = BTreeMap::new();
            let mut reader = Reader { nodes, turn, next };
            let (mut checks, mut seen) = (0, 0);
            while !*stop.borrow() {
                let before = seen;
                seen = reader.check(turn, before).await;
                checks += usize::from(seen != before);
            }
            checks
        })
    });
    let progress = async |by: u64| {
        let before = done.load(Ordering::Relaxed);
        for number in before + 1..=(before + by).min(messages() - 10) {
            let reached = || async { number <= done.load(Ordering::Relaxed) };
            wait_until(&format!("transaction {number}"), reached).await;
        }
    };
    for round in 0..rounds(2) {
        progress(15).await;
        let victim = round % NAMES.len();
        if round % 3 == 1 {
            // Woken, it does not know at once that the others have gone on without it.
            let others = cluster.nodes.iter().enumerate();
            let others = others.filter(|(n, _)| *n != victim);
            let others: Vec<String> = others.map(|(_, node)| node.url()).collect();
            nodes.send_replace(clients(others));
            cluster.nodes[victim].signal(Signal::STOP);
            progress(4).await;
            cluster.nodes[victim].signal(Signal::CONT);
            let other = cluster.nodes[(victim + 1) % NAMES.len()].client();
            all_in_sync(&other, &topics[0]).await;
            nodes.send_replace(clients(urls(&cluster)));
        } else {
            cluster.nodes[victim].kill();
            progress(10).await;
            cluster.run(&[victim]).await;
            nodes.send_replace(clients(urls(&cluster)));
        }
        all_in_sync(&cluster.nodes[victim].client(), &topics[0]).await;
    }
    progress(20).await;
    stop.send_replace(true);
    writer.await.unwrap();
    for reader in readers {
        assert!(10 < reader.await.unwrap(), "the readers had their turn");
    }
}
