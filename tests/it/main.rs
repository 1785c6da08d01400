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
mod security;
mod sqs;
mod storage;
mod support;
