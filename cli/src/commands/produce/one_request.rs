//! The limits of input that is held in memory and sent as one JSON request.

use pilgrimage_core::types::limits::{JSON_BODY_BYTES, JSON_RECORDS};
use serde_json::value::RawValue;

use crate::output;

/// The records that a request has so far, and the bytes of their JSON.
#[derive(Debug, Default)]
pub(super) struct RequestSize {
    records: usize,
    bytes: usize,
}

impl RequestSize {
    /// Counts a record. The error names the limit that the request then exceeds.
    pub(super) fn add(&mut self, record: &RawValue) -> Result<(), String> {
        self.records += 1;
        self.bytes += record.get().len() + ",".len();
        let limit = if JSON_RECORDS < self.records {
            format!("{JSON_RECORDS} records")
        } else if JSON_BODY_BYTES < self.bytes {
            format!("{} of JSON", output::bytes(JSON_BODY_BYTES as u64))
        } else {
            return Ok(());
        };
        Err(format!(
            "the input must fit into one request, which holds up to {limit}"
        ))
    }
}
