//! OffsetCommit, OffsetFetch and OffsetDelete.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use super::Call;
use pilgrimage_broker::{ByTopic, KafkaGroupError, kafka_group_name};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_engine::group::classic::{Committed, Sender};
use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::*;

pub(super) async fn commit(call: &Call<'_>, request: OffsetCommitRequest) -> OffsetCommitResponse {
    let sender = Sender {
        member: request.member_id,
        instance: request.group_instance_id,
        generation: request.generation_id_or_member_epoch,
    };
    let offsets = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|it| {
            let committed = Committed {
                offset: it.committed_offset,
                leader_epoch: it.committed_leader_epoch,
                metadata: it.committed_metadata.clone().unwrap_or_default(),
            };
            (it.partition_index, committed)
        });
        (topic.name.clone(), partitions.collect())
    });
    let groups = call.groups();
    let committed = groups.commit_offsets(&request.group_id, sender, offsets.collect(), None);
    let results = committed.await.map_err(|error| call.group_error(&error));
    let named = request.topics.into_iter().map(|topic| {
        (
            topic.name,
            topic
                .partitions
                .iter()
                .map(|it| it.partition_index)
                .collect(),
        )
    });
    OffsetCommitResponse {
        throttle_time_ms: 0,
        topics: outcomes(call, named, &results),
    }
}

/// The code of each partition that a commit names. The results are in the same order.
pub(super) fn outcomes(
    call: &Call<'_>,
    named: impl Iterator<Item = (String, Vec<i32>)>,
    results: &Result<ByTopic<Result<(), KafkaGroupError>>, ErrorCode>,
) -> Vec<OffsetCommitResponseTopic> {
    let each = results
        .iter()
        .flatten()
        .flat_map(|(_, partitions)| partitions);
    let mut each = each.map(|(_, result)| result.as_ref().err());
    let mut code = || match &results {
        Err(code) => *code,
        Ok(_) => (each.next().flatten()).map_or(ErrorCode::NONE, |error| call.group_error(error)),
    };
    let topics = named.map(|(name, indexes)| {
        let partitions = indexes
            .into_iter()
            .map(|partition_index| OffsetCommitResponsePartition {
                partition_index,
                error_code: code(),
            });
        OffsetCommitResponseTopic {
            name,
            partitions: partitions.collect(),
        }
    });
    topics.collect()
}

/// Anyone who may describe the group may read its offsets, so a member's id and epoch are not checked.
pub(super) async fn committed(call: &Call<'_>, request: OffsetFetchRequest) -> OffsetFetchResponse {
    let mut response = OffsetFetchResponse::default();
    if call.header.version < 8 {
        let group = of_group(
            call,
            request.group_id,
            request.topics,
            request.require_stable,
        )
        .await;
        (response.error_code, response.topics) = (group.error_code, group.topics);
    }
    let mut seen = HashSet::new();
    for wanted in request.groups {
        if seen.insert(wanted.group_id.clone()) {
            let group =
                of_group(call, wanted.group_id, wanted.topics, request.require_stable).await;
            response.groups.push(group);
        }
    }
    response
}

async fn of_group(
    call: &Call<'_>,
    group_id: String,
    topics: Option<Vec<OffsetFetchRequestTopic>>,
    requires_stable: bool,
) -> OffsetFetchResponseGroup {
    let wanted = topics.map(distinct);
    let fetched = call
        .groups()
        .fetch_offsets(&group_id, wanted.clone(), requires_stable)
        .await;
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
    let resource = kafka_group_name(&request.group_id).map(Resource::Group);
    let right = resource.map_or(Operation::Alter, |it| call.right_to_trim(&it));
    let delete = groups.delete_offsets(right, &request.group_id, topics.collect());
    match call.change_group(right, &request.group_id, delete).await {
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
        Ok(Some(committed)) => {
            partition.committed_offset = committed.offset;
            partition.committed_leader_epoch = committed.leader_epoch;
            partition.metadata = Some(committed.metadata);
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
