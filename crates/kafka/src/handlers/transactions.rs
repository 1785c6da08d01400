//! The requests of transactional producers.

use super::Call;
use super::offsets::outcomes;
use crate::error::{Failure, transaction_code};
use pilgrimage_broker::{KafkaTransactionError, LedPartition, kafka_group_name};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::record::{Decision, TransactionKey};
use pilgrimage_core::transaction::{OPEN, Participants, ProducerEpoch, Refusal, hash_id};
use pilgrimage_core::types::{GroupName, NodeId, Partition};
use pilgrimage_engine::group::classic::{Committed, Sender};
use pilgrimage_kafka_wire::messages::*;
use pilgrimage_kafka_wire::{self as wire, ErrorCode};

fn producer(id: i64, epoch: i16) -> ProducerEpoch {
    ProducerEpoch {
        id: id.cast_unsigned(),
        epoch,
    }
}

/// Most responses have no room for a message, so the log explains the refusals that their codes do not.
pub(super) fn failure(call: &Call<'_>, error: impl Into<KafkaTransactionError>) -> Failure {
    let error = error.into();
    if matches!(
        error,
        KafkaTransactionError::Refused(Refusal::InvalidId | Refusal::TooLarge | Refusal::TooMany)
    ) {
        call.warn(&error);
    }
    Failure::new(
        transaction_code(&error, call.header.api, call.header.version),
        error,
    )
}

pub(super) fn code(failure: &Failure) -> ErrorCode {
    failure.code_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)
}

pub(super) async fn coordinator(call: &Call<'_>, id: &str) -> Result<NodeId, Failure> {
    let transactions = call.transactions(Operation::Describe, id).await?;
    transactions
        .find_coordinator(id)
        .await
        .map_err(|error| failure(call, error))
}

pub(super) async fn init(
    call: &Call<'_>,
    id: &str,
    request: &InitProducerIdRequest,
) -> InitProducerIdResponse {
    let started = async {
        let transactions = call.transactions(Operation::Write, id).await?;
        let was = match (request.producer_id, request.producer_epoch) {
            (-1, -1) => None,
            (-1, _) | (_, -1) => {
                return Err(Failure::new(
                    ErrorCode::INVALID_REQUEST,
                    "a producer id needs its epoch",
                ));
            }
            (id, epoch) => Some(producer(id, epoch)),
        };
        let (timeout, most) = (
            request.transaction_timeout_ms,
            call.session
                .shared
                .options
                .max_transaction_timeout
                .as_millis(),
        );
        if timeout <= 0 || most < timeout.unsigned_abs().into() {
            let why = format!(
                "transaction.timeout.ms is {timeout}, and must be 1 to {most} (kafka_max_transaction_timeout)"
            );
            call.warn(&why);
            return Err(Failure::new(ErrorCode::INVALID_TRANSACTION_TIMEOUT, why));
        }
        transactions
            .init(id, timeout.unsigned_abs(), was)
            .await
            .map_err(|error| failure(call, error))
    };
    let (error_code, producer_id, producer_epoch) = match started.await {
        Ok(producer) => (ErrorCode::NONE, producer.id.cast_signed(), producer.epoch),
        Err(failure) => (code(&failure), -1, -1),
    };
    InitProducerIdResponse {
        throttle_time_ms: 0,
        error_code,
        producer_id,
        producer_epoch,
    }
}

/// Adds all partitions or none.
pub(super) async fn add_partitions(
    call: &Call<'_>,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    let (id, mut more, mut refusals) = (
        &request.transactional_id,
        Participants::default(),
        Vec::new(),
    );
    let added = async {
        let transactions = call
            .transactions(Operation::Write, id)
            .await
            .map_err(|it| code(&it))?;
        for wanted in &request.topics {
            let topic = call
                .topic(Operation::Write, &wanted.name)
                .await
                .map_err(|it| code(&it));
            for index in &wanted.partitions {
                let found = topic.clone().and_then(|topic| {
                    // Even an aborted transaction would take an offset, with its marker.
                    let writable = topic.check_writable();
                    writable.map_err(|error| code(&error.into()))?;
                    let partition = topic.check_partition(Partition(index.cast_unsigned()));
                    let partition = partition.or(Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))?;
                    Ok(more
                        .partitions
                        .entry(topic.entry().id)
                        .or_default()
                        .insert(partition))
                });
                refusals.push(found.err());
            }
        }
        if refusals.is_empty() || refusals.iter().any(Option::is_some) {
            return Err(ErrorCode::OPERATION_NOT_ATTEMPTED);
        }
        let added = transactions
            .add(
                id,
                producer(request.producer_id, request.producer_epoch),
                more,
            )
            .await;
        added.map_err(|error| failure(call, error).code)
    };
    let of_all = added.await.err().unwrap_or_default();
    let mut refusals = refusals.into_iter();
    let topics = request
        .topics
        .into_iter()
        .map(|TransactionTopic { name, partitions }| {
            let partitions =
                partitions
                    .into_iter()
                    .map(|partition_index| OffsetCommitResponsePartition {
                        partition_index,
                        error_code: refusals.next().flatten().unwrap_or(of_all),
                    });
            OffsetCommitResponseTopic {
                name,
                partitions: partitions.collect(),
            }
        });
    AddPartitionsToTxnResponse {
        throttle_time_ms: 0,
        topics: topics.collect(),
    }
}

async fn readable_group(call: &Call<'_>, id: &str) -> Result<GroupName, Failure> {
    let name = kafka_group_name(id).ok().filter(|name| !name.is_reserved());
    let name =
        name.ok_or_else(|| Failure::new(ErrorCode::INVALID_GROUP_ID, "the group id is not valid"))?;
    call.authorize(Operation::Read, &Resource::Group(name.clone()))
        .await?;
    Ok(name)
}

pub(super) async fn add_offsets(
    call: &Call<'_>,
    request: AddOffsetsToTxnRequest,
) -> AddOffsetsToTxnResponse {
    let (id, mut more) = (&request.transactional_id, Participants::default());
    let added = async {
        let transactions = call.transactions(Operation::Write, id).await?;
        more.groups
            .insert(readable_group(call, &request.group_id).await?);
        let added = transactions
            .add(
                id,
                producer(request.producer_id, request.producer_epoch),
                more,
            )
            .await;
        added.map_err(|error| failure(call, error))
    };
    AddOffsetsToTxnResponse {
        throttle_time_ms: 0,
        error_code: added.await.err().as_ref().map(code).unwrap_or_default(),
    }
}

pub(super) async fn end(call: &Call<'_>, request: EndTxnRequest) -> EndTxnResponse {
    let id = &request.transactional_id;
    let decision = if request.committed {
        Decision::Commit
    } else {
        Decision::Abort
    };
    let ended = async {
        let transactions = call.transactions(Operation::Write, id).await?;
        let ended = transactions
            .end(
                id,
                producer(request.producer_id, request.producer_epoch),
                decision,
            )
            .await;
        if let Err(KafkaTransactionError::Refused(
            why @ (Refusal::Restored | Refusal::UnknownProducer),
        )) = &ended
        {
            call.warn(format_args!("{id:?}: {why}"));
        }
        ended.map_err(|error| failure(call, error))
    };
    EndTxnResponse {
        throttle_time_ms: 0,
        error_code: ended.await.err().as_ref().map(code).unwrap_or_default(),
    }
}

pub(super) async fn commit_offsets(
    call: &Call<'_>,
    request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let id = &request.transactional_id;
    let verified = async {
        let transactions = call.transactions(Operation::Write, id).await?;
        let group = readable_group(call, &request.group_id).await?;
        match transactions
            .verify(id, producer(request.producer_id, request.producer_epoch))
            .await
        {
            Ok((key, added)) if added.groups.contains(&group) => Ok(key),
            Ok(_) => Err(failure(call, Refusal::NotAdded)),
            Err(error) => Err(failure(call, error)),
        }
    };
    let verified = verified.await;
    let offsets = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|it| {
            let metadata = it.committed_metadata.clone().unwrap_or_default();
            (
                it.partition_index,
                Committed {
                    offset: it.committed_offset,
                    leader_epoch: it.committed_leader_epoch,
                    metadata,
                },
            )
        });
        (topic.name.clone(), partitions.collect())
    });
    let offsets = offsets.collect();
    let sender = Sender {
        member: request.member_id,
        instance: request.group_instance_id,
        generation: request.generation_id,
    };
    let results = match verified {
        Ok(key) => call
            .groups()
            .commit_offsets(&request.group_id, sender, offsets, Some(key))
            .await
            .map_err(|error| call.group_error(&error)),
        Err(failure) => Err(code(&failure)),
    };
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
    TxnOffsetCommitResponse {
        throttle_time_ms: 0,
        topics: outcomes(call, named, &results),
    }
}

type Verified = Result<(TransactionKey, Participants), KafkaTransactionError>;

/// Finds the transaction of each batch in one produce request.
pub(super) struct Verifier {
    id: Option<String>,
    /// What the coordinator has said. All batches of a request nearly always have one producer.
    last: Option<(ProducerEpoch, Verified)>,
}

impl Verifier {
    pub(super) fn new(id: Option<String>) -> Self {
        Self { id, last: None }
    }

    /// None for a batch that is not transactional.
    pub(super) async fn verify(
        &mut self,
        call: &Call<'_>,
        partition: &LedPartition,
        sent: &wire::Batch,
    ) -> Result<Option<TransactionKey>, Failure> {
        if !sent.is_transactional {
            return Ok(None);
        }
        let Some((id, sender)) = self
            .id
            .as_ref()
            .zip(sent.producer.map(|it| producer(it.id, it.epoch)))
        else {
            let why = "a transactional batch needs a transactional id and a producer id";
            return Err(Failure::new(
                ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
                why,
            ));
        };
        let transactions = call.transactions(Operation::Write, id).await?;
        let (hash, epoch) = (hash_id(id), partition.epoch());
        let (known, open) = partition
            .log()
            .open_transactions(|all| (all.verified(hash, sender, epoch), all.all().len()));
        if known.is_some() {
            return Ok(known);
        }
        let (_, verified) = match &mut self.last {
            Some(last) if last.0 == sender => last,
            last => last.insert((sender, Box::pin(transactions.verify(id, sender)).await)),
        };
        match verified {
            Ok(_) if OPEN <= open => Err(failure(call, Refusal::TooMany)),
            Ok((key, added))
                if added
                    .has_partition(partition.topic().entry().id, partition.name().partition) =>
            {
                Ok(Some(*key))
            }
            Ok(_) => Err(failure(call, Refusal::NotAdded)),
            Err(error) => Err(failure(call, error.clone())),
        }
    }
}
