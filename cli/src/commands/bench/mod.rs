//! `bench`: how fast a node is, next to what the same machine does when it does less; and whether
//! what it gives back is what it was given.

mod args;
mod bare;
mod baseline;
mod catch_up;
mod consumers;
mod copies;
mod end_to_end;
mod failover;
mod gossip;
mod idle;
mod lag;
mod load;
mod pace;
mod payload;
mod reading;
mod report;
mod rounds;
mod spawn;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use pilgrimage::api::v1::Node;
use pilgrimage::client::{Acks, Client, ClientOptions, ClientSecurity};
use pilgrimage::types::TopicPatch;

use crate::connection::endpoint::Endpoint;
use crate::connection::target::Target;
use crate::failure::Failure;
use crate::output::{self, Output};
use args::{Common, MESSAGE_RATE_DEFAULT, MESSAGES_DEFAULT};
use bare::Bare;
use catch_up::CatchUp;
use failover::Failover;
use gossip::GossipArgs;
use idle::Idle;
use load::{Load, Until, Wire, Written};
use payload::Hasher;
use reading::Reading;
use report::{Cost, Latencies, Report, Verified};
use rounds::Rounds;
use spawn::Spawned;

const AFTER_HELP: &str = "\
Closed loop by default: each connection sends a request when it has the previous response. With
--rate the loop is open: requests are due at fixed times and latency counts from the due time, so a
stall counts against every request that it delays.
Every run reads all records back and compares them with what was written. A mismatch exits with
code 1.
Each run also measures two baselines: the disk alone (append and fdatasync), and an HTTP server that
only reads and responds (or streams the same bytes). The node and the baselines alternate in --rounds
rounds of equal length, each in the opposite order of the previous one. The report shows the ratio of
the medians, then the lowest and highest ratio of any round. The disk baseline ends its round after
the node's request count or time, whichever comes first. A run needs free disk space for three times
the records.";

/// Benchmark a node against disk and HTTP baselines, and verify every byte.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct BenchArgs {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    /// Measure writes.
    Produce(Common),
    /// Write records, then measure reading them.
    Consume(Common),
    /// Measure the latency from a write to a waiting reader.
    EndToEnd(Common),
    /// Measure groups and queues: polls against plain reads, commits, messages and rebalances.
    Consumers(consumers::ConsumersArgs),
    /// Kill leaders of a temporary cluster, and measure the time to the next acknowledged write.
    Failover(Failover),
    /// Measure how fast new replicas catch up while a producer writes.
    CatchUp(CatchUp),
    /// Measure the CPU, memory and network traffic of idle nodes.
    Idle(Idle),
    /// Measure the cost of gossip in a large cluster of gossip-only nodes.
    Gossip(GossipArgs),
}

/// The node, the topics and the directory of one run.
struct Bench {
    common: Common,
    load: Load,
    hasher: Hasher,
    client: Client,
    security: ClientSecurity,
    dir: PathBuf,
    // Order matters: the node is stopped before its directory is taken away.
    node: Option<Spawned>,
    _temporary: Option<tempfile::TempDir>,
}

/// Where a run keeps its data: in `storage`, or in a directory that goes with it.
fn place(storage: Option<PathBuf>) -> Result<(PathBuf, Option<tempfile::TempDir>), Failure> {
    let cannot =
        |what: &str, error: std::io::Error| Failure::failed(format!("make {what}: {error}"));
    if let Some(dir) = storage {
        let made = std::fs::create_dir_all(&dir);
        made.map_err(|error| cannot(&dir.display().to_string(), error))?;
        return Ok((dir, None));
    }
    let temporary = tempfile::tempdir();
    let temporary = temporary.map_err(|error| cannot("a temporary directory", error))?;
    Ok((temporary.path().to_owned(), Some(temporary)))
}

/// Runs `bench`.
pub(crate) async fn run(args: BenchArgs, target: &Target, output: Output) -> Result<(), Failure> {
    if let Some(notice) = crate::output::slow_build_notice() {
        crate::output::warn(notice);
    }
    let report = match args.what {
        What::Failover(failover) => return failover.run(output).await,
        What::CatchUp(catch_up) => return catch_up.run(output).await,
        What::Idle(idle) => return idle.run(output).await,
        What::Gossip(gossip) => return gossip.run(output).await,
        What::Produce(common) => {
            let bench = Bench::prepare(common, target).await?;
            let report = bench.produce().await;
            bench.done(report).await?
        }
        What::Consume(common) => {
            let bench = Bench::prepare(common, target).await?;
            let report = bench.consume().await;
            bench.done(report).await?
        }
        What::EndToEnd(common) => {
            let bench = Bench::prepare(common, target).await?;
            let report = bench.end_to_end().await;
            bench.done(report).await?
        }
        What::Consumers(args) => {
            let figures = consumers::run(&args, target).await?;
            return output.many(&figures, || consumers::text(&figures));
        }
    };
    output.one(&report, || report.text())?;
    report.verified.verdict()
}

impl Bench {
    async fn prepare(common: Common, target: &Target) -> Result<Self, Failure> {
        let load = common.load()?;
        if common.spawn {
            target.warn_if_named("--spawn starts its own nodes");
        }
        let (dir, temporary) = place(common.storage.clone())?;
        let node = if common.spawn {
            Some(Spawned::start(&dir.join("node"), common.nodes).await?)
        } else {
            None
        };
        let (client, security) = match &node {
            Some(node) => {
                let doors = node.create(&load.topics, load.partitions).await?;
                (Client::new(&doors.leader.url)?, ClientSecurity::default())
            }
            None => {
                let endpoint = target.endpoint()?;
                let client = endpoint.client(ClientOptions::default())?;
                let settings = TopicPatch {
                    partitions: Some(load.partitions),
                    ..TopicPatch::default()
                };
                for topic in &load.topics {
                    client.create_topic(topic, &settings).await?;
                }
                (client, endpoint.security)
            }
        };
        let hasher = Hasher::default();
        Ok(Self {
            common,
            load,
            hasher,
            client,
            security,
            dir,
            node,
            _temporary: temporary,
        })
    }

    /// The one node that is measured, also if the user named several.
    fn endpoint(&self) -> Endpoint {
        Endpoint {
            url: self.client.url().to_owned(),
            security: self.security.clone(),
        }
    }

    /// Takes the topics away again, whatever came of the run.
    async fn done(self, report: Result<Report, Failure>) -> Result<Report, Failure> {
        if !self.common.keep {
            for topic in &self.load.topics {
                if let Err(error) = self.client.delete_topic(topic).await {
                    output::remark(&format!("cannot delete topic {topic}: {error}"));
                }
            }
        }
        report
    }

    fn report(
        &self,
        benchmark: &'static str,
        rounds: &Rounds,
        records_per_answer: f64,
        nodes: (&Node, &Node),
        verified: Verified,
    ) -> Report {
        let figures = rounds.figures();
        Report {
            benchmark,
            unit: match (benchmark, self.load.wire) {
                ("consume", Wire::Binary | Wire::Publish) => "next batch",
                ("consume", Wire::Ndjson) => "next record",
                _ => "request",
            },
            url: self.client.url().to_owned(),
            setting: self.common.setting(&self.load),
            rate: figures.rate,
            records_per_second: figures.records_per_second,
            rounds: figures.rounds,
            request: figures.latency,
            record: figures.latency.per(records_per_answer),
            acknowledged: None,
            replication_lag: None,
            node: Cost::between(nodes.0, nodes.1),
            baselines: Vec::new(),
            verified,
        }
    }

    /// Everything that was written, read back and compared.
    async fn verify(&self, written: &[Written]) -> Result<Verified, Failure> {
        let reading = Reading {
            connections: 1,
            ..Reading::of(&self.client, &self.load).await?
        };
        let got = reading.run(&self.endpoint(), &self.hasher).await?;
        let written: Vec<&Written> = written.iter().collect();
        Ok(reading::compare(&self.load, &written, &got))
    }

    async fn write(&self, load: &Load, until: Until, first: u64) -> Result<Written, Failure> {
        load::write(&self.endpoint(), load, until, first, &self.hasher).await
    }

    async fn produce(&self) -> Result<Report, Failure> {
        let warm = self
            .write(&self.load, Until::Time(self.common.warmup), 0)
            .await?;
        let mut bare = self.bare_writers().await?;
        let before = self.client.node().await?;
        let (mut node, mut written) = (Rounds::new()?, vec![warm]);
        let mut behind = Latencies::new()?;
        let shares = self
            .common
            .until()
            .shares(self.load.batch, self.common.rounds);
        for (round, &share) in shares.iter().enumerate() {
            for turn in rounds::order(round, 1 + bare.len()) {
                let took = written.last().map_or(Duration::MAX, |last| last.took);
                if let Some(bare) = turn.checked_sub(1).and_then(|i| bare.get_mut(i)) {
                    bare.round(share, took, &self.hasher).await?;
                    continue;
                }
                let first = written.iter().map(|round| round.records).sum();
                let once = tokio::select! {
                    once = self.write(&self.load, share, first) => once?,
                    never = lag::watch(&self.client, &self.load.topics, &mut behind) => match never {},
                };
                node.add(once.rate(), &once.latencies);
                if self.load.acks == Acks::None {
                    self.settle(first + once.records).await?;
                }
                written.push(once);
            }
        }
        let after = self.client.node().await?;
        let verified = self.verify(&written).await?;
        let batch = self.load.batch as f64;
        let mut report = self.report("produce", &node, batch, (&before, &after), verified);
        let behind = behind.percentiles();
        report.replication_lag = (behind.count != 0).then_some(behind);
        for bare in bare {
            let ratio = node.speed_over(&bare.rounds);
            report.baselines.push(bare.baseline(ratio));
        }
        Ok(report)
    }

    /// The baselines of writing; none when none are wanted.
    async fn bare_writers(&self) -> Result<Vec<Bare>, Failure> {
        if self.common.no_baseline {
            return Ok(Vec::new());
        }
        let Load {
            record_size: size,
            batch,
            connections: together,
            ..
        } = self.load;
        let mut bare = match &self.node {
            Some(nodes) if 1 < nodes.ids.len() => nodes.baselines(&self.dir, &self.load).await?,
            _ => {
                let name = "append + fdatasync, one request each";
                let mut bare = vec![Bare::disk(name, &self.dir, size, batch, 1, None)?];
                if 1 < together {
                    let name = "append + fdatasync, all connections at once";
                    bare.push(Bare::disk(
                        name,
                        &self.dir,
                        size,
                        batch * together,
                        1,
                        None,
                    )?);
                }
                bare.push(Bare::sink(&self.load).await?);
                bare
            }
        };
        for bare in &mut bare {
            bare.warm_up(self.common.warmup, &self.hasher).await?;
        }
        Ok(bare)
    }

    /// Without acknowledgements nothing says when the last record is there: waits for the count.
    async fn settle(&self, records: u64) -> Result<(), Failure> {
        let begun = Instant::now();
        while begun.elapsed() < SETTLE_PATIENCE {
            let there: u64 = Reading::of(&self.client, &self.load)
                .await?
                .ends
                .values()
                .sum();
            if records <= there {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }

    async fn consume(&self) -> Result<Report, Failure> {
        let filling = Load {
            wire: Wire::Binary,
            rate: None,
            acks: Acks::All,
            ..self.load.clone()
        };
        let written = self.write(&filling, self.common.until(), 0).await?;
        let reading = Reading {
            wire: self.load.wire,
            page: self.load.batch,
            everyone_everything: self.common.fan_out,
            ..Reading::of(&self.client, &self.load).await?
        };
        let mut bare = Vec::new();
        if !self.common.no_baseline {
            bare.push(Bare::source(&self.client, &reading).await?);
        }
        if !self.common.warmup.is_zero() {
            reading.tenth().run(&self.endpoint(), &self.hasher).await?;
            for bare in &mut bare {
                bare.warm_up(self.common.warmup, &self.hasher).await?;
            }
        }
        let before = self.client.node().await?;
        let (mut node, mut answers, mut took) = (Rounds::new()?, 0, Duration::MAX);
        let mut verified = Vec::new();
        for round in 0..self.common.rounds as usize {
            for turn in rounds::order(round, 1 + bare.len()) {
                if let Some(bare) = turn.checked_sub(1).and_then(|i| bare.get_mut(i)) {
                    let share = self.common.until();
                    bare.round(share, took, &self.hasher).await?;
                    continue;
                }
                let got = reading.run(&self.endpoint(), &self.hasher).await?;
                node.add(got.rate(), &got.latencies);
                (answers, took) = (answers + got.answers, got.took);
                // Values are what reading is about; where acknowledgements said they are was checked
                // by `produce`, here the offsets of both sides are compared as well.
                verified.push(reading::compare(&filling, &[&written], &got));
            }
        }
        let after = self.client.node().await?;
        let verified = Verified::all(verified);
        let per_answer = verified.records as f64 / answers.max(1) as f64;
        let mut report = self.report("consume", &node, per_answer, (&before, &after), verified);
        for bare in bare {
            let ratio = node.speed_over(&bare.rounds);
            report.baselines.push(bare.baseline(ratio));
        }
        Ok(report)
    }

    async fn end_to_end(&self) -> Result<Report, Failure> {
        if self.load.acks == Acks::None || self.common.duration.is_some() {
            return Err(Failure::usage(
                "end-to-end takes neither --acks-none nor --duration; use --records",
            ));
        }
        let load = Load {
            wire: Wire::Publish,
            batch: 1,
            ..self.load.clone()
        };
        let records = self.common.records.unwrap_or(MESSAGES_DEFAULT);
        let rate = load.rate.unwrap_or(MESSAGE_RATE_DEFAULT);
        let warmup = (self.common.warmup.as_secs_f64() * rate).ceil() as u64;
        let mut bare = Vec::new();
        if !self.common.no_baseline {
            let name = "append + fdatasync of one record";
            // A disk that rests between writes takes longer for each than one that never does.
            let interval = Some(Duration::from_secs_f64(1.0 / rate.max(1e-3)));
            let mut disk = Bare::disk(name, &self.dir, load.record_size, 1, 1, interval)?;
            disk.warm_up(self.common.warmup, &self.hasher).await?;
            bare.push(disk);
        }
        let before = self.client.node().await?;
        let (mut node, mut acknowledged) = (Rounds::new()?, Latencies::new()?);
        let (mut verified, mut took) = (Vec::new(), Duration::MAX);
        let shares = rounds::shares(records, 1, self.common.rounds);
        for (round, &share) in shares.iter().enumerate() {
            for turn in rounds::order(round, 1 + bare.len()) {
                if let Some(bare) = turn.checked_sub(1).and_then(|i| bare.get_mut(i)) {
                    let share = Until::Records(share);
                    bare.round(share, took, &self.hasher).await?;
                    continue;
                }
                let warmup = if round == 0 { warmup } else { 0 };
                let at = self.endpoint();
                let found = end_to_end::run(&at, &load, share, warmup, rate, &self.hasher).await?;
                node.add(found.rate, &found.read);
                acknowledged.merge(&found.acknowledged);
                verified.push(found.verified);
                took = Duration::from_secs_f64(found.rate.seconds);
            }
        }
        let after = self.client.node().await?;
        let verified = Verified::all(verified);
        let mut report = self.report("end to end", &node, 1.0, (&before, &after), verified);
        report.acknowledged = Some(acknowledged.percentiles());
        report.setting = self.common.setting(&Load {
            rate: Some(rate),
            ..load
        });
        for bare in bare {
            // Here the distance in time counts, not how much fits into a second.
            let ratio = node.median_over(&bare.rounds);
            report.baselines.push(bare.baseline(ratio));
        }
        Ok(report)
    }
}

/// How long unacknowledged records are waited for.
const SETTLE_PATIENCE: Duration = Duration::from_secs(10);
