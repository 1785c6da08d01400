//! The JSON protocol of Amazon SQS, translated to queues and topics. The HTTP listener passes its requests to [`Sqs`].
//!
//! This crate is internal to `pilgrimage`.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

mod calls;
mod protocol;
mod response;
mod service;
mod signature;

pub use protocol::error::Error;
pub use protocol::names::ACCOUNT;
pub use protocol::requests::BODY_BYTES;
pub use response::{query_protocol_refusal, response};
pub use service::{Client, Reply, Sqs, TARGET};
