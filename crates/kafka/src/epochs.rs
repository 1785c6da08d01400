//! Leader epochs (KIP-320). Consumers see only committed records, which only an unclean election or a restore can
//! drop. The partition's metadata lists those (PROTOCOL R6), so nothing here reads the log. Only the log tells of a
//! restored snapshot (B5), which the handlers therefore look for.

use std::cmp::Ordering;

use crate::error::Failure;
use pilgrimage_broker::LedPartition;
use pilgrimage_core::types::{FetchPosition, LeaderEpoch, Offset, PartitionRecord};
use pilgrimage_kafka_wire::ErrorCode;

pub(crate) const UNKNOWN: i32 = -1;

pub(crate) fn to_kafka(epoch: LeaderEpoch) -> i32 {
    epoch.0.try_into().unwrap_or(UNKNOWN)
}

/// The epoch that metadata gives. An epoch begins for clients only once they can be told its leader, which a node that
/// has just started may be before it has announced its address. librdkafka 2.4 to 2.6 takes a leader only with a new epoch.
pub(crate) fn in_metadata(record: &PartitionRecord, names_leader: bool) -> i32 {
    let is_withheld = record.leader.is_some() && !names_leader;
    (to_kafka(record.leader_epoch) - i32::from(is_withheld)).max(UNKNOWN)
}

/// Compares the leader epoch that a client knows with the current one. Some clients that know none send 0.
pub(crate) fn check(partition: &LedPartition, known: i32) -> Result<(), Failure> {
    if known <= 0 {
        return Ok(());
    }
    let code = match known.cast_unsigned().cmp(&partition.epoch().0) {
        Ordering::Equal => return Ok(()),
        Ordering::Less => ErrorCode::FENCED_LEADER_EPOCH,
        Ordering::Greater => ErrorCode::UNKNOWN_LEADER_EPOCH,
    };
    Err(Failure::new(
        code,
        "the partition is in another leader epoch",
    ))
}

/// The greatest valid position of a consumer whose last record had `epoch`, in a log that ends at `end`. None for an
/// epoch that the partition has not reached.
pub(crate) fn valid_until(
    record: &PartitionRecord,
    epoch: LeaderEpoch,
    end: Offset,
) -> Option<Offset> {
    // Some clients commit 0 for an unknown epoch, which must not look like that of a deleted topic.
    let epoch = if epoch.0 == 0 {
        record.first_epoch
    } else {
        epoch
    };
    let lost = record.lost_from(FetchPosition {
        offset: end,
        epoch: Some(epoch),
    });
    lost.or((epoch <= record.leader_epoch).then_some(end))
}

/// The earliest epoch that the record at `offset` can have. A position with it validates like one with the real epoch.
pub(crate) fn earliest_at(record: &PartitionRecord, offset: Offset) -> LeaderEpoch {
    let ends = record.unclean_ends.iter().rev();
    let mut elections = record.unclean_epochs.iter().rev().zip(ends);
    let before = elections.find(|(_, (_, end))| *end <= offset);
    before.map_or(record.first_epoch, |(epoch, _)| *epoch)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_without_a_leader_gets_one_only_with_a_new_epoch() {
        let told = |leader: Option<u32>, epoch, names_leader| {
            let record = PartitionRecord {
                leader: leader.map(pilgrimage_core::types::NodeId),
                leader_epoch: LeaderEpoch(epoch),
                ..PartitionRecord::default()
            };
            in_metadata(&record, names_leader)
        };
        assert_eq!(
            [
                told(None, 3, false),
                told(Some(1), 4, false),
                told(Some(1), 4, true)
            ],
            [3, 3, 4]
        );
        assert_eq!(told(Some(1), 0, false), UNKNOWN);
    }

    #[test]
    fn only_an_unclean_election_or_a_new_topic_invalidates_positions() {
        let record = PartitionRecord {
            first_epoch: LeaderEpoch(2),
            leader_epoch: LeaderEpoch(6),
            unclean_epochs: vec![LeaderEpoch(5)],
            unclean_ends: vec![(LeaderEpoch(3), Offset(40))],
            ..PartitionRecord::default()
        };
        let until = |epoch| Some(valid_until(&record, LeaderEpoch(epoch), Offset(90))?.0);
        assert_eq!(
            [0, 1, 3, 4, 5, 6].map(until),
            [40, 0, 40, 40, 90, 90].map(Some)
        );
        assert_eq!(until(7), None);
        assert_eq!(
            [39, 40].map(|at| earliest_at(&record, Offset(at)).0),
            [2, 5]
        );
    }
}
