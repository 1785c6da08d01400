//! A node's account of memory and connections. Each feature opens its own parts, of one of three kinds:
//!
//! - A [`Budget`] is for requests and tasks, which wait for their shares in turns.
//! - A [`Gauge`] is for state that grows with traffic. Its owner stops or forgets when it is full.
//! - The [`objects`] that users create are counted from time to time, and new ones are refused.
//!
//! This crate is internal to `pilgrimage`.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

mod account;
mod caller;
mod gauge;
mod ledger;
pub mod objects;
mod share;

pub use account::{Account, Meter, Part, PartUsage, Unit};
pub use gauge::{Charge, Gauge};
pub use ledger::{Holder, RESERVE_PARTS};
pub use share::{Budget, Exhausted, Share};

/// Under a memory limit, responses and deliveries up to this size go out even when their budget is spent.
pub const SMALL_BYTES: usize = 16 * 1024;
