//! E9: whether a node is much slower than its peers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Delay;
use crate::types::NodeId;

/// A slow node's delay is at least so many times that of its peers.
const FACTOR: u32 = 4;
/// A shorter flush or stall is not worth a replica.
const NOTICEABLE_MS: u32 = 50;
/// A disk hangs if one flush takes this long.
pub const HUNG_MS: u32 = 2_000;
/// A disk stutters if it stalls for this long three times in a minute.
const STALL_MS: u32 = 500;

/// What a node has measured.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Delays {
    /// A flush of one block.
    pub flush: Delay,
    /// How long the flush that is running has taken so far.
    pub flushing_ms: u32,
    /// How late the operating system wakes a thread of the process.
    pub stall: Delay,
    /// The round trip to each peer, on the connection that replication uses.
    pub round_trips: BTreeMap<NodeId, Delay>,
    /// The node's own work delays its responses, so round trips say nothing about its network.
    pub is_busy: bool,
    /// The three longest stalls of the disk in the last minute, longest first.
    #[serde(default)]
    pub flush_stalls: [u32; 3],
    /// The node refuses records for lack of disk space.
    #[serde(default)]
    pub is_full: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    Disk,
    Cpu,
    Network,
    /// The disk stalls again and again.
    Stalls,
    /// The disk is full, and there are no delays to compare.
    Full,
}

/// Why a node is slow: its delay, and the same delay of its peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slowness {
    pub cause: Cause,
    pub delay_ms: u32,
    pub peers_ms: u32,
}

/// Why `node` is slow, if it is. Its sustained delay is compared with the high one of most of the other nodes, so a
/// disturbance that all share marks nobody. `round_trip_ms` is the longest round trip that the operator expects.
pub fn judge(node: NodeId, all: &BTreeMap<NodeId, Delays>, round_trip_ms: u32) -> Option<Slowness> {
    let own = all.get(&node)?;
    let compare = |cause, delay_ms: u32, least: u32, of: &dyn Fn(NodeId) -> Option<u32>| {
        let peers_ms = of_peers(node, all, of)?;
        (least.max(peers_ms.saturating_mul(FACTOR)) <= delay_ms).then_some(Slowness {
            cause,
            delay_ms,
            peers_ms,
        })
    };
    let network = || {
        let delay_ms = round_trip(node, all, |it| it.sustained).filter(|_| !own.is_busy)?;
        // The margin is for handling the request.
        let least = round_trip_ms + round_trip_ms / 4;
        let of = |peer| round_trip(peer, all, |it| it.high);
        compare(Cause::Network, delay_ms, least.max(NOTICEABLE_MS), &of)
    };
    // A process that does not run also flushes and responds late, so this cause comes first.
    let stall = |peer| Some(all.get(&peer)?.stall.high);
    let flush = |peer| all.get(&peer).map(|it| it.flush.high.max(it.flushing_ms));
    compare(Cause::Cpu, own.stall.sustained, NOTICEABLE_MS, &stall)
        .or_else(|| compare(Cause::Disk, own.flush.sustained, NOTICEABLE_MS, &flush))
        .or_else(|| hangs_alone(node, all, HUNG_MS))
        .or_else(network)
}

/// Whether the disk of `node` is full or stutters, while most other disks are not.
pub fn disk_fault(node: NodeId, all: &BTreeMap<NodeId, Delays>) -> Option<Slowness> {
    let own = all.get(&node)?;
    let is_full = |peer| all.get(&peer).map(|it| u32::from(it.is_full));
    if own.is_full && of_peers(node, all, &is_full) == Some(0) {
        return Some(Slowness {
            cause: Cause::Full,
            delay_ms: 0,
            peers_ms: 0,
        });
    }
    // Peers that share the stalls may not have reported the third yet, and one stall of theirs excuses nothing.
    let second = |peer| {
        all.get(&peer)
            .map(|it| it.flush_stalls[1].max(it.flush.sustained))
    };
    let (delay_ms, peers_ms) = (own.flush_stalls[2], of_peers(node, all, &second)?);
    (STALL_MS.max(peers_ms.saturating_mul(FACTOR)) <= delay_ms).then_some(Slowness {
        cause: Cause::Stalls,
        delay_ms,
        peers_ms,
    })
}

/// Whether one flush of `node` has taken `least_ms` so far, while most other disks have had no such flush.
pub fn hangs_alone(
    node: NodeId,
    all: &BTreeMap<NodeId, Delays>,
    least_ms: u32,
) -> Option<Slowness> {
    let delay_ms = all.get(&node)?.flushing_ms;
    let worst = |peer| all.get(&peer).map(|it| it.flush.worst.max(it.flushing_ms));
    let peers_ms = of_peers(node, all, &worst)?;
    (least_ms.max(peers_ms.saturating_mul(FACTOR)) <= delay_ms).then_some(Slowness {
        cause: Cause::Disk,
        delay_ms,
        peers_ms,
    })
}

/// The value that most of the other nodes do not exceed. With two of them, it is the higher one.
fn of_peers(
    node: NodeId,
    all: &BTreeMap<NodeId, Delays>,
    of: &dyn Fn(NodeId) -> Option<u32>,
) -> Option<u32> {
    let peers = all.keys().filter(|peer| **peer != node);
    let mut values = Vec::from_iter(peers.filter_map(|peer| of(*peer)));
    values.sort_unstable();
    values.get(values.len() / 2).copied()
}

/// The round trip between `node` and its nearest peer, in the slower direction. One slow link does not count against
/// either end.
fn round_trip(
    node: NodeId,
    all: &BTreeMap<NodeId, Delays>,
    figure: fn(&Delay) -> u32,
) -> Option<u32> {
    let measured = |from, to| all.get(&from)?.round_trips.get(&to).map(figure);
    let links = all
        .keys()
        .map(|&peer| (measured(node, peer), measured(peer, node)));
    links.filter_map(|(out, back)| out.max(back)).min()
}
