//! Errors of group, queue and transaction requests.

use serde::{Deserialize, Serialize};

use super::Coordinators;
use crate::objects::NoRoom;
use crate::{FetchError, ProduceError};
use pilgrimage_api::v1::RefusalCause;
use pilgrimage_core::types::{
    Code, GroupName, InvalidName, InvalidSettings, LevelTooLow, Partition, TopicId, TopicName,
    TopicPartition, limits,
};
use pilgrimage_engine::group;
use pilgrimage_engine::queue;
use pilgrimage_node::coordinator::Lost;
use pilgrimage_node::node::{RouteError, TopicError};

/// What the coordinator of a group said instead of an answer.
#[derive(Debug, Clone, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Denial {
    /// Nobody has read under this name, or it was deleted.
    #[error("there is no group {0}")]
    NotFound(GroupName),
    /// Nobody has made a queue of this name, or it was deleted.
    #[error("there is no queue {0}; create it, or name the topics that it consumes")]
    NoQueue(GroupName),
    /// Groups and queues share their names.
    #[error("{0} is a queue, not a consumer group: groups and queues share their names")]
    IsQueue(GroupName),
    /// Groups and queues share their names.
    #[error("{0} is a consumer group, not a queue: groups and queues share their names")]
    IsGroup(GroupName),
    /// Only Kafka clients can join the group or move its offsets now.
    #[error("group {0} has members that use the Kafka protocol; stop them first")]
    HasKafkaMembers(GroupName),
    /// Another transaction was sent under this key.
    #[error("this idempotency key was already used for a different transaction")]
    KeyReused,
    /// A transaction of the same group and partitions is decided, and its records are still on their way.
    #[error("an earlier transaction on the same partitions is not complete yet; retry")]
    EarlierUnfinished,
    /// What a transaction finishes of a queue is in the order of keys: the next message of a key must not be
    /// handed out before its records are there. Nobody outside hears this.
    #[error("key-ordered messages are held until a transaction completes; retry")]
    KeyOrdered,
    /// The same request was sent before, and is still being decided.
    #[error(
        "the same transaction is already in progress; retry with its idempotency key to get the outcome"
    )]
    OnItsWay,
    /// The queue asked what had become of the transaction before it was decided.
    #[error("the transaction was aborted: it did not commit while its messages were reserved")]
    TooLate,
    /// A transaction would finish messages that its sender no longer has.
    #[error(
        "the transaction was aborted: {0} of the messages were redelivered or already acknowledged"
    )]
    LocksLost(usize),
    /// The group refused.
    #[error(transparent)]
    Group(#[from] group::Refusal),
    /// The queue refused.
    #[error(transparent)]
    Queue(#[from] queue::Refusal),
    /// The coordinator did not keep what was changed, or is not known to have.
    #[error(transparent)]
    Lost(#[from] Lost),
    /// The coordinator's node is too near its memory limit for new work.
    #[error("the coordinator of {partition} is near its memory_limit; try again shortly")]
    MemoryPressure {
        /// The coordinator's partition.
        partition: TopicPartition,
    },
    /// The memory budget for objects is too small for what the request adds.
    #[error("memory_limit {0}")]
    NoRoom(String),
    /// The change would destroy dead letters that are not copied yet.
    #[error(transparent)]
    Uncopied(#[from] queue::UncopiedLetters),
    /// The queue has not read the record that is to be cancelled.
    #[error(
        "cancellation must wait until the queue has read the record, which is behind a backlog or an open \
         transaction; retry, or write a tombstone"
    )]
    Unread,
    /// The state of the queue, a topic or the cluster does not allow this value of `latest_per_key`.
    #[error("latest_per_key {0}")]
    LatestPerKey(String),
    /// The cluster level is too low for the request.
    #[error("{0}")]
    LevelTooLow(String),
    /// The change of the queue's topics could deliver cancelled messages.
    #[error(transparent)]
    EndangersCancellations(InvalidSettings),
    /// A redrive stopped at a dead letter that it cannot take.
    #[error("dead letter {0}")]
    LetterUnavailable(String),
}

impl Denial {
    /// The refusal of the coordinator of `partition`.
    pub(super) fn no_room(no_room: &NoRoom, partition: &TopicPartition) -> Self {
        let partition = partition.clone();
        match no_room.is_temporary() {
            true => Self::MemoryPressure { partition },
            false => Self::NoRoom(no_room.why()),
        }
    }
}

impl From<queue::CancelError> for Denial {
    fn from(error: queue::CancelError) -> Self {
        match error {
            queue::CancelError::Unread => Self::Unread,
            queue::CancelError::Refused(refusal) => refusal.into(),
        }
    }
}

/// Why a group or a queue did not do what it was asked.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum GroupError {
    /// The coordinator said so.
    #[error(transparent)]
    Denied(Denial),
    /// The member has read from before the partition was given to it anew, or was reset.
    #[error(
        "{0} is already committed that far, or was reassigned or reset since the member read it; poll \
         again without the commit"
    )]
    Stale(TopicPartition),
    /// The partition belongs to another member, or to nobody.
    #[error("{0} does not belong to the member; poll again without the commit")]
    NotOwner(TopicPartition),
    /// The group's offset is not what was expected.
    #[error("the group's offset in {0} is not the expected one")]
    Moved(TopicPartition),
    /// A name is not valid.
    #[error(transparent)]
    Name(#[from] InvalidName),
    /// A topic is not there, or cannot be made.
    #[error(transparent)]
    Topic(#[from] TopicError),
    /// Records could not be read.
    #[error(transparent)]
    Fetch(#[from] FetchError),
    /// Records could not be written.
    #[error(transparent)]
    Produce(#[from] ProduceError),
    /// A queue takes its messages from other topics.
    #[error("queue {queue} does not consume topic {topic}")]
    NotItsTopic {
        /// The queue.
        queue: GroupName,
        /// The topic that was named.
        topic: TopicName,
    },
    /// More than one transaction may hold.
    #[error(
        "a transaction has at most {} bytes for at most {} partitions",
        limits::TRANSACTION_BYTES,
        limits::TRANSACTION_PARTITIONS
    )]
    TransactionTooLarge,
    /// The transaction is decided, and all of it will happen; not all of it has yet.
    #[error("the transaction is committed, but not all of its records are visible yet: {0}")]
    NotAllThereYet(Box<Self>),
    /// The coordinator could not be asked, or did not answer.
    #[error(transparent)]
    Route(#[from] RouteError),
}

impl From<LevelTooLow> for GroupError {
    fn from(refusal: LevelTooLow) -> Self {
        Self::Denied(Denial::LevelTooLow(refusal.to_string()))
    }
}

impl GroupError {
    /// The refused setting of a queue, by the name that it has in a request.
    pub fn setting(&self) -> Option<&str> {
        match self {
            // `Settings` has other names for durations.
            Self::Denied(Denial::Queue(queue::Refusal::Settings(it))) => Some(match &*it.setting {
                "backoff_max_ms" => "max_backoff",
                other => other.trim_end_matches("_ms"),
            }),
            Self::Denied(Denial::EndangersCancellations(it)) => Some(&*it.setting),
            Self::Topic(TopicError::NeedsForce(it)) => Some(&*it.setting),
            Self::Denied(Denial::LatestPerKey(_)) => Some("latest_per_key"),
            Self::Denied(Denial::Queue(queue::Refusal::KeyOrderIsFixed)) => Some("key_ordered"),
            _ => None,
        }
    }

    /// Whether the request is invalid in itself, or only in this cluster.
    pub fn refusal_cause(&self) -> RefusalCause {
        match self {
            Self::Denied(Denial::EndangersCancellations(_)) => RefusalCause::Cluster,
            _ => RefusalCause::usual_for(self.code()),
        }
    }

    /// The code on the wire.
    pub fn code(&self) -> Code {
        match self {
            Self::Denied(denial) => match denial {
                Denial::NotFound(_) | Denial::NoQueue(_) => Code::GroupNotFound,
                Denial::IsQueue(_) | Denial::IsGroup(_) => Code::Conflict,
                Denial::HasKafkaMembers(_) => Code::GroupNotEmpty,
                Denial::KeyReused => Code::IdempotencyKeyReuse,
                Denial::EarlierUnfinished | Denial::TooLate | Denial::KeyOrdered => {
                    Code::Overloaded
                }
                Denial::OnItsWay => Code::AckTimeout,
                Denial::LocksLost(_) => Code::LockLost,
                Denial::Group(refusal) => refusal.code(),
                Denial::Queue(refusal) => match refusal {
                    queue::Refusal::Settings(_) => Code::InvalidSettings,
                    queue::Refusal::KeyOrderIsFixed => Code::Conflict,
                    queue::Refusal::UnknownPartition(..) => Code::PartitionNotFound,
                    queue::Refusal::ReservationOver => Code::Overloaded,
                },
                Denial::Lost(Lost::Overloaded) => Code::Overloaded,
                Denial::Lost(Lost::NotHere) => Code::NoLeader,
                Denial::Lost(Lost::Refused(error)) => ProduceError::Append(error.clone()).code(),
                Denial::Lost(Lost::Unknown(_)) => Code::LeadershipLost,
                Denial::MemoryPressure { .. } | Denial::Uncopied(_) | Denial::Unread => {
                    Code::Overloaded
                }
                Denial::NoRoom(_) => Code::LimitReached,
                Denial::LatestPerKey(_) | Denial::LevelTooLow(_) => Code::Conflict,
                Denial::LetterUnavailable(_) | Denial::EndangersCancellations(_) => {
                    Code::InvalidSettings
                }
            },
            Self::Stale(_) => Code::StaleMember,
            Self::NotOwner(_) => Code::NotOwner,
            Self::Moved(_) => Code::OffsetMismatch,
            Self::Name(_) => Code::InvalidName,
            Self::Topic(error) => error.code(),
            Self::Fetch(error) => error.code(),
            Self::Produce(error) => error.code(),
            Self::NotItsTopic { .. } => Code::InvalidRequest,
            Self::TransactionTooLarge => Code::TooLarge,
            Self::NotAllThereYet(_) => Code::AckTimeout,
            Self::Route(error) => error.code(),
        }
    }
}

impl Coordinators {
    /// The same for people, who know topics by their names.
    pub(super) fn explain(&self, denial: Denial) -> GroupError {
        let name = |topic: TopicId, partition: Partition| {
            let view = self.node.view();
            let topic = view.topic_by_id(topic)?.name.clone();
            Some(TopicPartition { topic, partition })
        };
        let explained = match &denial {
            Denial::Group(group::Refusal::Stale { topic, partition }) => {
                name(*topic, *partition).map(GroupError::Stale)
            }
            Denial::Group(group::Refusal::NotOwner { topic, partition }) => {
                name(*topic, *partition).map(GroupError::NotOwner)
            }
            Denial::Group(group::Refusal::Moved {
                topic, partition, ..
            }) => name(*topic, *partition).map(GroupError::Moved),
            Denial::NoRoom(_) => Some(TopicError::LimitReached(denial.to_string()).into()),
            _ => None,
        };
        explained.unwrap_or(GroupError::Denied(denial))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RecordRefusal;
    use pilgrimage_engine::queue::UncopiedLetters;
    use pilgrimage_node::partition::{AppendError, MaintainError};

    #[test]
    fn each_cause_has_its_code() {
        let partition = || TopicPartition {
            topic: "t".parse().unwrap(),
            partition: Partition(0),
        };
        let why = || String::from("why");
        let denied = GroupError::Denied;
        let maintain = |error| GroupError::Topic(TopicError::Maintain(error));
        let pressure = AppendError::MemoryPressure {
            partition: partition(),
        };
        let violation = ProduceError::Partial(Box::new(RecordRefusal::Schema(why()).at(1)));
        for (error, code) in [
            (denied(Denial::NoRoom(why())), Code::LimitReached),
            (
                denied(UncopiedLetters { why: why() }.into()),
                Code::Overloaded,
            ),
            (denied(Denial::Unread), Code::Overloaded),
            (denied(Denial::LatestPerKey(why())), Code::Conflict),
            (
                denied(Denial::LetterUnavailable(why())),
                Code::InvalidSettings,
            ),
            (
                denied(Denial::MemoryPressure {
                    partition: partition(),
                }),
                Code::Overloaded,
            ),
            (ProduceError::from(pressure).into(), Code::Overloaded),
            (violation.into(), Code::InvalidRecord),
            (TopicError::MemoryPressure(why()).into(), Code::Overloaded),
            (
                TopicError::from(UncopiedLetters { why: why() }).into(),
                Code::Overloaded,
            ),
            (
                maintain(MaintainError::NoSpace(partition())),
                Code::InsufficientStorage,
            ),
            (maintain(MaintainError::Kept(partition())), Code::Overloaded),
            (
                maintain(MaintainError::Unconfirmed(partition())),
                Code::AckTimeout,
            ),
        ] {
            assert_eq!(error.code(), code, "{error}");
        }
    }
}
