//! The errors of operations on single messages and chosen dead letters.

use crate::{FetchError, GroupError};
use pilgrimage_core::types::Code;

/// Why an operation on single messages failed.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum MessageError {
    /// There is no such message or dead letter, or the message is finished.
    #[error("{0}")]
    NotFound(String),
    /// A consumer has the message.
    #[error(
        "message {0} is in flight; it can be cancelled once it is released or its lock expires"
    )]
    InFlight(String),
    /// The queue cannot remember more cancelled messages or removed dead letters.
    #[error("{0}")]
    Full(String),
    /// The queue or a topic failed.
    #[error(transparent)]
    Queue(#[from] GroupError),
}

impl MessageError {
    /// The code on the wire.
    pub fn code(&self) -> Code {
        match self {
            Self::NotFound(_) => Code::RecordNotFound,
            Self::InFlight(_) => Code::Conflict,
            Self::Full(_) => Code::LimitReached,
            Self::Queue(error) => error.code(),
        }
    }
}

impl From<FetchError> for MessageError {
    fn from(error: FetchError) -> Self {
        Self::Queue(error.into())
    }
}
