//! What `cluster recover`, the restore of a backup and a start do to a partition's record (PROTOCOL 2.20).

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

/// B5: moves the epoch of a leader that was just elected above `floor`, unless it was in sync `before`. After a start
/// of the whole cluster, no first leader was.
pub fn skip_to(
    record: &mut PartitionRecord,
    before: &PartitionRecord,
    floor: impl FnOnce() -> LeaderEpoch,
) {
    if record.leader.is_none_or(|it| before.isr.contains(&it)) {
        return;
    }
    let skip = floor()
        .0
        .saturating_add(1)
        .saturating_sub(record.leader_epoch.0);
    // A recovery or a restore has noted an epoch without a leader, which must follow all lost ones too.
    let is_unused = |epoch: &LeaderEpoch| match before.leader {
        Some(_) => before.leader_epoch < *epoch,
        None => before.leader_epoch <= *epoch,
    };
    let unclean = record.unclean_epochs.iter_mut().filter(|it| is_unused(it));
    for epoch in unclean.chain([&mut record.leader_epoch]) {
        epoch.0 += skip;
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    /// The epochs of a partition once node 1 leads it in epoch 8, with a floor of 100.
    fn elected(leader: Option<u32>, isr: &[u32], unclean: &[u32]) -> (u32, Vec<u32>) {
        let before = PartitionRecord {
            leader: leader.map(NodeId),
            leader_epoch: LeaderEpoch(7),
            isr: isr.iter().copied().map(NodeId).collect(),
            unclean_epochs: unclean.iter().copied().map(LeaderEpoch).collect(),
            ..PartitionRecord::default()
        };
        let mut record = PartitionRecord {
            leader: Some(NodeId(1)),
            leader_epoch: LeaderEpoch(8),
            ..before.clone()
        };
        skip_to(&mut record, &before, || LeaderEpoch(100));
        let unclean = record.unclean_epochs.iter().map(|epoch| epoch.0);
        (record.leader_epoch.0, unclean.collect())
    }

    #[test]
    fn only_a_leader_from_outside_the_isr_skips_and_no_epoch_with_records_moves() {
        assert_eq!(elected(Some(2), &[1, 2], &[3]), (8, vec![3]));
        assert_eq!(elected(Some(2), &[2], &[7]), (101, vec![7]));
        assert_eq!(elected(None, &[], &[3, 7]), (101, vec![3, 100]));
    }
}
