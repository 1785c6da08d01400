//! Problem documents (RFC 9457).

use std::borrow::Cow;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use pilgrimage_core::types::{Code, Outcome};

/// The body of every error response: a problem document (RFC 9457).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Problem {
    /// Path of the code's documentation on the node.
    #[serde(rename = "type")]
    pub kind: Cow<'static, str>,
    /// The code as human-readable text.
    pub title: Cow<'static, str>,
    /// The HTTP status.
    pub status: u16,
    /// What failed, why, and what to do.
    pub detail: String,
    /// The stable error code for programs.
    pub code: Code,
    /// Whether the same request may succeed later.
    pub retryable: bool,
    /// Whether the request had an effect.
    pub outcome: Outcome,
    /// The partition's end offset, with `offset_mismatch` and `offset_out_of_range`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end_offset: Option<u64>,
    /// The partition that the offsets refer to, or that a write named and that does not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<u32>,
    /// The partition's start offset, with `offset_trimmed`; the offset to continue reading at, with
    /// `log_truncated` and `record_corrupt`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_offset: Option<u64>,
    /// In an NDJSON stream: the rejected line, counted from 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub line: Option<u64>,
    /// In an NDJSON stream: the number of leading lines that were still appended and acknowledged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acknowledged: Option<u64>,
    /// With `forbidden`: `credentials` if the request has no valid ones, or `rights` if its caller lacks a permission.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing: Option<String>,
    /// The record of the request that was refused, counted from 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub record: Option<usize>,
    /// If only some partitions have stored the records of a JSON write of up to 1,000, the records that are stored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false, inline)]
    pub stored: Vec<StoredPosition>,
    /// In an NDJSON stream of which only some partitions have stored their records: the lines beyond `acknowledged`
    /// that are stored, as pairs of a first and a last line, counted from 1.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false, value_type = Vec<Vec<u64>>)]
    pub stored_lines: Vec<[u64; 2]>,
    /// In an NDJSON stream: the lines beyond `acknowledged` that may be stored, in the same form. Lines that neither
    /// list has are not stored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false, value_type = Vec<Vec<u64>>)]
    pub unknown_lines: Vec<[u64; 2]>,
    /// In an NDJSON stream with `dead_letter`: the number of lines that are stored in that topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dead_lettered: Option<u64>,
    /// In a transaction: the topic in whose list `record` counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
}

/// A record of a write that has failed for others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StoredPosition {
    /// The record of the request, counted from 0.
    pub record: usize,
    /// Its partition.
    pub partition: u32,
    /// Its offset.
    pub offset: u64,
    /// Its time, in milliseconds since the epoch.
    pub timestamp: i64,
}

impl Problem {
    /// A problem of this code.
    pub fn new(code: Code, detail: impl Into<String>) -> Self {
        Self {
            kind: format!("/docs/problems#{code}").into(),
            title: code.as_str().replace('_', " ").into(),
            status: code.status(),
            detail: detail.into(),
            code,
            retryable: code.retryable(),
            outcome: code.outcome(),
            end_offset: None,
            partition: None,
            start_offset: None,
            line: None,
            acknowledged: None,
            missing: None,
            record: None,
            stored: Vec::new(),
            stored_lines: Vec::new(),
            unknown_lines: Vec::new(),
            dead_lettered: None,
            topic: None,
        }
    }
}

impl std::fmt::Display for Problem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} ({})", self.detail, self.code)
    }
}
impl std::error::Error for Problem {}

/// Header of a successful response: a consequence of the request that its sender may not expect, in words.
pub const HEADER_WARNING: &str = "pilgrimage-warning";
