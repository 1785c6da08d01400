//! The listener for Kafka clients: a second protocol for the broker's topics, groups and users.
//!
//! A connection passes `server` (limits and TLS), `sasl` (authentication) and `connection` (order, memory and
//! quotas). Its requests go to `handlers`, which call the broker.
//!
//! This crate is internal to `pilgrimage`.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

pub mod acls;
mod admit;
mod assignments;
mod client;
mod codecs;
mod configs;
mod connection;
mod epochs;
mod error;
mod frames;
mod handlers;
mod limits;
mod output;
mod oversized;
mod recompress;
mod record_rules;
mod records;
mod response;
mod sasl;
mod server;
mod settings;
mod telemetry;

pub use configs::topic_settings;
pub use server::{Options, Server};
pub use settings::{FollowerReads, JavaCodec};
