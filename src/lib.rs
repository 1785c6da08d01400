//! # Pilgrimage
//!
#![doc = include_str!("docs/crate.md")]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

pub mod api;
pub mod auth;
#[cfg(feature = "server")]
pub mod autoscale;
pub mod broker;
pub mod client;
pub mod cluster;
#[cfg(feature = "server")]
pub mod config;
mod controller;
pub mod coordinator;
mod copy;
pub mod docs;
pub mod group;
#[cfg(feature = "server")]
pub mod http;
mod membership;
pub mod metadata;
mod node;
pub mod partition;
pub mod placement;
pub mod producer;
#[cfg(feature = "server")]
mod push;
pub mod queue;
pub mod record;
mod replica;
pub mod replication;
mod scaling;
mod schema;
#[cfg(feature = "server")]
pub mod server;
pub mod storage;
pub mod tasks;
pub mod telemetry;
mod text_file;
mod tls;
pub mod types;

pub use broker::Broker;
