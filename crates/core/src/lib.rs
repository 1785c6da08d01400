//! The types that all crates share, the record format, and the pure state machines.
//!
//! This crate is internal to `pilgrimage`, which re-exports the part of it that is public API.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

pub mod auth;
pub mod copy;
pub mod health;
pub mod placement;
pub mod producer;
pub mod record;
pub mod replication;
pub mod scaling;
pub mod tasks;
pub mod telemetry;
#[doc(hidden)]
pub mod testing;
pub mod text_file;
pub mod tier;
pub mod transaction;
pub mod tuning;
pub mod types;
