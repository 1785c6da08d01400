//! Records and restore points in an object store: their layout, and how they are uploaded, read and swept
//! (PROTOCOL 2.22). Who may do what is decided by the metadata, above this crate.
//!
//! This crate is internal to `pilgrimage`, which re-exports the part of it that is public API.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]
#![allow(missing_docs, reason = "exported only to our other crates")]

mod absence;
mod bucket;
pub mod claim;
pub mod envelope;
mod error;
pub mod heartbeats;
mod http;
mod inventory;
mod link;
mod manifest;
mod names;
mod options;
mod read_ahead;
mod reader;
mod remote_log;
mod repair;
mod response;
pub mod restore_points;
mod retry;
mod s3;
pub mod seed;
mod store_clock;
pub mod sweep;
#[cfg(test)]
mod tests;
pub mod upload;
mod writer;

pub use bucket::{Bucket, Sink};
pub use error::{ObjectStoreError, StoreError};
pub use inventory::Listed;
pub use names::Dir;
pub use options::{ObjectStoreOptions, ObjectStoreUrl};
pub use reader::Reader;
pub use remote_log::RemoteLog;
pub use retry::Retry;
