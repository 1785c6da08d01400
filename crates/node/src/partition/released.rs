//! The errors of a partition as the released Rust API and other nodes know them.

pub use super::append_error::AppendError;
pub use super::maintain_error::MaintainError;

use super::{KEPT, NO_SPACE, REPLICA_AWAY, UNCONFIRMED};
use pilgrimage_core::types::{TopicPartition, limits};

impl AppendError {
    /// Whether the records may have been appended all the same.
    pub fn is_uncertain(&self) -> bool {
        super::AppendError::from(self.clone()).is_uncertain()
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
