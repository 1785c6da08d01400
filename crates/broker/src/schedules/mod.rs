//! Schedules (PROTOCOL 2.23). A definition is in the catalog. Its progress is a hidden group, which advances in the
//! same commit as the transaction that writes the record.
#![allow(missing_docs, reason = "exported only to our other crates")]

mod operations;
pub(super) mod progress;
mod step;
mod store;
mod timers;
mod timetable;

use arc_swap::ArcSwap;
use tokio::sync::Semaphore;

pub use self::operations::Schedules;
pub use self::timers::run;
use crate::subscriptions::SubscriptionError;
use crate::{GroupError, ProduceError, TopicError};
use pilgrimage_core::auth::AuthError;
use pilgrimage_core::types::{Code, GroupName, InvalidName};
use pilgrimage_node::node::CatalogError;

/// What a node's requests and its timers share.
pub(super) struct Shared {
    /// Serialises this node's changes, so that they do not conflict with each other.
    editing: Semaphore,
    /// The schedules on this node that cannot write.
    failing: ArcSwap<Vec<GroupName>>,
}

impl Shared {
    pub(super) fn new() -> Self {
        Self {
            editing: Semaphore::new(1),
            failing: ArcSwap::default(),
        }
    }

    /// The health finding about failing schedules, if there are any.
    pub(super) fn problem(&self) -> Option<String> {
        let failing = self.failing.load();
        let (first, others) = failing.split_first()?;
        let others = match others.len() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        Some(format!(
            "schedule {first}{others} cannot write; `pilgrimage schedule describe {first}` shows why"
        ))
    }
}

/// Why an operation on a schedule failed.
#[derive(Debug, thiserror::Error)]
pub enum ScheduleError {
    #[error(transparent)]
    Auth(#[from] AuthError),
    #[error("{1}")]
    Failed(Code, String),
}

type Result<T> = std::result::Result<T, ScheduleError>;

impl ScheduleError {
    fn invalid(detail: impl Into<String>) -> Self {
        Self::Failed(Code::InvalidRequest, detail.into())
    }

    fn code(&self) -> Code {
        match self {
            Self::Auth(error) => error.code(),
            Self::Failed(code, _) => *code,
        }
    }
}

macro_rules! from_coded {
    ($($error:ty),*) => {$(
        impl From<$error> for ScheduleError {
            fn from(error: $error) -> Self {
                Self::Failed(error.code(), error.to_string())
            }
        }
    )*};
}

from_coded!(CatalogError, GroupError, ProduceError, TopicError);

impl From<InvalidName> for ScheduleError {
    fn from(error: InvalidName) -> Self {
        Self::Failed(Code::InvalidName, error.to_string())
    }
}

impl From<SubscriptionError> for ScheduleError {
    fn from(error: SubscriptionError) -> Self {
        match error {
            SubscriptionError::Auth(error) => error.into(),
            SubscriptionError::Queue(error) => error.into(),
            SubscriptionError::Failed(code, detail) => Self::Failed(code, detail),
        }
    }
}
