//! Consumers of real nodes that are killed under them: a pipeline that reads, works and writes does
//! so once for each record.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use pilgrimage::api::v1::{
    AcknowledgeRequest, AcquireRequest, CommitRequest, GroupPosition, NewRecord, PollRequest,
    ProduceRequest, QueuePatch, ResetRequest, TransactionGroup, TransactionRequest,
};
use pilgrimage::client::{Client, ClientError, ClientOptions, ProduceOptions};
use pilgrimage::types::{GroupName, TopicName, TopicPatch};
use pilgrimage_core::telemetry::{COORDINATOR_AUDITS, COORDINATORS_ASTRAY};
use rustix::process::Signal;
use serde_json::value::RawValue;
use tokio::sync::watch;

use crate::support::cluster::{Cluster, NAMES, all_in_sync, replicated, rounds};
use crate::support::drill_topic::{PARTITIONS, read_all};
use crate::support::{Node, keep_deadlines, wait_for, wait_until};

pub(crate) const RECORDS: usize = 600;
const WORKERS: usize = 4;

pub(crate) type Nodes = watch::Receiver<Vec<Client>>;

pub(crate) fn clients(urls: impl IntoIterator<Item = String>) -> Vec<Client> {
    clients_with_timeout(urls, Duration::from_secs(3))
}

/// The timeout ends requests to a frozen node.
pub(crate) fn clients_with_timeout(
    urls: impl IntoIterator<Item = String>,
    timeout: Duration,
) -> Vec<Client> {
    let options = ClientOptions {
        attempts: 2,
        timeout,
        ..ClientOptions::default()
    };
    let client = |url: String| Client::with_options(&url, options.clone()).unwrap();
    urls.into_iter().map(client).collect()
}

pub(crate) fn node(nodes: &Nodes, turn: usize) -> Client {
    let nodes = nodes.borrow();
    nodes[turn % nodes.len()].clone()
}

/// The values from `first` on in the topic, spread over its partitions.
pub(crate) async fn fill(client: &Client, topic: &TopicName, first: usize) {
    let record = |n: usize| NewRecord {
        value: Some(RawValue::from_string(format!("\"{n}\"")).unwrap()),
        partition: Some(n as u32 % PARTITIONS),
        ..NewRecord::default()
    };
    let request = ProduceRequest {
        records: (first..first + RECORDS).map(record).collect(),
        producer: None,
    };
    let options = ProduceOptions::default();
    client.produce(topic, &request, &options).await.unwrap();
}

/// Waits until what coordinators have in memory by now was compared with what their logs add up to (G2).
pub(crate) async fn audited(nodes: &[Client]) {
    let sum = async |name: &str| {
        let mut sum = 0;
        for node in nodes {
            let metrics = wait_for("metrics", || async { node.metrics().await.ok() }).await;
            let value = metrics.lines().find_map(|line| line.strip_prefix(name));
            sum += value.map_or(0, |value| value.trim().parse::<u64>().unwrap());
        }
        sum
    };
    let before = sum(COORDINATOR_AUDITS).await;
    // An optimised node looks every ten minutes.
    let looked = || async { !cfg!(debug_assertions) || before < sum(COORDINATOR_AUDITS).await };
    wait_until("a look at the coordinator's log", looked).await;
    assert_eq!(sum(COORDINATORS_ASTRAY).await, 0);
}

/// Nodes may be gone, or say why not now. Answers that cannot be understood are mistakes.
pub(crate) fn may_pass(error: &ClientError) {
    let broke = matches!(
        error,
        ClientError::Connect { .. } | ClientError::Timeout { .. } | ClientError::Transport { .. }
    );
    assert!(broke || error.code().is_some(), "{error}");
}

/// Reads from `in`, writes to `out`, and commits what it has read with what it has written.
async fn pipe(worker: usize, nodes: Nodes, stop: watch::Receiver<bool>, done: Arc<AtomicUsize>) {
    let group: GroupName = "pipe".parse().unwrap();
    let mut consumer = node(&nodes, worker).consumer(group, vec!["in".into()]);
    let mut turn = worker;
    while !*stop.borrow() {
        turn += 1;
        let client = node(&nodes, turn);
        consumer.through(&client);
        consumer.request().limit = Some(7);
        let records = match consumer.poll(Duration::from_millis(200)).await {
            Ok(records) if records.is_empty() => continue,
            Ok(records) => records,
            Err(error) => {
                may_pass(&error);
                continue;
            }
        };
        let made = records.iter().map(|read| NewRecord {
            value: read.record.value.clone(),
            partition: Some(read.record.partition),
            ..NewRecord::default()
        });
        let transaction = TransactionRequest {
            records: BTreeMap::from([("out".to_owned(), made.collect())]),
            group: Some(consumer.finished()),
            queue: None,
        };
        match client.transact(&transaction).await {
            Ok(_) => {
                done.fetch_add(records.len(), Ordering::Relaxed);
            }
            Err(error) => may_pass(&error),
        }
    }
    let _ = consumer.leave().await;
}

pub(crate) struct Pipeline {
    nodes: watch::Sender<Vec<Client>>,
    stop: watch::Sender<bool>,
    done: Arc<AtomicUsize>,
    workers: Vec<tokio::task::JoinHandle<()>>,
}

impl Pipeline {
    pub(crate) fn start(urls: impl IntoIterator<Item = String>) -> Self {
        let (nodes, seen) = watch::channel(clients(urls));
        let (stop, stopped) = watch::channel(false);
        let done = Arc::new(AtomicUsize::new(0));
        let worker = |n| tokio::spawn(pipe(n, seen.clone(), stopped.clone(), done.clone()));
        let workers = (0..WORKERS).map(worker).collect();
        Self {
            nodes,
            stop,
            done,
            workers,
        }
    }

    pub(crate) async fn progress(&self, by: usize) {
        let want = (self.done.load(Ordering::Relaxed) + by).min(RECORDS * 9 / 10);
        let reached = || async { want <= self.done.load(Ordering::Relaxed) };
        wait_until("progress of the pipeline", reached).await;
    }

    /// Waits until the group has finished everything, and compares what went out with what went in.
    pub(crate) async fn check(self, client: &Client) {
        let group: GroupName = "pipe".parse().unwrap();
        wait_until("the end of the pipeline", || async {
            let group = client.group(&group).await;
            group.is_ok_and(|group| {
                group.offsets.len() == PARTITIONS as usize
                    && group
                        .offsets
                        .iter()
                        .all(|at| at.offset.is_some() && at.lag == Some(0))
            })
        })
        .await;
        self.stop.send_replace(true);
        for worker in self.workers {
            worker.await.unwrap();
        }
        // What is decided is there soon, also if whoever decided it has died.
        let out: TopicName = "out".parse().unwrap();
        wait_until("every record's way out", || async {
            let out = read_all(client, &out).await;
            RECORDS <= out.values().map(Vec::len).sum()
        })
        .await;
        let (went_in, came_out) = (
            read_all(client, &"in".parse().unwrap()).await,
            read_all(client, &out).await,
        );
        assert_eq!(
            came_out, went_in,
            "each record once, in its partition's order"
        );
        let nodes = self.nodes.borrow().clone();
        audited(&nodes).await;
    }
}

pub(crate) fn topics() -> [TopicName; 2] {
    ["in".parse().unwrap(), "out".parse().unwrap()]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pipeline_over_a_node_that_is_killed_makes_one_record_of_each() {
    let dir = tempfile::tempdir().unwrap();
    let storage = dir.path().join("data");
    let mut node = Node::start_in(&storage, &[]).await;
    let patch = TopicPatch {
        partitions: Some(PARTITIONS),
        ..TopicPatch::default()
    };
    for topic in topics() {
        node.client().create_topic(&topic, &patch).await.unwrap();
    }
    fill(&node.client(), &topics()[0], 0).await;
    let pipeline = Pipeline::start([node.url()]);
    for _ in 0..rounds(2) {
        pipeline.progress(50).await;
        node.kill();
        node = Node::start_in(&storage, &[]).await;
        pipeline.nodes.send_replace(clients([node.url()]));
    }
    pipeline.check(&node.client()).await;
    assert!(node.terminate().success());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: the drill of transactions has the same faults"]
async fn a_pipeline_over_a_cluster_whose_nodes_die_and_sleep_makes_one_record_of_each() {
    keep_deadlines();
    let mut cluster = Cluster::start().await;
    let client = cluster.nodes[0].client();
    for topic in topics() {
        client.create_topic(&topic, &replicated()).await.unwrap();
        all_in_sync(&client, &topic).await;
    }
    fill(&client, &topics()[0], 0).await;
    let urls = |cluster: &Cluster| cluster.nodes.iter().map(Node::url).collect::<Vec<_>>();
    let pipeline = Pipeline::start(urls(&cluster));
    for round in 0..rounds(2) {
        pipeline.progress(50).await;
        let victim = round % NAMES.len();
        if round % 3 == 1 {
            // It wakes up as if nothing had happened, and others have gone on without it.
            cluster.nodes[victim].signal(Signal::STOP);
            pipeline.progress(100).await;
            cluster.nodes[victim].signal(Signal::CONT);
        } else {
            cluster.nodes[victim].kill();
            pipeline.progress(50).await;
            cluster.run(&[victim]).await;
            pipeline.nodes.send_replace(clients(urls(&cluster)));
        }
        all_in_sync(&cluster.nodes[victim].client(), &topics()[1]).await;
    }
    pipeline.check(&cluster.nodes[0].client()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_answers_for_every_group_and_queue() {
    let cluster = Cluster::start().await;
    let patient = cluster.nodes[0].client();
    let topic: TopicName = "in".parse().unwrap();
    patient.create_topic(&topic, &replicated()).await.unwrap();
    all_in_sync(&patient, &topic).await;
    fill(&patient, &topic, 0).await;
    // Makes the topic that holds their state, and waits for its leaders.
    let first = "first".parse().unwrap();
    patient.put_queue(&first, &of_topic("in")).await.unwrap();
    wait_until("coordinators", || async {
        let known = patient.groups().await;
        known.is_ok_and(|known| known.missing.is_none())
    })
    .await;
    let nodes: Vec<Client> = cluster.nodes.iter().map(Node::client).collect();
    let wait = Duration::ZERO;
    // Their coordinators are spread over the nodes.
    for n in 0..6 {
        let node = |step: usize| &nodes[(n + step) % nodes.len()];
        let group: GroupName = format!("group{n}").parse().unwrap();
        let join = PollRequest {
            topics: vec!["in".into()],
            limit: Some(1),
            ..PollRequest::default()
        };
        let polled = node(0).poll(&group, &join, wait).await.unwrap();
        let membership = polled.membership;
        let commit = CommitRequest {
            member: Some(membership.member.clone()),
            generation: Some(membership.generation),
            commit: membership.next.clone(),
        };
        node(1).commit(&group, &commit).await.unwrap();
        let described = node(2).group(&group).await.unwrap();
        assert_eq!(described.lag, RECORDS as u64 - 1);
        let done = TransactionRequest {
            group: Some(TransactionGroup {
                group: group.to_string(),
                member: commit.member,
                generation: commit.generation,
                // What is finished already cannot be finished by a transaction.
                commit: vec![GroupPosition {
                    offset: commit.commit[0].offset + 1,
                    from: None,
                    ..commit.commit[0].clone()
                }],
            }),
            ..TransactionRequest::default()
        };
        node(0).transact(&done).await.unwrap();
        let leave = node(1).consumer(group.clone(), Vec::new()).leave();
        leave.await.unwrap();
        let earliest = ResetRequest {
            to: Some("earliest".into()),
            ..ResetRequest::default()
        };
        node(2).reset_group(&group, &earliest).await.unwrap();

        let queue: GroupName = format!("queue{n}").parse().unwrap();
        node(0).put_queue(&queue, &of_topic("in")).await.unwrap();
        let ask = AcquireRequest::default();
        let acquired = node(1).acquire(&queue, &ask, wait).await.unwrap();
        let accept = AcknowledgeRequest {
            accept: vec![acquired.messages[0].token.clone()],
            ..AcknowledgeRequest::default()
        };
        let told = node(2).acknowledge(&queue, &accept).await.unwrap();
        assert_eq!(told.acknowledged, 1);
        let described = node(0).queue(&queue).await.unwrap();
        assert_eq!(described.counts.in_flight, 0);
        node(1).reset_queue(&queue, &earliest).await.unwrap();
        node(2).delete_queue(&queue).await.unwrap();
    }
    for node in &nodes {
        assert_eq!(node.groups().await.unwrap().groups.len(), 6);
        assert_eq!(node.queues().await.unwrap().queues.len(), 1);
    }
}

fn of_topic(topic: &str) -> QueuePatch {
    QueuePatch {
        topics: Some(vec![topic.to_owned()]),
        ..QueuePatch::default()
    }
}
