//! ListOffsets, OffsetCommit, OffsetFetch and OffsetDelete.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use super::Call;
use crate::error::Failure;
use pilgrimage_broker::LedPartition;
use pilgrimage_core::auth::Operation;
use pilgrimage_core::group::classic::{Committed, Sender};
use pilgrimage_core::types::{Offset, Timestamp};
use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::*;

pub(super) async fn list(call: &Call<'_>, request: ListOffsetsRequest) -> ListOffsetsResponse {
    let mut response = ListOffsetsResponse::default();
    for wanted in request.topics {
        let topic = call.topic(Operation::Describe, &wanted.name).await;
        let mut partitions = Vec::with_capacity(wanted.partitions.len());
        for at in wanted.partitions {
            let found = match call.led(&topic, at.partition_index).await {
                Ok(partition) => find(&partition, at.timestamp).await,
                Err(failure) => Err(failure),
            };
            let mut partition = ListOffsetsResponsePartition {
                partition_index: at.partition_index,
                ..ListOffsetsResponsePartition::default()
            };
            match found {
                Ok(None) => {}
                Ok(Some((offset, time))) => {
                    (partition.offset, partition.timestamp) = (offset.0.cast_signed(), time.0);
                }
                Err(failure) => {
                    partition.error_code = failure.code_or(ErrorCode::NOT_LEADER_OR_FOLLOWER);
                }
            }
            partitions.push(partition);
        }
        let name = wanted.name;
        response
            .topics
            .push(ListOffsetsResponseTopic { name, partitions });
    }
    response
}

async fn find(partition: &LedPartition, time: i64) -> Result<Option<(Offset, Timestamp)>, Failure> {
    let offset = match time {
        ListOffsetsRequestPartition::EARLIEST => partition.log_start(),
        ListOffsetsRequestPartition::LATEST => partition.confirmed_end().await?,
        0.. => return Ok(partition.offset_for_timestamp(Timestamp(time)).await?),
        _ => {
            let why = "this special timestamp needs a later version";
            return Err(Failure::new(ErrorCode::UNSUPPORTED_VERSION, why));
        }
    };
    Ok(Some((offset, Timestamp(-1))))
}

pub(super) async fn commit(call: &Call<'_>, request: OffsetCommitRequest) -> OffsetCommitResponse {
    let sender = Sender {
        member: request.member_id,
        instance: request.group_instance_id,
        generation: request.generation_id_or_member_epoch,
    };
    let offsets = request.topics.iter().map(|topic| {
        let valid = topic.partitions.iter().filter_map(|it| {
            let committed = Committed {
                offset: Offset(it.committed_offset.try_into().ok()?),
                metadata: it.committed_metadata.clone().unwrap_or_default(),
            };
            Some((it.partition_index, committed))
        });
        (topic.name.clone(), valid.collect())
    });
    let groups = call.groups();
    let committed = groups.commit_offsets(&request.group_id, sender, offsets.collect());
    let results = committed.await.map_err(|error| call.group_error(&error));
    // The results are in the order of the valid offsets.
    let each = results
        .iter()
        .flatten()
        .flat_map(|(_, partitions)| partitions);
    let mut each = each.map(|(_, result)| result.as_ref().err());
    let mut code = |offset: i64| match &results {
        Err(code) => *code,
        Ok(_) if offset < 0 => ErrorCode::OFFSET_OUT_OF_RANGE,
        Ok(_) => (each.next().flatten()).map_or(ErrorCode::NONE, |error| call.group_error(error)),
    };
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic
            .partitions
            .iter()
            .map(|it| OffsetCommitResponsePartition {
                partition_index: it.partition_index,
                error_code: code(it.committed_offset),
            });
        OffsetCommitResponseTopic {
            partitions: partitions.collect(),
            name: topic.name,
        }
    });
    OffsetCommitResponse {
        topics: topics.collect(),
        ..OffsetCommitResponse::default()
    }
}

/// Anyone who may describe the group may read its offsets, so a member's id and epoch are not checked.
pub(super) async fn committed(call: &Call<'_>, request: OffsetFetchRequest) -> OffsetFetchResponse {
    let mut response = OffsetFetchResponse::default();
    if call.header.version < 8 {
        let group = of_group(call, request.group_id, request.topics).await;
        (response.error_code, response.topics) = (group.error_code, group.topics);
    }
    let mut seen = HashSet::new();
    for wanted in request.groups {
        if seen.insert(wanted.group_id.clone()) {
            let group = of_group(call, wanted.group_id, wanted.topics).await;
            response.groups.push(group);
        }
    }
    response
}

async fn of_group(
    call: &Call<'_>,
    group_id: String,
    topics: Option<Vec<OffsetFetchRequestTopic>>,
) -> OffsetFetchResponseGroup {
    let wanted = topics.map(distinct);
    let fetched = call.groups().fetch_offsets(&group_id, wanted.clone()).await;
    let mut group = OffsetFetchResponseGroup {
        group_id,
        ..OffsetFetchResponseGroup::default()
    };
    match fetched {
        Ok(topics) => {
            let topics = topics.into_iter().map(|(name, partitions)| {
                let partitions = partitions.into_iter().map(|(index, found)| {
                    partition(index, found.map_err(|error| call.group_error(&error)))
                });
                let partitions = partitions.collect();
                OffsetFetchResponseTopic { name, partitions }
            });
            group.topics = topics.collect();
        }
        Err(error) => {
            group.error_code = call.group_error(&error);
            let listed = wanted.zip(error_of_partitions(call.header.version, group.error_code));
            if let Some((wanted, code)) = listed {
                let topics = wanted.into_iter().map(|(name, indexes)| {
                    let partitions = indexes.into_iter().map(|it| partition(it, Err(code)));
                    let partitions = partitions.collect();
                    OffsetFetchResponseTopic { name, partitions }
                });
                group.topics = topics.collect();
            }
        }
    }
    group
}

/// The error with which the requested partitions are listed if the group has the error `code`.
fn error_of_partitions(version: i16, code: ErrorCode) -> Option<ErrorCode> {
    let is_moving = [
        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode::COORDINATOR_NOT_AVAILABLE,
        ErrorCode::NOT_COORDINATOR,
    ];
    match version {
        // It has no error code for the group.
        ..2 => Some(code),
        // Otherwise librdkafka finds the new coordinator, but does not ask it, and never reads these partitions.
        7.. if is_moving.contains(&code) => Some(ErrorCode::UNSTABLE_OFFSET_COMMIT),
        _ => None,
    }
}

pub(super) async fn delete(call: &Call<'_>, request: OffsetDeleteRequest) -> OffsetDeleteResponse {
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|it| it.partition_index);
        (topic.name, partitions.collect())
    });
    let (groups, mut response) = (call.groups(), OffsetDeleteResponse::default());
    let delete = groups.delete_offsets(&request.group_id, topics.collect());
    match call
        .change_group(Operation::Alter, &request.group_id, delete)
        .await
    {
        Ok(topics) => {
            let topics = topics.into_iter().map(|(name, partitions)| {
                let partitions = partitions.into_iter().map(|(partition_index, deleted)| {
                    let error_code = deleted.err().map(|error| call.group_error(&error));
                    OffsetCommitResponsePartition {
                        partition_index,
                        error_code: error_code.unwrap_or_default(),
                    }
                });
                let partitions = partitions.collect();
                OffsetCommitResponseTopic { name, partitions }
            });
            response.topics = topics.collect();
        }
        Err(failure) => response.error_code = failure.code_or(ErrorCode::COORDINATOR_NOT_AVAILABLE),
    }
    response
}

/// Each partition once, so that a small request cannot multiply an offset's metadata.
fn distinct(topics: Vec<OffsetFetchRequestTopic>) -> Vec<(String, Vec<i32>)> {
    let mut all = BTreeMap::<_, BTreeSet<_>>::new();
    for topic in topics {
        all.entry(topic.name)
            .or_default()
            .extend(topic.partition_indexes);
    }
    (all.into_iter()
        .map(|(name, indexes)| (name, Vec::from_iter(indexes))))
    .collect()
}

fn partition(
    partition_index: i32,
    found: Result<Option<Committed>, ErrorCode>,
) -> OffsetFetchResponsePartition {
    let mut partition = OffsetFetchResponsePartition {
        partition_index,
        committed_offset: -1,
        ..OffsetFetchResponsePartition::default()
    };
    match found {
        Ok(None) => {}
        Ok(Some(Committed { offset, metadata })) => {
            (partition.committed_offset, partition.metadata) =
                (offset.0.cast_signed(), Some(metadata));
        }
        Err(code) => partition.error_code = code,
    }
    partition
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fetch_of_offsets_from_a_moving_coordinator_asks_for_a_retry() {
        let (moved, denied) = (
            ErrorCode::NOT_COORDINATOR,
            ErrorCode::GROUP_AUTHORIZATION_FAILED,
        );
        let retry = Some(ErrorCode::UNSTABLE_OFFSET_COMMIT);
        assert_eq!(
            [1, 6, 7, 9].map(|version| error_of_partitions(version, moved)),
            [Some(moved), None, retry, retry]
        );
        assert_eq!(error_of_partitions(9, denied), None);
    }
}
