//! What `cluster recover` and the restore of a backup do to a partition's record (PROTOCOL 2.20).

use std::collections::BTreeSet;

use super::control::{UNKNOWN_END, bump, note_unclean};
use crate::types::{LeaderEpoch, NodeId, Offset, PartitionRecord, Replica};

/// In `unclean_ends`: the backup was restored, and no replica was elected yet. It tells no reader of a loss.
const RESTORED: (LeaderEpoch, Offset) = (LeaderEpoch(u32::MAX), Offset(u64::MAX - 1));

/// B2: skips `epochs` leader epochs, and leaves the partition to an election among the replicas that are `present`.
/// If none of them was complete, the election waits for all replicas.
pub fn restore(record: &mut PartitionRecord, epochs: u32, present: &BTreeSet<NodeId>) {
    if awaits_election(record) {
        return;
    }
    let is_covered = (record.isr.union(&record.elr)).any(|node| present.contains(node));
    let replicas = record.replicas.iter().map(|replica| replica.node);
    record.last_known_elr = replicas
        .filter(|node| !is_covered || present.contains(node))
        .collect();
    record.leader = None;
    record.isr.clear();
    record.elr.clear();
    record.leader_epoch = LeaderEpoch(record.leader_epoch.0.saturating_add(epochs));
    note_unclean(record, RESTORED);
    bump(record);
}

/// O8: makes `replica` the only one of a partition whose nodes are gone. [`restore`] follows.
pub fn move_to(record: &mut PartitionRecord, replica: Replica) {
    // An earlier restore was still under way: its epochs may have been used since.
    if awaits_election(record) {
        record.unclean_epochs.pop();
        record.unclean_ends.pop();
    }
    *record = PartitionRecord {
        replicas: vec![replica],
        leader_epoch: record.leader_epoch,
        partition_epoch: record.partition_epoch,
        unclean_epochs: std::mem::take(&mut record.unclean_epochs),
        unclean_ends: std::mem::take(&mut record.unclean_ends),
        added_at: record.added_at,
        first_epoch: record.first_epoch,
        ..PartitionRecord::default()
    };
}

/// Whether the partition was restored, and waits for the replicas in its last known ELR.
pub fn awaits_election(record: &PartitionRecord) -> bool {
    record.unclean_ends.last() == Some(&RESTORED)
}

/// B4: makes the `survivor` of a recovery the only eligible replica, if it is one.
pub fn keep_only(record: &mut PartitionRecord, survivor: NodeId) {
    if record.elr.remove(&survivor) {
        let others = std::mem::replace(&mut record.elr, BTreeSet::from([survivor]));
        record.last_known_elr.extend(others);
        bump(record);
    }
}

/// B4: whether the partition was recovered or restored, and no replica but its leader can be elected.
pub(super) fn has_lone_survivor(record: &PartitionRecord) -> bool {
    let mut ends = record.unclean_ends.iter();
    record.isr.len() == 1
        && record.elr.is_empty()
        && ends.any(|end| [RESTORED, UNKNOWN_END].contains(end))
}
