//! Errors of requests of Kafka clients to groups.

use crate::GroupError;
use pilgrimage_core::auth::AuthError;
use pilgrimage_engine::group::classic::Refusal;
use pilgrimage_node::coordinator::Lost;

/// Why a request of [`KafkaGroups`](super::KafkaGroups) failed. Each variant, and each variant of [`Refusal`], is
/// one Kafka error, whose code is in parentheses.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KafkaGroupError {
    /// The group refused.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// `UNKNOWN_TOPIC_OR_PARTITION` (3).
    #[error("there is no such topic or partition")]
    UnknownTopicOrPartition,
    /// `COORDINATOR_LOAD_IN_PROGRESS` (14).
    #[error("the group's coordinator is replaying its log, or has too many requests; retry")]
    CoordinatorLoading,
    /// `COORDINATOR_NOT_AVAILABLE` (15).
    #[error("{0}")]
    CoordinatorNotAvailable(String),
    /// `NOT_COORDINATOR` (16).
    #[error("this node does not coordinate the group")]
    NotCoordinator,
    /// `INVALID_GROUP_ID` (24). Also for the name of a queue.
    #[error("{0}")]
    InvalidGroupId(String),
    /// `TOPIC_AUTHORIZATION_FAILED` (29).
    #[error("{0}")]
    TopicAuthorizationFailed(String),
    /// `GROUP_AUTHORIZATION_FAILED` (30). Also when the credentials have expired or were revoked.
    #[error("{0}")]
    GroupAuthorizationFailed(String),
    /// `POLICY_VIOLATION` (44): the node's memory limit leaves no room.
    #[error("{0}")]
    NoRoom(String),
    /// `UNSTABLE_OFFSET_COMMIT` (88).
    #[error("an open transaction may change the offset; retry")]
    Unstable,
}

impl KafkaGroupError {
    /// Clients give up on an authorization error, so a check that could not be made must not look like one.
    pub(super) fn from_auth(error: &AuthError, denied: fn(String) -> Self) -> Self {
        match error.code().retryable() {
            true => Self::CoordinatorNotAvailable(error.to_string()),
            false => denied(error.to_string()),
        }
    }
}

impl From<Lost> for KafkaGroupError {
    fn from(lost: Lost) -> Self {
        match lost {
            Lost::NotHere | Lost::Unknown(_) => Self::NotCoordinator,
            Lost::Overloaded => Self::CoordinatorLoading,
            Lost::Refused(_) => Self::CoordinatorNotAvailable(lost.to_string()),
        }
    }
}

impl From<GroupError> for KafkaGroupError {
    fn from(error: GroupError) -> Self {
        Self::CoordinatorNotAvailable(error.to_string())
    }
}
