//! Push subscriptions: their definitions, the operations on them, and single deliveries. Each has a queue of its own,
//! which the module `push` consumes.

mod address;
mod assignment;
mod endpoint;
mod operations;
mod payload;
mod sender;
mod settings;
mod signature;
mod status;
mod store;

use arc_swap::ArcSwap;
use tokio::sync::Semaphore;

pub(crate) use self::assignment::{Assignment, Definitions};
pub(crate) use self::endpoint::Endpoint;
pub(crate) use self::operations::PutSubscription;
pub(crate) use self::payload::is_event;
pub(crate) use self::sender::Outcome;
use self::sender::Sender;
pub(crate) use self::settings::Settings;
use self::status::Activities;
pub(super) use self::status::DescribeActivity;
pub(crate) use self::status::{Activity, SubscriptionStatus};
pub(crate) use self::store::{Definition, LOCK};
use super::GroupError;
use crate::auth::AuthError;
use crate::metadata::EncryptionError;
use crate::node::CatalogError;
use crate::types::{AddressRange, Code, InvalidName};

pub(super) struct Subscriptions {
    sender: Sender,
    /// Serialises this node's changes, so that they do not conflict with each other.
    editing: Semaphore,
    activities: ArcSwap<Activities>,
}

impl Subscriptions {
    /// `allowed` are the ranges that deliveries may reach besides public addresses.
    pub(super) fn new(allowed: &[AddressRange]) -> Self {
        Self {
            sender: Sender::new(allowed),
            editing: Semaphore::new(1),
            activities: ArcSwap::default(),
        }
    }
}

/// Why an operation on a subscription failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SubscriptionError {
    #[error(transparent)]
    Auth(#[from] AuthError),
    #[error(transparent)]
    Queue(#[from] GroupError),
    #[error("{1}")]
    Failed(Code, String),
}

impl From<CatalogError> for SubscriptionError {
    fn from(error: CatalogError) -> Self {
        Self::Failed(error.code(), error.to_string())
    }
}

impl From<EncryptionError> for SubscriptionError {
    fn from(error: EncryptionError) -> Self {
        Self::Failed(error.code(), error.to_string())
    }
}

impl From<InvalidName> for SubscriptionError {
    fn from(error: InvalidName) -> Self {
        Self::Failed(Code::InvalidName, error.to_string())
    }
}
