//! The Kafka listener, with real clients and frame by frame.

pub mod clients;
mod suites;
pub mod wire;
