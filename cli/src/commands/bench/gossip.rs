//! What gossip costs in a large cluster: nodes that do nothing else, on sockets of this machine.

use std::time::{Duration, Instant};

use clap::Args;
use pilgrimage::types::NodeId;
use pilgrimage_cluster::{ClusterSecret, GOSSIP_INTERVAL, Gossip, GossipOptions};
use pilgrimage_core::tasks::Tasks;
use serde::Serialize;

use super::idle::loopback;
use crate::failure::Failure;
use crate::input;
use crate::output::{self, Output};

/// How long nodes may take to hear of one another, and to end.
const PATIENCE: Duration = Duration::from_secs(120);

#[derive(Debug, Args)]
pub(super) struct GossipArgs {
    /// Number of nodes.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(2..=1000))]
    nodes: u32,
    /// Duration of the measurement, after all nodes have discovered each other.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = input::span)]
    duration: Duration,
}

#[derive(Debug, Serialize)]
struct Report {
    nodes: u32,
    /// Until each had heard of all others, begun at once.
    all_known_seconds: f64,
    /// Sent by a node on average, headers of IP and UDP included. Other programs on this machine must
    /// be silent.
    bytes_per_second: f64,
    packets_per_second: f64,
}

impl GossipArgs {
    pub(super) async fn run(self, output: Output) -> Result<(), Failure> {
        let tasks = Tasks::new();
        let measured = self.measure(&tasks).await;
        let ended = tasks.shutdown(PATIENCE).await;
        ended.map_err(|error| Failure::failed(format!("end the nodes: {error}")))?;
        let report = measured?;
        output.one(&report, || report.text())
    }

    async fn measure(&self, tasks: &Tasks) -> Result<Report, Failure> {
        let failed = |error| Failure::failed(format!("start to gossip: {error}"));
        let secret = ClusterSecret::generate();
        let begun = Instant::now();
        let mut nodes: Vec<Gossip> = Vec::new();
        for n in 1..=self.nodes {
            let options = GossipOptions {
                node: NodeId(n),
                name: format!("bench{n}").parse()?,
                generation: 1,
                listen: ([127, 0, 0, 1], 0).into(),
                advertise: None,
                seeds: nodes
                    .iter()
                    .take(3)
                    .map(|node| node.address().to_string())
                    .collect(),
                secret: secret.clone(),
                interval: GOSSIP_INTERVAL,
                // As long as those of real nodes.
                http: format!("http://10.0.0.{n}:8080"),
                peer: format!("10.0.0.{n}:9080"),
            };
            nodes.push(Gossip::start(options, tasks).await.map_err(failed)?);
        }
        for node in &nodes {
            let mut live = node.live();
            let all = live.wait_for(|live| live.len() == self.nodes as usize);
            let known = tokio::time::timeout(PATIENCE, all).await;
            if !matches!(known, Ok(Ok(_))) {
                return Err(Failure::failed(
                    "the nodes did not discover each other in time",
                ));
            }
        }
        let all_known_seconds = begun.elapsed().as_secs_f64();
        let (sent, since) = (loopback(), Instant::now());
        tokio::time::sleep(self.duration).await;
        let (seconds, now) = (since.elapsed().as_secs_f64(), loopback());
        let each = |now: u64, before: u64| {
            now.saturating_sub(before) as f64 / seconds / f64::from(self.nodes)
        };
        Ok(Report {
            nodes: self.nodes,
            all_known_seconds,
            bytes_per_second: each(now.0, sent.0),
            packets_per_second: each(now.1, sent.1),
        })
    }
}

impl Report {
    fn text(&self) -> String {
        format!(
            "{} gossiping nodes: membership converged after {:.1} s, then {}/s and {:.0} packets/s from each",
            self.nodes,
            self.all_known_seconds,
            output::bytes(self.bytes_per_second as u64),
            self.packets_per_second,
        )
    }
}
