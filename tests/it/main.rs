//! The system tests, which `.ci/run` runs: the real binary with browsers, outside clients and injected faults.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    unreachable_pub
)]

mod cli;
mod clients;
mod cluster;
mod console;
mod consumers;
mod deployment;
mod jobs;
mod kafka;
mod object_storage;
mod operations;
mod push;
mod queues;
mod records;
mod schedules;
mod schemas;
mod scripts;
mod security;
mod sqs;
mod storage;
mod support;

use std::sync::LazyLock;

/// The root of the repository.
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// The path of the binary under test. Cargo builds no binary of another package for a test.
pub fn binary() -> &'static str {
    static PATH: LazyLock<String> = LazyLock::new(|| {
        std::env::var("PILGRIMAGE_BIN")
            .expect("run the system tests with .ci/test, or set PILGRIMAGE_BIN to the absolute path of a debug build")
    });
    &PATH
}
