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

#[cfg(test)]
mod tests {
    use serde_json::value::to_raw_value;

    use super::*;

    #[test]
    fn the_first_record_beyond_a_limit_is_refused_with_that_limit() {
        for (length, fitting, limit) in [
            (1, 100_000, "100000 records"),
            (1_000_000, 33, "32.0 MiB of JSON"),
        ] {
            let record = to_raw_value(&"x".repeat(length)).unwrap();
            let mut size = RequestSize::default();
            for _ in 0..fitting {
                size.add(&record).unwrap();
            }
            let why = format!("the input must fit into one request, which holds up to {limit}");
            assert_eq!(size.add(&record), Err(why));
        }
    }
}
