//! Filters on a record's key, headers and value.

use bytes::Bytes;
use serde_json::value::RawValue;

use super::Decoded;
use super::event_types::TypeCondition;
use super::json_pointer;
use super::text_search::TextSearch;
use pilgrimage_core::record::{Format, Record, RecordRef, check_json};

/// Most headers and JSON values that a filter asks for.
const CONDITIONS: usize = 16;
/// Most alternative headers. They are found by lookup, so there may be more of them.
const ANY_HEADERS: usize = 64;
/// Most names in the pointers of a filter, all together: for each the record may have to be read once more.
const POINTED: usize = 32;

/// A header's name and value.
type HeaderCondition = (Vec<u8>, Vec<u8>);

/// Which records a reader wants.
#[derive(Debug, Default)]
pub struct Filter {
    key: Option<Bytes>,
    /// Whether `key` matches only the stored bytes, and no decoded key.
    is_key_exact: bool,
    headers: Vec<HeaderCondition>,
    /// Pointers, each with the JSON text of its value.
    json: Vec<(String, String)>,
    text: Option<TextSearch>,
    /// Of each of these two, one condition must hold, unless it has none.
    any_header: Vec<HeaderCondition>,
    any_json: Vec<(String, String)>,
    types: Option<Box<TypeCondition>>,
}

impl Filter {
    /// From `key=`, `header=NAME:VALUE` and `json=/POINTER:VALUE`.
    pub fn parse(
        key: Option<Bytes>,
        header_lines: Option<&[u8]>,
        json: Option<&str>,
    ) -> Result<Self, String> {
        let lines = header_lines
            .into_iter()
            .flat_map(|lines| lines.split(|byte| *byte == b'\n'));
        let headers = lines.map(header_condition).collect::<Result<_, _>>()?;
        let lines = json.into_iter().flat_map(|lines| lines.split('\n'));
        let filter = Self {
            key,
            headers,
            json: lines.map(json_condition).collect::<Result<_, _>>()?,
            ..Self::default()
        };
        filter.checked()
    }

    /// Adds alternatives: a record must have one of these headers, and one of these JSON values.
    pub fn with_any(mut self, headers: &[String], json: &[String]) -> Result<Self, String> {
        for line in headers {
            self.any_header.push(header_condition(line.as_bytes())?);
        }
        for line in json {
            self.any_json.push(json_condition(line)?);
        }
        self.checked()
    }

    fn checked(self) -> Result<Self, String> {
        let json = self.json.iter().chain(&self.any_json);
        let pointed = json.clone().flat_map(|(pointer, _)| pointer.matches('/'));
        if CONDITIONS < self.headers.len() + json.count() || POINTED < pointed.count() {
            return Err(format!(
                "a filter can have at most {CONDITIONS} header and JSON conditions, with at most {POINTED} pointer segments in total"
            ));
        }
        if ANY_HEADERS < self.any_header.len() {
            return Err(format!("any_header can have at most {ANY_HEADERS} entries"));
        }
        Ok(self)
    }

    /// Adds `text=`. Every record contains the empty text.
    pub fn containing(self, text: Option<&str>) -> Self {
        let text = text.filter(|text| !text.is_empty()).map(TextSearch::new);
        Self { text, ..self }
    }

    /// Adds the event types of a subscription.
    pub fn with_types(self, types: Option<TypeCondition>) -> Self {
        let types = types.map(Box::new);
        Self { types, ..self }
    }

    /// Replaces the key by one that must match byte for byte, if there is one. Different keys can decode to the same text.
    pub fn only_key(mut self, key: Option<Bytes>) -> Self {
        if key.is_some() {
            (self.key, self.is_key_exact) = (key, true);
        }
        self
    }

    /// The key that it asks for.
    pub fn key(&self) -> Option<&[u8]> {
        self.key.as_deref()
    }

    /// Whether its key matches only the stored bytes.
    pub fn is_key_exact(&self) -> bool {
        self.is_key_exact
    }

    /// Whether it lets everything through.
    pub fn is_open(&self) -> bool {
        self.key.is_none()
            && self.headers.is_empty()
            && self.any_header.is_empty()
            && self.types.is_none()
            && !self.reads_values()
    }

    /// Whether a comparison may read the whole record, and not only its key and headers.
    pub fn reads_values(&self) -> bool {
        !self.json.is_empty()
            || !self.any_json.is_empty()
            || self.text.is_some()
            || self.types.as_ref().is_some_and(|it| it.reads_values())
    }

    /// Every record that it lets through has one of these as its key or as a header's value, unless keys are decoded.
    /// None stands for any record.
    pub fn anchors(&self) -> Vec<Option<&[u8]>> {
        let header = || self.headers.first().map(|(_, value)| &value[..]);
        let alternatives = self.any_header.iter().map(|(_, value)| Some(&value[..]));
        match (self.key.as_deref().or_else(header), &self.types) {
            (None, _) if !self.any_header.is_empty() => alternatives.collect(),
            (None, Some(wanted)) if !wanted.reads_values() => wanted.types().map(Some).collect(),
            (required, _) => vec![required],
        }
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
            && (self.is_key_exact || !is_decoded(key))
        {
            return false;
        }
        let has = |(name, value): &HeaderCondition| {
            record.any_header(|n, v| n.as_bytes().eq_ignore_ascii_case(name) && v == value)
        };
        let contains = |text: &TextSearch| text.matches(record, decoded);
        let has_any = || self.any_header.is_empty() || self.any_header.iter().any(has);
        if !self.headers.iter().all(has) || !has_any() || !self.text.as_ref().is_none_or(contains) {
            return false;
        }
        if self.types.as_ref().is_some_and(|it| !it.matches(record)) {
            return false;
        }
        if self.json.is_empty() && self.any_json.is_empty() {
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
            && (self.any_json.is_empty() || self.any_json.iter().any(is_there))
    }
}

fn header_condition(line: &[u8]) -> Result<HeaderCondition, String> {
    let colon = line.iter().position(|byte| *byte == b':');
    let colon = colon.ok_or_else(|| "header must be NAME:VALUE".to_owned())?;
    let value = line[colon + 1..].trim_ascii_start();
    Ok((line[..colon].to_vec(), value.to_vec()))
}

fn json_condition(line: &str) -> Result<(String, String), String> {
    pointer_and_value(line).ok_or_else(|| {
        "json must be /POINTER:VALUE, a JSON pointer and a JSON value (strings in quotes)"
            .to_owned()
    })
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
    fn an_exact_key_does_not_match_a_decoded_one() {
        let record = Record::text("v").with_key(&b"\0\0\0\0\x01\x06ada"[..]);
        let decoded = Decoded {
            key: Some((1, "\"ada\"".into())),
            value: None,
        };
        for key in ["ada", "\"ada\""].map(|key| Some(Bytes::from(key))) {
            let filter = Filter::parse(key.clone(), None, None).unwrap();
            assert!(filter.lets_through(&record, &decoded));
            assert!(!filter.only_key(key).lets_through(&record, &decoded));
        }
        let exact = Filter::default().only_key(record.key.clone());
        assert!(exact.lets_through(&record, &decoded));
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
