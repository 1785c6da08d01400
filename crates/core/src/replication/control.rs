//! What the controller does to a partition's record (PROTOCOL 2.2, 2.8, 2.9, 2.18).
//!
//! Every function is a deterministic step inside one metadata command. Each that changes a record
//! raises its partition epoch; each that changes the leader raises the leader epoch too (E2). `min`
//! is the topic's `min_insync_replicas`; `unfenced` tells which nodes are registered and not
//! fenced, *after* what the command did to nodes.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::types::{
    Incarnation, LeaderEpoch, NodeId, Offset, PartitionEpoch, PartitionRecord, Replica,
    UNHEARD_EPOCHS, UncleanElection,
};

/// What a step did to a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[must_use = "a changed record has to be stored and told"]
pub enum Change {
    /// Nothing.
    None,
    /// It has another partition epoch.
    Record,
    /// It has another leader epoch, too.
    Leader,
}

/// What the controller knows of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Standing {
    /// The node's latest registration.
    pub incarnation: Incarnation,
    /// Whether that process is registered and not fenced.
    pub unfenced: bool,
    /// Whether it gets new replicas: not while the node is draining. Those that it has may be in sync as long as
    /// they are there (I1), or a restart during a drain would cost a copy that is whole.
    pub may_begin: bool,
}

impl Standing {
    /// Whether the node's replica of this partition may join the in-sync set, as far as the node goes.
    pub fn may_join(&self, record: &PartitionRecord, node: NodeId) -> bool {
        self.unfenced && (self.may_begin || !record.adding.contains(&node))
    }
}

/// A leader's wish for another in-sync set (I2).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterPartition {
    /// Who asks.
    pub leader: NodeId,
    /// Its process.
    pub leader_incarnation: Incarnation,
    /// The reign in which it asks.
    pub leader_epoch: LeaderEpoch,
    /// The record that it wants to change.
    pub partition_epoch: PartitionEpoch,
    /// Tells a leader's attempts apart; never repeats on a node for a partition.
    pub attempt: u64,
    /// The wanted members, each with the process that the leader knows to be in sync.
    pub new_isr: Vec<(NodeId, Incarnation)>,
}

/// The controller's answer to an [`AlterPartition`] (I4).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AlterAnswer {
    /// Done.
    Ok {
        /// The new record's number.
        partition_epoch: PartitionEpoch,
        /// The new in-sync set.
        isr: BTreeSet<NodeId>,
    },
    /// The leader, its process or the record is not the current one; nothing was changed.
    Stale {
        /// The current record's number.
        partition_epoch: PartitionEpoch,
    },
    /// A member may not join. The record got another number, so that no other attempt to change
    /// the same record can succeed later.
    Ineligible {
        /// The new record's number.
        partition_epoch: PartitionEpoch,
    },
}

/// Why replicas cannot be moved.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReassignRefused {
    /// The wanted replicas are none, or name a node twice.
    #[error("the replica list is empty, or names a node twice")]
    InvalidTarget,
    /// Fewer replicas are wanted than must be in sync.
    #[error("the replica list is shorter than the {min} that must be in sync")]
    BelowMinInsync {
        /// The topic's `min_insync_replicas`.
        min: u32,
    },
    /// There is nothing to take back.
    #[error("no replicas are being moved")]
    NotReassigning,
    /// Without the replicas that came, too few in-sync copies would be left.
    #[error("too few of the previous replicas are in sync to cancel the move")]
    TooFewInSync,
}

/// Most epochs with a possible loss that a record remembers, the newest.
pub const UNCLEAN_EPOCHS: usize = 64;

/// The record of a new partition (or of one found on disk, whose epochs end below `epoch`). In
/// sync are the unfenced replicas; the first of them leads. If none is, all are eligible: an
/// empty log lacks nothing.
pub fn create(
    replicas: &[Replica],
    epoch: LeaderEpoch,
    unfenced: impl Fn(NodeId) -> bool,
) -> PartitionRecord {
    let nodes = || replicas.iter().map(|replica| replica.node);
    let isr: BTreeSet<NodeId> = nodes().filter(|node| unfenced(*node)).collect();
    let elr = match isr.is_empty() {
        true => nodes().collect(),
        false => BTreeSet::new(),
    };
    PartitionRecord {
        replicas: replicas.to_vec(),
        leader: nodes().find(|node| isr.contains(node)),
        leader_epoch: epoch,
        partition_epoch: PartitionEpoch(1),
        isr,
        elr,
        ..PartitionRecord::default()
    }
}

/// A node was fenced (N5): it leaves the in-sync set, and stays eligible while too few are left
/// to commit anything without it (I5).
pub fn fence(
    record: &mut PartitionRecord,
    node: NodeId,
    min: u32,
    unfenced: impl Fn(NodeId) -> bool,
) -> Change {
    let left = record.isr.remove(&node);
    let led = record.leader == Some(node);
    if !left && !led {
        return Change::None;
    }
    if led {
        let next = candidate(record, |other| other != node && unfenced(other), None);
        enthrone(record, next);
    }
    if left && !is_enough(record, min) {
        record.elr.insert(node);
    }
    settle(record, min);
    bump(record);
    match led {
        true => Change::Leader,
        false => Change::Record,
    }
}

/// A node may have lost records of this partition (N3): it is no longer eligible.
pub fn drop_eligibility(
    record: &mut PartitionRecord,
    node: NodeId,
    min: u32,
    unfenced: impl Fn(NodeId) -> bool,
) -> Change {
    let fenced = fence(record, node, min, unfenced);
    if !record.elr.remove(&node) {
        return fenced;
    }
    record.last_known_elr.insert(node);
    if fenced == Change::None {
        bump(record);
    }
    fenced.max(Change::Record)
}

/// Who would be elected now (E1): an in-sync replica; if there is none, an eligible one; `prefer`
/// if it can, else the first in order of preference.
pub fn candidate(
    record: &PartitionRecord,
    unfenced: impl Fn(NodeId) -> bool,
    prefer: Option<NodeId>,
) -> Option<NodeId> {
    // I5: the controller brings an eligible replica into an empty in-sync set only.
    let complete = match record.isr.is_empty() {
        true => &record.elr,
        false => &record.isr,
    };
    let order = record.replicas.iter().map(|replica| replica.node);
    let mut able = prefer
        .into_iter()
        .chain(order)
        .filter(|node| complete.contains(node) && unfenced(*node));
    able.next()
}

/// Elects a leader (E1, E2), or none if no complete replica is there. Changes nothing if the
/// outcome is what is.
pub fn elect(
    record: &mut PartitionRecord,
    min: u32,
    unfenced: impl Fn(NodeId) -> bool,
    prefer: Option<NodeId>,
) -> Change {
    let next = candidate(record, unfenced, prefer);
    if next == record.leader {
        return Change::None;
    }
    enthrone(record, next);
    settle(record, min);
    bump(record);
    Change::Leader
}

/// Makes a replica the leader that may lack committed records (E3), for a partition that nobody
/// leads. Its log ends at `end`; what only others have is lost. Changes nothing if the partition
/// has a leader or `node` no copy.
pub fn elect_unclean(
    record: &mut PartitionRecord,
    node: NodeId,
    end: (LeaderEpoch, Offset),
) -> Change {
    if record.leader.is_some() || record.replica(node).is_none() {
        return Change::None;
    }
    record.isr = BTreeSet::from([node]);
    // They are complete no more: from now on this node's log is the partition.
    record.elr.clear();
    record.last_known_elr.clear();
    enthrone(record, Some(node));
    note_unclean(record, end);
    bump(record);
    Change::Leader
}

/// In `unclean_ends`: the cluster was recovered.
pub(super) const UNKNOWN_END: (LeaderEpoch, Offset) = (LeaderEpoch(u32::MAX), Offset(u64::MAX));

/// What is known of the partition is old, and goes on nevertheless: the next reign comes after all that have
/// begun unheard of, and what only they have is lost. Changes nothing if there is no other copy.
pub fn begin_anew(record: &mut PartitionRecord) {
    let epoch = record.leader_epoch.0.checked_add(UNHEARD_EPOCHS);
    let Some(epoch) = epoch.filter(|_| 1 < record.replicas.len()) else {
        return;
    };
    record.leader_epoch = LeaderEpoch(epoch);
    // Nobody can say yet where the copy ends that goes on: no reader is told of a loss by this.
    note_unclean(record, UNKNOWN_END);
    bump(record);
}

/// The reign that begins may lack records, and ends so.
pub(super) fn note_unclean(record: &mut PartitionRecord, end: (LeaderEpoch, Offset)) {
    if record.unclean_epochs.len() == UNCLEAN_EPOCHS {
        record.unclean_epochs.remove(0);
    }
    if record.unclean_ends.len() == UNCLEAN_EPOCHS {
        record.unclean_ends.remove(0);
    }
    record.unclean_epochs.push(record.leader_epoch);
    record.unclean_ends.push(end);
}

/// How far a copy goes. The greater one lacks less.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct Extent {
    /// The epoch of its last record.
    pub last_epoch: LeaderEpoch,
    /// Where it ends.
    pub end: Offset,
    /// Up to where it surely has what was committed: others may have led since its last record.
    pub shared: Offset,
}

/// Which copy leads a partition that nobody may lead cleanly, if its topic leaves that to the cluster (E3).
/// `extents` are those of the copies that can be asked.
pub fn unclean_candidate(
    record: &PartitionRecord,
    policy: UncleanElection,
    extents: &BTreeMap<NodeId, Extent>,
) -> Option<NodeId> {
    let may_be = match policy {
        _ if record.leader.is_some() => false,
        UncleanElection::Manual => false,
        // Who had everything is there again, and none has it now.
        UncleanElection::Balanced => {
            let mut had = record.last_known_elr.iter();
            record.isr.is_empty() && record.elr.is_empty() && had.all(|id| extents.contains_key(id))
        }
        UncleanElection::Aggressive => true,
    };
    // Of equals the first is preferred.
    let replicas = record.replicas.iter().rev().filter(|_| may_be);
    let able = replicas.filter_map(|replica| Some((extents.get(&replica.node)?, replica.node)));
    able.max_by_key(|(extent, _)| **extent)
        .map(|(_, node)| node)
}

/// Gives the lead to another in-sync replica (E2). Changes nothing if `to` is not in sync, or
/// leads already.
pub fn move_leader(record: &mut PartitionRecord, to: NodeId) -> Change {
    if record.leader == Some(to) || !record.isr.contains(&to) {
        return Change::None;
    }
    enthrone(record, Some(to));
    bump(record);
    Change::Leader
}

/// A leader asks for another in-sync set (I3, I4).
pub fn alter(
    record: &mut PartitionRecord,
    request: &AlterPartition,
    min: u32,
    standing: impl Fn(NodeId) -> Option<Standing>,
) -> AlterAnswer {
    let current = record.leader == Some(request.leader)
        && record.leader_epoch == request.leader_epoch
        && record.partition_epoch == request.partition_epoch
        && standing(request.leader)
            .is_some_and(|node| node.unfenced && node.incarnation == request.leader_incarnation);
    if !current {
        return AlterAnswer::Stale {
            partition_epoch: record.partition_epoch,
        };
    }
    let isr: BTreeSet<NodeId> = request.new_isr.iter().map(|(node, _)| *node).collect();
    let may_stay_or_join = |&(node, incarnation): &(NodeId, Incarnation)| {
        record.isr.contains(&node)
            || record.replica(node).is_some()
                && standing(node).is_some_and(|known| {
                    known.may_join(record, node) && known.incarnation == incarnation
                })
    };
    if !isr.contains(&request.leader) || !request.new_isr.iter().all(may_stay_or_join) {
        bump(record);
        return AlterAnswer::Ineligible {
            partition_epoch: record.partition_epoch,
        };
    }
    let removed = record.isr.difference(&isr).copied();
    record.elr.extend(removed);
    record.elr.retain(|node| !isr.contains(node));
    record.last_known_elr.retain(|node| !isr.contains(node));
    record.isr = isr;
    settle(record, min);
    bump(record);
    AlterAnswer::Ok {
        partition_epoch: record.partition_epoch,
        isr: record.isr.clone(),
    }
}

/// The topic's `min_insync_replicas` became `min` (I6). To raise it, first make sure that every
/// partition has that many in sync: what was committed with fewer is on no more. The new number
/// tells the leader: until it knows of `min`, its wishes are stale.
pub fn min_changed(record: &mut PartitionRecord, min: u32) -> Change {
    settle(record, min);
    bump(record);
    Change::Record
}

/// Begins to move the partition to the nodes of `target`, in that order of preference (G-1).
/// Copies that are added get `generation`. Replaces a move that is under way.
///
/// # Errors
/// `target` is empty or names a node twice.
pub fn begin_reassign(
    record: &mut PartitionRecord,
    target: &[NodeId],
    generation: u64,
) -> Result<Change, ReassignRefused> {
    let wanted: BTreeSet<NodeId> = target.iter().copied().collect();
    if target.is_empty() || wanted.len() != target.len() {
        return Err(ReassignRefused::InvalidTarget);
    }
    let mut replicas: Vec<Replica> = Vec::with_capacity(target.len() + record.replicas.len());
    let mut adding = BTreeSet::new();
    for &node in target {
        let present = record.replica(node);
        if present.is_none() || record.adding.contains(&node) {
            adding.insert(node);
        }
        replicas.push(present.unwrap_or(Replica { node, generation }));
    }
    let going = record.replicas.iter().filter(|r| !wanted.contains(&r.node));
    let removing: BTreeSet<NodeId> = going.clone().map(|replica| replica.node).collect();
    replicas.extend(going);
    if replicas == record.replicas && adding == record.adding && removing == record.removing {
        return Ok(Change::None);
    }
    record.replicas = replicas;
    record.adding = adding;
    record.removing = removing;
    bump(record);
    Ok(Change::Record)
}

/// Notes whether somebody has chosen where the replicas are.
pub fn pin(record: &mut PartitionRecord, pinned: bool) -> Change {
    if record.pinned == pinned {
        return Change::None;
    }
    record.pinned = pinned;
    bump(record);
    Change::Record
}

/// Ends a move whose wanted replicas are all in sync: the others go (G-1). One that is away and stays is not
/// waited for, if no fewer are in sync without those that go than there were without those that came, nor than
/// are demanded. Call it
/// after every step that can enlarge an in-sync set, or take a node away.
pub fn finish_reassign(
    record: &mut PartitionRecord,
    min: u32,
    unfenced: impl Fn(NodeId) -> bool,
) -> Change {
    let moving = !record.adding.is_empty() || !record.removing.is_empty();
    let stays = |replica: &&Replica| !record.removing.contains(&replica.node);
    let staying = record.replicas.iter().filter(stays);
    let behind = staying.filter(|replica| !record.isr.contains(&replica.node));
    let behind: Vec<NodeId> = behind.map(|replica| replica.node).collect();
    let is_away = |node: &NodeId| !record.adding.contains(node) && !unfenced(*node);
    let before = record.isr.difference(&record.adding).count().max(1);
    let after = record.isr.difference(&record.removing).count();
    // What was acknowledged while more were in sync counts on that many: they may be back any moment.
    let complete = record.isr.union(&record.elr).count();
    let demanded = complete.min(min.max(1) as usize);
    let can_do_without = before.max(demanded) <= after && behind.iter().all(is_away);
    if !moving || !(behind.is_empty() || can_do_without) {
        return Change::None;
    }
    let going = std::mem::take(&mut record.removing);
    record.adding.clear();
    if going.is_empty() {
        bump(record);
        return Change::Record;
    }
    let prefer = record.leader;
    forget(record, &going);
    // Also where the leader stays: what it knows of the copies that went must not count again.
    let next = candidate(record, unfenced, prefer);
    enthrone(record, next);
    settle(record, min);
    bump(record);
    Change::Leader
}

/// Takes back a move: the replicas that came go again.
///
/// # Errors
/// Nothing is being moved, or too few of the former replicas are in sync.
pub fn cancel_reassign(
    record: &mut PartitionRecord,
    min: u32,
    unfenced: impl Fn(NodeId) -> bool,
) -> Result<Change, ReassignRefused> {
    if record.adding.is_empty() && record.removing.is_empty() {
        return Err(ReassignRefused::NotReassigning);
    }
    // One that was complete last may be all that has the newest records, whoever is in sync now.
    let complete = record.isr.union(&record.elr);
    let mut complete = complete.chain(&record.last_known_elr);
    let lost = complete.any(|node| record.adding.contains(node));
    let left = record.isr.difference(&record.adding).count();
    if lost && left < min.max(1) as usize {
        return Err(ReassignRefused::TooFewInSync);
    }
    let going = std::mem::take(&mut record.adding);
    record.removing.clear();
    if going.is_empty() {
        bump(record);
        return Ok(Change::Record);
    }
    let prefer = record.leader;
    forget(record, &going);
    let next = candidate(record, unfenced, prefer);
    enthrone(record, next);
    settle(record, min);
    bump(record);
    Ok(Change::Leader)
}

/// Whether a record is well-formed (invariants 3 and 4, as far as one record shows them).
///
/// # Errors
/// What is wrong with it.
pub fn check(record: &PartitionRecord, min: u32) -> Result<(), &'static str> {
    let replicas: BTreeSet<NodeId> = record.replicas.iter().map(|r| r.node).collect();
    let rules = [
        (
            replicas.len() == record.replicas.len(),
            "a node has two copies",
        ),
        (
            record.isr.is_subset(&replicas),
            "isr is not among the replicas",
        ),
        (
            record.elr.is_subset(&replicas),
            "elr is not among the replicas",
        ),
        (
            record.last_known_elr.is_subset(&replicas),
            "last_known_elr is not among the replicas",
        ),
        (
            record.adding.is_subset(&replicas),
            "adding is not among the replicas",
        ),
        (
            record.removing.is_subset(&replicas),
            "removing is not among the replicas",
        ),
        (record.isr.is_disjoint(&record.elr), "isr and elr overlap"),
        (
            record
                .leader
                .is_none_or(|leader| record.isr.contains(&leader)),
            "the leader is not in sync",
        ),
        (
            !is_enough(record, min) || record.elr.is_empty(),
            "elr is not empty, though isr has the minimum",
        ),
    ];
    match rules.iter().find(|(holds, _)| !holds) {
        Some((_, broken)) => Err(broken),
        None => Ok(()),
    }
}

fn is_enough(record: &PartitionRecord, min: u32) -> bool {
    min.max(1) as usize <= record.isr.len()
}

/// With the minimum in sync, records are committed without the others: those are complete no more.
fn settle(record: &mut PartitionRecord, min: u32) {
    if is_enough(record, min) {
        record.elr.clear();
        record.last_known_elr.clear();
    }
}

fn forget(record: &mut PartitionRecord, going: &BTreeSet<NodeId>) {
    record
        .replicas
        .retain(|replica| !going.contains(&replica.node));
    for set in [&mut record.isr, &mut record.elr, &mut record.last_known_elr] {
        set.retain(|node| !going.contains(node));
    }
}

/// Starts a reign.
fn enthrone(record: &mut PartitionRecord, next: Option<NodeId>) {
    let Some(epoch) = record.leader_epoch.0.checked_add(1) else {
        // There is no number for another reign, and two under one number would lose records.
        record.leader = None;
        return;
    };
    record.leader_epoch = LeaderEpoch(epoch);
    record.leader = next;
    if let Some(next) = next {
        record.isr.insert(next);
        record.elr.remove(&next);
    }
}

/// Four thousand million changes of one partition's record are not reached; if they were, nodes
/// would ignore further ones, and nothing would be lost.
pub(super) fn bump(record: &mut PartitionRecord) {
    record.partition_epoch = PartitionEpoch(record.partition_epoch.0.saturating_add(1));
}
