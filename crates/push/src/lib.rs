//! Push subscriptions: their definitions, the operations on them, and their deliveries. Each has a queue of its own,
//! which `delivery` consumes.
#![allow(missing_docs, reason = "exported only to our other crates")]

mod assignment;
pub(super) mod delivery;
mod endpoint;
mod operations;
mod payload;
mod status;
mod store;

use std::sync::Arc;

use arc_swap::ArcSwap;
use tokio::sync::Semaphore;

pub use self::assignment::Assignment;
pub use self::assignment::Definitions;
pub(super) use self::assignment::runner_of;
pub use self::endpoint::Endpoint;
pub use self::operations::PutSubscription;
pub use self::payload::is_event;
use self::status::Activities;
pub use self::status::Activity;
pub(super) use self::status::DescribeActivity;
pub use self::status::SubscriptionStatus;
pub use self::store::Definition;
pub use self::store::LOCK;
use super::GroupError;
use crate::auth::Access;
use crate::budget::{Budget, Exhausted};
use crate::consumers::Consumers;
use crate::coordinators::Coordinators;
use crate::groups::Groups;
use crate::queues::Queues;
use crate::topics::Topics;
use pilgrimage_core::auth::AuthError;
use pilgrimage_core::types::{Code, InvalidName};
use pilgrimage_delivery::webhook::Refused;
pub use pilgrimage_delivery::webhook::sender::Outcome;
use pilgrimage_delivery::webhook::sender::Sender;
pub use pilgrimage_delivery::webhook::settings::Settings;
use pilgrimage_metadata::EncryptionError;
use pilgrimage_node::node::{CatalogError, ExtraOptions, Node};

/// Push subscriptions.
pub struct Subscriptions {
    node: Arc<Node>,
    coordinators: Arc<Coordinators>,
    topics: Arc<Topics>,
    groups: Arc<Groups>,
    queues: Arc<Queues>,
    consumers: Arc<Consumers>,
    access: Arc<Access>,
    sender: Sender,
    /// For the records of all deliveries, under a memory limit.
    memory: Option<Budget>,
    /// Serialises this node's changes, so that they do not conflict with each other.
    editing: Semaphore,
    activities: ArcSwap<Activities>,
}

impl Subscriptions {
    #[expect(clippy::too_many_arguments, reason = "one for each field")]
    pub(crate) fn new(
        node: &Arc<Node>,
        coordinators: &Arc<Coordinators>,
        topics: &Arc<Topics>,
        groups: &Arc<Groups>,
        queues: &Arc<Queues>,
        consumers: &Arc<Consumers>,
        access: &Arc<Access>,
        options: &ExtraOptions,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            coordinators: coordinators.clone(),
            topics: topics.clone(),
            groups: groups.clone(),
            queues: queues.clone(),
            consumers: consumers.clone(),
            access: access.clone(),
            sender: Sender::new(&options.push_allow, options.push_hosts.clone()),
            memory: node
                .memory()
                .deliveries()
                .map(|bytes| Budget::within(node.memory(), bytes, Exhausted::Responses)),
            editing: Semaphore::new(1),
            activities: ArcSwap::default(),
        })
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

impl From<Refused> for SubscriptionError {
    fn from(Refused(code, detail): Refused) -> Self {
        Self::Failed(code, detail)
    }
}
