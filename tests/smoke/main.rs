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
mod definitions;
mod failover;
mod fairness;
mod forgotten_producers;
mod http_input;
mod job_commands;
mod job_history;
mod job_lists;
mod job_requests;
mod jobs;
mod kafka;
mod key_history;
mod key_rotation;
mod last_release;
mod log;
mod operations;
mod queue_reports;
mod refusals;
mod schemas;
mod security;
mod settings;
mod shared_requests;
mod short_delays;
mod sources;
mod sqs;
mod storage;
mod trace;
mod workers;

#[path = "../it/support/mod.rs"]
#[allow(dead_code, unused_imports, reason = "the system tests use the rest")]
mod support;
