//! E11: which nodes are held out, and when they return.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Cause, Slowness};
use crate::types::{NodeId, Timestamp};

/// For how long a node must keep up to end its first hold. Each further hold doubles that.
const FIRST_PROBATION_MS: u64 = 10_000;
const MOST_DOUBLINGS: u32 = 6;
/// A hold no longer counts this long after its end.
const MEMORY_MS: i64 = 3_600_000;

/// A node's latest hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    /// What was measured when it began.
    pub slowness: Slowness,
    /// The holds that came shortly before it.
    pub relapses: u32,
    pub ended: Option<Timestamp>,
}

impl Hold {
    /// For how long the node must keep up before it returns. Free space is measured exactly, so it needs no longer proof.
    pub fn probation_ms(&self) -> u64 {
        match self.slowness.cause {
            Cause::Full => FIRST_PROBATION_MS,
            _ => FIRST_PROBATION_MS << self.relapses.min(MOST_DOUBLINGS),
        }
    }
}

/// The holds of a cluster. They are replicated, so a new controller knows a node's relapses.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Holds(BTreeMap<NodeId, Hold>);

impl Holds {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The holds that have not ended.
    pub fn current(&self) -> impl Iterator<Item = (NodeId, &Hold)> {
        let all = self.0.iter().map(|(node, hold)| (*node, hold));
        all.filter(|(_, hold)| hold.ended.is_none())
    }

    /// The nodes that are held out.
    pub fn nodes(&self) -> BTreeSet<NodeId> {
        self.current().map(|(node, _)| node).collect()
    }
}

/// Since when each node that is held out has kept up, on the controller's monotonic clock.
#[derive(Debug, Default)]
pub struct Recovery(BTreeMap<NodeId, u64>);

impl Recovery {
    /// The holds after these verdicts. A member without a verdict has not reported, and does not keep up.
    pub fn next_holds(
        &mut self,
        holds: &Holds,
        members: &BTreeSet<NodeId>,
        verdicts: &BTreeMap<NodeId, Option<Slowness>>,
        (now_ms, time): (u64, Timestamp),
    ) -> Holds {
        let (held, mut next) = (holds.nodes(), holds.0.clone());
        next.retain(|node, hold| {
            members.contains(node) && hold.ended.is_none_or(|at| time.0 - at.0 < MEMORY_MS)
        });
        let slow = verdicts
            .iter()
            .filter_map(|(node, it)| Some((*node, (*it)?)));
        let mut is_another_slow = false;
        for (node, slowness) in slow.filter(|(node, _)| members.contains(node)) {
            is_another_slow = true;
            if !held.contains(&node) {
                let relapses = next.get(&node).map_or(0, |last| {
                    let was_slow = last.slowness.cause != Cause::Full;
                    last.relapses.saturating_add(was_slow.into())
                });
                let hold = Hold {
                    slowness,
                    relapses,
                    ended: None,
                };
                next.insert(node, hold);
            }
        }
        let keeps_up = |node: &NodeId| held.contains(node) && verdicts.get(node) == Some(&None);
        self.0.retain(|node, _| keeps_up(node));
        for (node, hold) in next.iter_mut().filter(|(node, _)| keeps_up(node)) {
            let since = *self.0.entry(*node).or_insert(now_ms);
            // A node that is slow now can leave the ISRs only if this one returns.
            let probation = match is_another_slow {
                true => FIRST_PROBATION_MS,
                false => hold.probation_ms(),
            };
            hold.ended = (probation <= now_ms.saturating_sub(since)).then_some(time);
        }
        Holds(next)
    }
}
