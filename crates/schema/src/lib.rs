//! The schema registry's rules (layer 2): parsing, compatibility, versions and the wire format. No I/O.
#![cfg_attr(
    not(feature = "server"),
    expect(dead_code, reason = "some queries are used only by the HTTP API")
)]

mod avro;
mod compiled;
mod error;
mod json;
pub(crate) mod limits;
pub(crate) mod nesting;
mod protobuf;
pub(crate) mod registry;
mod subject;
mod types;
pub(crate) mod wire;

pub(crate) use compiled::{Compiled, Import};
pub use error::RegistryError;
pub(crate) use error::Violation;
pub(crate) use registry::Registry;
pub(crate) use subject::SubjectName;
pub use types::*;
