//! The errors of a partition as the released Rust API and other nodes know them.

pub use super::append_error::AppendError;
pub use super::maintain_error::MaintainError;

use serde::{Deserialize, Serialize};

use super::{KEPT, NO_SPACE, REPLICA_AWAY, UNCONFIRMED};
use pilgrimage_core::types::{TopicPartition, limits};

impl AppendError {
    /// Whether the records may have been appended all the same.
    pub fn is_uncertain(&self) -> bool {
        super::AppendError::from(self.clone()).is_uncertain()
    }
}

/// An append's error between nodes. It is the released form, but newer causes add fields that older nodes ignore.
#[derive(Serialize, Deserialize)]
pub(super) enum Sent {
    Overloaded {
        partition: TopicPartition,
        waiting: usize,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        memory_pressure: bool,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        may_be_duplicate: bool,
    },
    #[serde(untagged)]
    Other(AppendError),
}

impl From<super::AppendError> for Sent {
    fn from(error: super::AppendError) -> Self {
        let memory_pressure = matches!(error, super::AppendError::MemoryPressure { .. });
        let may_be_duplicate = matches!(error, super::AppendError::MayBeDuplicate { .. });
        match AppendError::from(error) {
            AppendError::Overloaded { partition, waiting } => Self::Overloaded {
                partition,
                waiting,
                memory_pressure,
                may_be_duplicate,
            },
            other => Self::Other(other),
        }
    }
}

impl From<Sent> for super::AppendError {
    fn from(sent: Sent) -> Self {
        match sent {
            Sent::Overloaded {
                partition,
                memory_pressure: true,
                ..
            } => Self::MemoryPressure { partition },
            Sent::Overloaded {
                partition,
                may_be_duplicate: true,
                ..
            } => Self::MayBeDuplicate { partition },
            Sent::Overloaded {
                partition, waiting, ..
            } => Self::Overloaded { partition, waiting },
            Sent::Other(error) => error.into(),
        }
    }
}

pub(super) fn memory_pressure(partition: TopicPartition) -> AppendError {
    let waiting = limits::PARTITION_QUEUE_BYTES;
    AppendError::Overloaded { partition, waiting }
}

pub(super) fn forwarding_budget(partition: TopicPartition) -> AppendError {
    let waiting = limits::INFLIGHT_PRODUCE_BYTES;
    AppendError::Overloaded { partition, waiting }
}

pub(super) fn no_space(partition: TopicPartition) -> MaintainError {
    storage(partition, NO_SPACE)
}

pub(super) fn kept(partition: TopicPartition) -> MaintainError {
    storage(partition, KEPT)
}

pub(super) fn replica_away(partition: TopicPartition) -> MaintainError {
    storage(partition, REPLICA_AWAY)
}

pub(super) fn unconfirmed(partition: TopicPartition) -> MaintainError {
    storage(partition, UNCONFIRMED)
}

fn storage(partition: TopicPartition, reason: &str) -> MaintainError {
    let reason = reason.into();
    MaintainError::Storage { partition, reason }
}

pub(super) fn recognise(error: &MaintainError) -> Option<super::MaintainError> {
    let MaintainError::Storage { partition, reason } = error else {
        return None;
    };
    let variant = match reason.as_str() {
        NO_SPACE => super::MaintainError::NoSpace,
        KEPT => super::MaintainError::Kept,
        REPLICA_AWAY => super::MaintainError::ReplicaAway,
        UNCONFIRMED => super::MaintainError::Unconfirmed,
        _ => return None,
    };
    Some(variant(partition.clone()))
}
