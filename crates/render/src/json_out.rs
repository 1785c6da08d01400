//! Renders records as JSON, straight from their batches into the response.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::HeaderMap;
use serde::Serialize;

use super::Decoded;
use pilgrimage_api::v1::{HEADER_VALUES, RAW_VALUES};
use pilgrimage_core::record::{Format, RecordRef, StoredRecord};
use pilgrimage_core::types::{Offset, Partition, Timestamp};

/// For a shorter value, base64 costs a client less than a part of its own.
const RAW_BYTES_MIN: usize = 1024;

/// Writes `value`, which cannot fail to be JSON (numbers, texts).
pub fn put<T: Serialize + ?Sized>(out: &mut Vec<u8>, value: &T) {
    // Writing into memory does not fail.
    let _ = serde_json::to_writer(out, value);
}

pub fn put_base64(out: &mut Vec<u8>, bytes: &[u8]) {
    let start = out.len();
    let room = base64::encoded_len(bytes.len(), true).unwrap_or(0);
    out.resize(start + room, 0);
    let written = STANDARD.encode_slice(bytes, &mut out[start..]).unwrap_or(0);
    out.truncate(start + written);
}

/// Whether an answer has one record per line, so that none may contain a line break.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// JSON values exactly as they were written.
    Verbatim,
    /// The same, with line breaks between their parts written as spaces.
    OneLine,
    /// As `Verbatim`, with `value_base64` beside a JSON value that a parser cannot restore from `value`.
    Exact,
    /// As `OneLine`, with the `format` and `value_verbatim` from which a write restores a JSON value.
    ExactLine,
    /// As `Exact`, with large binary values as raw bytes: see [`RAW_VALUES`].
    RawValues,
}

impl Layout {
    /// The layout that a request selects for an `application/json` response.
    pub fn of_page(headers: &HeaderMap) -> Self {
        match headers.get(HEADER_VALUES) {
            Some(value) if value.as_bytes().eq_ignore_ascii_case(b"exact") => Self::Exact,
            _ => Self::Verbatim,
        }
    }

    /// The counterpart of a page's layout in NDJSON.
    pub fn in_lines(self) -> Self {
        match self {
            Self::Exact | Self::ExactLine | Self::RawValues => Self::ExactLine,
            Self::Verbatim | Self::OneLine => Self::OneLine,
        }
    }

    /// The content type of a page.
    pub fn media_type(self) -> &'static str {
        match self {
            Self::RawValues => RAW_VALUES,
            _ => "application/json",
        }
    }
}

/// Writes a record as `api::v1::Record`.
pub fn put_record(
    out: &mut Vec<u8>,
    partition: Partition,
    record: &RecordRef<'_>,
    decoded: &Decoded,
    layout: Layout,
) {
    out.push(b'{');
    put_fields(out, partition, record, decoded, layout);
}

/// The same behind a `{` and fields of the caller's own.
pub fn put_fields(
    out: &mut Vec<u8>,
    partition: Partition,
    record: &RecordRef<'_>,
    decoded: &Decoded,
    layout: Layout,
) {
    let shown = Shown {
        partition,
        offset: record.offset,
        timestamp: record.timestamp,
        key: record.key,
        value: record.value,
        format: record.format,
    };
    put_shown(out, shown, record.headers(), decoded, layout);
}

/// As [`put_fields`], of a record that has left its batch.
pub fn put_stored(
    out: &mut Vec<u8>,
    partition: Partition,
    stored: &StoredRecord,
    decoded: &Decoded,
    layout: Layout,
) {
    let record = &stored.record;
    let shown = Shown {
        partition,
        offset: stored.offset,
        timestamp: stored.timestamp,
        key: record.key.as_deref(),
        value: record.value.as_deref(),
        format: record.format,
    };
    let headers = record.headers.iter();
    let headers = headers.map(|(name, value)| (name.as_str(), value.as_ref()));
    put_shown(out, shown, headers, decoded, layout);
}

struct Shown<'a> {
    partition: Partition,
    offset: Offset,
    timestamp: Timestamp,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
    format: Format,
}

fn put_shown<'a, 'r>(
    out: &mut Vec<u8>,
    mut record: Shown<'r>,
    headers: impl Iterator<Item = (&'a str, &'a [u8])>,
    decoded: &'r Decoded,
    layout: Layout,
) {
    out.extend_from_slice(b"\"partition\":");
    put(out, &record.partition.0);
    out.extend_from_slice(b",\"offset\":");
    put(out, &record.offset.0);
    out.extend_from_slice(b",\"timestamp\":");
    put(out, &record.timestamp.0);
    if let Some((id, json)) = &decoded.key {
        out.extend_from_slice(b",\"key_schema_id\":");
        put(out, id);
        record.key = Some(json.as_bytes());
    }
    if let Some((id, json)) = &decoded.value {
        out.extend_from_slice(b",\"schema_id\":");
        put(out, id);
        (record.value, record.format) = (Some(json.as_bytes()), Format::Json);
    }
    match record.key.map(|key| (key, std::str::from_utf8(key))) {
        None => {}
        Some((_, Ok(key))) => {
            out.extend_from_slice(b",\"key\":");
            put(out, key);
        }
        Some((key, Err(_))) => {
            out.extend_from_slice(b",\"key_base64\":\"");
            put_base64(out, key);
            out.push(b'"');
        }
    }
    put_value(out, &record, layout);
    put_headers(
        out,
        headers.filter(|(name, _)| !decoded.replaces_header(name)),
    );
    out.push(b'}');
}

fn put_value(out: &mut Vec<u8>, record: &Shown<'_>, layout: Layout) {
    let Some(value) = record.value else {
        out.extend_from_slice(b",\"value\":null");
        return;
    };
    match (record.format, std::str::from_utf8(value)) {
        (Format::Json, Ok(json)) => {
            out.extend_from_slice(b",\"value\":");
            let start = out.len();
            out.extend_from_slice(value);
            if matches!(layout, Layout::OneLine | Layout::ExactLine) {
                // Inside JSON texts line breaks are always escaped: these stand between its parts.
                for byte in &mut out[start..] {
                    if matches!(byte, b'\n' | b'\r') {
                        *byte = b' ';
                    }
                }
            }
            if matches!(layout, Layout::Exact | Layout::RawValues) && is_ambiguous(value) {
                put_value_base64(out, value);
            }
            if layout == Layout::ExactLine {
                put_markers(out, json);
            }
        }
        (Format::Text, Ok(text)) => {
            out.extend_from_slice(b",\"value\":");
            put(out, text);
        }
        _ if layout == Layout::RawValues && RAW_BYTES_MIN <= value.len() => {
            out.extend_from_slice(b",\"value_base64\":\0");
            out.extend_from_slice(&(value.len() as u32).to_le_bytes());
            // The rest of the record and of the page then fits without another copy.
            out.reserve(value.len() + RAW_BYTES_MIN);
            out.extend_from_slice(value);
        }
        (Format::Binary, _) | (_, Err(_)) => put_value_base64(out, value),
    }
}

/// Whether a JSON value looks like text or a tombstone, or has white space that a parser drops.
fn is_ambiguous(json: &[u8]) -> bool {
    json.starts_with(b"\"") || json == b"null" || json.trim_ascii().len() != json.len()
}

/// Writes what `POST …/records` needs, besides `value`, to store the same JSON text.
fn put_markers(out: &mut Vec<u8>, json: &str) {
    let trimmed = json.trim_ascii();
    if trimmed.starts_with('"') || trimmed == "null" {
        out.extend_from_slice(b",\"format\":\"json\"");
    }
    if trimmed.len() != json.len() || json.contains(['\n', '\r']) {
        out.extend_from_slice(b",\"value_verbatim\":");
        put(out, json);
    }
}

fn put_value_base64(out: &mut Vec<u8>, value: &[u8]) {
    out.extend_from_slice(b",\"value_base64\":\"");
    put_base64(out, value);
    out.push(b'"');
}

fn put_headers<'a>(out: &mut Vec<u8>, headers: impl Iterator<Item = (&'a str, &'a [u8])>) {
    let mut any = false;
    for (name, value) in headers {
        out.extend_from_slice(match std::mem::replace(&mut any, true) {
            true => b",",
            false => b",\"headers\":[",
        });
        out.push(b'[');
        match std::str::from_utf8(value) {
            Ok(value) => {
                put(out, name);
                out.push(b',');
                put(out, value);
            }
            Err(_) => {
                put(out, &format!("{name};base64"));
                out.extend_from_slice(b",\"base64:");
                put_base64(out, value);
                out.push(b'"');
            }
        }
        out.push(b']');
    }
    if any {
        out.push(b']');
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use pilgrimage_core::record::{BatchBuilder, Codec, Producer, Record};
    use pilgrimage_core::types::Timestamp;

    fn rendered(record: &Record, layout: Layout) -> String {
        let mut builder = BatchBuilder::default();
        builder.push(record, Timestamp(17));
        let batch = builder.build(Codec::None, Producer::default()).unwrap();
        let unpacked = batch.unpack().unwrap();
        let mut out = Vec::new();
        let record = unpacked.records().next().unwrap().unwrap();
        put_record(&mut out, Partition(4), &record, &Decoded::default(), layout);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn what_came_in_as_text_json_or_bytes_goes_out_as_such() {
        let json = Record {
            value: Some(Bytes::from("{\n \"a\" : 1}")),
            format: Format::Json,
            ..Record::default()
        };
        for (record, layout, wanted) in [
            (
                Record::text("a\n\"é"),
                Layout::Verbatim,
                r#","value":"a\n\"é"}"#,
            ),
            (
                Record::binary("raw"),
                Layout::Verbatim,
                r#","value_base64":"cmF3"}"#,
            ),
            (Record::default(), Layout::Verbatim, r#","value":null}"#),
            (json.clone(), Layout::Verbatim, ",\"value\":{\n \"a\" : 1}}"),
            (json.clone(), Layout::Exact, ",\"value\":{\n \"a\" : 1}}"),
            (Record::text("a"), Layout::Exact, r#","value":"a"}"#),
            (
                Record::json(&"a").unwrap(),
                Layout::Verbatim,
                r#","value":"a"}"#,
            ),
            (
                Record::json(&"a").unwrap(),
                Layout::Exact,
                r#","value":"a","value_base64":"ImEi"}"#,
            ),
            (json, Layout::OneLine, r#","value":{  "a" : 1}}"#),
            (
                Record::default().with_key("k"),
                Layout::Verbatim,
                r#","key":"k","value":null}"#,
            ),
            (
                Record::default().with_key(&b"\xff"[..]),
                Layout::Verbatim,
                r#","key_base64":"/w==","value":null}"#,
            ),
            (
                Record::default()
                    .with_header("h", "v")
                    .with_header("h", &b"\xff"[..]),
                Layout::Verbatim,
                r#","value":null,"headers":[["h","v"],["h;base64","base64:/w=="]]}"#,
            ),
        ] {
            let wanted = format!(r#"{{"partition":4,"offset":0,"timestamp":17{wanted}"#);
            assert_eq!(rendered(&record, layout), wanted);
            serde_json::from_str::<pilgrimage_api::v1::Record>(&wanted).unwrap();
        }
    }
}
