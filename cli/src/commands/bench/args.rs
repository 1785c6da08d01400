//! What can be asked of a benchmark.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use pilgrimage::client::{Acks, ClientOptions};
use pilgrimage::types::TopicName;
use pilgrimage_core::types::limits;

use super::load::{Load, Until, Wire};
use crate::failure::Failure;
use crate::{input, output};

#[derive(Debug, Args)]
pub(super) struct Common {
    /// Start a temporary node and stop it at the end.
    #[arg(long, conflicts_with_all = ["url", "context"])]
    pub(super) spawn: bool,
    /// Start a temporary cluster of this many nodes. Topics have up to three replicas, and two must be in
    /// sync.
    #[arg(long, requires = "spawn", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=i64::from(limits::LOCAL_NODES)))]
    pub(super) nodes: u32,
    /// Data directory of the --spawn node, also used for the disk baseline. Default: a temporary directory,
    /// which may be in memory.
    #[arg(long, short, value_name = "DIR")]
    pub(super) storage: Option<PathBuf>,
    /// Total records over all rounds. `consume` writes them once and reads all of them in each round.
    #[arg(long, short = 'n', conflicts_with = "duration", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) records: Option<u64>,
    /// Write for this total duration instead of a number of records.
    #[arg(long, value_name = "DURATION", value_parser = input::span)]
    pub(super) duration: Option<Duration>,
    /// Number of rounds. Each runs its share of the records or time on the node and on each baseline. The
    /// order alternates, so that drift affects all of them equally.
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(super) rounds: u32,
    /// Warm-up that is not measured.
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = input::span)]
    pub(super) warmup: Duration,
    /// Size of each value in bytes.
    #[arg(long, value_name = "SIZE", default_value = "100", value_parser = record_size)]
    pub(super) record_size: u64,
    /// Records per request.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(super) batch: u32,
    /// Concurrent connections.
    #[arg(long, short, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(super) connections: u32,
    /// Partitions per topic.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=i64::from(limits::PARTITIONS_PER_TOPIC)))]
    pub(super) partitions: u32,
    /// Number of topics.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(super) topics: u32,
    /// Request format.
    #[arg(long, value_enum, ignore_case = true, default_value_t)]
    pub(super) format: Wire,
    /// Records per second over all connections. Default for end-to-end: 200.
    #[arg(long, value_parser = rate)]
    pub(super) rate: Option<f64>,
    /// Do not wait for the disk (acks=none).
    #[arg(long)]
    pub(super) acks_none: bool,
    /// Compress batches with zstd.
    #[arg(long)]
    pub(super) compress: bool,
    /// Use HTTP/2 instead of HTTP/1.1, also for the HTTP baseline.
    #[arg(long)]
    pub(super) http2: bool,
    /// Read all records on each connection, instead of a share.
    #[arg(long)]
    pub(super) fan_out: bool,
    /// Skip the baselines.
    #[arg(long)]
    pub(super) no_baseline: bool,
    /// Keep the topics afterwards.
    #[arg(long)]
    pub(super) keep: bool,
}

fn record_size(text: &str) -> Result<u64, String> {
    match input::size(text)? {
        size if (1..=limits::RECORD_BYTES_MAX.into()).contains(&size) => Ok(size),
        size => Err(format!(
            "a record has 1 to {} bytes, not {size}",
            limits::RECORD_BYTES_MAX
        )),
    }
}

fn rate(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(rate) if (0.01..=1e9).contains(&rate) => Ok(rate),
        _ => Err("a rate is a number of records per second, 0.01 to 1000000000".into()),
    }
}

/// Records when neither --records nor --duration is given.
const RECORDS_DEFAULT: u64 = 100_000;
/// The same for end to end, where each is a request of its own.
pub(super) const MESSAGES_DEFAULT: u64 = 2_000;
pub(super) const MESSAGE_RATE_DEFAULT: f64 = 200.0;

impl Common {
    pub(super) fn load(&self) -> Result<Load, Failure> {
        let run = format!("{:032x}", rand::random::<u128>());
        let topics = (0..self.topics)
            .map(|i| format!("bench-{}-{i}", &run[..12]).parse::<TopicName>())
            .collect::<Result<_, _>>()?;
        Ok(Load {
            topics,
            partitions: self.partitions,
            record_size: usize::try_from(self.record_size).unwrap_or(usize::MAX),
            batch: if self.format == Wire::Publish {
                1
            } else {
                self.batch as usize
            },
            connections: self.connections as usize,
            wire: self.format,
            acks: if self.acks_none {
                Acks::None
            } else {
                Acks::All
            },
            compress: self.compress,
            options: ClientOptions {
                http2: self.http2,
                ..ClientOptions::default()
            },
            text: matches!(self.format, Wire::Json | Wire::Ndjson),
            rate: self.rate,
        })
    }

    pub(super) fn until(&self) -> Until {
        match (self.duration, self.records) {
            (Some(time), _) => Until::Time(time),
            (None, records) => Until::Records(records.unwrap_or(RECORDS_DEFAULT)),
        }
    }

    pub(super) fn setting(&self, load: &Load) -> Vec<(&'static str, String)> {
        let mut setting = vec![
            ("format", format!("{:?}", load.wire).to_lowercase()),
            ("record", output::bytes(self.record_size)),
            ("batch", load.batch.to_string()),
            ("connections", load.connections.to_string()),
            ("topics", load.topics.len().to_string()),
            ("partitions", load.partitions.to_string()),
            ("acks", load.acks.as_str().to_owned()),
            ("rounds", self.rounds.to_string()),
            (
                "loop",
                load.rate
                    .map_or("closed".to_owned(), |rate| format!("open at {rate}/s")),
            ),
        ];
        if self.nodes != 1 {
            setting.insert(0, ("nodes", self.nodes.to_string()));
        }
        if load.compress {
            setting.push(("codec", "zstd".to_owned()));
        }
        if self.http2 {
            setting.push(("HTTP", "2".to_owned()));
        }
        setting
    }
}
