//! The pure state machines of queues and consumer groups.
//!
//! This crate is internal to `pilgrimage`, which re-exports the part of it that is public API.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

pub mod group;
pub mod queue;
mod ranges;
