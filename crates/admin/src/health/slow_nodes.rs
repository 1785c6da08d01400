//! Findings about slow nodes.

use std::collections::BTreeMap;

use super::text::span;
use super::{Finding, warning};
use crate::NodeDescription;
use pilgrimage_core::replication::slow::{Cause, Delays, Hold, Holds};
use pilgrimage_core::types::NodeId;
use pilgrimage_node::controller::slow_flush_ms;

/// The nodes that are held out, and the disks that are slow although their node is not: it may be the only one, or all
/// disks may be slow.
pub(crate) fn findings(
    nodes: &[NodeDescription],
    holds: &Holds,
    delays: &BTreeMap<NodeId, Delays>,
) -> Vec<Finding> {
    let findings = nodes.iter().filter_map(|node| {
        let (id, name) = (node.entry.id, &node.name);
        let flush_ms = delays.get(&id).and_then(slow_flush_ms);
        let (cause, text) = match holds.current().find(|(held, _)| *held == id) {
            Some((_, hold)) => (hold.slowness.cause, held_out(name, hold)),
            None => {
                let flush = format!("a flush takes {} ms or more", flush_ms?);
                (
                    Cause::Disk,
                    format!("the disk of node {name} is slow: {flush}"),
                )
            }
        };
        let hint = match cause {
            Cause::Disk => "check the disk's health, and its limits on IOPS and throughput",
            Cause::Cpu => "check the node's CPU limit, and its host for swapping and other load",
            Cause::Network => "check the node's link; if it is just far away, raise round_trip_ms",
        };
        Some(Finding {
            hint: Some(hint.into()),
            node: Some(name.clone()),
            ..warning(text)
        })
    });
    findings.collect()
}

fn held_out(name: &str, hold: &Hold) -> String {
    let what = match hold.slowness.cause {
        Cause::Disk => "a flush of its disk took",
        Cause::Cpu => "it waited for a CPU for",
        Cause::Network => "a round trip over its network took",
    };
    format!(
        "node {name} is slow: {what} {} ms, against {} ms on other nodes. It is held out of leaderships and in-sync \
         sets until it has kept up for {}",
        hold.slowness.delay_ms,
        hold.slowness.peers_ms,
        span(hold.probation_ms())
    )
}
