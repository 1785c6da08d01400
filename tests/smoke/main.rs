//! The tests of the real binary that `cargo test` runs: each feature and protocol, `kill -9`, a failover, and the last
//! release's data. They need no installed tool and no privileges, and do not depend on the machine's speed.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    unreachable_pub
)]

mod accounts;
mod acls;
mod autoscaler;
mod cli_input;
mod cli_output;
mod consumers;
mod crash;
mod failover;
mod jobs;
mod kafka;
mod last_release;
mod log;
mod operations;
mod schemas;
mod security;
mod settings;
mod sources;
mod sqs;
mod storage;
mod trace;

#[path = "../it/support/mod.rs"]
#[allow(dead_code, unused_imports, reason = "the system tests use the rest")]
mod support;

/// The root of the repository.
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// The path of the binary under test.
pub fn binary() -> &'static str {
    env!("CARGO_BIN_EXE_pilgrimage")
}
