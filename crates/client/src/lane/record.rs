//! Writes a value to publish as a record of a JSON list, which the node stores exactly as it would the value alone.

use std::io;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::header::{HeaderMap, HeaderValue};
use serde::Serialize;
use serde_json::value::RawValue;

use crate::records::header;
use crate::{ClientError, Publish};
use pilgrimage_api::v1::{CLOUDEVENT, CLOUDEVENT_BATCH, HEADER_PREFIX};
use pilgrimage_core::record::{JOB_EXPIRES, JOB_UNIQUE, check_millis};
use pilgrimage_core::types::limits;

/// A larger value gains nothing from company, and is cheaper to send as it is.
const RECORD_BYTES: usize = 64 * 1024;

#[derive(Serialize)]
enum Value<'a> {
    #[serde(rename = "value")]
    Text(&'a str),
    #[serde(rename = "value")]
    Json(&'a RawValue),
    #[serde(rename = "value_base64")]
    Binary(String),
}

/// A `NewRecord`, borrowed.
#[derive(Serialize)]
struct Listed<'a> {
    #[serde(flatten)]
    value: Value<'a>,
    /// Tells a JSON string from text, and `null` from a tombstone.
    #[serde(skip_serializing_if = "Option::is_none")]
    format: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    headers: Vec<(&'a str, &'a str)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timestamp: Option<i64>,
}

/// None if it is large or invalid, or if the node would first convert it.
pub(super) fn encode(publish: &Publish) -> Option<Vec<u8>> {
    let is_invalid = publish
        .timestamp
        .is_some_and(|it| check_millis(it).is_err());
    if is_invalid || RECORD_BYTES < publish.value.len() {
        return None;
    }
    let content_type = publish.content_type.as_deref();
    let value = value(content_type, &publish.value)?;
    // As in a request, names are in lower case, and the values of one name follow each other.
    let mut sent = HeaderMap::new();
    for (name, value) in &publish.headers {
        let (name, value) = header(name, value).ok()?;
        sent.try_append(name, value).ok()?;
    }
    let mut headers = Vec::from_iter(content_type.map(|it| ("content-type", it)));
    for (name, value) in &sent {
        let value = std::str::from_utf8(value.as_bytes()).ok()?;
        headers.push((name.as_str().strip_prefix(HEADER_PREFIX)?, value));
    }
    // HTTP drops the white space around a header's value.
    let is_padded = headers.iter().any(|(_, it)| it.trim_ascii() != *it);
    if is_padded || limits::HEADERS < headers.len() {
        return None;
    }
    serde_json::to_vec(&listed(publish, value, headers)).ok()
}

/// Whether it is a job that is unique or expires.
pub(super) fn has_terms(publish: &Publish) -> bool {
    let is_term = |name: &str| {
        [JOB_UNIQUE, JOB_EXPIRES]
            .iter()
            .any(|it| it.eq_ignore_ascii_case(name))
    };
    publish.headers.iter().any(|it| is_term(&it.0))
}

/// For a job that only a list can carry. It may be large, and loses the white space around a JSON value.
pub(super) fn encode_leniently(publish: &Publish) -> Result<Vec<u8>, ClientError> {
    let (content_type, bytes) = (publish.content_type.as_deref(), &publish.value);
    let value = value(content_type, bytes).or_else(|| value(content_type, bytes.trim_ascii()));
    let value = value.ok_or_else(|| {
        let why =
            "a job with a priority, a unique name or an expiry must be text, bytes or valid JSON";
        io::Error::new(io::ErrorKind::InvalidInput, why)
    })?;
    let own = publish.headers.iter();
    let own = Vec::from_iter(own.map(|(name, text)| (name.to_ascii_lowercase(), text)));
    let mut headers = Vec::from_iter(content_type.map(|it| ("content-type", it)));
    headers.extend(
        own.iter()
            .map(|(name, text)| (name.as_str(), text.as_str())),
    );
    Ok(serde_json::to_vec(&listed(publish, value, headers))?)
}

fn listed<'a>(
    publish: &'a Publish,
    value: Value<'a>,
    headers: Vec<(&'a str, &'a str)>,
) -> Listed<'a> {
    let is_ambiguous = matches!(&value, Value::Json(it) if it.get().starts_with(['"', 'n']));
    Listed {
        value,
        format: is_ambiguous.then_some("json"),
        key: publish.key.as_deref(),
        headers,
        timestamp: publish.timestamp.map(|it| it.0),
    }
}

fn value<'a>(content_type: Option<&str>, bytes: &'a [u8]) -> Option<Value<'a>> {
    let binary = || Value::Binary(STANDARD.encode(bytes));
    let text = || std::str::from_utf8(bytes).map_or_else(|_| binary(), Value::Text);
    let Some(content_type) = content_type else {
        return Some(text());
    };
    HeaderValue::from_str(content_type).ok()?.to_str().ok()?;
    let kind = content_type.split(';').next()?.trim().to_ascii_lowercase();
    match kind.as_str() {
        "" | "application/x-www-form-urlencoded" | CLOUDEVENT | CLOUDEVENT_BATCH => None,
        json if json == "application/json" || json.ends_with("+json") => {
            let json: &RawValue = serde_json::from_slice(bytes).ok()?;
            // A list does not keep the white space around a value.
            (json.get().len() == bytes.len()).then_some(Value::Json(json))
        }
        other if other.starts_with("text/") => Some(text()),
        _ => Some(binary()),
    }
}
