//! Validates the replica lists that clients give. Kafka counts replicas by partition, and we count them by topic.

use std::collections::{BTreeMap, BTreeSet};

use crate::error::Failure;
use pilgrimage_broker::KafkaBrokers;
use pilgrimage_core::types::{NodeId, Partition, PartitionRecord, limits};
use pilgrimage_kafka_wire::ErrorCode;

pub(crate) fn invalid(why: impl ToString) -> Failure {
    Failure::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, why)
}

/// The nodes of a replica list. Those that are not replicas in `current` must be active.
pub(crate) fn nodes(
    brokers: &KafkaBrokers,
    ids: &[i32],
    current: Option<&PartitionRecord>,
) -> Result<Vec<NodeId>, Failure> {
    let most = limits::REPLICATION_FACTOR as usize;
    if !(1..=most).contains(&ids.len()) || BTreeSet::from_iter(ids).len() != ids.len() {
        return Err(invalid(format!(
            "a replica list names 1 to {most} different brokers"
        )));
    }
    let is_replica = |node| current.is_some_and(|it| it.replica(node).is_some());
    let node = |id: &i32| match brokers.node(*id) {
        Some(node) if brokers.is_active(node) || is_replica(node) => Ok(node),
        Some(_) => Err(invalid(format!("broker {id} is offline or draining"))),
        None => Err(invalid(format!("there is no broker {id}"))),
    };
    ids.iter().map(node).collect()
}

/// The nodes of each new partition, if all have the same number.
pub(crate) fn of_new_partitions<'a>(
    brokers: &KafkaBrokers,
    lists: impl Iterator<Item = &'a Vec<i32>>,
) -> Result<Vec<Vec<NodeId>>, Failure> {
    let lists = lists.map(|ids| nodes(brokers, ids, None));
    let lists: Vec<_> = lists.collect::<Result<_, _>>()?;
    match lists.is_sorted_by(|a, b| a.len() == b.len()) {
        true => Ok(lists),
        false => Err(invalid(
            "all partitions of a topic have the same number of replicas",
        )),
    }
}

/// The replication factor that a topic needs so that the partitions in `counts` have those numbers of replicas; none if it
/// stays `factor`. `current` has the number of each partition once its move has ended.
pub(crate) fn new_factor(
    factor: usize,
    current: impl Iterator<Item = usize>,
    counts: &BTreeMap<Partition, usize>,
) -> Result<Option<usize>, Failure> {
    let Some(&wanted) = counts.values().find(|count| **count != factor) else {
        return Ok(None);
    };
    let mut resulting = current
        .zip(0..)
        .map(|(count, at)| *counts.get(&Partition(at)).unwrap_or(&count));
    if resulting.all(|count| count == wanted) {
        return Ok(Some(wanted));
    }
    let why = format!(
        "all partitions of the topic have {factor} replicas: to change that, give each of them the new number in one request"
    );
    Err(Failure::new(ErrorCode::INVALID_REPLICATION_FACTOR, why))
}
