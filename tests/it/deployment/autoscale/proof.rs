//! From three nodes to five and back, under producers and a consumer group.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use pilgrimage::api::v1::AutoscalerPolicy;
use pilgrimage::client::{Client, ProduceOptions, Publish};
use pilgrimage::types::{TopicName, TopicPatch};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;

use super::{changes, wait_for_size, wait_for_status};
use crate::support::shell::Shell;
use crate::support::wait_until;

const NEW_NODES: [&str; 2] = ["broker4", "broker5"];

fn topic() -> TopicName {
    "orders".parse().unwrap()
}

/// Publishes records with the keys `NAME-0`, `NAME-1`, ... at a steady pace. A failed request fails the test.
struct Producer {
    /// When each acknowledged request was sent, and how long it took.
    sent: watch::Receiver<Vec<(Instant, Duration)>>,
    stop: watch::Sender<()>,
    task: JoinHandle<Vec<String>>,
}

impl Producer {
    fn start(name: String, bytes: usize, every_ms: u64, client: watch::Receiver<Client>) -> Self {
        let ((log, sent), (stop, stopped)) = (watch::channel(Vec::new()), watch::channel(()));
        let task = tokio::spawn(async move {
            let mut pace = tokio::time::interval(Duration::from_millis(every_ms));
            pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
            let mut keys = Vec::new();
            while stopped.has_changed().is_ok() {
                pace.tick().await;
                let mut record = Publish::new("x".repeat(bytes));
                record.key = Some(format!("{name}-{}", keys.len()));
                let (client, began) = (client.borrow().clone(), Instant::now());
                let options = ProduceOptions::default();
                client.publish(&topic(), &record, &options).await.unwrap();
                log.send_modify(|log| log.push((began, began.elapsed())));
                keys.extend(record.key);
            }
            keys
        });
        Self { sent, stop, task }
    }

    /// Waits for `count` more acknowledgements.
    async fn progress(&mut self, count: usize) {
        let target = self.sent.borrow().len() + count;
        let reached = self.sent.wait_for(|sent| target <= sent.len()).await;
        assert!(reached.is_ok(), "a request failed");
    }

    /// Describes the latency of the requests sent since `since`.
    fn latency(&self, since: Instant) -> String {
        let sent = self.sent.borrow();
        let recent = sent.iter().filter(|(at, _)| since <= *at);
        let mut took: Vec<_> = recent.map(|(_, took)| *took).collect();
        took.sort();
        let at = |percent: usize| took[(took.len() - 1) * percent / 100];
        let (p50, p99, max, count) = (at(50), at(99), at(100), took.len());
        format!("p50 {p50:.1?}, p99 {p99:.1?}, max {max:.1?} of {count} requests")
    }

    async fn finish(self) -> Vec<String> {
        drop(self.stop);
        self.task.await.unwrap()
    }
}

/// The partitions and offsets at which a group has seen each key.
type Seen = BTreeMap<String, BTreeSet<(u32, u64)>>;

/// A member of the group. A failed poll fails the test.
async fn consume(client: watch::Receiver<Client>, seen: watch::Sender<Seen>) {
    let (group, topics) = ("billing".parse().unwrap(), vec![topic().to_string()]);
    let mut consumer = client.borrow().consumer(group, topics);
    while !seen.is_closed() {
        consumer.through(&client.borrow());
        let polled = consumer.poll(Duration::from_millis(500)).await.unwrap();
        seen.send_modify(|seen| {
            for record in polled.into_iter().map(|polled| polled.record) {
                let places = seen.entry(record.key.unwrap()).or_default();
                places.insert((record.partition, record.offset));
            }
        });
    }
}

/// A client of all nodes, which uses the newest one for as long as that answers.
async fn newest_first(client: &Client) -> Client {
    let mut nodes = client.cluster().await.unwrap().nodes;
    nodes.sort_by(|a, b| b.id.cmp(&a.id));
    let urls: Vec<_> = nodes.into_iter().map(|node| node.url).collect();
    Client::new(&urls.join(",")).unwrap()
}

/// How many of the new nodes lead a partition of the topic.
async fn new_leaders(client: &Client) -> usize {
    let partitions = client.partitions(&topic()).await.unwrap().partitions;
    let leads = |id: &&str| partitions.iter().any(|p| p.leader.as_deref() == Some(id));
    NEW_NODES.into_iter().filter(leads).count()
}

/// `steady` is the number of requests over which each steady state is measured.
async fn grow_and_shrink(steady: usize) {
    let shell = Shell::start(&["--nodes", "3", "--log-level", "warn"]).await;
    let admin = shell.node.client();
    let settings = TopicPatch {
        partitions: Some(10),
        ..TopicPatch::default()
    };
    admin.create_topic(&topic(), &settings).await.unwrap();
    let (clients, client) = watch::channel(newest_first(&admin).await);
    let (found, seen) = watch::channel(Seen::new());
    let members = [(); 2].map(|()| tokio::spawn(consume(client.clone(), found.clone())));
    // Far below the target: it keeps writing while the nodes drain.
    let mut probe = Producer::start("probe".into(), 10, 20, client.clone());
    probe.progress(20).await;
    let since = Instant::now();
    probe.progress(steady).await;
    println!("produce, 3 idle nodes: {}", probe.latency(since));

    let load = [0, 1].map(|n| Producer::start(format!("load{n}"), 16_000, 40, client.clone()));
    let since = Instant::now();
    probe.progress(steady).await;
    println!("produce, 3 loaded nodes: {}", probe.latency(since));

    let mut policy = AutoscalerPolicy::new(3, 5);
    policy.target.bytes_in_per_second = Some(10_000);
    // On a busy machine the load may stall for seconds before the test ends it.
    (policy.scale_up_after, policy.scale_down_after) = ("1s".into(), "10m".into());
    admin.set_autoscaler(&policy).await.unwrap();
    let status = wait_for_status(&admin, "a decision", |it| !changes(it).is_empty()).await;
    let since = Instant::now();
    let decision = status.decisions.iter().find(|d| d.action == "scale_out");
    let decided: jiff::Timestamp = decision.unwrap().at.parse().unwrap();
    for (count, who) in [(1, "a new node leads"), (2, "both new nodes lead")] {
        wait_until(who, || async { count <= new_leaders(&admin).await }).await;
        let took = jiff::Timestamp::now().duration_since(decided).as_secs_f64();
        println!("{who} partitions of the topic {took:.1} s after the decision");
    }
    wait_for_size(&admin, 5, 5).await;
    wait_until("the new nodes take traffic", || async {
        let nodes = admin.cluster().await.unwrap().nodes.into_iter();
        let mut new = nodes.filter(|node| NEW_NODES.contains(&node.id.as_str()));
        new.all(|node| node.report.is_some_and(|it| 16_000.0 < it.load.bytes_in))
    })
    .await;
    println!("produce, joining under load: {}", probe.latency(since));

    // From here on the clients use a node that is going to be removed.
    clients.send_replace(newest_first(&admin).await);
    let mut acknowledged = Vec::new();
    for producer in load {
        acknowledged.extend(producer.finish().await);
    }
    policy.scale_down_after = "2s".into();
    admin.set_autoscaler(&policy).await.unwrap();
    wait_for_status(&admin, "a scale-in", |it| it.desired < 5).await;
    let since = Instant::now();
    wait_for_size(&admin, 3, 3).await;
    probe.progress(10).await;
    println!("produce, draining idle: {}", probe.latency(since));
    acknowledged.extend(probe.finish().await);

    let status = admin.autoscaler().await.unwrap();
    let changes = changes(&status);
    let (out, back) = changes.split_at(changes.len() - 2);
    let only_grew = out.iter().all(|change| change.starts_with("scale_out"));
    assert!(only_grew, "{:#?}", status.decisions);
    assert_eq!(back, ["scale_in 5 4", "scale_in 4 3"]);
    let points = admin.autoscaler_history().await.unwrap().points;
    assert!(points.iter().any(|point| point.nodes == 5));
    let data = shell.dir.path().join("data");
    wait_until("the removed nodes' folders are deleted", || async {
        NEW_NODES.iter().all(|id| !data.join(id).exists())
    })
    .await;

    wait_until("the group has read everything", || async {
        acknowledged.len() <= seen.borrow().len() || members.iter().any(JoinHandle::is_finished)
    })
    .await;
    let read = seen.borrow().clone();
    drop(seen);
    for member in members {
        member.await.unwrap();
    }
    acknowledged.sort();
    assert!(read.keys().eq(&acknowledged));
    assert!(read.values().all(|places| places.len() == 1));
    let partitions = admin.partitions(&topic()).await.unwrap().partitions;
    let stored: u64 = partitions.iter().map(|p| p.high_watermark).sum();
    assert_eq!(stored, acknowledged.len() as u64);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a further drill with the autoscaler"]
async fn the_cluster_follows_its_load_without_a_failed_request_or_a_lost_record() {
    grow_and_shrink(25).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: measures latency over a minute"]
async fn latency_while_nodes_join_and_drain() {
    grow_and_shrink(750).await;
}
