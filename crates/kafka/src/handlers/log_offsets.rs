//! ListOffsets and OffsetForLeaderEpoch.

use std::sync::Arc;

use futures_util::future::join_all;

use super::Call;
use crate::epochs;
use crate::error::Failure;
use pilgrimage_broker::{LedPartition, RouteError};
use pilgrimage_core::auth::Operation;
use pilgrimage_core::record::MAX_TIMESTAMP;
use pilgrimage_core::types::{LeaderEpoch, Offset, PartitionRecord, Timestamp};
use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::{ListOffsetsRequestPartition as Lookup, *};

/// Partitions that confirm their leadership together, and so share a round trip to the controller.
const CONFIRMED_AT_ONCE: usize = 1024;

/// A partition that a request names.
struct Wanted {
    index: i32,
    known_epoch: i32,
    needs_end: bool,
}

/// Looks up the partitions, in order. Those that need their end then know all that any leader has acknowledged.
async fn leaders(
    call: &Call<'_>,
    topics: Vec<(&str, Vec<Wanted>)>,
) -> Vec<Result<LedPartition, Failure>> {
    let mut all = Vec::new();
    for (name, partitions) in topics {
        let topic = Arc::new(call.topic(Operation::Describe, name).await);
        all.extend(partitions.into_iter().map(|it| (topic.clone(), it)));
    }
    let mut found = Vec::with_capacity(all.len());
    for chunk in all.chunks(CONFIRMED_AT_ONCE) {
        let lookups = chunk.iter().map(|(topic, wanted)| async move {
            let partition = call.led(topic, wanted.index).await?;
            if wanted.needs_end {
                partition.confirmed_end().await?;
            }
            epochs::check(&partition, wanted.known_epoch)?;
            Ok(partition)
        });
        found.extend(join_all(lookups).await);
    }
    found
}

/// The partition's metadata, unless there has been an election since the lookup.
fn record_of(partition: &LedPartition) -> Result<&PartitionRecord, Failure> {
    let name = partition.name();
    match partition.topic().record(name.partition) {
        Ok(record) if record.leader_epoch == partition.epoch() => Ok(record),
        _ => Err(RouteError::NoLeader {
            partition: name.clone(),
        }
        .into()),
    }
}

pub(super) async fn list(call: &Call<'_>, request: ListOffsetsRequest) -> ListOffsetsResponse {
    let wanted = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|it| Wanted {
            index: it.partition_index,
            known_epoch: it.current_leader_epoch,
            needs_end: ![Lookup::EARLIEST, Lookup::EARLIEST_LOCAL].contains(&it.timestamp),
        });
        (topic.name.as_str(), partitions.collect())
    });
    let mut leaders = leaders(call, wanted.collect()).await.into_iter();
    let mut response = ListOffsetsResponse::default();
    for ListOffsetsRequestTopic {
        name,
        partitions: lookups,
    } in request.topics
    {
        let mut partitions = Vec::with_capacity(lookups.len());
        for (at, led) in lookups.iter().zip(&mut leaders) {
            let found =
                async { find(call, &led?, at.timestamp, request.isolation_level != 0).await };
            let mut found = found
                .await
                .unwrap_or_else(|failure| ListOffsetsResponsePartition {
                    error_code: failure.code_or(ErrorCode::NOT_LEADER_OR_FOLLOWER),
                    ..ListOffsetsResponsePartition::default()
                });
            found.partition_index = at.partition_index;
            partitions.push(found);
        }
        response
            .topics
            .push(ListOffsetsResponseTopic { name, partitions });
    }
    response
}

async fn find(
    call: &Call<'_>,
    partition: &LedPartition,
    time: i64,
    reads_committed: bool,
) -> Result<ListOffsetsResponsePartition, Failure> {
    let untimed = |offset| Some((offset, Timestamp(-1)));
    // In this order, so that a transaction that ends meanwhile leaves no offsets between the two unsearched.
    let (stable, end) = (
        partition.last_stable_offset(),
        partition.end_before_copies(),
    );
    let found = match (time, call.header.version) {
        (Lookup::EARLIEST, _) => untimed(partition.log_start()),
        // Streams and Connect restore up to this offset, and need the committed records behind an open transaction.
        (Lookup::LATEST, _) => match partition.hidden_end().filter(|_| !reads_committed) {
            Some(end) => untimed(end),
            None => untimed(end.await),
        },
        (Lookup::MAX_TIMESTAMP, 7..) => {
            newest(partition, end.await, (!reads_committed).then_some(stable)).await?
        }
        (Lookup::EARLIEST_LOCAL, 8..) => {
            untimed(partition.log().log_start().max(partition.log_start()))
        }
        // Clients that get no offset start at the end, so hidden records count at both isolation levels: their transaction
        // may have ended by then.
        (0.., _) => {
            let end = end.await;
            match first_since(partition, Timestamp(time), end, Some(stable)).await? {
                Some((offset, time)) if reads_committed => Some((offset.min(end), time)),
                found => found,
            }
        }
        _ => {
            let why = "this special timestamp needs a later version";
            return Err(Failure::new(ErrorCode::UNSUPPORTED_VERSION, why));
        }
    };
    let mut response = ListOffsetsResponsePartition::default();
    if let Some((offset, timestamp)) = found {
        (response.offset, response.timestamp) = (offset.0.cast_signed(), timestamp.0);
        let record = record_of(partition)?;
        response.leader_epoch = epochs::to_kafka(match time {
            Lookup::LATEST => record.leader_epoch,
            _ => (partition.true_epoch_at(record, offset).await)
                .unwrap_or_else(|| epochs::earliest_at(record, offset)),
        });
    }
    Ok(response)
}

/// The first record of this time or later below `end`, or else among the hidden ones from `unstable_from` on.
async fn first_since(
    partition: &LedPartition,
    time: Timestamp,
    end: Offset,
    unstable_from: Option<Offset>,
) -> Result<Option<(Offset, Timestamp)>, Failure> {
    let found = partition.offset_for_timestamp(time, end).await?;
    Ok(match (found, unstable_from) {
        (None, Some(from)) => partition.unstable_offset_for_timestamp(time, from).await?,
        _ => found,
    })
}

/// The first record with the greatest timestamp, by bisection in at most 48 lookups. The maxima in the indexes would
/// include trimmed and uncommitted records.
async fn newest(
    partition: &LedPartition,
    end: Offset,
    unstable_from: Option<Offset>,
) -> Result<Option<(Offset, Timestamp)>, Failure> {
    let (mut low, mut high, mut newest) = (0, MAX_TIMESTAMP, None);
    while low <= high {
        let middle = i64::midpoint(low, high);
        match first_since(partition, Timestamp(middle), end, unstable_from).await? {
            Some(found @ (_, time)) => (low, newest) = (time.0.saturating_add(1), Some(found)),
            None => high = middle - 1,
        }
    }
    Ok(newest)
}

pub(super) async fn epoch_ends(
    call: &Call<'_>,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let wanted = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|it| Wanted {
            index: it.partition,
            known_epoch: it.current_leader_epoch,
            needs_end: true,
        });
        (topic.topic.as_str(), partitions.collect())
    });
    let mut leaders = leaders(call, wanted.collect()).await.into_iter();
    let mut topics = Vec::new();
    for wanted in request.topics {
        let mut partitions = Vec::new();
        for (at, led) in wanted.partitions.iter().zip(&mut leaders) {
            let mut response = OffsetForLeaderEpochResponsePartition {
                partition: at.partition,
                ..OffsetForLeaderEpochResponsePartition::default()
            };
            match async { epoch_end(&led?, at.leader_epoch).await }.await {
                Ok(Some(end)) => (response.leader_epoch, response.end_offset) = end,
                Ok(None) => {}
                Err(failure) => {
                    response.error_code = failure.code_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)
                }
            }
            partitions.push(response);
        }
        topics.push(OffsetForLeaderEpochResponseTopic {
            partitions,
            topic: wanted.topic,
        });
    }
    OffsetForLeaderEpochResponse {
        topics,
        ..OffsetForLeaderEpochResponse::default()
    }
}

async fn epoch_end(partition: &LedPartition, epoch: i32) -> Result<Option<(i32, i64)>, Failure> {
    let Ok(epoch) = epoch.try_into().map(LeaderEpoch) else {
        return Ok(None);
    };
    // A new leader's last stable offset may still be below what its predecessor has shown.
    let mut end = partition.log().high_watermark();
    let record = record_of(partition)?;
    // Some clients commit 0 for an unknown epoch.
    if epoch.0 != 0 {
        end = partition
            .end_of_epoch(record, epoch, end)
            .await
            .unwrap_or(end);
    }
    let known = epochs::to_kafka(epoch.min(record.leader_epoch));
    Ok(epochs::valid_until(record, epoch, end).map(|end| (known, end.0.cast_signed())))
}
