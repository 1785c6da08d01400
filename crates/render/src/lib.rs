//! Filters and representations of records, which reads over HTTP and push deliveries share.
//!
//! This crate is internal to `pilgrimage`.
#![allow(missing_docs, reason = "exported only to our other crates")]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

mod decoded;
pub mod event_types;
pub mod filter;
pub mod headers;
pub mod json_out;
mod json_pointer;
mod text_search;

pub use decoded::Decoded;
pub use json_pointer::find as json_at;
