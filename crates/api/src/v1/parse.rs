//! Records out of JSON without building a tree, as slices of the text that they stand in.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::Deserialize;
use serde::de::{self, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use pilgrimage_core::record::{
    Format, InvalidRecord, Record, check_json, check_millis, well_formed_json,
};
use pilgrimage_core::types::{Partition, Timestamp, limits, parse_date};

/// A record and the partition that it asks for.
pub type Addressed = (Option<Partition>, Record);

/// One record as it stands in a body: [`NewRecord`](super::NewRecord), borrowed.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WireRecord<'a> {
    #[serde(borrow, default)]
    key: Option<&'a RawValue>,
    #[serde(borrow, default)]
    key_base64: Option<&'a RawValue>,
    /// `null` is a value (the tombstone), absence is not.
    #[serde(borrow, default, deserialize_with = "present")]
    value: Option<&'a RawValue>,
    #[serde(borrow, default)]
    value_base64: Option<&'a RawValue>,
    #[serde(default)]
    headers: Option<WireHeaders>,
    #[serde(default)]
    timestamp: Option<WireTime>,
    #[serde(default)]
    partition: Option<u32>,
    /// Where a record stood that somebody has read, and sends on.
    #[serde(default)]
    offset: Option<IgnoredAny>,
    #[serde(default, rename = "topic")]
    _topic: Option<IgnoredAny>,
    /// The delivery of a queue's message that is sent on.
    #[serde(default, rename = "token")]
    _token: Option<IgnoredAny>,
    #[serde(default, rename = "attempt")]
    _attempt: Option<IgnoredAny>,
    #[serde(default, rename = "lock_ms")]
    _lock_ms: Option<IgnoredAny>,
    /// The schemas that decoded a record that is sent on.
    #[serde(default)]
    schema_id: Option<IgnoredAny>,
    #[serde(default, rename = "key_schema_id")]
    _key_schema_id: Option<IgnoredAny>,
    /// `"json"`: a string or `null` in `value` is a JSON value, not text or a tombstone.
    #[serde(borrow, default)]
    format: Option<&'a RawValue>,
    /// The exact text of a JSON `value`, as a string.
    #[serde(borrow, default)]
    value_verbatim: Option<&'a RawValue>,
}

fn present<'de: 'a, 'a, D: Deserializer<'de>>(from: D) -> Result<Option<&'a RawValue>, D::Error> {
    <&RawValue>::deserialize(from).map(Some)
}

/// Milliseconds since the epoch, or a date.
enum WireTime {
    Millis(Timestamp),
    Date(Timestamp),
}

impl<'de> Deserialize<'de> for WireTime {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct AsTime;
        impl Visitor<'_> for AsTime {
            type Value = WireTime;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(
                    "milliseconds since the epoch (multiply seconds by 1000), or an RFC 3339 time",
                )
            }

            fn visit_i64<E: de::Error>(self, millis: i64) -> Result<WireTime, E> {
                Ok(WireTime::Millis(Timestamp(millis)))
            }

            fn visit_u64<E: de::Error>(self, millis: u64) -> Result<WireTime, E> {
                let too_large = |_| E::invalid_value(de::Unexpected::Unsigned(millis), &self);
                let millis = millis.try_into().map_err(too_large)?;
                Ok(WireTime::Millis(Timestamp(millis)))
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<WireTime, E> {
                parse_date(text)
                    .map(WireTime::Date)
                    .ok_or_else(|| E::invalid_value(de::Unexpected::Other("string"), &self))
            }
        }
        from.deserialize_any(AsTime)
    }
}

/// Headers as an object of texts or lists of texts, or as a list of pairs.
struct WireHeaders(Vec<(String, Bytes)>);

impl<'de> Deserialize<'de> for WireHeaders {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct AsHeaders;
        impl<'de> Visitor<'de> for AsHeaders {
            type Value = WireHeaders;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(
                    "an object of strings or lists of strings, or a list of [name, value] pairs",
                )
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<WireHeaders, A::Error> {
                let mut headers = Vec::new();
                while let Some(name) = map.next_key::<String>()? {
                    map.next_value_seed(ValuesOf {
                        name,
                        headers: &mut headers,
                    })?;
                }
                Ok(WireHeaders(headers))
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<WireHeaders, A::Error> {
                let mut headers = Vec::new();
                while let Some((name, value)) = seq.next_element::<(String, String)>()? {
                    push_header(&mut headers, name, value)?;
                }
                Ok(WireHeaders(headers))
            }
        }
        from.deserialize_any(AsHeaders)
    }
}

fn push_header<E: de::Error>(
    headers: &mut Vec<(String, Bytes)>,
    name: String,
    value: String,
) -> Result<(), E> {
    if headers.len() == limits::HEADERS {
        return Err(E::custom(format_args!(
            "a record may have at most {} headers",
            limits::HEADERS
        )));
    }
    // As reads give what is not UTF-8.
    let binary = name
        .strip_suffix(";base64")
        .zip(value.strip_prefix("base64:"));
    let binary =
        binary.and_then(|(name, text)| Some((name.to_owned(), STANDARD.decode(text).ok()?)));
    headers.push(match binary {
        Some((name, value)) => (name, Bytes::from(value)),
        None => (name, Bytes::from(value)),
    });
    Ok(())
}

struct ValuesOf<'a> {
    name: String,
    headers: &'a mut Vec<(String, Bytes)>,
}

impl<'de> DeserializeSeed<'de> for ValuesOf<'_> {
    type Value = ();
    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValuesOf<'_> {
    type Value = ();

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a string or a list of strings")
    }

    fn visit_str<E: de::Error>(self, value: &str) -> Result<(), E> {
        push_header(self.headers, self.name, value.to_owned())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<(), A::Error> {
        let mut copied = 0;
        while let Some(value) = seq.next_element::<String>()? {
            // Each value gets a copy of the name, however long that is.
            if limits::HEADER_BYTES < copied {
                return Err(de::Error::custom(InvalidRecord::TooManyHeaders));
            }
            copied += self.name.len();
            push_header(self.headers, self.name.clone(), value)?;
        }
        Ok(())
    }
}

/// Why a part of a record was not taken.
type Refused = String;

const ONE_VALUE: &str = "give exactly one of value and value_base64";

/// The raw JSON as a slice of the body that it was parsed from.
pub fn slice_of(body: &Bytes, part: &str) -> Bytes {
    body.slice_ref(part.as_bytes())
}

/// A JSON string's text: a slice of the body unless it has escapes.
fn text_of(body: &Bytes, raw: &str, what: &str) -> Result<Bytes, Refused> {
    match raw
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'))
    {
        Some(plain) if !plain.contains('\\') => Ok(slice_of(body, plain)),
        Some(_) => serde_json::from_str::<String>(raw)
            .map(Bytes::from)
            .map_err(|error| format!("{what} is not valid text: {error}")),
        None => Err(format!("{what} must be a string")),
    }
}

fn decode_base64(body: &Bytes, raw: &str, what: &str) -> Result<Bytes, Refused> {
    let text = text_of(body, raw, what)?;
    STANDARD
        .decode(&text)
        .map(Bytes::from)
        .map_err(|error| format!("{what} is not base64: {error}"))
}

/// A JSON value as a record's value: text as text, `null` as a tombstone, anything else kept as it
/// is written.
pub fn value_of(body: &Bytes, raw: &RawValue) -> Result<(Option<Bytes>, Format), Refused> {
    let raw = raw.get();
    match raw.as_bytes().first() {
        Some(b'n') => Ok((None, Format::Binary)),
        Some(b'"') => Ok((Some(text_of(body, raw, "value")?), Format::Text)),
        _ => json_of(body, raw),
    }
}

fn json_of(body: &Bytes, raw: &str) -> Result<(Option<Bytes>, Format), Refused> {
    check_json(raw).map_err(|why| why.to_string())?;
    Ok((Some(slice_of(body, raw)), Format::Json))
}

/// The bytes of a valid JSON text, without the white space between its tokens.
fn tokens(json: &[u8]) -> impl Iterator<Item = u8> {
    let (mut in_string, mut escaped) = (false, false);
    json.iter().copied().filter(move |&byte| {
        in_string ^= byte == b'"' && !escaped;
        escaped = byte == b'\\' && !escaped;
        in_string || !byte.is_ascii_whitespace()
    })
}

/// The text of `value_verbatim`.
fn verbatim_of(body: &Bytes, raw: &RawValue) -> Result<Bytes, Refused> {
    let text = well_formed_json(text_of(body, raw.get(), "value_verbatim")?);
    match serde_json::from_slice::<&RawValue>(&text) {
        Ok(_) => Ok(text),
        Err(_) => Err("value_verbatim must be a string that contains JSON".into()),
    }
}

impl WireRecord<'_> {
    pub fn into_record(self, body: &Bytes) -> Result<Addressed, Refused> {
        self.into_record_with(body, &mut |_| None)
    }

    /// `raw` gets the JSON of a binary value, and returns the bytes if it stands for a raw value.
    pub fn into_record_with(
        self,
        body: &Bytes,
        raw: &mut dyn FnMut(&str) -> Option<Bytes>,
    ) -> Result<Addressed, Refused> {
        let key = match (self.key, self.key_base64) {
            (Some(_), Some(_)) => return Err("give key or key_base64, not both".into()),
            // A number is the key that its digits spell.
            (Some(key), None)
                if key
                    .get()
                    .starts_with(|c: char| c == '-' || c.is_ascii_digit()) =>
            {
                Some(slice_of(body, key.get()))
            }
            (Some(key), None) => Some(text_of(body, key.get(), "key")?),
            (None, Some(key)) => Some(decode_base64(body, key.get(), "key_base64")?),
            (None, None) => None,
        };
        if let Some(format) = self.format
            && !(format.get().eq_ignore_ascii_case("\"json\"") && self.value.is_some())
        {
            return Err("format must be \"json\" and needs a value".into());
        }
        let (mut value, format) = match (self.value, self.value_base64) {
            // A decoded value is JSON, even if it is a string or null.
            (Some(value), None) if self.format.is_some() || self.schema_id.is_some() => {
                json_of(body, value.get())?
            }
            (Some(value), None) => value_of(body, value)?,
            (None, Some(value)) => {
                let bytes = match raw(value.get()) {
                    Some(bytes) => bytes,
                    None => decode_base64(body, value.get(), "value_base64")?,
                };
                (Some(bytes), Format::Binary)
            }
            (Some(value), Some(base64)) => {
                // An exact page has both: a JSON value and its stored text.
                let stored = well_formed_json(decode_base64(body, base64.get(), "value_base64")?);
                let is_same = serde_json::from_slice::<&RawValue>(&stored).is_ok()
                    && tokens(&stored).eq(tokens(value.get().as_bytes()));
                if !is_same {
                    return Err(ONE_VALUE.into());
                }
                check_json(value.get()).map_err(|why| why.to_string())?;
                (Some(stored), Format::Json)
            }
            (None, None) => return Err(ONE_VALUE.into()),
        };
        if let Some(verbatim) = self.value_verbatim {
            let verbatim = verbatim_of(body, verbatim)?;
            // A value that was edited on the way, with jq for example, takes precedence.
            let is_current = |value: &Bytes| tokens(value).eq(tokens(&verbatim));
            if format == Format::Json && value.as_ref().is_some_and(is_current) {
                value = Some(verbatim);
            }
        }
        // A record from a read keeps the time that is stored, whatever it looks like.
        if let (Some(WireTime::Millis(time)), None) = (&self.timestamp, self.offset) {
            check_millis(*time)?;
        }
        let record = Record {
            key,
            value,
            format,
            headers: self.headers.map(|headers| headers.0).unwrap_or_default(),
            timestamp: self
                .timestamp
                .map(|(WireTime::Millis(time) | WireTime::Date(time))| time),
        };
        Ok((self.partition.map(Partition), record))
    }
}

/// Takes the one record that `line`, a slice of itself, consists of: a [`NewRecord`](super::NewRecord).
/// Half of a surrogate pair becomes U+FFFD.
///
/// # Errors
/// Why it is none, for whoever wrote it.
pub fn record_of_line(line: &Bytes) -> Result<Addressed, String> {
    let line = &well_formed_json(line.clone());
    let wire: WireRecord<'_> = serde_json::from_slice(line).map_err(|error| {
        // The parser counts lines from this one, its caller from the first.
        let (why, at) = (plain(&error), error.column());
        let why = why.split(" at line ").next().unwrap_or_default();
        format!("the line is not a record: {why} at column {at}")
    })?;
    wire.into_record(line)
}

/// The canonical fields of a record that [`record_of_line`] takes.
pub fn canonical_record(json: &str) -> Option<super::NewRecord> {
    let mut fields: BTreeMap<String, Box<RawValue>> = serde_json::from_str(json).ok()?;
    let has_value = fields.contains_key("value");
    fields.retain(|name, _| match name.as_str() {
        "value_base64" => !has_value,
        name => ["key", "key_base64", "value", "headers", "partition"].contains(&name),
    });
    if let Some(key) = fields
        .get_mut("key")
        .filter(|key| !key.get().starts_with(['"', 'n']))
    {
        *key = serde_json::value::to_raw_value(key.get()).ok()?;
    }
    serde_json::from_str(&serde_json::to_string(&fields).ok()?).ok()
}

/// The error without the names of our types, which tell a client nothing.
pub fn plain(error: &serde_json::Error) -> String {
    let why = error.to_string();
    match why.split_once("expected struct ") {
        Some((front, rest)) => {
            let rest = rest.split_once(' ').map_or("", |(_, rest)| rest);
            format!("{front}expected an object {rest}")
        }
        None => why,
    }
}
