//! Whole records in NDJSON, including the fields that only `consume` writes.

use bytes::Bytes;
use pilgrimage::api::v1::{Addressed, record_of_line};
use pilgrimage::record::Format;

use crate::json;

/// Fields that describe the delivery of a queue's message and not the record.
const DELIVERY_FIELDS: [&str; 3] = ["token", "attempt", "lock_ms"];

/// Parses one line.
pub(super) fn record(line: &Bytes) -> Result<Addressed, String> {
    record_of_line(line).or_else(|why| consumed(line).unwrap_or(Err(why)))
}

/// None if the line has none of the fields that `consume` adds.
fn consumed(line: &[u8]) -> Option<Result<Addressed, String>> {
    let mut members = json::members(line).ok()?;
    let count = members.len();
    members.retain(|name, _| !DELIVERY_FIELDS.contains(&name.as_str()));
    let (format, verbatim) = (members.remove("format"), members.remove("value_verbatim"));
    if members.len() == count {
        return None;
    }
    let parse = || {
        let plain = serde_json::to_vec(&members).map_err(|error| error.to_string())?;
        let (partition, mut record) = record_of_line(&plain.into())?;
        let value = members.get("value").map(|raw| raw.get().as_bytes());
        if let Some(format) = format {
            let Some(value) = value.filter(|_| format.get().eq_ignore_ascii_case("\"json\""))
            else {
                return Err("format must be \"json\" and needs a value".to_owned());
            };
            (record.format, record.value) = (Format::Json, Some(Bytes::copy_from_slice(value)));
        }
        if let Some(verbatim) = verbatim {
            let verbatim: String = serde_json::from_str(verbatim.get())
                .map_err(|_| "value_verbatim must be a string")?;
            // A value that was edited on the way, with jq for example, takes precedence.
            let is_current = value.is_some_and(|v| json::same_tokens(v, verbatim.as_bytes()));
            if record.format == Format::Json && is_current {
                record.value = Some(verbatim.into());
            }
        }
        Ok((partition, record))
    };
    Some(parse())
}
