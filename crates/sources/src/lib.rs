//! Sources, which verify the webhooks of providers and append them to topics. A definition is in the catalog, and every
//! node serves every source.
//!
//! This crate is internal to `pilgrimage`.
#![allow(missing_docs, reason = "exported only to our other crates")]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

mod activity;
mod event;
mod former;
mod hook;
mod ids;
mod loaded;
mod memory;
mod needs;
mod operations;
pub mod peer_server;
mod refused;
mod settings;
mod signature;
mod status;
mod store;
mod upkeep;
mod write;

use std::sync::Arc;

pub use self::event::BodyOutline;
pub use self::hook::{Hook, Received};
use self::ids::EventIds;
use self::loaded::Table;
use self::memory::NodeMemory;
pub use self::operations::UserSources;
use self::refused::RefusedEvents;
use self::settings::Invalid;
use self::store::Definition;
use pilgrimage_core::auth::AuthError;
use pilgrimage_core::types::{Code, InvalidName};
use pilgrimage_messaging::auth::{Access, Authenticated};
use pilgrimage_messaging::budget::ReadBudget;
use pilgrimage_messaging::definitions::Definitions;
use pilgrimage_messaging::enforcement::Enforcement;
use pilgrimage_messaging::topics::Topics;
use pilgrimage_messaging::write::Writer;
use pilgrimage_messaging::{FetchError, Messaging, ProduceError, Reader};
use pilgrimage_node::node::{CatalogError, Node, TopicError};

/// What the path of a source starts with. Its name follows.
pub const HOOKS: &str = "/v1/hooks/";

/// Receives the webhooks of providers.
pub struct Sources {
    node: Arc<Node>,
    topics: Arc<Topics>,
    enforcement: Arc<Enforcement>,
    writer: Arc<Writer>,
    access: Arc<Access>,
    reader: Arc<Reader>,
    reads: ReadBudget,
    ids: Arc<EventIds>,
    refused: RefusedEvents,
    bodies: NodeMemory,
    table: Table,
    definitions: Definitions<Definition>,
}

impl Sources {
    pub fn new(node: &Arc<Node>, messaging: &Messaging) -> Arc<Self> {
        messaging.register_cost(store::COST);
        let budgets = &messaging.budgets;
        Arc::new(Self {
            node: node.clone(),
            topics: messaging.topics.clone(),
            enforcement: messaging.enforcement.clone(),
            writer: messaging.writer.clone(),
            access: messaging.access.clone(),
            reader: messaging.reader.clone(),
            reads: budgets.reads.clone(),
            ids: EventIds::start(node, messaging),
            refused: RefusedEvents::start(node),
            bodies: NodeMemory::new(budgets),
            table: Table::default(),
            definitions: Definitions::new(node),
        })
    }

    /// The operations on them with the rights of `user`, which is none on a node without authentication.
    pub fn as_user<'a>(&'a self, user: Option<&'a Authenticated>) -> UserSources<'a> {
        UserSources {
            sources: self,
            user,
        }
    }
}

/// Why an operation on a source failed, or why it refused a request.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    #[error(transparent)]
    Auth(#[from] AuthError),
    /// A setting, and what is wrong with it.
    #[error("{0} {1}")]
    Invalid(&'static str, &'static str),
    #[error("{1}")]
    Failed(Code, String),
}

type Result<T> = std::result::Result<T, SourceError>;

impl SourceError {
    fn code(&self) -> Code {
        match self {
            Self::Auth(error) => error.code(),
            Self::Invalid(..) => Code::InvalidRequest,
            Self::Failed(code, _) => *code,
        }
    }
}

macro_rules! from_coded {
    ($($error:ty),*) => {$(
        impl From<$error> for SourceError {
            fn from(error: $error) -> Self {
                Self::Failed(error.code(), error.to_string())
            }
        }
    )*};
}

from_coded!(CatalogError, FetchError, ProduceError, TopicError);

impl From<Invalid> for SourceError {
    fn from(Invalid(setting, why): Invalid) -> Self {
        Self::Invalid(setting, why)
    }
}

impl From<InvalidName> for SourceError {
    fn from(error: InvalidName) -> Self {
        Self::Failed(Code::InvalidName, error.to_string())
    }
}
