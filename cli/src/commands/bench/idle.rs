//! What nodes cost that have nothing to do.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use pilgrimage::client::Client;
use pilgrimage_core::types::limits;
use serde::Serialize;

use super::place;
use super::spawn::Spawned;
use crate::failure::Failure;
use crate::input;
use crate::output::{self, Output};

/// How long nodes are left alone before they are measured.
const SETTLE: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub(super) struct Idle {
    /// Number of nodes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=i64::from(limits::LOCAL_NODES)))]
    nodes: u32,
    /// Number of partitions, with up to three replicas each. The nodes are first measured without any.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=i64::from(limits::PARTITIONS_PER_TOPIC)))]
    partitions: u32,
    /// Duration of the measurement.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = input::span)]
    duration: Duration,
    /// Data directory of the nodes. Default: a temporary directory.
    #[arg(long, short, value_name = "DIR")]
    storage: Option<PathBuf>,
}

/// What the nodes cost for a while, each on average.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
struct Cost {
    partitions: u32,
    /// Of one core.
    cpu_percent: f64,
    /// Of the node that took most.
    cpu_percent_most: f64,
    /// Resident bytes.
    memory: u64,
    /// Bytes and packets on the loopback device, whoever sent them: all other programs must be silent.
    bytes_per_second: f64,
    packets_per_second: f64,
}

#[derive(Debug, Serialize)]
struct Report {
    nodes: u32,
    copies: u32,
    costs: Vec<Cost>,
}

impl Idle {
    pub(super) async fn run(self, output: Output) -> Result<(), Failure> {
        let (dir, _temporary) = place(self.storage.clone())?;
        let nodes = Spawned::start(&dir.join("nodes"), self.nodes).await?;
        let mut costs = vec![self.look(&nodes, 0).await?];
        if 0 < self.partitions {
            let topic = "bench-idle".parse()?;
            nodes.create(&[topic], self.partitions).await?;
            costs.push(self.look(&nodes, self.partitions).await?);
        }
        let report = Report {
            nodes: self.nodes,
            copies: nodes.copies(),
            costs,
        };
        output.one(&report, || report.text())
    }

    async fn look(&self, nodes: &Spawned, partitions: u32) -> Result<Cost, Failure> {
        tokio::time::sleep(SETTLE).await;
        let clients: Result<Vec<Client>, Failure> = nodes
            .ids
            .iter()
            .map(|id| Ok(Client::new(&nodes.entry(id)?.url)?))
            .collect();
        let clients = clients?;
        let mut before = Vec::new();
        for client in &clients {
            before.push((client.node().await?.cpu_seconds, Instant::now()));
        }
        let sent = loopback();
        let begun = Instant::now();
        tokio::time::sleep(self.duration).await;
        let seconds = begun.elapsed().as_secs_f64();
        let (bytes, packets) = loopback();
        let (mut cpu, mut memory) = (Vec::new(), 0);
        for (client, (before, since)) in clients.iter().zip(before) {
            let node = client.node().await?;
            cpu.push(100.0 * (node.cpu_seconds - before) / since.elapsed().as_secs_f64());
            memory += node.memory;
        }
        let count = clients.len() as f64;
        let each = |now: u64, before: u64| now.saturating_sub(before) as f64 / seconds / count;
        Ok(Cost {
            partitions,
            cpu_percent: cpu.iter().sum::<f64>() / count,
            cpu_percent_most: cpu.into_iter().fold(0.0, f64::max),
            memory: memory / clients.len().max(1) as u64,
            bytes_per_second: each(bytes, sent.0),
            packets_per_second: each(packets, sent.1),
        })
    }
}

/// Bytes and packets that have gone over the loopback device; zero where that cannot be told.
pub(super) fn loopback() -> (u64, u64) {
    let devices = std::fs::read_to_string("/proc/net/dev").unwrap_or_default();
    let line = devices
        .lines()
        .find_map(|line| line.trim().strip_prefix("lo:"));
    let mut numbers = line.unwrap_or_default().split_whitespace();
    let mut next = || numbers.next().and_then(|n| n.parse().ok()).unwrap_or(0);
    (next(), next())
}

impl Report {
    fn text(&self) -> String {
        let row = |cost: &Cost| {
            vec![
                cost.partitions.to_string(),
                format!("{:.2} %", cost.cpu_percent),
                format!("{:.2} %", cost.cpu_percent_most),
                output::bytes(cost.memory),
                output::bytes(cost.bytes_per_second as u64),
                format!("{:.0}", cost.packets_per_second),
            ]
        };
        let headings = [
            "PARTITIONS>",
            "CPU>",
            "MAX CPU>",
            "MEMORY>",
            "SENT/S>",
            "PACKETS/S>",
        ];
        let mut text = format!(
            "{} idle nodes, average per node\n\n{}",
            self.nodes,
            output::table(&headings, self.costs.iter().map(row).collect())
        );
        if let [without, with] = self.costs[..] {
            let replicas = u64::from(with.partitions * self.copies) / u64::from(self.nodes);
            let more = with.memory.saturating_sub(without.memory);
            let each = output::bytes(more / replicas.max(1));
            text.push_str(&format!("\n\nmemory of a replica: {each}"));
        }
        text
    }
}
