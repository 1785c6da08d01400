//! AlterPartitionReassignments, ListPartitionReassignments, AlterReplicaLogDirs, and the assignments of new partitions.

use std::collections::{BTreeMap, HashSet};

use futures_util::future::join_all;

use super::Call;
use super::alter::outcome;
use super::call::topic_name;
use super::topics::configs_of_topic;
use crate::assignments;
use crate::error::Failure;
use crate::limits::CONCURRENT_MOVES;
use pilgrimage_broker::{KafkaBrokers, LocalTopic, TopicError};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::types::{NodeId, Partition, TopicId};
use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::*;

type Wanted = AlterPartitionReassignmentsRequestPartition;

/// The validated change of one partition.
#[derive(Clone)]
struct Move {
    partition: Partition,
    /// None cancels the move that is under way.
    replicas: Option<Vec<NodeId>>,
    /// How many replicas the partition has afterwards.
    count: usize,
}

pub(super) fn partition_outcome(
    partition_index: i32,
    result: Result<(), Failure>,
) -> PartitionOutcome {
    let (error_code, error_message) = outcome(result);
    PartitionOutcome {
        partition_index,
        error_code,
        error_message,
    }
}

pub(super) async fn alter(
    call: &Call<'_>,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let may_change_factor = request.allow_replication_factor_change;
    let mut response = AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: may_change_factor,
        ..AlterPartitionReassignmentsResponse::default()
    };
    (response.error_code, response.error_message) = outcome(call.authorize_admin().await);
    if response.error_code != ErrorCode::NONE {
        return response;
    }
    // Some clients repeat the topic for each partition.
    let mut topics = BTreeMap::<_, Vec<_>>::new();
    for topic in request.topics {
        topics
            .entry(topic.name)
            .or_default()
            .extend(topic.partitions);
    }
    for (name, wanted) in topics {
        let results = alter_topic(call, &name, &wanted, may_change_factor).await;
        let results = results.unwrap_or_else(|failure| vec![Err(failure); wanted.len()]);
        let each = wanted.iter().zip(results);
        let partitions = each.map(|(it, result)| partition_outcome(it.partition_index, result));
        let partitions = partitions.collect();
        response.responses.push(TopicOutcomes { name, partitions });
    }
    response
}

/// Returns the outcome for each of `wanted`, or the failure of all.
async fn alter_topic(
    call: &Call<'_>,
    name: &str,
    wanted: &[Wanted],
    may_change_factor: bool,
) -> Result<Vec<Result<(), Failure>>, Failure> {
    let topic = call.topics().latest(&topic_name(name)?).await?;
    let brokers = call.brokers();
    let moves: Vec<_> = wanted
        .iter()
        .map(|it| validate(&brokers, &topic, it))
        .collect();
    let counts = moves
        .iter()
        .flatten()
        .map(|it| (it.partition, it.count))
        .collect();
    let current = topic
        .records()
        .map(|it| it.replicas.len() - it.removing.len());
    let factor = topic.entry().settings.replication_factor as usize;
    let new_factor = match assignments::new_factor(factor, current, &counts) {
        Ok(new_factor) => new_factor,
        // An invalid list keeps its own error, which may be the cause.
        Err(failure) => {
            return Ok(moves
                .into_iter()
                .map(|it| it.and(Err(failure.clone())))
                .collect());
        }
    };
    // First, or the controller would undo the moves. It waits a moment before it chooses replicas itself (G-1).
    if let Some(factor) = new_factor {
        if !may_change_factor {
            let why = "the request forbids a change of the replication factor";
            return Err(Failure::new(ErrorCode::INVALID_REPLICATION_FACTOR, why));
        }
        set_factor(call, &topic, factor as u32).await?;
    }
    let mut results = Vec::with_capacity(moves.len());
    for chunk in moves.chunks(CONCURRENT_MOVES) {
        let started = chunk.iter().map(|it| async {
            let Move {
                partition,
                replicas,
                ..
            } = it.clone()?;
            let reassign = reassign(call, topic.entry().id, partition, replicas.as_deref());
            let name = format!("{name}/{partition}");
            call.audited(Operation::Admin, Resource::Cluster, &name, reassign)
                .await
        });
        results.extend(join_all(started).await);
    }
    Ok(results)
}

fn validate(brokers: &KafkaBrokers, topic: &LocalTopic, wanted: &Wanted) -> Result<Move, Failure> {
    let partition = Partition(wanted.partition_index.cast_unsigned());
    let record = topic.record(partition).map_err(TopicError::from)?;
    let (replicas, count) = match &wanted.replicas {
        Some(ids) => (
            Some(assignments::nodes(brokers, ids, Some(record))?),
            ids.len(),
        ),
        None if record.adding.is_empty() && record.removing.is_empty() => {
            let why = "no replicas are being moved";
            return Err(Failure::new(ErrorCode::NO_REASSIGNMENT_IN_PROGRESS, why));
        }
        None => (None, record.replicas.len() - record.adding.len()),
    };
    Ok(Move {
        partition,
        replicas,
        count,
    })
}

async fn set_factor(call: &Call<'_>, topic: &LocalTopic, factor: u32) -> Result<(), Failure> {
    let name = &topic.entry().name;
    let patch = configs_of_topic(call, topic).with_factor(&call.topics().defaults(), factor)?;
    let change = async { Ok(call.features.topics.apply_patch(name, &patch).await?) };
    call.change(Operation::Admin, name, change).await
}

async fn reassign(
    call: &Call<'_>,
    topic: TopicId,
    partition: Partition,
    replicas: Option<&[NodeId]>,
) -> Result<(), Failure> {
    let moved = call
        .features
        .cluster()
        .reassign(topic, partition, replicas)
        .await;
    moved.map_err(|error| Failure::of_move(error, ErrorCode::INVALID_REPLICA_ASSIGNMENT))
}

/// The replica lists by which to [`place`] new partitions. Only admins choose nodes, so others may only name them all.
pub(super) async fn authorize_placement(
    call: &Call<'_>,
    lists: Vec<Vec<NodeId>>,
) -> Result<Vec<Vec<NodeId>>, Failure> {
    let nodes = call.brokers().node_count();
    let leaves_no_choice = lists.iter().all(|it| it.len() == nodes);
    if leaves_no_choice && (nodes == 1 || !call.may(Operation::Admin, &Resource::Cluster)) {
        return Ok(Vec::new());
    }
    call.authorize_admin().await.map(|()| lists)
}

/// Moves the new partitions `first`, `first + 1`, ... from where the cluster has put them to their assigned nodes.
pub(super) async fn place(
    call: &Call<'_>,
    topic: TopicId,
    first: u32,
    lists: &[Vec<NodeId>],
) -> Result<(), Failure> {
    if lists.is_empty() {
        return Ok(());
    }
    let (cluster, lists) = (
        call.features.cluster(),
        Vec::from_iter((first..).map(Partition).zip(lists)),
    );
    for chunk in lists.chunks(CONCURRENT_MOVES) {
        let started = chunk
            .iter()
            .map(|(at, nodes)| reassign(call, topic, *at, Some(nodes.as_slice())));
        join_all(started)
            .await
            .into_iter()
            .collect::<Result<(), _>>()?;
    }
    cluster.await_moves(topic, Partition(first)).await;
    for chunk in lists.chunks(CONCURRENT_MOVES) {
        // Where this fails, the controller does it as soon as it can.
        join_all(
            chunk
                .iter()
                .map(|(at, nodes)| cluster.move_leader(topic, *at, nodes[0])),
        )
        .await;
    }
    Ok(())
}

/// A node has one directory, so nothing moves. The plan that Kafka's tool prints for a rollback names that directory.
pub(super) async fn confirm_log_dirs(
    call: &Call<'_>,
    request: AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    let allowed = call.authorize_admin().await;
    let (own, _, _) = call.topics().disk();
    let mut response = AlterReplicaLogDirsResponse::default();
    for dir in request.dirs {
        for wanted in dir.topics {
            let topic = match &allowed {
                Ok(()) => call.topic(Operation::Describe, &wanted.name).await.ok(),
                Err(_) => None,
            };
            let partitions = wanted.partitions.into_iter().map(|partition_index| {
                let partition = Partition(partition_index.cast_unsigned());
                let error_code = match (&allowed, &topic) {
                    (Err(failure), _) => failure.code,
                    _ if dir.path != own => ErrorCode::LOG_DIR_NOT_FOUND,
                    (_, Some(topic)) if topic.replica(partition).is_ok() => ErrorCode::NONE,
                    // The tool retries until the reassignment has reached this node.
                    (_, Some(topic)) if topic.record(partition).is_ok() => {
                        ErrorCode::REPLICA_NOT_AVAILABLE
                    }
                    _ => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                };
                AlterReplicaLogDirsResponsePartition {
                    partition_index,
                    error_code,
                }
            });
            let partitions = partitions.collect();
            response.results.push(AlterReplicaLogDirsResponseTopic {
                topic_name: wanted.name,
                partitions,
            });
        }
    }
    response
}

pub(super) async fn list(
    call: &Call<'_>,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let mut response = ListPartitionReassignmentsResponse::default();
    if let Err(failure) = call
        .authorize(Operation::Describe, &Resource::Cluster)
        .await
    {
        (response.error_code, response.error_message) = (failure.code, Some(failure.message));
        return response;
    }
    let wanted: Option<HashSet<_>> = request.topics.as_ref().map(|topics| {
        let each = topics.iter().flat_map(|it| {
            it.partition_indexes
                .iter()
                .map(|at| (it.name.as_str(), *at))
        });
        each.collect()
    });
    let brokers = call.brokers();
    for topic in call.topics().all() {
        let name = &topic.entry().name;
        let partitions = topic.records().zip(0..).filter_map(|(record, index)| {
            let is_moving = !(record.adding.is_empty() && record.removing.is_empty());
            let is_wanted = || {
                wanted
                    .as_ref()
                    .is_none_or(|it| it.contains(&(name.as_str(), index)))
            };
            (is_moving && is_wanted()).then(|| ListPartitionReassignmentsResponsePartition {
                partition_index: index,
                replicas: record
                    .replicas
                    .iter()
                    .filter_map(|it| brokers.id(it.node))
                    .collect(),
                adding_replicas: record
                    .adding
                    .iter()
                    .filter_map(|it| brokers.id(*it))
                    .collect(),
                removing_replicas: record
                    .removing
                    .iter()
                    .filter_map(|it| brokers.id(*it))
                    .collect(),
            })
        });
        let partitions: Vec<_> = partitions.collect();
        if !partitions.is_empty() && call.may(Operation::Describe, &Resource::Topic(name.clone())) {
            let name = name.to_string();
            response
                .topics
                .push(ListPartitionReassignmentsResponseTopic { name, partitions });
        }
    }
    response
}
