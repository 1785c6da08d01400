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
use pilgrimage_broker::{Alongside, KafkaBrokers, LocalTopic, ReplicaChange, TopicError};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::types::{NodeId, Partition, TopicId, TopicPatch};
use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::*;

type Wanted = AlterPartitionReassignmentsRequestPartition;

/// The validated change of one partition.
#[derive(Clone)]
struct Move {
    partition: Partition,
    change: ReplicaChange,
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
    let mut moves: Vec<_> = wanted
        .iter()
        .map(|it| validate(&brokers, &topic, it))
        .collect();
    let factor = topic.entry().settings.replication_factor as usize;
    // A refused move may change the factor that the others lead to, so they are planned again without it.
    while moves.iter().flatten().any(|it| it.count != factor) {
        let valid = Vec::from_iter(moves.iter().flatten());
        let changes = Vec::from_iter(valid.iter().map(|it| (it.partition, it.change.clone())));
        let attempt = async {
            let patch = settings_for(call, &topic, &valid, may_change_factor)?;
            let (topics, name) = (&call.features.topics, &topic.entry().name);
            let refused = topics.check_alteration(name, &patch, &changes).await?;
            if refused.is_empty() {
                apply_together(call, &topic, &patch, &changes).await?;
            }
            Ok::<_, Failure>(refused)
        };
        match attempt.await {
            Ok(refused) if !refused.is_empty() => {
                for it in &mut moves {
                    if let Some(why) = it.as_ref().ok().and_then(|it| refused.get(&it.partition)) {
                        *it = Err(assignments::invalid(why));
                    }
                }
            }
            // An invalid list keeps its own error, which may be the cause.
            outcome => {
                let outcome = outcome.map(drop);
                return Ok(Vec::from_iter(
                    moves.into_iter().map(|it| it.and(outcome.clone())),
                ));
            }
        }
    }
    // These moves do not depend on one another.
    let mut results = Vec::with_capacity(moves.len());
    for chunk in moves.chunks(CONCURRENT_MOVES) {
        let started = chunk.iter().map(|it| async {
            let Move {
                partition, change, ..
            } = it.clone()?;
            let reassign = async {
                let cluster = call.features.cluster();
                let moved = cluster.reassign(topic.entry().id, partition, &change).await;
                moved
                    .map_err(|error| Failure::of_move(error, ErrorCode::INVALID_REPLICA_ASSIGNMENT))
            };
            let name = format!("{name}/{partition}");
            call.audited(Operation::Admin, Resource::Cluster, &name, reassign)
                .await
        });
        results.extend(join_all(started).await);
    }
    Ok(results)
}

/// The settings that go with moves of which some do not end at the topic's replication factor.
fn settings_for(
    call: &Call<'_>,
    topic: &LocalTopic,
    moves: &[&Move],
    may_change_factor: bool,
) -> Result<TopicPatch, Failure> {
    let refuse = |why: &str| Err(Failure::new(ErrorCode::INVALID_REPLICATION_FACTOR, why));
    let factor = topic.entry().settings.replication_factor as usize;
    let only_cancels =
        (moves.iter()).all(|it| it.count == factor || it.change == ReplicaChange::Cancel);
    let counts = moves.iter().map(|it| (it.partition, it.count)).collect();
    let current = topic
        .records()
        .map(|it| it.replicas.len() - it.removing.len());
    match assignments::new_factor(factor, current, &counts) {
        Ok(None) => Ok(TopicPatch::default()),
        Ok(Some(_)) if !may_change_factor && !only_cancels => {
            refuse("the request forbids a change of the replication factor")
        }
        Ok(Some(new)) => {
            configs_of_topic(call, topic).with_factor(&call.topics().defaults(), new as u32)
        }
        Err(failure) if !only_cancels => Err(failure),
        // As in Kafka, the finished partitions keep their new replicas, and the cancelled ones their old.
        Err(_) => Ok(TopicPatch::default()),
    }
}

/// Changes the settings and the replicas in one step: the controller would undo either without the other.
async fn apply_together(
    call: &Call<'_>,
    topic: &LocalTopic,
    patch: &TopicPatch,
    moves: &[(Partition, ReplicaChange)],
) -> Result<(), Failure> {
    let (name, alongside) = (&topic.entry().name, Alongside { moves, entry: None });
    let change = async {
        let changed = call.features.topics.apply_patch_and(name, patch, alongside);
        changed.await.map_err(Failure::of_change)
    };
    call.change(Operation::Admin, name, change).await
}

fn validate(brokers: &KafkaBrokers, topic: &LocalTopic, wanted: &Wanted) -> Result<Move, Failure> {
    let partition = Partition(wanted.partition_index.cast_unsigned());
    let record = topic.record(partition).map_err(TopicError::from)?;
    let (change, count) = match &wanted.replicas {
        Some(ids) => (
            ReplicaChange::To(assignments::nodes(brokers, ids, Some(record))?),
            ids.len(),
        ),
        None if record.adding.is_empty() && record.removing.is_empty() => {
            let why = "no replicas are being moved";
            return Err(Failure::new(ErrorCode::NO_REASSIGNMENT_IN_PROGRESS, why));
        }
        None => (
            ReplicaChange::Cancel,
            record.replicas.len() - record.adding.len(),
        ),
    };
    Ok(Move {
        partition,
        change,
        count,
    })
}

/// The replica lists by which to place new partitions. Only admins choose nodes, so others may only name them all.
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

/// The moves of the new partitions `first`, `first + 1`, ... from where the cluster puts them to their assigned nodes.
pub(super) fn placements(first: u32, lists: &[Vec<NodeId>]) -> Vec<(Partition, ReplicaChange)> {
    let moves = lists.iter().cloned().map(ReplicaChange::To);
    (first..).map(Partition).zip(moves).collect()
}

/// Waits a while for those moves, and makes the first of each list the leader.
pub(super) async fn await_placement(
    call: &Call<'_>,
    topic: TopicId,
    first: u32,
    lists: &[Vec<NodeId>],
) {
    if lists.is_empty() {
        return;
    }
    let (cluster, lists) = (
        call.features.cluster(),
        Vec::from_iter((first..).map(Partition).zip(lists)),
    );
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
