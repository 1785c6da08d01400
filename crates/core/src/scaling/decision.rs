//! Turns a series of samples into the number of nodes that the cluster should have.
#![allow(missing_docs, reason = "exported only to our other crates")]

use super::demand::Demand;
use super::{Millis, Policy, Sample};
use crate::types::limits;

/// The size that the cluster should have now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    pub desired: u32,
    pub reason: String,
    /// Set if the size stays although the load or the policy calls for another.
    pub hold: Option<Hold>,
}

/// Why the size stays.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hold {
    /// The load needs more than `max_nodes`.
    AtMaximum,
    /// More nodes would not lower the load.
    Futile,
    /// Removing a node would be unsafe.
    Unsafe,
}

/// What earlier samples called for. A new trend has no evidence, so both delays start over.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Trend {
    /// By size: when it last was enough for the load.
    enough_at: Vec<Millis>,
    /// By size: when it last was too small to carry the load with headroom.
    tight_at: Vec<Millis>,
    /// The size at the last sample.
    nodes: u32,
}

impl Trend {
    pub fn new(now: Millis) -> Self {
        Self {
            enough_at: vec![now; limits::NODES + 1],
            tight_at: vec![now; limits::NODES + 1],
            nodes: 0,
        }
    }

    /// Adds a sample and decides. The result depends only on the policy and the samples so far.
    pub fn decide(&mut self, policy: &Policy, sample: &Sample, now: Millis) -> Decision {
        let nodes = sample.nodes;
        let mut demand = Demand::of(policy, sample);
        // Unknown load is not low load, and a node that has just joined stays for a whole delay.
        if 0 < sample.missing || self.nodes < nodes || !policy.has_target() {
            demand.comfortable = demand.comfortable.max(nodes);
        }
        self.nodes = nodes;
        let (needed, comfortable) = (demand.needed as usize, demand.comfortable as usize);
        let enough = self.enough_at.iter_mut().skip(needed);
        let tight = self.tight_at.iter_mut().take(comfortable);
        enough.chain(tight).for_each(|at| *at = now);

        // The first size that was enough at some time in the delay, and the first that always had headroom.
        let age = |at: &Millis| now.saturating_sub(*at);
        let was_enough = |at| age(at) < policy.up_after;
        let up = self.enough_at.iter().position(was_enough);
        let up = up.unwrap_or(needed).min(needed) as u32;
        let had_headroom = |at| policy.down_after <= age(at);
        let down = self.tight_at.iter().position(had_headroom);
        let down = down.map_or(nodes, |down| down.max(comfortable) as u32);
        conclude(policy, sample, demand, up, down)
    }
}

/// Applies the bounds and the safety rules to the sizes that have been needed (`up`) or enough (`down`) for long.
fn conclude(policy: &Policy, sample: &Sample, demand: Demand, up: u32, down: u32) -> Decision {
    let (nodes, min, max) = (sample.nodes, policy.min_nodes, policy.max_nodes);
    let resize = |desired, reason| Decision {
        desired,
        reason,
        hold: None,
    };
    let hold = |hold, reason| Decision {
        desired: nodes,
        reason,
        hold: Some(hold),
    };
    if nodes.max(min) < up.min(max) {
        return resize(up.min(max), demand.cause);
    }
    if nodes < min {
        return resize(min, format!("min_nodes is {min}"));
    }
    let fewer = down.clamp(min, max);
    let why_fewer = match max < nodes {
        true => format!("max_nodes is {max}"),
        false => format!("the load fits on {}", count(fewer)),
    };
    let obstacle = (fewer < nodes).then(|| obstacle(sample));
    if obstacle == Some(None) {
        let floor = sample.floor.as_ref().map_or(1, |(floor, _)| *floor);
        return resize(fewer.max(floor), why_fewer);
    }
    if let Some(why) = demand.futile {
        return hold(Hold::Futile, format!("more nodes cannot help: {why}"));
    }
    if let Some(Some(obstacle)) = obstacle {
        return hold(Hold::Unsafe, format!("{why_fewer}, but {obstacle}"));
    }
    if nodes < up {
        let reason = format!("{}, but max_nodes is {max}", demand.cause);
        return hold(Hold::AtMaximum, reason);
    }
    let reason = if nodes < demand.needed {
        format!("{}; waiting for scale_up_after", demand.cause)
    } else if 0 < sample.missing {
        format!("no report from {}", count(sample.missing))
    } else if demand.comfortable.max(min) < nodes {
        "the load is low; waiting for scale_down_after".into()
    } else if policy.has_target() {
        "the load is within the target".into()
    } else {
        "the size is within the bounds, and there is no target".into()
    };
    resize(nodes, reason)
}

/// Why no node may be removed now.
fn obstacle(sample: &Sample) -> Option<String> {
    if let Some((floor, topic)) = &sample.floor
        && sample.nodes <= *floor
    {
        return Some(format!("topic {topic} needs {floor} replicas"));
    }
    if 0 < sample.missing {
        return Some(format!("there is no report from {}", count(sample.missing)));
    }
    if 0 < sample.draining {
        return Some("another node is draining".into());
    }
    if sample.rebalancing {
        return Some("replicas are being moved".into());
    }
    if 0 < sample.under_replicated {
        let partitions = sample.under_replicated;
        return Some(format!("partitions are under-replicated ({partitions})"));
    }
    // Any node may be the one to leave, and its replicas spread evenly over the others.
    let loads = sample.loads.iter();
    let largest = loads.clone().map(|node| node.log_bytes).fold(0.0, f64::max);
    let share = largest / f64::from(sample.nodes.saturating_sub(1).max(1));
    let overflows = loads.into_iter().any(|node| node.disk_spare < share);
    overflows.then(|| "the remaining disks cannot hold the data".into())
}

fn count(nodes: u32) -> String {
    match nodes {
        1 => "1 node".into(),
        _ => format!("{nodes} nodes"),
    }
}
