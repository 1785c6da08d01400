//! Producing and reading records over HTTP, and the input that is accepted.

mod compression;
mod conservation;
mod exact_values;
mod faces;
mod forgotten_producers;
mod idempotence;
mod key_history;
pub mod long_bodies;
mod long_lists;
mod many_readers;
mod new_partitions;
mod partial_reads;
mod problems;
mod query_options;
mod raw_values;
mod real_input;
mod start_times;
mod trace_context;
mod trims;
