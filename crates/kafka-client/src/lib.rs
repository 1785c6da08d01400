//! A small client of Apache Kafka 2.1 and later, for mirroring. This crate is internal to `pilgrimage`.
//!
//! [`Settings`] reads a `client.properties`, a [`Connection`] sends requests to one broker, and [`Admin`] describes a
//! cluster. Nothing here waits to retry: the caller does, if [`Error::is_retryable`].
#![allow(clippy::disallowed_methods, reason = "a client has only its own clock")]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

mod acls;
mod address;
mod admin;
mod connection;
mod error;
mod groups;
mod hidden;
mod link;
mod oauth;
mod sasl;
mod settings;
mod store;
#[cfg(test)]
mod tests;
mod transport;

pub use address::Address;
pub use admin::{Admin, Config, Leader, Metadata, Topic, Which};
pub use connection::Connection;
pub use error::{Error, describe, is_retryable};
pub use groups::{Committed, Group, GroupKind};
pub use hidden::Hidden;
pub use settings::{Settings, SettingsError};
