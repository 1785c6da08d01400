//! What runs on a node below the broker: partitions, coordinators, replicas, the controller and membership.
//!
//! This crate is internal to `pilgrimage`, which re-exports the part of it that is public API.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

pub mod controller;
pub mod coordinator;
pub mod membership;
pub mod node;
pub mod partition;
pub mod read_memory;
pub mod replica;
pub mod shutdown;
mod space;
pub mod tier;
