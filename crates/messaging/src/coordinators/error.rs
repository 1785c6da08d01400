//! Errors of group, queue and transaction requests.

use serde::{Deserialize, Serialize};

use super::Coordinators;
use crate::objects::NoRoom;
use crate::{FetchError, ProduceError};
use pilgrimage_core::types::{
    Code, GroupName, InvalidName, Partition, TopicId, TopicName, TopicPartition, limits,
};
use pilgrimage_engine::group;
use pilgrimage_engine::queue;
use pilgrimage_node::coordinator::Lost;
use pilgrimage_node::node::{MEMORY_LIMIT, RouteError, TopicError};
use pilgrimage_node::partition::AppendError;

/// What the coordinator of a group said instead of an answer.
#[derive(Debug, Clone, thiserror::Error, Serialize, Deserialize)]
pub enum Denial {
    /// Nobody has read under this name, or it was deleted.
    #[error("there is no group {0}")]
    NotFound(GroupName),
    /// Nobody has made a queue of this name, or it was deleted.
    #[error("there is no queue {0}; create it, or name the topics that it consumes")]
    NoQueue(GroupName),
    /// Groups and queues share their names.
    #[error("{0} is a queue, not a consumer group")]
    IsQueue(GroupName),
    /// Groups and queues share their names.
    #[error("{0} is a consumer group, not a queue")]
    IsGroup(GroupName),
    /// Only Kafka clients can join the group or move its offsets now. Occurs from cluster level 3.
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
}

impl Denial {
    /// The refusal of the coordinator of `partition`, in the variants that older nodes know.
    pub(super) fn no_room(no_room: &NoRoom, partition: &TopicPartition) -> Self {
        match no_room.is_temporary() {
            true => Self::Lost(Lost::Refused(AppendError::Overloaded {
                partition: partition.clone(),
                waiting: limits::PARTITION_QUEUE_BYTES,
            })),
            false => Self::Queue(no_room.explain().into()),
        }
    }
}

/// Why a group or a queue did not do what it was asked.
#[derive(Debug, Clone, thiserror::Error)]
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
    NotAllThereYet(Box<GroupError>),
    /// The coordinator could not be asked, or did not answer.
    #[error(transparent)]
    Route(#[from] RouteError),
}

impl GroupError {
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
                    // It is never invalid by itself, and the released enum can gain no variant.
                    queue::Refusal::Settings(it)
                        if matches!(&*it.setting, "latest_per_key" | "force") =>
                    {
                        Code::Conflict
                    }
                    queue::Refusal::Settings(it) if queue::Transient::of(it).is_some() => {
                        Code::Overloaded
                    }
                    queue::Refusal::Settings(_) => Code::InvalidSettings,
                    queue::Refusal::KeyOrderIsFixed => Code::Conflict,
                    queue::Refusal::UnknownPartition(..) => Code::PartitionNotFound,
                    queue::Refusal::ReservationOver => Code::Overloaded,
                },
                Denial::Lost(Lost::Overloaded) => Code::Overloaded,
                Denial::Lost(Lost::NotHere) => Code::NoLeader,
                Denial::Lost(Lost::Refused(error)) => ProduceError::from(error.clone()).code(),
                Denial::Lost(Lost::Unknown(_)) => Code::LeadershipLost,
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
            Denial::Queue(queue::Refusal::Settings(it)) if it.setting == MEMORY_LIMIT => {
                Some(TopicError::LimitReached(it.to_string()).into())
            }
            _ => None,
        };
        explained.unwrap_or(GroupError::Denied(denial))
    }
}
