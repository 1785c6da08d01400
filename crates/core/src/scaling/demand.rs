//! How many nodes one sample of the load calls for.
#![allow(missing_docs, reason = "exported only to our other crates")]

use serde::{Deserialize, Serialize};

use super::Policy;
use crate::types::{Partition, TopicName};

/// A rate must exceed its target by this factor before it calls for more of anything.
pub(super) const TOLERANCE: f64 = 1.1;
/// Fewer nodes suffice only if they would stay below this share of every target. The gap to [`TOLERANCE`]
/// prevents flapping.
const HEADROOM: f64 = 0.8;

/// The load of one node.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub struct NodeLoad {
    /// Used share of its cores.
    pub cpu: f64,
    /// Bytes per second.
    pub bytes_in: f64,
    pub bytes_out: f64,
    /// Bytes of its replicas.
    pub log_bytes: f64,
    /// Bytes of its disk that are in use, by anything.
    pub disk_used: f64,
    pub disk_total: f64,
    /// Bytes that it can take before its disk counts as nearly full.
    pub disk_spare: f64,
}

/// The bytes per second that are appended to one partition.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PartitionLoad {
    pub topic: TopicName,
    pub partition: Partition,
    pub bytes_in: f64,
}

/// The cluster at one moment.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Sample {
    /// Nodes that are not draining.
    pub nodes: u32,
    /// Those of them that are offline.
    pub offline: u32,
    /// Those of them that did not report, offline or not.
    pub missing: u32,
    /// Nodes that are draining.
    pub draining: u32,
    /// The reports of all nodes, draining ones too.
    pub loads: Vec<NodeLoad>,
    /// The busiest partitions of each node.
    pub busiest: Vec<PartitionLoad>,
    pub partitions: u64,
    pub under_replicated: u64,
    /// Whether replicas are being moved.
    pub rebalancing: bool,
    /// The most nodes that a topic's settings require, and that topic.
    pub floor: Option<(u32, TopicName)>,
    /// Whether new nodes would use the same disk as the present ones.
    pub shared_disk: bool,
}

impl Sample {
    pub(crate) fn total(&self, of: impl Fn(&NodeLoad) -> f64) -> f64 {
        self.loads.iter().map(of).sum()
    }

    /// The mean over the nodes that reported.
    pub fn mean(&self, of: impl Fn(&NodeLoad) -> f64) -> f64 {
        self.total(of) / self.loads.len().max(1) as f64
    }

    /// The used share of all disks.
    pub fn disk_share(&self) -> f64 {
        self.total(|node| node.disk_used) / self.total(|node| node.disk_total).max(1.0)
    }

    fn hottest(&self) -> Option<&PartitionLoad> {
        let partitions = self.busiest.iter();
        partitions.max_by(|a, b| a.bytes_in.total_cmp(&b.bytes_in))
    }
}

/// What one sample calls for.
#[derive(Debug, Default)]
pub(super) struct Demand {
    /// Nodes needed; above the present number only if the load is clearly too high.
    pub(super) needed: u32,
    /// The fewest nodes that would carry the load with headroom.
    pub(super) comfortable: u32,
    /// The measurement behind `needed`.
    pub(super) cause: String,
    /// Why more nodes would not lower a load that is above its target.
    pub(super) futile: Option<String>,
}

impl Demand {
    /// Nodes that do not report count as idle, so missing reports never add nodes.
    pub(super) fn of(policy: &Policy, sample: &Sample) -> Self {
        let mut demand = Self {
            needed: sample.nodes,
            comfortable: 1,
            ..Self::default()
        };
        if let Some(target) = policy.disk {
            demand.add_disk(target, sample);
        }
        if let Some(target) = policy.cpu {
            demand.add_cpu(target, sample);
        }
        if let Some(target) = policy.bytes_in {
            demand.add_bytes_in(target, sample);
        }
        demand
    }

    fn keep(&mut self, nodes: f64) {
        self.comfortable = self.comfortable.max((nodes / HEADROOM).ceil() as u32);
    }

    fn need(&mut self, nodes: u32, cause: String) {
        if self.needed < nodes {
            (self.needed, self.cause) = (nodes, cause);
        }
    }

    fn add_bytes_in(&mut self, target: f64, sample: &Sample) {
        // A partition has one leader, so it can occupy one node at most.
        let excess = |partition: &PartitionLoad| (partition.bytes_in - target).max(0.0);
        let excess: f64 = sample.busiest.iter().map(excess).sum();
        let nodes = (sample.total(|node| node.bytes_in) - excess) / target;
        self.keep(nodes);
        if let Some(nodes) = if_overloaded(nodes, sample) {
            let (mean, target) = (rate(sample.mean(|node| node.bytes_in)), rate(target));
            self.need(nodes, format!("{mean} in per node, target {target}"));
        }
        let hottest = sample.hottest();
        if let Some(hot) = hottest.filter(|hot| target * TOLERANCE < hot.bytes_in) {
            self.futile = Some(format!(
                "partition {}/{} alone takes {}, target {}; use more partitions, or keys that spread over them",
                hot.topic,
                hot.partition,
                rate(hot.bytes_in),
                rate(target)
            ));
        }
    }

    fn add_cpu(&mut self, target: f64, sample: &Sample) {
        let nodes = sample.total(|node| node.cpu) / target;
        self.keep(nodes);
        // Copying replicas uses CPU: counting it would make every step the cause of the next.
        let Some(nodes) = if_overloaded(nodes, sample).filter(|_| !sample.rebalancing) else {
            return;
        };
        let cause = format!(
            "CPU at {}, target {}",
            percent(sample.mean(|node| node.cpu)),
            percent(target)
        );
        let (useful, limit) = useful_nodes(sample);
        if useful <= sample.nodes {
            self.futile = Some(format!("{cause}, but {limit}"));
        }
        self.need(nodes.min(useful), cause);
    }

    fn add_disk(&mut self, target: f64, sample: &Sample) {
        let (used, wanted) = (percent(sample.disk_share()), percent(target));
        let cause = format!("disks at {used}, target {wanted}");
        let for_logs =
            sample.mean(|node| target * node.disk_total - (node.disk_used - node.log_bytes));
        if sample.shared_disk || for_logs <= 0.0 {
            if target < sample.disk_share() {
                let limit = match sample.shared_disk {
                    true => "all nodes share one disk",
                    false => "other files than logs fill them",
                };
                self.futile = Some(format!("{cause}, but {limit}"));
            }
            return;
        }
        let nodes = sample.total(|node| node.log_bytes) / for_logs;
        self.keep(nodes);
        let needed = nodes.ceil() as u32;
        // A replica that moves is on two disks for a while.
        if !sample.rebalancing {
            self.need(needed, cause);
        }
    }
}

/// The size that carries a load worth `nodes` nodes, if that load is clearly too much for those that are online.
fn if_overloaded(nodes: f64, sample: &Sample) -> Option<u32> {
    let online = sample.nodes.saturating_sub(sample.offline);
    let needed = whole(nodes).saturating_add(sample.offline);
    (f64::from(online) * TOLERANCE < nodes).then_some(needed)
}

/// Rounds up, but not for a trace of background traffic.
fn whole(nodes: f64) -> u32 {
    (nodes - 0.05).ceil() as u32
}

/// The number of nodes beyond which the busiest one gets no relief, and what limits it.
fn useful_nodes(sample: &Sample) -> (u32, String) {
    let written = sample.total(|node| node.bytes_in);
    // Writes say nothing about where the work is if most of it is reading.
    let is_telling = sample.total(|node| node.bytes_out) <= 10.0 * written;
    match sample.hottest().filter(|_| is_telling) {
        Some(hot) => (
            whole(written / hot.bytes_in),
            format!(
                "partition {}/{} takes {} of all writes",
                hot.topic,
                hot.partition,
                percent(hot.bytes_in / written)
            ),
        ),
        None => (
            u32::try_from(sample.partitions).unwrap_or(u32::MAX),
            "there are no more partitions than nodes".into(),
        ),
    }
}

fn percent(share: f64) -> String {
    format!("{:.0}%", share * 100.0)
}

pub(super) fn rate(bytes: f64) -> String {
    const KIB: f64 = 1024.0;
    const MIB: f64 = KIB * KIB;
    match bytes {
        MIB.. => format!("{:.1} MiB/s", bytes / MIB),
        KIB.. => format!("{:.1} KiB/s", bytes / KIB),
        _ => format!("{bytes:.0} B/s"),
    }
}
