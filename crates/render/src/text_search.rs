//! The `text` filter: a case-insensitive substring search in a record's key, headers and value.

use super::Decoded;
use super::filter::Fields;

/// The text to look for, in lower case.
#[derive(Debug)]
pub(crate) struct TextSearch(String);

impl TextSearch {
    pub(crate) fn new(text: &str) -> Self {
        Self(lower_case(text))
    }

    /// A decoded key or value is searched in place of its stored bytes.
    pub(crate) fn matches(&self, record: &impl Fields, decoded: &Decoded) -> bool {
        let part = |stored: Option<&[u8]>, decoded: &Option<(u32, String)>| match decoded {
            Some((_, json)) => self.is_in(json.as_bytes()),
            None => stored.is_some_and(|bytes| self.is_in(bytes)),
        };
        part(record.key(), &decoded.key)
            || part(record.value(), &decoded.value)
            || record.any_header(|name, value| self.is_in(name.as_bytes()) || self.is_in(value))
    }

    /// Many producers write `é` as `\u00e9`, so both spellings are searched.
    fn is_in(&self, bytes: &[u8]) -> bool {
        let text = String::from_utf8_lossy(bytes);
        let contains = |text: &str| lower_case(text).contains(&self.0);
        contains(&text) || (text.contains('\\') && contains(&unescape(&text)))
    }
}

/// By character: `str::to_lowercase` maps a sigma by its position in a word, which a substring changes.
fn lower_case(text: &str) -> String {
    match text.is_ascii() {
        true => text.to_ascii_lowercase(),
        false => {
            let lower = text.chars().flat_map(char::to_lowercase);
            lower.map(|c| if c == 'ς' { 'σ' } else { c }).collect()
        }
    }
}

/// Replaces JSON's escape sequences with the characters that they stand for.
fn unescape(mut text: &str) -> String {
    let mut units: Vec<u16> = Vec::with_capacity(text.len());
    while let Some((before, rest)) = text.split_once('\\') {
        units.extend(before.encode_utf16());
        let hex = || u16::from_str_radix(rest.get(1..5)?, 16).ok();
        let (unit, length) = match rest.bytes().next() {
            Some(b'u') => hex().map_or((b'\\'.into(), 0), |unit| (unit, 5)),
            Some(byte @ (b'"' | b'\\' | b'/')) => (byte.into(), 1),
            Some(b'n') => (b'\n'.into(), 1),
            Some(b'r') => (b'\r'.into(), 1),
            Some(b't') => (b'\t'.into(), 1),
            _ => (b'\\'.into(), 0),
        };
        units.push(unit);
        text = &rest[length..];
    }
    units.extend(text.encode_utf16());
    String::from_utf16_lossy(&units)
}
