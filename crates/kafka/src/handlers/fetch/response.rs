//! What a fetch response says of one partition.

use super::{Cursor, Part, Refusal};
use pilgrimage_core::types::NodeId;
use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::FetchResponsePartition;

/// Where a partition starts and ends for a consumer.
#[derive(Clone, Copy)]
pub(super) struct Offsets {
    high_watermark: i64,
    last_stable: i64,
    log_start: i64,
}

impl Offsets {
    /// For a failure, and for a node without a replica that is in sync.
    pub(super) const UNKNOWN: Self = Self {
        high_watermark: -1,
        last_stable: -1,
        log_start: -1,
    };

    pub(super) fn of(cursor: &Cursor) -> Self {
        let partition = &cursor.partition;
        let hidden_end = partition.hidden_end().filter(|_| cursor.takes_empty_batch);
        // With read_uncommitted, clients count their lag to the high watermark, and Streams waits for all of it.
        let hidden_end = hidden_end.map(|it| match cursor.reads_committed {
            true => it,
            false => it.min(cursor.next),
        });
        let end = cursor.end.0.cast_signed();
        Self {
            high_watermark: hidden_end.map_or(end, |it| end.max(it.0.cast_signed())),
            last_stable: end.min(partition.last_stable_offset().0.cast_signed()),
            // librdkafka seeks to the beginning by this offset.
            log_start: match partition.knows_log_start() {
                true => partition.log_start().min(cursor.end).0.cast_signed(),
                false => -1,
            },
        }
    }
}

pub(super) fn respond(
    (partition_index, cursor): Part,
    broker_id: impl Fn(NodeId) -> Option<i32>,
) -> FetchResponsePartition {
    let at = |offsets: Offsets| FetchResponsePartition {
        partition_index,
        high_watermark: offsets.high_watermark,
        last_stable_offset: offsets.last_stable,
        log_start_offset: offsets.log_start,
        ..FetchResponsePartition::default()
    };
    let failed = |error_code| FetchResponsePartition {
        error_code,
        ..at(Offsets::UNKNOWN)
    };
    let elsewhere = ErrorCode::NOT_LEADER_OR_FOLLOWER;
    match cursor {
        Ok(cursor) => {
            cursor
                .partition
                .count_returned(cursor.records, cursor.batches.len() as u64);
            let offsets = Offsets::of(&cursor);
            FetchResponsePartition {
                records: Some(cursor.batches),
                ..at(offsets)
            }
        }
        Err(Refusal::Failed(failure)) => failed(failure.code_or(elsewhere)),
        Err(Refusal::Redirect(node, offsets)) => match broker_id(node) {
            Some(preferred_read_replica) => FetchResponsePartition {
                preferred_read_replica,
                ..at(offsets)
            },
            None => failed(elsewhere),
        },
    }
}
