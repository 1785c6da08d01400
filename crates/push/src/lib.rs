//! Push subscriptions: their definitions, the operations on them, and their deliveries. Each has a queue of its own,
//! which `delivery` consumes.
//!
//! This crate is internal to `pilgrimage`.
#![allow(missing_docs, reason = "exported only to our other crates")]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

mod assignment;
mod delivery;
mod endpoint;
mod filter_changes;
mod filtering;
mod history;
mod keys;
mod needs;
mod open_requests;
mod operations;
mod payload;
pub mod peer_server;
mod pending;
mod recovery;
mod replays;
mod resending;
mod selection;
mod status;
mod store;
mod trace;
mod warnings;
mod webhook;

use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption};
use tokio::time::Instant;

use self::assignment::{Assignment, Definitions};
pub use self::delivery::run;
use self::endpoint::Endpoint;
use self::history::History;
pub use self::history::{AttemptSearch, KeptAttempts};
use self::open_requests::OpenRequests;
pub use self::operations::PutSubscription;
use self::payload::is_event;
use self::status::Activities;
pub use self::status::{Activity, SubscriptionStatus};
use self::store::LOCK;
pub use self::store::{DEAD_LETTERS_SUFFIX, Definition};
pub use crate::webhook::conditions::EventTypes;
use crate::webhook::sender::Outcome;
use crate::webhook::sender::Sender;
pub use crate::webhook::settings::Settings;
use pilgrimage_core::auth::AuthError;
use pilgrimage_core::types::{Code, InvalidName};
use pilgrimage_messaging::Reader;
use pilgrimage_messaging::auth::Access;
use pilgrimage_messaging::budget::Lanes;
use pilgrimage_messaging::consumers::Consumers;
use pilgrimage_messaging::coordinators::Coordinators;
use pilgrimage_messaging::dead_letters::DeadLetters;
use pilgrimage_messaging::definitions;
use pilgrimage_messaging::definitions::Refused;
use pilgrimage_messaging::groups::Groups;
use pilgrimage_messaging::queues::routing::Router;
use pilgrimage_messaging::queues::{Deliveries, Queues};
use pilgrimage_messaging::topics::Topics;
use pilgrimage_messaging::{GroupError, Messaging};
use pilgrimage_node::node::{CatalogError, ExtraOptions, Node};

/// Push subscriptions.
pub struct Subscriptions {
    node: Arc<Node>,
    coordinators: Arc<Coordinators>,
    topics: Arc<Topics>,
    reader: Arc<Reader>,
    groups: Arc<Groups>,
    queues: Arc<Queues>,
    deliveries: Arc<Deliveries>,
    dead_letters: Arc<DeadLetters>,
    consumers: Arc<Consumers>,
    access: Arc<Access>,
    sender: Sender,
    history: Arc<History>,
    open_requests: OpenRequests,
    definitions: definitions::Definitions<Definition>,
    /// Bounds the memory of the background passes over dead letters.
    settling: Lanes,
    activities: ArcSwap<Activities>,
    /// Set while this node runs subscriptions.
    router: ArcSwapOption<Router>,
    /// The time by which all runners align their renewals.
    started: Instant,
}

impl Subscriptions {
    pub fn new(
        node: &Arc<Node>,
        coordinators: &Arc<Coordinators>,
        messaging: &Messaging,
        options: &ExtraOptions,
    ) -> Arc<Self> {
        messaging.register_cost(crate::store::COST);
        Arc::new(Self {
            node: node.clone(),
            coordinators: coordinators.clone(),
            topics: messaging.topics.clone(),
            reader: messaging.reader.clone(),
            groups: messaging.groups.clone(),
            queues: messaging.queues.clone(),
            deliveries: messaging.deliveries.clone(),
            dead_letters: messaging.dead_letters.clone(),
            consumers: messaging.consumers.clone(),
            access: messaging.access.clone(),
            sender: Sender::new(
                &options.push_allow,
                options.push_hosts.clone(),
                &messaging.budgets,
            ),
            history: Arc::new(History::new(node, messaging)),
            open_requests: OpenRequests::default(),
            definitions: definitions::Definitions::new(node),
            settling: Lanes::new(2, &messaging.budgets.reads),
            activities: ArcSwap::default(),
            router: ArcSwapOption::empty(),
            started: Instant::now(),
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
    #[error(transparent)]
    Field(#[from] Refused),
    #[error("{1}")]
    Failed(Code, String),
}

impl From<CatalogError> for SubscriptionError {
    fn from(error: CatalogError) -> Self {
        Self::Failed(error.code(), error.to_string())
    }
}

impl From<InvalidName> for SubscriptionError {
    fn from(error: InvalidName) -> Self {
        Self::Failed(Code::InvalidName, error.to_string())
    }
}
