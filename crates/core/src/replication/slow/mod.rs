//! Keeps a node that is much slower than its peers from holding them back (PROTOCOL E9 to E11).
//!
//! Every node measures its own delays in [`Window`]s. The controller compares them with [`judge`], keeps the slow
//! nodes in [`Holds`], and takes them out of each partition with [`hold_out`].
#![allow(missing_docs, reason = "exported only to our other crates")]

mod holds;
mod stalls;
#[cfg(test)]
mod tests;
mod verdict;
mod window;

pub use holds::{Hold, Holds, Recovery};
pub use stalls::Stalls;
pub use verdict::{Cause, Delays, HUNG_MS, Slowness, disk_fault, hangs_alone, judge};
pub use window::{Delay, Window};

use std::collections::BTreeSet;

use super::control::{self, Change};
use crate::types::{NodeId, PartitionRecord};

/// Whether so many in-sync replicas may commit without a slow one. Speed is never a reason to rely on one disk.
pub fn are_enough(in_sync: usize, min_insync: u32) -> bool {
    min_insync.max(2) as usize <= in_sync
}

/// E10: the `fast` voter that takes the role of a slow controller, preferably one that is not `held` out. None unless
/// the voters that `can_vote` are a quorum: an election does not end while it needs a disk that hangs.
pub fn next_controller(
    voters: &BTreeSet<NodeId>,
    held: &BTreeSet<NodeId>,
    fast: impl Fn(NodeId) -> bool,
    can_vote: impl Fn(NodeId) -> bool,
) -> Option<NodeId> {
    let voting = Vec::from_iter(voters.iter().copied().filter(|voter| can_vote(*voter)));
    let candidates = voting.iter().copied().filter(|voter| fast(*voter));
    let successor = candidates.min_by_key(|voter| held.contains(voter));
    successor.filter(|_| voters.len() < 2 * voting.len())
}

/// E10: gives the leadership of `node` to another in-sync replica that `may_lead`, and removes the node from the ISR
/// if enough replicas remain. A replica that is being added stays, so that its reassignment can finish.
pub fn hold_out(
    record: &mut PartitionRecord,
    node: NodeId,
    min_insync: u32,
    may_lead: impl Fn(NodeId) -> bool,
) -> Change {
    if !record.isr.contains(&node) {
        return Change::None;
    }
    let mut change = Change::None;
    if record.leader == Some(node) {
        match control::candidate(record, |other| other != node && may_lead(other), None) {
            Some(successor) => change = control::move_leader(record, successor),
            None => return Change::None,
        }
    }
    if are_enough(record.isr.len() - 1, min_insync) && !record.adding.contains(&node) {
        change = change.max(control::fence(record, node, min_insync, |_| false));
    }
    change
}
