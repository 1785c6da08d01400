//! The Python and TypeScript clients, programs that use the Rust crate, and third-party tools.

mod downstream;
mod python;
mod third_party;
mod typescript;
