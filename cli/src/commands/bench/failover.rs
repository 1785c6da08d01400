//! How long nobody can write when the node that leads is killed.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use futures_util::{StreamExt, stream};
use pilgrimage::client::{
    Client, ClientOptions, Idempotency, ProduceOptions, Publish, ReadBatches,
};
use pilgrimage::types::{Offset, Partition, TopicName};
use pilgrimage_core::types::limits;
use rustix::process::{Pid, Signal, kill_process};
use serde::Serialize;

use super::copies::Doors;
use super::place;
use super::report::{HEADINGS, Latencies, Percentiles};
use super::spawn::Spawned;
use crate::failure::Failure;
use crate::output::{self, Output};

/// Records that are acknowledged before each kill.
const BEFORE: u64 = 20;
/// Partitions that are written to at once.
const AT_ONCE: usize = 64;
/// How long a producer waits before it tries again.
const AGAIN: Duration = Duration::from_millis(5);

#[derive(Debug, Args)]
pub(super) struct Failover {
    /// How many times to kill the leader (SIGKILL). Each kill waits until all replicas are in sync.
    #[arg(long, short = 'n', default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    kills: u32,
    /// Number of nodes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(3..=i64::from(limits::LOCAL_NODES)))]
    nodes: u32,
    /// Partitions of the topic. Writes have resumed once each partition of the killed leader has accepted
    /// one.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    partitions: u32,
    /// Data directory of the nodes. Default: a temporary directory.
    #[arg(long, short, value_name = "DIR")]
    storage: Option<PathBuf>,
}

#[derive(Debug, Serialize)]
struct Report {
    nodes: u32,
    partitions: u32,
    /// From the kill until each partition that the node led has acknowledged a record that was sent after it.
    writes_resume: Percentiles,
    /// From the kill until every copy was in sync again.
    in_sync_again: Percentiles,
    /// Records that were acknowledged in all.
    acknowledged: usize,
    /// How many of them are not where their acknowledgements said.
    lost: usize,
}

impl Failover {
    pub(super) async fn run(self, output: Output) -> Result<(), Failure> {
        let (dir, _temporary) = place(self.storage)?;
        let nodes = Spawned::start(&dir.join("nodes"), self.nodes).await?;
        let topic: TopicName = "bench-failover".parse()?;
        let mut doors = nodes
            .create(std::slice::from_ref(&topic), self.partitions)
            .await?;
        let (mut resumed, mut healed) = (Latencies::new()?, Latencies::new()?);
        let mut acknowledged = Vec::new();
        for kill in 0..self.kills {
            let producer = Producer::new(&doors.leader.url, &topic)?;
            if kill == 0 {
                // The first record of a partition makes its files, which is not what is measured.
                acknowledged.extend(producer.send_each((1..self.partitions).collect()).await);
            }
            for _ in 0..BEFORE {
                acknowledged.push(producer.send(0).await);
            }
            let all = producer.client.partitions(&topic).await?.partitions;
            let Some(victim) = all.first().and_then(|first| first.leader.as_ref()) else {
                return Err(Failure::failed(format!(
                    "{topic} lost a leader that was not killed"
                )));
            };
            let led = all.iter().filter(|at| at.leader.as_ref() == Some(victim));
            let led = led.map(|at| at.partition).collect();
            // Leaderships may have been handed back since the copies were in sync.
            let Doors { leader, other } = nodes.doors(&victim.parse()?)?;
            let producer = Producer::new(&other.as_ref().unwrap_or(&leader).url, &topic)?;
            let leader = i32::try_from(leader.pid).ok().and_then(Pid::from_raw);
            let leader = leader.ok_or_else(|| Failure::failed("the leader has no process id"))?;
            let killed = Instant::now();
            kill_process(leader, Signal::KILL)
                .map_err(|error| Failure::failed(format!("kill the leader: {error}")))?;
            acknowledged.extend(producer.send_each(led).await);
            resumed.note(killed.elapsed());
            doors = nodes
                .in_sync(&producer.client, &topic, nodes.copies())
                .await?;
            healed.note(killed.elapsed());
        }
        let client = Client::new(&doors.leader.url)?;
        let report = Report {
            nodes: self.nodes,
            partitions: self.partitions,
            writes_resume: resumed.percentiles(),
            in_sync_again: healed.percentiles(),
            acknowledged: acknowledged.len(),
            lost: lost(&client, &topic, acknowledged).await?,
        };
        output.one(&report, || report.text())?;
        match report.lost {
            0 => Ok(()),
            lost => Err(Failure::failed(format!("{lost} records are lost"))),
        }
    }
}

struct Producer<'a> {
    client: Client,
    topic: &'a TopicName,
}

/// A record: its partition, its offset and its value.
type Acknowledged = (Partition, u64, String);

impl<'a> Producer<'a> {
    fn new(url: &str, topic: &'a TopicName) -> Result<Self, Failure> {
        let options = ClientOptions {
            attempts: 1,
            timeout: Duration::from_secs(5),
            ..ClientOptions::default()
        };
        let client = Client::with_options(url, options)?;
        Ok(Self { client, topic })
    }

    async fn send_each(&self, partitions: Vec<u32>) -> Vec<Acknowledged> {
        let sent = stream::iter(partitions).map(|partition| self.send(partition));
        sent.buffer_unordered(AT_ONCE).collect().await
    }

    /// Sends records until one is acknowledged. Each try is a record of its own: what became of the
    /// one before is not known.
    async fn send(&self, partition: u32) -> Acknowledged {
        let options = ProduceOptions {
            partition: Some(Partition(partition)),
            idempotency: Idempotency::Off,
            ..ProduceOptions::default()
        };
        loop {
            let value = uuid::Uuid::new_v4().to_string();
            let message = Publish::new(value.clone());
            let sent = self.client.publish(self.topic, &message, &options).await;
            if let Some(at) = sent.ok().and_then(|sent| sent.position) {
                return (Partition(partition), at.offset, value);
            }
            tokio::time::sleep(AGAIN).await;
        }
    }
}

/// How many of the records are not at their offsets.
async fn lost(
    client: &Client,
    topic: &TopicName,
    records: Vec<Acknowledged>,
) -> Result<usize, Failure> {
    let (mut by_partition, mut lost) = (BTreeMap::<_, BTreeMap<_, _>>::new(), 0);
    for (partition, offset, value) in records {
        let replaced = by_partition
            .entry(partition)
            .or_default()
            .insert(offset, value);
        lost += usize::from(replaced.is_some());
    }
    for (partition, records) in by_partition {
        lost += lost_in(client, topic, partition, records).await?;
    }
    Ok(lost)
}

async fn lost_in(
    client: &Client,
    topic: &TopicName,
    partition: Partition,
    mut records: BTreeMap<u64, String>,
) -> Result<usize, Failure> {
    let end = records.keys().next_back().map_or(0, |last| last + 1);
    let range = ReadBatches::range(Offset::ZERO, Offset(end));
    let mut batches = client.batches(topic, partition, range);
    while let Some(batch) = batches.next().await? {
        let damaged =
            |error| Failure::failed(format!("batch at {}: {error}", batch.header.base_offset));
        for record in batch.unpack().map_err(damaged)?.records() {
            let record = record.map_err(damaged)?;
            let same = |value: &String| record.value == Some(value.as_bytes());
            if records.get(&record.offset.0).is_some_and(same) {
                records.remove(&record.offset.0);
            }
        }
    }
    Ok(records.len())
}

impl Report {
    fn text(&self) -> String {
        let rows = vec![
            self.writes_resume.row("until a write is acknowledged"),
            self.in_sync_again.row("until all replicas are in sync"),
        ];
        format!(
            "{} kills of the leader, {} nodes, {} partitions\n\n{}\n\n{} records were acknowledged, {} of them are \
             lost",
            self.writes_resume.count,
            self.nodes,
            self.partitions,
            output::table(&HEADINGS, rows),
            self.acknowledged,
            self.lost,
        )
    }
}
