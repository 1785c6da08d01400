//! The error of a record that breaks its schema.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::fmt;

/// Where and how data breaks a schema.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// A JSON pointer to the field; empty for the whole value.
    pub path: String,
    pub reason: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.path.as_str() {
            "" => write!(f, "{:.300}", self.reason),
            path => write!(f, "field {path:.300}: {:.300}", self.reason),
        }
    }
}
