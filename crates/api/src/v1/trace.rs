//! The trace of a key: its records, and their state in each consumer.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{ConsumerKind, DeadLetterId, DeliveryAttempt, KeyLimit, Record};

/// The records of a key or the record at a position, and what has happened to them.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Trace {
    /// The newest records that were found, oldest first.
    pub records: Vec<TracedRecord>,
    /// How far back the search went.
    pub search: TraceSearch,
    /// What may be missing, because of an open transaction, the caller's rights or a failure.
    pub warnings: Vec<String>,
}

/// How far back a trace has searched.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TraceSearch {
    /// The trace has every record of the key that was appended after this time and is still stored, in milliseconds
    /// since the epoch. Absent if that is not known, or nothing is stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<i64>,
    /// The partitions that were not searched back to their oldest record. Empty if the search is complete.
    pub unsearched: Vec<UnsearchedRecords>,
    /// The attempts of subscriptions before this time may be missing, because they were deleted or not searched.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempts_since: Option<i64>,
}

/// The part of a partition that a trace leaves out. Send both fields as parameters to continue there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UnsearchedRecords {
    /// The partition.
    pub partition: u32,
    /// The records below this offset are left out. Absent if the partition could not be searched at all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<u64>,
}

/// A record, and its state in each consumer of its topic that the caller may describe.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct TracedRecord {
    /// The record.
    pub record: Record,
    /// The groups, queues and subscriptions, in that order and by name.
    pub consumers: Vec<ConsumerTrace>,
    /// With `fold=true`, the number of subscriptions that are left out because their filter or event types exclude the record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub excluded: Option<u32>,
}

/// The state of one record in one group, queue or subscription.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct ConsumerTrace {
    /// Whether it is a group, a queue or a subscription.
    pub kind: ConsumerKind,
    /// Its name.
    pub name: String,
    /// The record's state there.
    pub state: MessageState,
    /// When a delayed or retrying message is due, in milliseconds since the epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub due: Option<i64>,
    /// A queue's deliveries of the message so far, if it knows them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deliveries: Option<u32>,
    /// An explanation for people, such as the reason of a dead letter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// The limit of its key that the message waits for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<KeyLimit>,
    /// The dead letter, if it is neither redriven nor discarded and the caller may read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub letter: Option<DeadLetterId>,
    /// The subscription's stored requests with this record, oldest first. A missing one does not prove that none was sent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub attempts: Vec<DeliveryAttempt>,
}

/// What has become of a record in one consumer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum MessageState {
    /// It was not delivered yet. For a group: its committed offset has not passed the record.
    NotReached,
    /// A filter excludes it, or it is no message for this consumer.
    Excluded,
    /// It is due later.
    Delayed,
    /// A consumer has it. For a subscription: a request with it is open.
    InFlight,
    /// A delivery has failed, and another will follow.
    Retrying,
    /// It was accepted. For a group: its committed offset has passed the record.
    Done,
    /// A newer record or a tombstone of its key has replaced it.
    Replaced,
    /// It was cancelled by its offset.
    Cancelled,
    /// It was rejected, or has used up its deliveries.
    Dead,
    /// It was deleted or too old before it was accepted.
    Expired,
    /// The consumer started after it, or a reset passed over it.
    Skipped,
    /// The node cannot tell; `detail` says why.
    #[serde(other)]
    Unknown,
}

impl MessageState {
    /// Whether the record is still to be delivered or acknowledged.
    pub const fn is_unfinished(self) -> bool {
        matches!(
            self,
            Self::NotReached | Self::Delayed | Self::InFlight | Self::Retrying
        )
    }
}

impl ConsumerTrace {
    /// A trace without details.
    pub fn new(kind: ConsumerKind, name: &str, state: MessageState) -> Self {
        Self {
            kind,
            name: name.to_owned(),
            state,
            due: None,
            deliveries: None,
            detail: None,
            limit: None,
            letter: None,
            attempts: Vec::new(),
        }
    }

    /// Changes the state, and drops what described the previous one.
    pub fn set(&mut self, state: MessageState, detail: Option<&str>) {
        (self.state, self.detail) = (state, detail.map(str::to_owned));
        (self.due, self.deliveries) = (None, None);
    }
}
