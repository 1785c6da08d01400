//! Why a use case failed: one enum per operation, each of whose leaves knows its wire code.

use serde::{Deserialize, Serialize};

use pilgrimage_api::v1::RefusalCause;
use pilgrimage_core::record::{BatchError, InvalidRecord};
use pilgrimage_core::types::{Code, Offset, Outcome, TopicName, TopicPartition, epoch_hint};
use pilgrimage_node::node::{RouteError, TopicError, UnknownPartition};
use pilgrimage_node::partition::{self, AppendError, ColdError, SequenceError};
use pilgrimage_storage::ReadError;
use pilgrimage_tier::StoreError;

/// Why records are refused, by their index.
pub(crate) type Refusals = std::collections::BTreeMap<usize, ProduceError>;

/// Why one record was refused. A message may quote the record only after its first colon, because the part before it
/// is logged.
#[derive(Debug, Clone, thiserror::Error)]
pub enum RecordRefusal {
    /// It is malformed, or exceeds a limit.
    #[error(transparent)]
    Invalid(#[from] InvalidRecord),
    /// It does not match the topic's schema.
    #[error("{0}")]
    Schema(String),
    /// It is to be encoded, but the topic has no schema.
    #[error("topic {0} has no schema to encode with; set one with PUT /v1/topics/{0}/schema")]
    NoSchema(TopicName),
    /// It has no key.
    #[error("topic {0} is compacted, so every record needs a key")]
    MissingKey(TopicName),
    /// Its key belongs to another partition than its batch.
    #[error("{0}")]
    WrongPartition(String),
    /// Its key conflicts with the form in which the topic stores keys.
    #[error("{0}")]
    KeyForm(String),
    /// It would pass for a redriven copy, which consumers skip.
    #[error("{}", InvalidRecord::MarkedAsRedriven)]
    MarkedAsRedriven,
    /// The dead letter at this position cannot be redriven now, for this reason.
    #[error("dead letter {0} stays pending: {1}")]
    LetterPending(String, String),
}

impl RecordRefusal {
    /// Whether the record is invalid in itself, or only in its topic.
    pub fn refusal_cause(&self) -> RefusalCause {
        match self {
            Self::Invalid(InvalidRecord::TooLarge { .. } | InvalidRecord::DueTooLate { .. }) => {
                RefusalCause::Cluster
            }
            Self::Invalid(_) => RefusalCause::Request,
            _ => RefusalCause::Cluster,
        }
    }

    /// The error of a request whose record at `index` is refused.
    pub(crate) fn at(self, index: usize) -> ProduceError {
        ProduceError::Record {
            index,
            source: self,
        }
    }
}

/// Why records were not taken, or may not have been.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum ProduceError {
    /// No such topic, and it may not or cannot be created.
    #[error(transparent)]
    Topic(#[from] TopicError),
    /// No such partition.
    #[error(transparent)]
    Partition(#[from] UnknownPartition),
    /// A record breaks a rule, does not match the topic's schema, or lacks the key that a compacted topic needs.
    #[error("record {index}: {source}")]
    Record {
        /// Which record of the request, from 0.
        index: usize,
        /// The rule.
        source: RecordRefusal,
    },
    /// A batch is damaged or breaks a rule.
    #[error("batch {index}: {source}")]
    Batch {
        /// Which batch of the request, from 0.
        index: usize,
        /// What is wrong with it.
        source: BatchError,
    },
    /// The records of one partition do not fit into one batch.
    #[error("the records for {partition} exceed the maximum batch size; send fewer at once")]
    TooLarge {
        /// The partition.
        partition: TopicPartition,
    },
    /// `expected_offset` needs records of one partition only.
    #[error("expected_offset needs all records of the request in one partition")]
    ExpectedSpansPartitions,
    /// An idempotency key that is empty or too long.
    #[error(
        "an idempotency key has 1 to {} bytes",
        pilgrimage_core::types::limits::IDEMPOTENCY_KEY_BYTES
    )]
    InvalidKey,
    /// A producer without an identity.
    #[error("the producer id must not be 0: get one from POST /v1/producers")]
    InvalidProducer,
    /// Sequence numbers count within one partition.
    #[error(
        "sequence numbers are per partition: all records of the request must name the same one"
    )]
    SequenceSpansPartitions,
    /// An idempotency key needs all batches of the request to be one.
    #[error("with an idempotency key the body must be one batch; send each batch with its own key")]
    KeySpansBatches,
    /// Records under an idempotency key were spread over fewer partitions than there are at their end: a repetition
    /// would not meet them. Or the topic has got a schema or compaction, for which the first of them were not checked.
    #[error(
        "topic {0} has grown, got a schema or become compacted while the records came in; send them once more"
    )]
    Grown(TopicName),
    /// The disk is nearly full.
    #[error(
        "the disk has only {free} bytes free; free some space, delete topics or lower retention"
    )]
    DiskFull {
        /// Bytes that are free.
        free: u64,
    },
    /// The partition turned the records away.
    #[error(transparent)]
    Append(#[from] AppendError),
    /// Several partitions were written and not all of them took their records.
    #[error("the records were appended to some partitions but not to others: {0}")]
    Partial(Box<Self>),
    /// The partition's leader could not be asked, or did not answer.
    #[error(transparent)]
    Route(#[from] RouteError),
}

impl ProduceError {
    /// The code on the wire.
    pub fn code(&self) -> Code {
        match self {
            Self::Topic(error) => error.code(),
            Self::Partition(_) => Code::PartitionNotFound,
            Self::Record {
                source: RecordRefusal::Invalid(InvalidRecord::TooLarge { .. }),
                ..
            }
            | Self::Batch {
                source:
                    BatchError::Record {
                        source: InvalidRecord::TooLarge { .. },
                        ..
                    },
                ..
            }
            | Self::Batch {
                source: BatchError::TooLarge,
                ..
            }
            | Self::TooLarge { .. } => Code::TooLarge,
            Self::Record { .. } => Code::InvalidRecord,
            Self::Batch {
                source: BatchError::Record { .. },
                ..
            } => Code::InvalidRecord,
            Self::Batch { .. } => Code::InvalidBody,
            Self::ExpectedSpansPartitions
            | Self::InvalidKey
            | Self::InvalidProducer
            | Self::SequenceSpansPartitions
            | Self::KeySpansBatches => Code::InvalidRequest,
            Self::Grown(_) => Code::OutOfOrder,
            Self::DiskFull { .. } => Code::InsufficientStorage,
            Self::Append(error) => match error {
                AppendError::Overloaded { .. }
                | AppendError::MemoryPressure { .. }
                | AppendError::MayBeDuplicate { .. }
                | AppendError::ForwardingBudget { .. } => Code::Overloaded,
                AppendError::OffsetMismatch { .. } => Code::OffsetMismatch,
                AppendError::Sequence { reason, .. } => match reason {
                    SequenceError::Fenced { .. } => Code::ProducerFenced,
                    SequenceError::OutOfOrder { .. } | SequenceError::Overtaken => Code::OutOfOrder,
                    SequenceError::Reused { .. } => Code::SequenceReuse,
                    SequenceError::TooOld { .. } => Code::DuplicateUnknownOffset,
                    SequenceError::UnknownProducer { .. } => Code::UnknownProducer,
                    SequenceError::KeyReused => Code::IdempotencyKeyReuse,
                },
                AppendError::NoSpace { .. } | AppendError::Held { .. } => Code::InsufficientStorage,
                AppendError::Write { .. } => Code::WriteFailed,
                AppendError::Offline { .. } => Code::PartitionOffline,
                AppendError::Sync { .. } => Code::StorageFailed,
                AppendError::Closed { .. } => Code::Internal,
                AppendError::NotLeader { .. } => Code::NoLeader,
                AppendError::NotEnoughReplicas { .. } => Code::NotEnoughReplicas,
                AppendError::LeadershipLost { .. } => Code::LeadershipLost,
                AppendError::AckTimeout { .. } => Code::AckTimeout,
            },
            Self::Partial(error) => error.code(),
            Self::Route(error) => error.code(),
        }
    }

    /// Whether the records were appended.
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::Partial(_) => Outcome::Unknown,
            _ => self.code().outcome(),
        }
    }

    /// The error for a whole request, if this one is for those of its records that have these `indexes`.
    pub(crate) fn in_request(mut self, indexes: &[usize]) -> Self {
        if let Self::Record { index, .. } = &mut self {
            *index = indexes.get(*index).copied().unwrap_or(*index);
        }
        self
    }

    /// Where the partition ends, when that is what the error is about.
    pub fn end_offset(&self) -> Option<Offset> {
        match self {
            Self::Append(AppendError::OffsetMismatch { end, .. }) => Some(*end),
            _ => None,
        }
    }
}

/// Why records could not be read.
#[derive(Debug, Clone, thiserror::Error, Serialize, Deserialize)]
pub enum FetchError {
    /// No such topic.
    #[error("there is no topic {0}")]
    TopicNotFound(TopicName),
    /// This node has not heard of the topic, and nobody can say at the moment whether there is one.
    #[error("cannot check whether topic {0} exists: there is no controller")]
    TopicUnknown(TopicName),
    /// No such partition.
    #[error(transparent)]
    Partition(#[from] UnknownPartition),
    /// The offset lies beyond the end.
    #[error(
        "{partition} ends at offset {end}; there is no offset {asked} yet{hint}",
        hint = epoch_hint(*.asked).unwrap_or_default()
    )]
    OutOfRange {
        /// The partition.
        partition: TopicPartition,
        /// What was asked for.
        asked: Offset,
        /// Where it ends.
        end: Offset,
    },
    /// The records at this offset were deleted by retention or trim.
    #[error("the records of {partition} below offset {start} are deleted; offset {asked} is gone")]
    Trimmed {
        /// The partition.
        partition: TopicPartition,
        /// What was asked for.
        asked: Offset,
        /// Where it begins.
        start: Offset,
    },
    /// An unclean election came after the records that the reader has had, and they are not in the log
    /// any more (PROTOCOL R6).
    #[error(
        "the log of {partition} was truncated at offset {kept}: an unclean election or a restore lost records, or the topic was deleted and recreated. Continue reading at {kept}"
    )]
    Truncated {
        /// The partition.
        partition: TopicPartition,
        /// The end of what is left of them.
        kept: Offset,
    },
    /// The bytes are damaged and are not served.
    #[error("the records of {partition} at offset {offset} are corrupt{}", on_every_copy(*goes_on))]
    Corrupt {
        /// The partition.
        partition: TopicPartition,
        /// Where the damage is.
        offset: Offset,
        /// No copy has them: the first offset that can be read again.
        goes_on: Option<Offset>,
    },
    /// The disk did not answer.
    #[error("read of {partition}: {reason}")]
    Storage {
        /// The partition.
        partition: TopicPartition,
        /// What the storage said.
        reason: String,
    },
    /// The partition's leader could not be asked, or did not answer.
    #[error(transparent)]
    Route(#[from] RouteError),
    /// The broker is closing.
    #[error("the broker is shutting down")]
    Closing,
}

impl FetchError {
    /// The code on the wire.
    pub fn code(&self) -> Code {
        match self {
            Self::TopicNotFound(_) => Code::TopicNotFound,
            Self::Partition(_) => Code::PartitionNotFound,
            Self::OutOfRange { .. } => Code::OffsetOutOfRange,
            Self::Trimmed { .. } => Code::OffsetTrimmed,
            Self::Truncated { .. } => Code::LogTruncated,
            Self::Corrupt { goes_on, .. } => match goes_on {
                Some(_) => Code::RecordCorrupt,
                None => Code::Corrupt,
            },
            Self::Storage { .. } => Code::Internal,
            Self::Route(error) => error.code(),
            Self::TopicUnknown(_) | Self::Closing => Code::NotReady,
        }
    }

    /// Whether it only says that there may be more, which nobody can tell yet.
    pub fn leaves_end_open(&self) -> bool {
        matches!(self, Self::Route(RouteError::EndUnknown { .. }))
    }

    /// Where a reader goes on that accepts that the records there are gone for good: deleted, or
    /// damaged on every copy.
    pub fn goes_on(&self) -> Option<Offset> {
        match self {
            Self::Trimmed { start, .. } => Some(*start),
            Self::Corrupt { goes_on, .. } => *goes_on,
            _ => None,
        }
    }

    pub(super) fn from_read(partition: &TopicPartition, asked: Offset, error: ReadError) -> Self {
        let partition = partition.clone();
        if let Some(cold) = ColdError::of(&error) {
            return Self::from_cold(partition, cold);
        }
        if let Some(offsets) = error.unknown_outcome() {
            return Self::Corrupt {
                partition,
                offset: offsets.start,
                goes_on: Some(offsets.end),
            };
        }
        match error {
            ReadError::OutOfRange { end } => Self::OutOfRange {
                partition,
                asked,
                end,
            },
            ReadError::Trimmed { start } => Self::Trimmed {
                partition,
                asked,
                start,
            },
            ReadError::Corrupt { offset } => Self::Corrupt {
                partition,
                offset,
                goes_on: None,
            },
            ReadError::Closed => Self::Closing,
            other => Self::Storage {
                partition,
                reason: partition::chain(&other),
            },
        }
    }

    /// Only records that were lost before their upload may be skipped.
    fn from_cold(partition: TopicPartition, error: &ColdError) -> Self {
        let (offset, node, reason) = (error.offset, String::new(), error.to_string());
        let goes_on = match error.cause {
            StoreError::Lost { end } => Some(end),
            StoreError::Missing(_) | StoreError::Corrupt(_) => None,
            _ => {
                return RouteError::Unreachable {
                    partition,
                    node,
                    reason,
                }
                .into();
            }
        };
        Self::Corrupt {
            partition,
            offset,
            goes_on,
        }
    }
}

fn on_every_copy(goes_on: Option<Offset>) -> String {
    match goes_on {
        Some(offset) => format!(" on every replica; continue reading at offset {offset}"),
        None => String::new(),
    }
}
