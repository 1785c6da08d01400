//! Filters and representations of records, which reads over HTTP and push deliveries share.

pub(crate) mod filter;
pub(crate) mod headers;
pub(crate) mod json_out;
mod json_pointer;
mod text_search;
