//! What `pilgrimage mirror` does: it reads Kafka as a client, and writes to a cluster over HTTP.
//!
//! It stores nothing. Each partition continues where its copy ends, so a crash or a second instance duplicates nothing.
//! `committed`, `cursor`, `rebuild`, `settings`, `patterns`, `rights` and the rules of `handover` decide without I/O.
//!
//! This crate is internal to `pilgrimage`.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "a client has only its own clock"
)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

mod acls;
mod check;
mod committed;
mod copier;
mod cursor;
mod fetch;
mod handover;
mod patterns;
mod probe;
mod rebuild;
mod records;
mod rights;
mod settings;
mod status;
mod survey;

pub use acls::{AclExport, UserName};
pub use check::{Check, CheckedTopic};
pub use copier::{Copier, Event, Progress, describe_change};
pub use handover::{Handover, Moved, Risk};
pub use patterns::Patterns;
pub use rebuild::Allowed;
pub use status::{Status, TopicState, TopicStatus};

use std::path::Path;

use pilgrimage_client::{Client, ClientError};
use pilgrimage_kafka_client::{self as kafka, Settings, SettingsError};

/// Why a command has ended early.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The `client.properties` cannot be used.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// A request to Kafka has failed.
    #[error(transparent)]
    Kafka(#[from] kafka::Error),
    /// A request to the cluster has failed.
    #[error(transparent)]
    Node(#[from] ClientError),
    /// It would skip or repeat records, or has nothing to work on.
    #[error("{0}")]
    Refused(String),
}

impl Error {
    fn is_retryable(&self) -> bool {
        match self {
            Self::Kafka(error) => error.is_retryable(),
            Self::Node(error) => error.retryable(),
            Self::Settings(_) | Self::Refused(_) => false,
        }
    }
}

/// A Kafka cluster, and the cluster that takes it over.
#[derive(Debug, Clone)]
pub struct Sides {
    kafka: Settings,
    client: Client,
}

impl Sides {
    /// Reads Kafka's address and login from a `client.properties`.
    ///
    /// # Errors
    /// [`Error::Settings`].
    pub fn new(properties: &Path, client: Client) -> Result<Self, Error> {
        let kafka = Settings::read(properties)?;
        Ok(Self { kafka, client })
    }

    /// A sentence for each of that file's settings that has no effect.
    pub fn unused_settings(&self) -> &[String] {
        self.kafka.unused()
    }
}
