//! The wire: what goes over HTTP, shared by server, client and command line.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

pub mod v1;
