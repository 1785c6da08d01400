//! Filters and representations of records, which reads over HTTP and push deliveries share.

mod decoded;
pub mod filter;
pub mod headers;
pub mod json_out;
mod json_pointer;
mod text_search;

pub use decoded::Decoded;
