//! DescribeTransactions, ListTransactions and DescribeProducers.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use super::Call;
use super::transactions::{code, failure};
use crate::error::Failure;
use pilgrimage_broker::LocalReplica;
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::record::Decision;
use pilgrimage_core::transaction::{Phase, TransactionalId};
use pilgrimage_core::types::Partition;
use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::*;

/// Kafka's states. The last two never occur here.
const STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "PrepareEpochFence",
    "Dead",
];

fn state_name(phase: Phase) -> &'static str {
    match phase {
        Phase::Empty => "Empty",
        Phase::Open => "Ongoing",
        Phase::Ending(Decision::Commit) => "PrepareCommit",
        Phase::Ending(Decision::Abort) => "PrepareAbort",
        Phase::Ended(Decision::Commit) => "CompleteCommit",
        Phase::Ended(Decision::Abort) => "CompleteAbort",
    }
}

pub(super) async fn describe(
    call: &Call<'_>,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let (mut response, mut seen) = (DescribeTransactionsResponse::default(), HashSet::new());
    for id in request.transactional_ids {
        if !seen.insert(id.clone()) {
            continue;
        }
        let found = async {
            let transactions = call
                .transactions(Operation::Describe, &id)
                .await
                .map_err(|it| code(&it))?;
            let found = transactions
                .describe(&id)
                .await
                .map_err(|error| failure(call, error).code)?;
            found.ok_or(ErrorCode::TRANSACTIONAL_ID_NOT_FOUND)
        };
        response.transaction_states.push(match found.await {
            Ok(state) => described(call, state),
            Err(error_code) => DescribedTransaction {
                error_code,
                transactional_id: id,
                ..DescribedTransaction::default()
            },
        });
    }
    response
}

fn described(call: &Call<'_>, state: TransactionalId) -> DescribedTransaction {
    let topics = state
        .participants
        .partitions
        .iter()
        .filter_map(|(topic, partitions)| {
            let name = call.topics().by_id(*topic)?.entry().name.clone();
            call.may(Operation::Describe, &Resource::Topic(name.clone()))
                .then(|| TransactionTopic {
                    name: name.into(),
                    partitions: partitions.iter().map(|it| it.0.cast_signed()).collect(),
                })
        });
    DescribedTransaction {
        error_code: ErrorCode::NONE,
        topics: topics.collect(),
        transactional_id: state.name,
        transaction_state: state_name(state.phase).into(),
        transaction_timeout_ms: state.timeout_ms.cast_signed(),
        transaction_start_time_ms: state.started.map_or(-1, |it| it.0),
        producer_id: state.producer.id.cast_signed(),
        producer_epoch: state.producer.epoch,
    }
}

pub(super) async fn list(
    call: &Call<'_>,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    let ListTransactionsRequest {
        state_filters,
        producer_id_filters,
        duration_filter,
    } = request;
    let mut states = STATES.to_vec();
    states.retain(|state| state_filters.is_empty() || state_filters.iter().any(|it| it == state));
    let producers = Arc::new(HashSet::<i64>::from_iter(producer_id_filters));
    let select = move |it: &TransactionalId, age_ms: Option<i64>| {
        let (state, producer_id) = (state_name(it.phase), it.producer.id.cast_signed());
        let matches = states.contains(&state)
            && (producers.is_empty() || producers.contains(&producer_id))
            && (duration_filter < 0 || age_ms.is_none_or(|age| duration_filter < age));
        matches.then(|| ListedTransaction {
            transactional_id: it.name.clone(),
            producer_id,
            transaction_state: state.into(),
        })
    };
    let mut response = ListTransactionsResponse {
        unknown_state_filters: state_filters,
        ..ListTransactionsResponse::default()
    };
    response
        .unknown_state_filters
        .retain(|it| !STATES.contains(&it.as_str()));
    match call.features.kafka_transactions.list_here(select).await {
        Ok(listed) => response.transaction_states = listed,
        // The only error that clients retry in a list.
        Err(_) => response.error_code = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
    }
    response.transaction_states.retain(|it| {
        call.user()
            .is_none_or(|user| user.sees_transactional_id(&it.transactional_id))
    });
    response
}

pub(super) async fn describe_producers(
    call: &Call<'_>,
    request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    let (mut response, mut seen) = (DescribeProducersResponse::default(), HashSet::new());
    for TransactionTopic {
        name,
        partitions: indexes,
    } in request.topics
    {
        let (topic, mut partitions) = (call.topic(Operation::Read, &name).await, Vec::new());
        for partition_index in indexes {
            if topic
                .as_ref()
                .is_ok_and(|it| !seen.insert((it.entry().id, partition_index)))
            {
                continue;
            }
            let mut described = DescribeProducersResponsePartition {
                partition_index,
                ..DescribeProducersResponsePartition::default()
            };
            let found = async {
                let topic = topic.as_ref().map_err(Failure::clone)?;
                producers(
                    call,
                    &topic.replica(Partition(partition_index.cast_unsigned()))?,
                )
                .await
            };
            match found.await {
                Ok(producers) => described.active_producers = producers,
                Err(failure) => {
                    described.error_code = failure.code_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)
                }
            }
            partitions.push(described);
        }
        response
            .topics
            .push(DescribeProducersResponseTopic { name, partitions });
    }
    response
}

async fn producers(
    call: &Call<'_>,
    partition: &LocalReplica,
) -> Result<Vec<ProducerState>, Failure> {
    let latest = partition.latest_sequences().await;
    let latest = latest.map_err(|error| Failure::new(ErrorCode::NOT_LEADER_OR_FOLLOWER, error))?;
    let mut all = BTreeMap::<u64, ProducerState>::new();
    for (producer, time) in latest {
        let state = all.entry(producer.id).or_default();
        (state.producer_id, state.producer_epoch) =
            (producer.id.cast_signed(), producer.epoch.into());
        (state.last_sequence, state.last_timestamp) =
            (producer.base_sequence.cast_signed() & i32::MAX, time.0);
    }
    partition.log().open_transactions(|open| {
        for open in open.all() {
            let state = all.entry(open.writer.id).or_default();
            (state.producer_id, state.producer_epoch) =
                (open.key.producer.cast_signed(), open.writer.epoch.into());
            state.current_txn_start_offset = open.first.0.cast_signed();
        }
    });
    // With authentication, the others are known only by a hash of their ids.
    all.retain(|_, it| call.user().is_none() || 0 <= it.current_txn_start_offset);
    Ok(all.into_values().collect())
}
