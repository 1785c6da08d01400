//! Findings about slow nodes.

use std::collections::BTreeMap;

use super::text::span;
use super::{Finding, warning};
use crate::NodeDescription;
use pilgrimage_core::replication::slow::{Cause, Delays, Hold, Holds};
use pilgrimage_core::types::NodeId;
use pilgrimage_node::controller::{long_stalls_ms, slow_flush_ms};

/// The nodes that are held out, and the disks that are slow although their node is not: it may be the only one, or all
/// disks may be slow.
pub(crate) fn findings(
    nodes: &[NodeDescription],
    holds: &Holds,
    delays: &BTreeMap<NodeId, Delays>,
) -> Vec<Finding> {
    let findings = nodes.iter().filter_map(|node| {
        let (id, name) = (node.entry.id, &node.name);
        let (cause, text) = match holds.current().find(|(held, _)| *held == id) {
            Some((_, hold)) => (hold.slowness.cause, held_out(name, hold)),
            None => (Cause::Disk, slow_disk(name, delays.get(&id)?)?),
        };
        let hint = match cause {
            Cause::Disk | Cause::Stalls => {
                "check the disk's health, and its limits on IOPS and throughput"
            }
            Cause::Full => "free some space on its disk, or enlarge it",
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

fn slow_disk(name: &str, delays: &Delays) -> Option<String> {
    let what = match slow_flush_ms(delays) {
        Some(ms) => format!("a flush takes {ms} ms or more"),
        None => format!(
            "three flushes within a minute took {} ms or more",
            long_stalls_ms(delays)?
        ),
    };
    Some(format!("the disk of node {name} is slow: {what}"))
}

fn held_out(name: &str, hold: &Hold) -> String {
    let what = match hold.slowness.cause {
        Cause::Full => {
            return format!(
                "the disk of node {name} is full. The node is held out of leaderships and in-sync sets until it has \
                 had free space for {}",
                span(hold.probation_ms())
            );
        }
        Cause::Stalls => "its disk stalled three times within a minute, for at least",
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
