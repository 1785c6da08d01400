//! One task per hosted partition: the only writer of its log.
//!
//! The task drains its mailbox into one vectored write and one `fdatasync` (natural group commit:
//! what arrives while the disk is busy goes into the next group), then answers everybody at once.
//! Small appends of all partitions also share that flush, through the node's journal.
//! Readers never pass through it: they read what is published, straight from the segments.
//!
//! It leads the partition or follows its leader, as the metadata says: what that means is decided
//! by [`replication`](pilgrimage_core::replication), and done here. Disk work runs on a blocking thread
//! that holds the log meanwhile; the task goes on hearing followers, so that they copy what the
//! leader is still syncing (PROTOCOL A5).

mod append;
mod cold;
mod encrypt;
mod executor;
mod follow;
mod group_commit;
mod handle;
mod job;
mod keep;
mod key_condition;
mod lead;
mod once;
mod pause;
mod recent;
mod sent_error;
mod slow;
mod sought;
mod tail;
mod task;
#[cfg(test)]
mod tests;
mod trim;
mod uncommitted;
mod version;

pub use append::{Enqueued, Reservation};
pub use cold::{ColdError, ColdStore};
pub(crate) use executor::Executor;
pub(crate) use follow::Heard;
pub(crate) use group_commit::GroupCommit;
pub use handle::{
    AppendRequest, Appended, Assignment, PartitionHandle, Ready, ReplicaProgress, Request, Role,
    State, Upstream,
};
pub use key_condition::lacks_key;
pub use lead::Proposal;
pub(crate) use once::snapshot_capacity;
pub(crate) use sought::Forbidden;
pub use sought::{ALLOWS, ASKS, FORBIDS};
pub(crate) use task::spawn_with;
pub use task::{Hosted, spawn};
pub(crate) use trim::StartEntry;
pub use version::RecordsVersion;

use serde::{Deserialize, Serialize};

use pilgrimage_core::types::{Code, Offset, TopicPartition};
use pilgrimage_storage::StorageError;

/// Why an append was turned away, or its outcome is unknown.
#[derive(Debug, Clone, thiserror::Error, Serialize, Deserialize)]
// `sent_error` implements the traits with the derived functions.
#[serde(remote = "Self")]
pub enum AppendError {
    /// This node does not lead the partition; nothing was appended.
    #[error("this node does not lead {partition}")]
    NotLeader {
        /// The partition.
        partition: TopicPartition,
    },
    /// Fewer replicas are in sync than the topic demands; nothing was appended.
    #[error("{partition} has {in_sync} in-sync replicas, and {min} are required")]
    NotEnoughReplicas {
        /// The partition.
        partition: TopicPartition,
        /// In sync now.
        in_sync: usize,
        /// Demanded.
        min: u32,
    },
    /// Leadership moved before the acknowledgement: the new leader may have the records or not.
    #[error("the leadership of {partition} moved before the records were acknowledged")]
    LeadershipLost {
        /// The partition.
        partition: TopicPartition,
    },
    /// The in-sync replicas did not confirm in time; they may yet.
    #[error("the in-sync replicas of {partition} did not confirm in time")]
    AckTimeout {
        /// The partition.
        partition: TopicPartition,
    },
    /// Too many bytes wait for this partition, or its leader has too little memory left.
    #[error(
        "{partition} has more than {waiting} bytes of appends waiting, or its leader is near its memory_limit"
    )]
    Overloaded {
        /// The partition.
        partition: TopicPartition,
        /// Bytes that may wait.
        waiting: usize,
    },
    /// The partition does not end where the producer expects it to.
    #[error("{partition} ends at offset {end}, not at the expected {expected}")]
    OffsetMismatch {
        /// The partition.
        partition: TopicPartition,
        /// What the producer expected.
        expected: Offset,
        /// Where it ends.
        end: Offset,
    },
    /// Not as the idempotent producer's earlier batches have it, or not what the key stood for.
    #[error("{partition}: {reason}")]
    Sequence {
        /// The partition.
        partition: TopicPartition,
        /// What is wrong.
        reason: SequenceError,
    },
    /// The disk has no room; nothing was written.
    #[error("no free disk space to append to {partition}")]
    NoSpace {
        /// The partition.
        partition: TopicPartition,
    },
    /// The write failed and was undone.
    #[error("append to {partition} failed and was undone: {reason}")]
    Write {
        /// The partition.
        partition: TopicPartition,
        /// What the storage said.
        reason: String,
    },
    /// The records were written but could not be proven to be on stable storage.
    #[error("the records of {partition} may not have reached stable storage: {reason}")]
    Sync {
        /// The partition.
        partition: TopicPartition,
        /// What the storage said.
        reason: String,
    },
    /// The storage failed earlier; the partition takes no appends until the node restarts.
    #[error("{partition} is offline: {reason}")]
    Offline {
        /// The partition.
        partition: TopicPartition,
        /// Why.
        reason: String,
    },
    /// The partition is closing; the records may or may not have been appended.
    #[error("{partition} closed before it responded")]
    Closed {
        /// The partition.
        partition: TopicPartition,
    },
    /// The leader is too near its memory limit for new records.
    #[error("the leader of {partition} is near its memory_limit; try again shortly")]
    MemoryPressure {
        /// The partition.
        partition: TopicPartition,
    },
    /// The leader lacks entries that would show whether the write is a retry (PROTOCOL P6, P9).
    #[error(
        "the leader of {partition} cannot tell at present whether this write is a duplicate; retry it, for up to ten minutes"
    )]
    MayBeDuplicate {
        /// The partition.
        partition: TopicPartition,
    },
    /// Unfinished work keeps too much of the topic on the leader's disk (PROTOCOL Q7); nothing was written.
    #[error("{why}")]
    Held {
        /// The partition.
        partition: TopicPartition,
        /// Names the consumer, and what frees the space.
        why: String,
    },
    /// The leader's memory budget for forwarded records is exhausted.
    #[error(
        "the leader of {partition} has no memory left for forwarded records; try again shortly"
    )]
    ForwardingBudget {
        /// The partition.
        partition: TopicPartition,
    },
}

/// Why an idempotent producer's batch was not appended (PROTOCOL P3, P4, P6).
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum SequenceError {
    /// The producer has begun a newer epoch.
    #[error("the producer is fenced by its newer epoch {epoch}")]
    Fenced {
        /// That epoch.
        epoch: u16,
    },
    /// What comes before it has not arrived, and did not within a short time.
    #[error("the batch starts at sequence {sequence}, but {expected} is expected")]
    OutOfOrder {
        /// What was sent.
        sequence: u32,
        /// What was due.
        expected: u32,
    },
    /// Something else was sent under this sequence number.
    #[error("sequence {sequence} was already used for a different batch")]
    Reused {
        /// What was sent.
        sequence: u32,
    },
    /// It was appended before, too long ago to say where.
    #[error("the batch at sequence {sequence} is a duplicate, and its offset is no longer known")]
    TooOld {
        /// What was sent.
        sequence: u32,
    },
    /// The producer is not known here, or not any more.
    #[error(
        "the producer is unknown or has expired; it must start with sequence 0, not {sequence}"
    )]
    UnknownProducer {
        /// What was sent.
        sequence: u32,
    },
    /// Something else was sent under this idempotency key.
    #[error("this idempotency key was already used for a different request")]
    KeyReused,
    /// Nothing stands here under this idempotency key, and nothing will: it was asked for before.
    #[error("the topic has grown, and a retry of this request arrived before it; send it again")]
    Overtaken,
}

impl AppendError {
    /// Whether the records may have been appended all the same.
    pub fn is_uncertain(&self) -> bool {
        matches!(
            self,
            Self::Sync { .. }
                | Self::Closed { .. }
                | Self::LeadershipLost { .. }
                | Self::AckTimeout { .. }
        )
    }
}

/// Why a partition could not be trimmed, closed or deleted.
#[derive(Debug, Clone, thiserror::Error, Serialize, Deserialize)]
pub enum MaintainError {
    /// The task is gone.
    #[error("{0} is closing")]
    Closed(TopicPartition),
    /// Another node leads the partition by now. Nothing was deleted.
    #[error("this node does not lead {0}")]
    NotLeader(TopicPartition),
    /// The storage refused.
    #[error("{partition}: {reason}")]
    Storage {
        /// The partition.
        partition: TopicPartition,
        /// What the storage said.
        reason: String,
    },
    /// The disk is full.
    #[error("{0}: not enough free disk space; delete or trim topics, or lower their retention")]
    NoSpace(TopicPartition),
    /// The records must stay in place for a backup or an upload.
    #[error("{0}: it is being backed up or uploaded; compact it afterwards")]
    Kept(TopicPartition),
    /// The trim has begun, and is not known to be final.
    #[error(
        "{0}: the trim was not confirmed in time, so the records may remain or come back; retry it"
    )]
    Unconfirmed(TopicPartition),
}

impl MaintainError {
    pub(crate) fn code(&self) -> Code {
        match self {
            Self::NoSpace(_) => Code::InsufficientStorage,
            Self::Kept(_) => Code::Overloaded,
            Self::Unconfirmed(_) => Code::AckTimeout,
            Self::Closed(_) | Self::NotLeader(_) | Self::Storage { .. } => Code::Internal,
        }
    }

    pub(crate) fn storage(partition: &TopicPartition, error: &StorageError) -> Self {
        let partition = partition.clone();
        match error.is_full() {
            true => Self::NoSpace(partition),
            false => Self::Storage {
                partition,
                reason: chain(error),
            },
        }
    }
}

/// An error and all its causes in one line.
pub fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text.push_str(": ");
        text.push_str(&cause.to_string());
        source = cause.source();
    }
    text
}
