//! Push subscriptions: their definitions, the operations on them, and single deliveries. Each has a queue of its own,
//! which the module `push` consumes.
#![allow(missing_docs, reason = "exported only to our other crates")]

mod address;
mod assignment;
mod endpoint;
mod operations;
mod payload;
mod secrets;
mod sender;
mod settings;
mod signature;
mod status;
mod store;

use arc_swap::ArcSwap;
use tokio::sync::Semaphore;

pub use self::assignment::Assignment;
pub use self::assignment::Definitions;
pub(super) use self::assignment::runner_of;
pub use self::endpoint::Endpoint;
pub use self::operations::PutSubscription;
pub use self::payload::is_event;
pub use self::sender::Outcome;
use self::sender::Sender;
pub use self::settings::Settings;
use self::status::Activities;
pub use self::status::Activity;
pub(super) use self::status::DescribeActivity;
pub use self::status::SubscriptionStatus;
pub use self::store::Definition;
pub use self::store::LOCK;
use super::GroupError;
use pilgrimage_core::auth::AuthError;
use pilgrimage_core::types::{AddressRange, Code, HostPattern, InvalidName};
use pilgrimage_metadata::EncryptionError;
use pilgrimage_node::node::CatalogError;

pub(super) struct Subscriptions {
    sender: Sender,
    /// Serialises this node's changes, so that they do not conflict with each other.
    editing: Semaphore,
    activities: ArcSwap<Activities>,
}

impl Subscriptions {
    /// The arguments are `push_allow` and `push_hosts` of the broker's options.
    pub(super) fn new(allowed: &[AddressRange], hosts: Option<Vec<HostPattern>>) -> Self {
        Self {
            sender: Sender::new(allowed, hosts),
            editing: Semaphore::new(1),
            activities: ArcSwap::default(),
        }
    }
}

/// Why an operation on a subscription failed.
#[derive(Debug, thiserror::Error)]
pub enum SubscriptionError {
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
