//! Translates the broker's errors into Kafka's codes. The code decides what a client does next: retry, look for another
//! leader, reset its position, or give up.

use pilgrimage_broker::{
    AuthError, ClusterError, FetchError, KafkaGroupError, KafkaTransactionError, ProduceError,
    RecordRefusal, RouteError, TopicError,
};
use pilgrimage_core::auth::Resource;
use pilgrimage_core::record::InvalidRecord;
use pilgrimage_core::transaction;
use pilgrimage_core::types::{Code, InvalidSettings, limits};
use pilgrimage_engine::group::classic::Refusal;
use pilgrimage_kafka_wire::{ApiKey, BatchError, ErrorCode};

/// Longest message, in characters. Some quote what the client sent, and a string on the wire is bounded.
const MESSAGE_CHARS: usize = 1024;

/// Why a part of a request failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) code: ErrorCode,
    pub(crate) message: String,
    /// The index of the record that is at fault.
    pub(crate) record: Option<usize>,
}

impl Failure {
    pub(crate) fn new(code: ErrorCode, message: impl ToString) -> Self {
        Self {
            code,
            message: message.to_string().chars().take(MESSAGE_CHARS).collect(),
            record: None,
        }
    }

    pub(crate) fn of_record(index: usize, why: &str) -> Self {
        Self {
            record: Some(index),
            ..Self::new(ErrorCode::INVALID_RECORD, format!("record {index}: {why}"))
        }
    }

    /// A record or batch that no `max.message.bytes` allows.
    pub(crate) fn above_cap() -> Self {
        let (record, batch) = (limits::RECORD_BYTES_MAX, limits::BATCH_BYTES);
        let why = format!(
            "a record has at most {record} bytes here, and a batch or request {batch}, even if max.message.bytes is higher"
        );
        Self::new(ErrorCode::MESSAGE_TOO_LARGE, why)
    }

    /// A change of replicas or leaders that failed. `refused` is the code for one that the partition's state forbids.
    pub(crate) fn of_move(error: ClusterError, refused: ErrorCode) -> Self {
        let code = match error.code() {
            Code::Conflict | Code::InvalidRequest | Code::NodeNotFound => refused,
            code if code.retryable() => ErrorCode::REQUEST_TIMED_OUT,
            code => translate(code),
        };
        Self::new(code, error)
    }

    /// A change of a topic that failed. Only its moves of replicas can conflict with the cluster's state.
    pub(crate) fn of_change(error: TopicError) -> Self {
        match error.code() {
            Code::Conflict if !matches!(error, TopicError::NeedsForce(_)) => {
                Self::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, error)
            }
            _ => error.into(),
        }
    }

    /// A change of users or ACLs that failed.
    pub(crate) fn of_account(error: AuthError) -> Self {
        match error.code().retryable() {
            true => Self::new(ErrorCode::REQUEST_TIMED_OUT, error),
            false => Self::new(ErrorCode::INVALID_REQUEST, error),
        }
    }

    /// Clients give up on an authorization error, so a check that could not be made must not look like one.
    pub(crate) fn denied(resource: &Resource, error: &AuthError) -> Self {
        let code = match resource {
            _ if error.code().retryable() => ErrorCode::REQUEST_TIMED_OUT,
            Resource::Topic(_) => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            Resource::Group(_) => ErrorCode::GROUP_AUTHORIZATION_FAILED,
            _ => ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
        };
        Self::new(code, error)
    }

    /// The code for an API whose clients do not retry a timeout, but do retry `retry`.
    pub(crate) fn code_or(&self, retry: ErrorCode) -> ErrorCode {
        match self.code {
            ErrorCode::REQUEST_TIMED_OUT => retry,
            code => code,
        }
    }
}

fn translate(code: Code) -> ErrorCode {
    match code {
        Code::TopicNotFound | Code::PartitionNotFound => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        Code::InvalidName => ErrorCode::INVALID_TOPIC_EXCEPTION,
        Code::TopicExists => ErrorCode::TOPIC_ALREADY_EXISTS,
        Code::InvalidSettings => ErrorCode::INVALID_CONFIG,
        Code::LimitReached | Code::Conflict => ErrorCode::POLICY_VIOLATION,
        Code::InvalidRecord | Code::InvalidBody => ErrorCode::INVALID_RECORD,
        Code::InvalidRequest => ErrorCode::INVALID_REQUEST,
        Code::TooLarge => ErrorCode::MESSAGE_TOO_LARGE,
        Code::OutOfOrder | Code::SequenceReuse => ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
        Code::DuplicateUnknownOffset => ErrorCode::DUPLICATE_SEQUENCE_NUMBER,
        Code::ProducerFenced => ErrorCode::INVALID_PRODUCER_EPOCH,
        // The retry is accepted (P5). Several clients do not recover from `UNKNOWN_PRODUCER_ID`.
        Code::UnknownProducer => ErrorCode::REQUEST_TIMED_OUT,
        Code::NoLeader | Code::LeadershipLost | Code::DataLost => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        Code::NotEnoughReplicas => ErrorCode::NOT_ENOUGH_REPLICAS,
        Code::StorageFailed
        | Code::WriteFailed
        | Code::PartitionOffline
        | Code::InsufficientStorage
        | Code::Corrupt
        | Code::RecordCorrupt => ErrorCode::KAFKA_STORAGE_ERROR,
        Code::OffsetTrimmed | Code::OffsetOutOfRange => ErrorCode::OFFSET_OUT_OF_RANGE,
        code if code.retryable() => ErrorCode::REQUEST_TIMED_OUT,
        _ => ErrorCode::UNKNOWN_SERVER_ERROR,
    }
}

impl From<ProduceError> for Failure {
    fn from(error: ProduceError) -> Self {
        let record = match &error {
            ProduceError::Record { index, .. } => Some(*index),
            _ => None,
        };
        let code = match &error {
            ProduceError::Record {
                source: RecordRefusal::Invalid(InvalidRecord::Timestamp),
                ..
            } => ErrorCode::INVALID_TIMESTAMP,
            _ => translate(error.code()),
        };
        Self {
            record,
            ..Self::new(code, error)
        }
    }
}

impl From<FetchError> for Failure {
    fn from(error: FetchError) -> Self {
        Self::new(translate(error.code()), error)
    }
}

impl From<RouteError> for Failure {
    fn from(error: RouteError) -> Self {
        Self::new(translate(error.code()), error)
    }
}

impl From<TopicError> for Failure {
    fn from(error: TopicError) -> Self {
        match (translate(error.code()), error) {
            (ErrorCode::INVALID_CONFIG, TopicError::Settings(error)) => error.into(),
            // Kafka's requests cannot be forced.
            (_, TopicError::NeedsForce(refusal)) => Self::new(
                ErrorCode::INVALID_PARTITIONS,
                format!("{refusal}, or use `pilgrimage topic alter --force`"),
            ),
            (code, TopicError::Exists(name)) => {
                Self::new(code, format!("topic {name} already exists"))
            }
            // What is missing is the controller, which is none of the client's business.
            (ErrorCode::NOT_LEADER_OR_FOLLOWER, error) => {
                Self::new(ErrorCode::REQUEST_TIMED_OUT, error)
            }
            (code, error) => Self::new(code, error),
        }
    }
}

impl From<InvalidSettings> for Failure {
    fn from(error: InvalidSettings) -> Self {
        let code = match &*error.setting {
            "partitions" => ErrorCode::INVALID_PARTITIONS,
            "replication_factor" => ErrorCode::INVALID_REPLICATION_FACTOR,
            _ => ErrorCode::INVALID_CONFIG,
        };
        Self::new(code, error)
    }
}

impl From<BatchError> for Failure {
    fn from(error: BatchError) -> Self {
        Self::new(error.code(), error)
    }
}

pub(crate) fn group_code(error: &KafkaGroupError) -> ErrorCode {
    match error {
        KafkaGroupError::Refused(refusal) => refusal_code(refusal),
        KafkaGroupError::UnknownTopicOrPartition => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        KafkaGroupError::NoRoom(_) => ErrorCode::POLICY_VIOLATION,
        KafkaGroupError::Unstable => ErrorCode::UNSTABLE_OFFSET_COMMIT,
        KafkaGroupError::CoordinatorLoading => ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
        KafkaGroupError::CoordinatorNotAvailable(_) => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        KafkaGroupError::NotCoordinator => ErrorCode::NOT_COORDINATOR,
        KafkaGroupError::InvalidGroupId(_) => ErrorCode::INVALID_GROUP_ID,
        KafkaGroupError::TopicAuthorizationFailed(_) => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
        KafkaGroupError::GroupAuthorizationFailed(_) => ErrorCode::GROUP_AUTHORIZATION_FAILED,
    }
}

pub(crate) fn transaction_code(
    error: &KafkaTransactionError,
    api: ApiKey,
    version: i16,
) -> ErrorCode {
    use transaction::Refusal::*;
    let refusal = match error {
        KafkaTransactionError::Refused(refusal) => refusal,
        // Producers retry this one, and know that nothing was appended.
        _ if api == ApiKey::Produce => return ErrorCode::NOT_ENOUGH_REPLICAS,
        KafkaTransactionError::NotCoordinator => return ErrorCode::NOT_COORDINATOR,
        KafkaTransactionError::Unavailable(_) => return ErrorCode::COORDINATOR_NOT_AVAILABLE,
    };
    match refusal {
        InvalidId => ErrorCode::INVALID_REQUEST,
        UnknownProducer => ErrorCode::INVALID_PRODUCER_ID_MAPPING,
        Fenced | Restored => match (api, version) {
            (ApiKey::InitProducerId, 4..)
            | (ApiKey::AddPartitionsToTxn | ApiKey::AddOffsetsToTxn | ApiKey::EndTxn, 2..) => {
                ErrorCode::PRODUCER_FENCED
            }
            _ => ErrorCode::INVALID_PRODUCER_EPOCH,
        },
        Concurrent => ErrorCode::CONCURRENT_TRANSACTIONS,
        InvalidState | NotAdded => ErrorCode::INVALID_TXN_STATE,
        TooLarge | TooMany => ErrorCode::POLICY_VIOLATION,
    }
}

pub(crate) fn refusal_code(refusal: &Refusal) -> ErrorCode {
    match refusal {
        Refusal::TooLarge => ErrorCode::MESSAGE_TOO_LARGE,
        Refusal::OffsetMetadataTooLarge => ErrorCode::OFFSET_METADATA_TOO_LARGE,
        Refusal::IllegalGeneration => ErrorCode::ILLEGAL_GENERATION,
        Refusal::InconsistentProtocol(_) => ErrorCode::INCONSISTENT_GROUP_PROTOCOL,
        Refusal::UnknownMember => ErrorCode::UNKNOWN_MEMBER_ID,
        Refusal::InvalidSessionTimeout => ErrorCode::INVALID_SESSION_TIMEOUT,
        Refusal::RebalanceInProgress => ErrorCode::REBALANCE_IN_PROGRESS,
        Refusal::CommitTooLarge => ErrorCode::INVALID_COMMIT_OFFSET_SIZE,
        Refusal::InvalidRequest | Refusal::InvalidHeartbeat(_) => ErrorCode::INVALID_REQUEST,
        Refusal::MemberIdRequired(_) => ErrorCode::MEMBER_ID_REQUIRED,
        Refusal::Full => ErrorCode::GROUP_MAX_SIZE_REACHED,
        Refusal::FencedInstance => ErrorCode::FENCED_INSTANCE_ID,
        Refusal::NotEmpty => ErrorCode::NON_EMPTY_GROUP,
        Refusal::NotFound => ErrorCode::GROUP_ID_NOT_FOUND,
        Refusal::Subscribed => ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC,
        Refusal::FencedEpoch(_) => ErrorCode::FENCED_MEMBER_EPOCH,
        Refusal::UnreleasedInstance => ErrorCode::UNRELEASED_INSTANCE_ID,
        Refusal::UnsupportedAssignor => ErrorCode::UNSUPPORTED_ASSIGNOR,
        Refusal::StaleEpoch => ErrorCode::STALE_MEMBER_EPOCH,
        Refusal::InvalidRegex(_) => ErrorCode::INVALID_REGULAR_EXPRESSION,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn causes(of: ErrorCode) -> Vec<Code> {
        let all = Code::ALL.iter().copied();
        all.filter(|code| translate(*code) == of).collect()
    }

    #[test]
    fn clients_reset_their_position_or_assume_success_only_when_that_is_right() {
        assert_eq!(
            causes(ErrorCode::OFFSET_OUT_OF_RANGE),
            [Code::OffsetTrimmed, Code::OffsetOutOfRange]
        );
        assert_eq!(
            causes(ErrorCode::DUPLICATE_SEQUENCE_NUMBER),
            [Code::DuplicateUnknownOffset]
        );
    }

    #[test]
    fn what_may_succeed_later_has_a_code_that_clients_retry() {
        for code in Code::ALL.iter().filter(|code| code.retryable()) {
            assert!([6, 7, 19, 45, 56].contains(&translate(*code).0), "{code}");
        }
    }

    #[test]
    fn a_check_that_could_not_be_made_is_no_denial() {
        let code = |error| Failure::denied(&Resource::Cluster, &error).code.0;
        assert_eq!(code(AuthError::Forbidden(String::new())), 31);
        assert_eq!(code(AuthError::Failed(Code::NotReady, String::new())), 7);
    }
}
