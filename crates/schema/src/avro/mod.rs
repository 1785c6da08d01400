//! Avro schemas: parsing, compatibility, and conversion between binary data and JSON.
//!
//! The `apache-avro` crate serves only as a reference in tests. Its parser needs memory quadratic in the
//! length of a schema, and refuses defaults that other registries accept.

mod compatibility;
mod decode;
mod encode;
mod json;
mod logical;
mod model;
pub(crate) mod number;
mod parse;
mod payload;
pub(crate) mod resolved;
#[cfg(test)]
mod tests;
mod text;

use super::{Import, Violation};
use json::Json;
use model::Model;

/// A parsed Avro schema, with the types of its references.
pub struct Schema {
    model: Model,
    text: String,
    normalized: String,
    /// Whether stored records of a `bytes` schema may have a length.
    may_have_length: bool,
}

impl Schema {
    /// Parses `text`, which may use every named type that `imports` define.
    pub fn parse(text: &str, imports: &[Import<'_>]) -> Result<Self, String> {
        let document = parse::document(text)?;
        Ok(Self {
            model: parse::model(&document, imports)?,
            text: text::compact(text)?,
            normalized: text::normalized(document),
            may_have_length: false,
        })
    }

    /// Its own names that are not valid in Avro, as messages.
    pub(crate) fn flaws(&self) -> &[String] {
        &self.model.flaws
    }

    /// The text to store.
    pub fn text(&self, normalize: bool) -> String {
        if normalize {
            self.normalized.clone()
        } else {
            self.text.clone()
        }
    }

    /// Why this schema cannot read data that was written with `writer`; empty if it can.
    ///
    /// A message is a summary, then the field and any detail in parentheses.
    pub(crate) fn problems_reading(&self, writer: &Self) -> Vec<String> {
        compatibility::problems(&self.model, &writer.model)
    }

    /// Checks that `payload` is exactly one datum.
    pub fn check(&self, payload: &[u8]) -> Result<(), Violation> {
        decode::check(&self.model, payload)
    }

    /// Checks plain JSON and appends it to `payload` as a datum. An error leaves `payload` unchanged.
    pub(crate) fn encode(&self, json: &[u8], payload: &mut Vec<u8>) -> Result<(), Violation> {
        let value = Json::parse(json).map_err(violation)?;
        let start = payload.len();
        encode::datum(&self.model, &value, json.len(), payload)
            .inspect_err(|_| payload.truncate(start))
    }

    /// A datum as JSON that [`Self::encode`] reads back.
    pub fn decode(&self, payload: &[u8]) -> Result<String, Violation> {
        decode::to_json(&self.model, payload)
    }
}

/// A violation by the current value. Its path is built by [`within`] as the error is returned.
#[cold]
fn violation(reason: impl Into<String>) -> Violation {
    Violation {
        path: String::new(),
        reason: reason.into(),
    }
}

/// Puts a field name, map key or array index in front of a violation's path.
#[cold]
fn within(segment: impl std::fmt::Display, mut violation: Violation) -> Violation {
    let segment = format!("{segment:.100}");
    let segment = segment.replace('~', "~0").replace('/', "~1");
    violation.path = format!("/{segment}{}", violation.path);
    violation
}
