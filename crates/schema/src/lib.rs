//! The schema registry's rules: parsing, compatibility, versions and the wire format. No I/O.
//!
//! This crate is internal to `pilgrimage`, which re-exports the part of it that is public API.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

mod error;
#[cfg(feature = "axum")]
mod response;
mod types;

pub use error::RegistryError;
pub use types::*;

#[cfg(feature = "engine")]
mod avro;
#[cfg(feature = "engine")]
mod compiled;
#[cfg(feature = "engine")]
mod float_text;
#[cfg(feature = "engine")]
mod json;
#[cfg(feature = "engine")]
pub mod key_form;
#[cfg(feature = "engine")]
pub mod limits;
#[cfg(feature = "engine")]
pub mod nesting;
#[cfg(feature = "engine")]
mod protobuf;
#[cfg(feature = "engine")]
pub mod registry;
#[cfg(feature = "engine")]
mod subject;
#[cfg(feature = "engine")]
mod violation;
#[cfg(feature = "engine")]
pub mod wire;

#[cfg(feature = "engine")]
pub use self::{
    compiled::Compiled, compiled::Import, registry::Registry, subject::SubjectName,
    violation::Violation,
};
