//! CloudEvents in structured mode. An event is kept as the same record that its binary mode makes:
//! attributes as `ce-` headers, data as the value, `partitionkey` as the key.

use std::borrow::Cow;
use std::collections::BTreeMap;

use axum::http::HeaderValue;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use percent_encoding::percent_decode;
use serde::de::{self, Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::growth::Keep;
use super::json_in::{Listed, not_json, too_many};
use crate::error::ApiError;
use crate::extract::cut;
use pilgrimage_api::v1::parse::{slice_of, value_of};
use pilgrimage_core::record::{Format, InvalidRecord, Record, check_json};
use pilgrimage_core::types::{Code, limits};

/// The attribute in a header: unquoted, then percent-decoded, and UTF-8 (HTTP binding, 3.1.3.2).
pub(crate) fn attribute_in(name: &str, header: &HeaderValue) -> Result<Bytes, ApiError> {
    let unquoted = match header.as_bytes() {
        [b'"', quoted @ .., b'"'] => {
            let mut bytes = quoted.iter().copied();
            let unescape = || match bytes.next()? {
                b'\\' => bytes.next(),
                byte => Some(byte),
            };
            std::iter::from_fn(unescape).collect()
        }
        plain => plain.to_vec(),
    };
    let invalid = |why: String| ApiError::invalid(format!("header {}: {why}", cut(name)));
    let text = percent_decode(&unquoted).decode_utf8();
    let text = text.map_err(|_| invalid("not percent-encoded UTF-8".into()))?;
    if name == "ce-specversion" {
        check_version(text.as_bytes()).map_err(invalid)?;
    }
    Ok(Bytes::from(text.into_owned()))
}

fn check_version(version: &[u8]) -> Result<(), String> {
    match version {
        b"1.0" => Ok(()),
        other => Err(format!(
            "specversion {:?} is not supported; use 1.0",
            cut(&String::from_utf8_lossy(other))
        )),
    }
}

/// The most attributes that are parsed of one event. A record has far fewer headers.
const ATTRIBUTES: usize = 16 * limits::HEADERS;

struct Event<'a>(BTreeMap<Cow<'a, str>, &'a RawValue>);

impl<'de> Deserialize<'de> for Event<'de> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Attributes;
        impl<'de> Visitor<'de> for Attributes {
            type Value = Event<'de>;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("a map")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Event<'de>, A::Error> {
                let mut attributes = BTreeMap::new();
                while let Some((name, raw)) = map.next_entry::<Cow<'de, str>, &RawValue>()? {
                    // An attribute that is null is one that is not there.
                    match raw.get() == "null" && name != "data" {
                        true => attributes.remove(&name),
                        false => attributes.insert(name, raw),
                    };
                    if ATTRIBUTES < attributes.len() {
                        return Err(de::Error::custom(InvalidRecord::TooManyHeaders));
                    }
                }
                Ok(Event(attributes))
            }
        }
        from.deserialize_map(Attributes)
    }
}

/// The record of a body that is one event.
pub(crate) fn event_of(body: &Bytes) -> Result<Record, ApiError> {
    let event: Event<'_> = serde_json::from_slice(body).map_err(|error| not_json(&error))?;
    record_of(body, &event).map_err(|why| ApiError::new(Code::InvalidBody, why))
}

/// The records of a body that is a list of events.
pub(crate) fn events_of(body: &Bytes, keep: Keep<'_>) -> Result<Vec<Record>, ApiError> {
    let events: Listed<'_> = serde_json::from_slice(body).map_err(|error| not_json(&error))?;
    let events = events.0.into_iter().enumerate();
    let records = events.map(|(index, raw)| event_at(index, &slice_of(body, raw.get())));
    records
        .filter(|record| record.as_ref().map_or(true, &mut *keep))
        .collect()
}

/// The record of the event that stands at `index` of such a list; `text` is all of it and nothing else.
pub(crate) fn event_at(index: usize, text: &Bytes) -> Result<Record, ApiError> {
    if index == limits::JSON_RECORDS {
        return Err(ApiError::new(Code::InvalidBody, too_many()));
    }
    let invalid = |why| ApiError::new(Code::InvalidBody, format!("event {index}: {why}"));
    let event = serde_json::from_slice::<Event<'_>>(text).map_err(|error| not_json(&error));
    let record = event.and_then(|event| record_of(text, &event).map_err(invalid));
    record.map_err(|error| error.with_record(Some(index)))
}

fn record_of(body: &Bytes, Event(event): &Event<'_>) -> Result<Record, String> {
    for required in ["specversion", "id", "source", "type"] {
        match event.get(required) {
            Some(raw) if raw.get().starts_with('"') && raw.get() != "\"\"" => {}
            _ => {
                return Err(format!("the event's {required} must be a non-empty string"));
            }
        }
    }
    let mut record = Record::default();
    for (name, raw) in event {
        match name.as_ref() {
            "data" | "data_base64" => {}
            "datacontenttype" => record
                .headers
                .push(("content-type".into(), attribute(name, raw)?)),
            name => {
                if !name
                    .bytes()
                    .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
                {
                    return Err(format!(
                        "attribute names are lower-case letters and digits, not {name:?}"
                    ));
                }
                let value = attribute(name, raw)?;
                match name {
                    "specversion" => check_version(&value)?,
                    "partitionkey" => record.key = Some(value.clone()),
                    _ => {}
                }
                record.headers.push((format!("ce-{name}"), value));
            }
        }
    }
    let binary = event.get("data_base64");
    let data = event
        .get("data")
        .filter(|raw| binary.is_none() || raw.get() != "null");
    match (data, binary) {
        (Some(_), Some(_)) => return Err("give data or data_base64, not both".into()),
        // Without a content type data is JSON, and so it is with one of JSON, a text or null as well.
        (Some(data), None) => {
            let kind = record
                .headers
                .iter()
                .find(|(name, _)| name == "content-type");
            (record.value, record.format) = match kind {
                Some((_, kind)) if !is_json(&String::from_utf8_lossy(kind)) => {
                    value_of(body, data)?
                }
                _ => {
                    check_json(data.get()).map_err(|why| why.to_string())?;
                    (Some(slice_of(body, data.get())), Format::Json)
                }
            }
        }
        (None, Some(data)) => {
            let text: Cow<'_, str> =
                serde_json::from_str(data.get()).map_err(|_| "data_base64 must be a string")?;
            let bytes = STANDARD
                .decode(text.as_bytes())
                .map_err(|error| format!("data_base64: {error}"))?;
            (record.value, record.format) = (Some(bytes.into()), Format::Binary);
        }
        // An event without data is not a tombstone.
        (None, None) => record.value = Some(Bytes::new()),
    }
    Ok(record)
}

/// Whether an event's content type is one of JSON: `*/json` or `*/*+json`.
pub(crate) fn is_json(kind: &str) -> bool {
    let kind = kind.split(';').next().unwrap_or_default();
    let kind = kind.trim().to_ascii_lowercase();
    kind.ends_with("/json") || kind.ends_with("+json")
}

/// An attribute's value in the text form that binary mode has: texts, integers and truth values.
fn attribute(name: &str, raw: &RawValue) -> Result<Bytes, String> {
    match raw.get().as_bytes().first() {
        Some(b'"') => serde_json::from_str::<String>(raw.get())
            .map(Bytes::from)
            .map_err(|error| format!("{name} is not valid text: {error}")),
        Some(b'{' | b'[' | b'n') | None => {
            Err(format!("{name} must be a string, a number or a boolean"))
        }
        Some(_) => Ok(Bytes::copy_from_slice(raw.get().as_bytes())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(json: &'static str) -> Result<Record, ApiError> {
        event_of(&Bytes::from_static(json.as_bytes()))
    }

    #[test]
    fn an_event_becomes_the_record_that_its_binary_mode_makes() {
        let got = record(
            r#"{"specversion":"1.0","id":"1","source":"/s","type":"t","partitionkey":"k","count":7,
               "datacontenttype":"application/json","data":{"a": 1}}"#,
        );
        let wanted = Record {
            value: Some(r#"{"a": 1}"#.into()),
            format: Format::Json,
            ..Record::default()
        }
        .with_key("k")
        .with_header("ce-count", "7")
        .with_header("content-type", "application/json")
        .with_header("ce-id", "1")
        .with_header("ce-partitionkey", "k")
        .with_header("ce-source", "/s")
        .with_header("ce-specversion", "1.0")
        .with_header("ce-type", "t");
        assert_eq!(got.unwrap(), wanted);
        for (rest, value, format) in [
            (r#""data":"hello""#, r#""hello""#, Format::Json),
            (r#""subject":null,"data":null"#, "null", Format::Json),
            (
                r#""datacontenttype":"text/plain","data":"hello""#,
                "hello",
                Format::Text,
            ),
            (
                r#""datacontenttype":"application/x+json; a=b","data":"hello""#,
                r#""hello""#,
                Format::Json,
            ),
        ] {
            let event =
                format!(r#"{{"specversion":"1.0","id":"1","source":"/s","type":"t",{rest}}}"#);
            let got = event_of(&Bytes::from(event)).unwrap();
            assert_eq!(
                (got.value, got.format),
                (Some(value.into()), format),
                "{rest}"
            );
            assert!(!got.headers.iter().any(|(name, _)| name == "ce-subject"));
        }
    }

    #[test]
    fn events_of_a_batch_are_refused_by_number() {
        let good =
            r#"{"specversion":"1.0","id":"1","source":"/s","type":"t","data_base64":"AP8="}"#;
        let batch =
            |second: &str| events_of(&Bytes::from(format!("[{good},{second}]")), &mut |_| true);
        assert_eq!(
            batch(good).unwrap()[1].value.as_deref(),
            Some(&b"\0\xff"[..])
        );
        for (bad, why) in [
            ("7", "invalid request body"),
            (
                r#"{"specversion":"1.0","id":"","source":"/s","type":"t"}"#,
                "event 1: the event's id",
            ),
            (
                r#"{"specversion":"1.0","id":"1","source":"/s","type":"t","Bad":"x"}"#,
                "lower-case",
            ),
            (
                r#"{"specversion":"1.0","id":"1","source":"/s","type":"t","x":{}}"#,
                "x must be a string",
            ),
            (
                r#"{"specversion":"1.0","id":"1","source":"/s","type":"t","data":1,"data_base64":""}"#,
                "not both",
            ),
        ] {
            let error = batch(bad).unwrap_err();
            assert!(
                error.problem().detail.contains(why),
                "{bad}: {}",
                error.problem().detail
            );
        }
    }
}
