//! Filters on a record's key, headers and value.

use bytes::Bytes;
use serde_json::value::RawValue;

use super::Decoded;
use super::json_pointer;
use super::text_search::TextSearch;
use pilgrimage_core::record::{Format, Record, RecordRef, check_json};

/// Most headers and JSON values that a filter asks for.
const CONDITIONS: usize = 16;
/// Most names in the pointers of a filter, all together: for each the record may have to be read once more.
const POINTED: usize = 32;

/// Which records a reader wants.
#[derive(Debug, Default)]
pub struct Filter {
    key: Option<Bytes>,
    headers: Vec<(Vec<u8>, Vec<u8>)>,
    /// Pointers, each with the JSON text of its value.
    json: Vec<(String, String)>,
    text: Option<TextSearch>,
}

impl Filter {
    /// From `key=`, `header=NAME:VALUE` and `json=/POINTER:VALUE`.
    pub fn parse(
        key: Option<Bytes>,
        header_lines: Option<&[u8]>,
        json: Option<&str>,
    ) -> Result<Self, String> {
        let header = |line: &[u8]| {
            let colon = line.iter().position(|byte| *byte == b':');
            let colon = colon.ok_or_else(|| "header must be NAME:VALUE".to_owned())?;
            Ok((
                line[..colon].to_vec(),
                line[colon + 1..].trim_ascii_start().to_vec(),
            ))
        };
        let lines = header_lines
            .into_iter()
            .flat_map(|lines| lines.split(|byte| *byte == b'\n'));
        let headers: Result<_, String> = lines.map(header).collect();
        let part = |line: &str| {
            pointer_and_value(line).ok_or_else(|| {
                "json must be /POINTER:VALUE, a JSON pointer and a JSON value (strings in quotes)".to_owned()
            })
        };
        let lines = json.into_iter().flat_map(|lines| lines.split('\n'));
        let json: Result<_, String> = lines.map(part).collect();
        let (headers, json): (Vec<_>, Vec<(String, String)>) = (headers?, json?);
        let pointed = json.iter().flat_map(|(pointer, _)| pointer.matches('/'));
        if CONDITIONS < headers.len() + json.len() || POINTED < pointed.count() {
            return Err(format!(
                "a filter can have at most {CONDITIONS} header and JSON conditions, with at most {POINTED} pointer segments in total"
            ));
        }
        Ok(Self {
            key,
            headers,
            json,
            text: None,
        })
    }

    /// Adds `text=`. Every record contains the empty text.
    pub fn containing(self, text: Option<&str>) -> Self {
        let text = text.filter(|text| !text.is_empty()).map(TextSearch::new);
        Self { text, ..self }
    }

    /// Whether it lets everything through.
    pub fn is_open(&self) -> bool {
        self.key.is_none() && self.headers.is_empty() && self.json.is_empty() && self.text.is_none()
    }

    /// Whether a comparison may read the whole record, and not only its key and headers.
    pub fn reads_values(&self) -> bool {
        !self.json.is_empty() || self.text.is_some()
    }

    /// Bytes that every record that it lets through has as its key or as a header's value, unless keys are decoded.
    pub fn anchor(&self) -> Option<&[u8]> {
        let header = || self.headers.first().map(|(_, value)| &value[..]);
        self.key.as_deref().or_else(header)
    }

    pub fn lets_through(&self, record: &impl Fields, decoded: &Decoded) -> bool {
        // A key that is decoded to a string matches with and without its quotes.
        let is_decoded = |key: &[u8]| {
            decoded.key.as_ref().is_some_and(|(_, json)| {
                let text = || serde_json::from_str::<String>(json);
                json.as_bytes() == key || text().is_ok_and(|text| text.as_bytes() == key)
            })
        };
        if let Some(key) = &self.key
            && record.key() != Some(&key[..])
            && !is_decoded(key)
        {
            return false;
        }
        let has = |(name, value): &(Vec<u8>, Vec<u8>)| {
            record.any_header(|n, v| n.as_bytes().eq_ignore_ascii_case(name) && v == value)
        };
        let contains = |text: &TextSearch| text.matches(record, decoded);
        if !self.headers.iter().all(has) || !self.text.as_ref().is_none_or(contains) {
            return false;
        }
        if self.json.is_empty() {
            return true;
        }
        let value = record.value().filter(|_| record.format() == Format::Json);
        let decoded = decoded.value.as_ref().map(|(_, json)| json.as_str());
        let Some(text) = decoded.or_else(|| std::str::from_utf8(value?).ok()) else {
            return false;
        };
        let is_there =
            |(pointer, wanted): &(String, String)| json_pointer::is_at(text, pointer, wanted);
        self.json.iter().all(is_there)
    }
}

/// A pointer may contain colons itself: the first one behind which there is a JSON value counts.
fn pointer_and_value(text: &str) -> Option<(String, String)> {
    if !text.starts_with(['/', ':']) {
        return None;
    }
    text.match_indices(':').find_map(|(at, _)| {
        let value: &RawValue = serde_json::from_str(&text[at + 1..]).ok()?;
        check_json(value.get()).ok()?;
        Some((text[..at].to_owned(), value.get().to_owned()))
    })
}

/// A record, inside its batch or out of it.
pub trait Fields {
    fn key(&self) -> Option<&[u8]>;
    fn value(&self) -> Option<&[u8]>;
    fn format(&self) -> Format;
    fn any_header(&self, matches: impl Fn(&str, &[u8]) -> bool) -> bool;
}

impl Fields for RecordRef<'_> {
    fn key(&self) -> Option<&[u8]> {
        self.key
    }
    fn value(&self) -> Option<&[u8]> {
        self.value
    }
    fn format(&self) -> Format {
        self.format
    }
    fn any_header(&self, matches: impl Fn(&str, &[u8]) -> bool) -> bool {
        self.headers().any(|(name, value)| matches(name, value))
    }
}

impl Fields for Record {
    fn key(&self) -> Option<&[u8]> {
        self.key.as_deref()
    }
    fn value(&self) -> Option<&[u8]> {
        self.value.as_deref()
    }
    fn format(&self) -> Format {
        self.format
    }
    fn any_header(&self, matches: impl Fn(&str, &[u8]) -> bool) -> bool {
        self.headers
            .iter()
            .any(|(name, value)| matches(name, value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_core::record::{BatchBuilder, Codec, Producer};
    use pilgrimage_core::types::Timestamp;

    fn passes(filter: &Filter, record: &Record) -> bool {
        let mut builder = BatchBuilder::default();
        builder.push(record, Timestamp(0));
        let batch = builder.build(Codec::None, Producer::default()).unwrap();
        let unpacked = batch.unpack().unwrap();
        let record = unpacked.records().next().unwrap().unwrap();
        filter.lets_through(&record, &Decoded::default())
    }

    #[test]
    fn filters_look_at_key_header_and_json_and_all_must_hold() {
        let json = Record::json(&serde_json::json!({"a:b": [1, {"c": "x"}], "n": null})).unwrap();
        let record = json.with_key("k").with_header("Trace", "7");
        for (key, header, json, wanted) in [
            (None, None, None, true),
            (Some("k"), Some("trace:7"), Some(r#"/a:b/1/c:"x""#), true),
            (Some("K"), None, None, false),
            (None, Some("trace:8"), None, false),
            (None, None, Some("/a:b/0:1"), true),
            (None, None, Some("/a:b/0:2"), false),
            (None, None, Some("/n:null"), true),
            (None, None, Some("/missing:null"), false),
            (Some("k"), Some("trace:7"), Some("/a:b/0:2"), false),
            (None, Some("trace:7\nother:1"), None, false),
            (
                None,
                Some("trace:7\nTRACE: 7"),
                Some("/n:null\n/a:b/0:1"),
                true,
            ),
            (None, None, Some("/n:null\n/a:b/0:2"), false),
        ] {
            let filter = Filter::parse(
                key.map(|key: &str| Bytes::from(key.to_owned())),
                header.map(str::as_bytes),
                json,
            )
            .unwrap();
            assert_eq!(
                passes(&filter, &record),
                wanted,
                "{key:?} {header:?} {json:?}"
            );
        }
        let text = Filter::parse(None, None, Some(":1")).unwrap();
        assert!(!passes(&text, &Record::text("1")));
        for (header, json) in [
            (Some("no-colon"), None),
            (None, Some("/a:x")),
            (None, Some("a:1")),
            (None, Some("")),
        ] {
            assert!(
                Filter::parse(None, header.map(str::as_bytes), json).is_err(),
                "{header:?} {json:?}"
            );
        }
    }
}
