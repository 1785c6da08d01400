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
