//! JSON text handled without turning its numbers into floats.

use std::collections::BTreeMap;

use pilgrimage_core::types::limits;
use serde::Serialize;
use serde_json::value::RawValue;

/// Maximum nesting of a [`Tree`]: a record's value inside the lists and objects of a command's output.
const DEPTH_MAX: usize = limits::JSON_DEPTH + 8;

/// A parsed JSON value whose numbers keep their digits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub(crate) enum Tree {
    Null,
    Bool(bool),
    /// The number as it was written. It serializes as a string.
    Number(String),
    String(String),
    Array(Vec<Tree>),
    Object(BTreeMap<String, Tree>),
}

impl Tree {
    pub(crate) fn parse(text: &str) -> serde_json::Result<Self> {
        Self::nested(serde_json::from_str(text)?, 0)
    }

    fn nested(raw: &RawValue, depth: usize) -> serde_json::Result<Self> {
        if DEPTH_MAX < depth {
            return Err(serde::de::Error::custom("the value is nested too deeply"));
        }
        let text = raw.get();
        let child = |raw: &RawValue| Self::nested(raw, depth + 1);
        Ok(match text.as_bytes().first() {
            Some(b'n') => Self::Null,
            Some(b't' | b'f') => Self::Bool(text == "true"),
            Some(b'"') => Self::String(serde_json::from_str(text)?),
            Some(b'[') => {
                let items: Vec<&RawValue> = serde_json::from_str(text)?;
                Self::Array(items.into_iter().map(child).collect::<Result<_, _>>()?)
            }
            Some(b'{') => {
                let mut object = BTreeMap::new();
                for (name, raw) in members(text.as_bytes())? {
                    object.insert(name, child(raw)?);
                }
                Self::Object(object)
            }
            _ => Self::Number(text.to_owned()),
        })
    }

    /// Replaces the text of every number.
    pub(crate) fn rewrite_numbers(&mut self, with: &mut impl FnMut(&str) -> String) {
        match self {
            Self::Number(text) => *text = with(text),
            Self::Array(items) => items.iter_mut().for_each(|item| item.rewrite_numbers(with)),
            Self::Object(all) => all.values_mut().for_each(|item| item.rewrite_numbers(with)),
            Self::Null | Self::Bool(_) | Self::String(_) => {}
        }
    }
}

/// The members of a JSON object, each as it was written.
pub(crate) fn members(object: &[u8]) -> serde_json::Result<BTreeMap<String, &RawValue>> {
    serde_json::from_slice(object)
}

/// Appends `thing` as JSON without line breaks.
pub(crate) fn put_line(out: &mut Vec<u8>, thing: &impl Serialize) -> serde_json::Result<()> {
    let start = out.len();
    serde_json::to_writer(&mut *out, thing)?;
    // Strings escape their line breaks, so these are white space in a value that is kept as written.
    for byte in &mut out[start..] {
        if matches!(byte, b'\n' | b'\r') {
            *byte = b' ';
        }
    }
    Ok(())
}

/// Tracks whether the bytes of a JSON text are part of a string.
#[derive(Debug, Default)]
pub(crate) struct Strings {
    inside: bool,
    escaped: bool,
}

impl Strings {
    /// Takes the next byte; true if it belongs to a string, including its quotes.
    pub(crate) fn step(&mut self, byte: u8) -> bool {
        let was_inside = self.inside;
        if self.escaped {
            self.escaped = false;
        } else if byte == b'"' {
            self.inside = !self.inside;
        } else {
            self.escaped = self.inside && byte == b'\\';
        }
        was_inside || self.inside
    }
}

/// Valid JSON without the white space between its tokens.
pub(crate) fn compact(json: &[u8]) -> Vec<u8> {
    let mut strings = Strings::default();
    let bytes = json.iter().copied();
    bytes
        .filter(|&byte| strings.step(byte) || !byte.is_ascii_whitespace())
        .collect()
}
