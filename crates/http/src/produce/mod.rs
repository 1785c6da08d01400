//! The routes that write records.

pub(super) mod copies;
pub(super) mod forward;
pub(super) mod headers;
pub(super) mod idempotency;
pub(super) mod ndjson;
pub(super) mod publish;
pub(super) mod records;
