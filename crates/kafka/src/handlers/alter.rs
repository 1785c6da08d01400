//! AlterConfigs, IncrementalAlterConfigs, CreatePartitions and DeleteRecords.

use super::Call;
use super::call::topic_name;
use super::reassignments::{authorize_placement, await_placement, placements};
use super::topics::{alongside, configs_of_topic};
use crate::assignments;
use crate::configs::{Overrides, TopicConfigs};
use crate::error::Failure;
use pilgrimage_broker::{LocalTopic, ReplicaChange};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::types::{
    CleanupPolicy, GroupName, NodeId, Offset, Partition, TopicConfig, TopicPatch,
};
use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::*;

/// The changes to a topic's settings, and the configs to store.
type Decision = Result<(TopicPatch, Overrides), Failure>;

/// Changes a topic as `decide` says, given its current configs, and starts `moves`.
async fn alter(
    call: &Call<'_>,
    name: &str,
    validate_only: bool,
    moves: &[(Partition, ReplicaChange)],
    decide: impl FnOnce(&TopicConfigs) -> Decision,
) -> Result<LocalTopic, Failure> {
    let name = topic_name(name)?;
    let validated = async {
        // This node may not have applied a change that another one has just acknowledged.
        let topic = call.topics().latest(&name).await?;
        let configs = configs_of_topic(call, &topic);
        let (patch, overrides) = decide(&configs)?;
        overrides.validate()?;
        let cleanup = configs.current.with(&patch)?.cleanup;
        call.topics()
            .check_tier(&name, &patch.tier_patch(), &cleanup)?;
        Ok::<_, Failure>((topic, patch, configs.stored, overrides))
    };
    if validate_only {
        call.authorize(Operation::Alter, &Resource::Topic(name.clone()))
            .await?;
        let (topic, patch, ..) = validated.await?;
        call.features.topics.check_growth(&name, &patch).await?;
        return Ok(topic);
    }
    let change = async {
        let (topic, patch, before, after) = validated.await?;
        let merge = |latest| after.merged(&before, latest).encode();
        // MirrorMaker sends every topic's configs again and again, and nothing is proposed for those.
        let alongside = alongside(moves, (&before, &after), &merge);
        let altered = call
            .features
            .topics
            .apply_patch_and(&name, &patch, alongside);
        altered.await.map(|()| topic).map_err(Failure::of_change)
    };
    call.change(Operation::Alter, &name, change).await
}

pub(super) fn outcome(result: Result<(), Failure>) -> (ErrorCode, Option<String>) {
    match result {
        Ok(()) => (ErrorCode::NONE, None),
        Err(failure) => (failure.code, Some(failure.message)),
    }
}

async fn edit_configs(
    call: &Call<'_>,
    (resource_type, resource_name): (i8, String),
    validate_only: bool,
    decide: impl FnOnce(&TopicConfigs) -> Decision,
) -> AlterConfigsResponseResource {
    let (error_code, error_message) = outcome(match resource_type {
        DescribeConfigsRequestResource::TOPIC => {
            alter(call, &resource_name, validate_only, &[], decide)
                .await
                .map(drop)
        }
        _ => Err(Failure::new(
            ErrorCode::INVALID_REQUEST,
            "only the configs of topics can be changed: a node gets its settings when it starts",
        )),
    });
    AlterConfigsResponseResource {
        error_code,
        error_message,
        resource_type,
        resource_name,
    }
}

pub(super) async fn replace_configs(
    call: &Call<'_>,
    request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    let mut response = AlterConfigsResponse::default();
    for it in request.resources {
        let decide = |topic: &TopicConfigs| {
            let given = it
                .configs
                .iter()
                .map(|it| (it.name.as_str(), it.value.as_deref()));
            topic.edited(&topic.replacing(given))
        };
        let resource = (it.resource_type, it.resource_name);
        let edited = edit_configs(call, resource, request.validate_only, decide);
        response.responses.push(edited.await);
    }
    response
}

pub(super) async fn change_configs(
    call: &Call<'_>,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let mut response = IncrementalAlterConfigsResponse::default();
    for it in request.resources {
        let edits = (it.configs.iter())
            .map(|it| (it.name.as_str(), it.config_operation, it.value.as_deref()));
        let resource = (it.resource_type, it.resource_name);
        let edits: Vec<_> = edits.collect();
        let only_deletes =
            (edits.iter()).all(|it| it.1 == IncrementalAlterConfigsRequestConfig::DELETE);
        // A broker has no dynamic config to delete. `kafka-reassign-partitions.sh --verify` deletes the throttles.
        if resource.0 == DescribeConfigsRequestResource::BROKER && only_deletes {
            let (error_code, error_message) = outcome(call.authorize_admin().await);
            response.responses.push(AlterConfigsResponseResource {
                error_code,
                error_message,
                resource_type: resource.0,
                resource_name: resource.1,
            });
            continue;
        }
        let edited = edit_configs(call, resource, request.validate_only, |topic| {
            topic.edited(&edits)
        });
        response.responses.push(edited.await);
    }
    response
}

pub(super) async fn create_partitions(
    call: &Call<'_>,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let mut response = CreatePartitionsResponse::default();
    for wanted in request.topics {
        let altered = grow(call, &wanted, request.validate_only).await;
        let (error_code, error_message) = outcome(altered);
        response.results.push(CreatePartitionsResponseResult {
            name: wanted.name,
            error_code,
            error_message,
        });
    }
    response
}

async fn grow(
    call: &Call<'_>,
    wanted: &CreatePartitionsRequestTopic,
    validate_only: bool,
) -> Result<(), Failure> {
    let ids = wanted.assignments.iter().flatten().map(|it| &it.broker_ids);
    let lists = assignments::of_new_partitions(&call.brokers(), ids)?;
    let placed = authorize_placement(call, lists.clone()).await?;
    let decide = |it: &TopicConfigs| Ok((grown(&it.current, wanted, &lists)?, it.stored.clone()));
    // `grown` refuses a count that does not fit the lists.
    let first = (wanted.count.max(0).cast_unsigned()).saturating_sub(placed.len() as u32);
    let moves = placements(first, &placed);
    let topic = alter(call, &wanted.name, validate_only, &moves, decide).await?;
    if !validate_only {
        await_placement(call, topic.entry().id, first, &placed).await;
    }
    Ok(())
}

fn grown(
    current: &TopicConfig,
    wanted: &CreatePartitionsRequestTopic,
    lists: &[Vec<NodeId>],
) -> Result<TopicPatch, Failure> {
    let (settings, count) = (&current.settings, wanted.count.max(0).cast_unsigned());
    if count <= settings.partitions {
        let why = format!("the topic already has {} partitions", settings.partitions);
        return Err(Failure::new(ErrorCode::INVALID_PARTITIONS, why));
    }
    let shape = (
        (count - settings.partitions) as usize,
        settings.replication_factor as usize,
    );
    if lists
        .first()
        .is_some_and(|nodes| (lists.len(), nodes.len()) != shape)
    {
        let why = "an assignment has an entry for each new partition, with the topic's number of replicas";
        return Err(assignments::invalid(why));
    }
    Ok(TopicPatch {
        partitions: Some(count),
        ..TopicPatch::default()
    })
}

pub(super) async fn delete_records(
    call: &Call<'_>,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let (mut response, mut trimmed) = (DeleteRecordsResponse::default(), Vec::new());
    for wanted in request.topics {
        let mut partitions = Vec::with_capacity(wanted.partitions.len());
        for at in &wanted.partitions {
            let (low_watermark, error_code) = match trim(call, &wanted.name, at).await {
                Ok(start) => (start.0.cast_signed(), ErrorCode::NONE),
                Err(failure) => (-1, failure.code),
            };
            partitions.push(DeleteRecordsResponsePartition {
                partition_index: at.partition_index,
                low_watermark,
                error_code,
            });
        }
        let name = wanted.name;
        if partitions.iter().any(|it| it.error_code == ErrorCode::NONE) {
            trimmed.extend(topic_name(&name).ok());
        }
        response
            .topics
            .push(DeleteRecordsResponseTopic { name, partitions });
    }
    if call.features.topics.save_trims(&trimmed).await.is_err() {
        let partitions = response.topics.iter_mut().flat_map(|it| &mut it.partitions);
        for at in partitions.filter(|it| it.error_code == ErrorCode::NONE) {
            (at.low_watermark, at.error_code) = (-1, ErrorCode::REQUEST_TIMED_OUT);
        }
    }
    response
}

async fn trim(
    call: &Call<'_>,
    name: &str,
    at: &DeleteRecordsRequestPartition,
) -> Result<Offset, Failure> {
    let name = topic_name(name)?;
    let trim = async {
        let topic = call.topics().by_name(&name).await.map_err(Failure::from);
        let led = call.led(&topic, at.partition_index).await?;
        // Tools rely on this refusal: such a topic holds state, as Connect's and changelogs do.
        if topic
            .as_ref()
            .is_ok_and(|it| it.cleanup().cleanup == CleanupPolicy::Compact)
        {
            let why = "records cannot be deleted from a topic with cleanup.policy=compact";
            return Err(Failure::new(ErrorCode::POLICY_VIOLATION, why));
        }
        let before = match at.offset {
            -1 => {
                led.confirmed_end().await?;
                led.end_before_copies().await
            }
            offset @ 0.. => Offset(offset.cast_unsigned()),
            _ => {
                return Err(Failure::new(
                    ErrorCode::OFFSET_OUT_OF_RANGE,
                    "the offset is negative",
                ));
            }
        };
        let partition = Partition(at.partition_index.cast_unsigned());
        // The call has no way to force a trim, so only a queue that the caller could delete may prevent it.
        let is_own = |queue: &GroupName| {
            let name = queue.subscription().map_or(Ok(queue.clone()), str::parse);
            name.is_ok_and(|name| call.may(Operation::Delete, &Resource::Group(name)))
        };
        let topics = &call.features.topics;
        Ok(topics
            .trim_sparing(&name, partition, before, is_own)
            .await?)
    };
    let right = call.right_to_trim(&Resource::Topic(name.clone()));
    call.change(right, &name, trim).await
}
