//! JSON Schema: parsing, validation and compatibility.
//!
//! [`documents`] and [`graph`] turn a schema and its imports into one graph. [`diff`] compares two
//! graphs. The `jsonschema` crate validates against the graph's [`flat`] form, within [`cost`].

mod cost;
mod diff;
mod documents;
mod ecma;
mod flat;
mod graph;
mod keywords;
mod matching;
mod metered;
mod pattern;
#[cfg(test)]
mod tests;
mod text;
mod validator;

use serde::de::IgnoredAny;

use crate::{Import, Violation, limits};
use cost::Cost;
use graph::Graph;
use validator::Validator;

/// A JSON Schema with its references resolved.
pub struct Schema {
    text: String,
    graph: Graph,
    validator: Validator,
    /// Why the schema could not be compiled. The graph and the validator then mean nothing.
    flaw: Option<String>,
}

impl Schema {
    /// Parses a schema. Without a known `$schema` it is of draft 7.
    pub fn parse(text: &str, imports: &[Import<'_>]) -> Result<Self, String> {
        let root = documents::parse(text)?;
        validator::check_schema(text, documents::draft(&root))?;
        let graph = Graph::new(&documents::registry(root, imports)?)?;
        let cost = Cost::of(&graph)?;
        let validator = Validator::new(&graph, cost)?;
        Ok(Self {
            text: text::compact(text),
            graph,
            validator,
            flaw: None,
        })
    }

    /// A schema that does not compile because of `flaw`. Its records can be decoded, but not checked.
    pub(crate) fn unchecked(text: &str, flaw: String) -> Result<Self, String> {
        if documents::parse(text).is_err()
            || text::check_bounds(text.as_bytes(), limits::SCHEMA_DEPTH).is_err()
        {
            return Err(flaw);
        }
        Ok(Self {
            text: text::compact(text),
            flaw: Some(flaw),
            ..Self::parse("{}", &[])?
        })
    }

    pub(crate) fn flaws(&self) -> &[String] {
        self.flaw.as_slice()
    }

    /// The schema without blanks; with `normalize`, its keys are also sorted.
    pub fn text(&self, normalize: bool) -> String {
        if normalize {
            text::sorted(&self.text)
        } else {
            self.text.clone()
        }
    }

    /// Why this schema may refuse data that `writer` accepts. `lenient` waives the rules of open and closed objects.
    pub(crate) fn problems_reading(&self, writer: &Self, lenient: bool) -> Vec<String> {
        if let Some(flaw) = self.flaw.as_ref().or(writer.flaw.as_ref()) {
            return vec![format!("an invalid schema cannot be compared: {flaw:.300}")];
        }
        diff::problems(&self.graph, &writer.graph, lenient)
    }

    /// Checks one JSON value.
    pub(crate) fn check(&self, json: &[u8]) -> Result<(), Violation> {
        match &self.flaw {
            Some(flaw) => Err(violation(format!(
                "the imported schema cannot check records: {flaw}"
            ))),
            None => self.validator.check(json),
        }
    }
}

/// A payload as JSON on one line.
pub(super) fn decode(payload: &[u8]) -> Result<String, Violation> {
    if limits::DECODED_BYTES < payload.len() {
        let limit = limits::DECODED_BYTES;
        return Err(violation(format!("it is larger than {limit} bytes")));
    }
    text::check_bounds(payload, limits::DATA_DEPTH).map_err(violation)?;
    let json = str::from_utf8(payload).map_err(not_json)?;
    serde_json::from_str::<IgnoredAny>(json).map_err(not_json)?;
    Ok(if payload.contains(&b'\n') || payload.contains(&b'\r') {
        text::compact(json)
    } else {
        json.trim().to_owned()
    })
}

/// Valid JSON of bounded depth, without blanks and with sorted keys.
pub(super) fn canonical(json: &str) -> String {
    text::sorted(&text::compact(json))
}

/// Valid JSON with one spelling for each number.
pub(super) fn plain_numbers(json: &str) -> String {
    text::plain_numbers(json)
}

/// A violation by the whole value.
fn violation(reason: String) -> Violation {
    let path = String::new();
    Violation { path, reason }
}

fn not_json(error: impl std::fmt::Display) -> Violation {
    violation(format!("it is not valid JSON: {error}"))
}
