//! A record's content type and headers as HTTP headers.

use bytes::Bytes;
use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};

use pilgrimage_api::v1::HEADER_PREFIX;
use pilgrimage_core::record::Format;
use pilgrimage_core::types::limits;

/// What an attribute may not hold as a header: CloudEvents over HTTP, 3.1.3.2.
const ENCODED: AsciiSet = CONTROLS.add(b' ').add(b'"').add(b'%');

/// An attribute as it goes into a header.
pub fn attribute_out(value: &[u8]) -> String {
    percent_encode(value, &ENCODED).to_string()
}

/// The content type that the record was produced with, or else that of its format. A CloudEvent gains none, since
/// the content type is one of its attributes; only JSON data in structured mode implies one.
pub fn content_type(headers: &[(String, Bytes)], format: Format) -> Option<HeaderValue> {
    let own = headers
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case("content-type"));
    let own = own.filter(|(_, kind)| kind.len() <= limits::HEADER_BYTES);
    let own = own.and_then(|(_, kind)| HeaderValue::from_bytes(kind).ok());
    let implied = match format {
        Format::Json => "application/json",
        _ if headers.iter().any(|(name, _)| name == "ce-specversion") => return own,
        Format::Text => "text/plain; charset=utf-8",
        Format::Binary => "application/octet-stream",
    };
    own.or(Some(HeaderValue::from_static(implied)))
}

/// Gives record headers back under names that mean nothing to HTTP; those that cannot be written
/// as an HTTP header are left to the other forms.
pub fn put_record_headers(headers: &mut HeaderMap, record: &[(String, Bytes)]) {
    // Kafka clients may write more than HTTP clients and servers accept.
    let mut bytes_left = limits::HEADER_BYTES;
    for (name, value) in record.iter().take(limits::HEADERS) {
        let Some(left) = bytes_left.checked_sub(name.len() + value.len()) else {
            continue;
        };
        bytes_left = left;
        let (name, value) = match name.starts_with("ce-") {
            true => (name.clone(), HeaderValue::from_str(&attribute_out(value))),
            false => (
                format!("{HEADER_PREFIX}{name}"),
                HeaderValue::from_bytes(value),
            ),
        };
        if let (Ok(name), Ok(value)) = (HeaderName::from_bytes(name.as_bytes()), value) {
            headers.append(name, value);
        }
    }
}
