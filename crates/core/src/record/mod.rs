//! Records and batches (pure): the bytes that go over the wire, onto the disk and to replicas.
//!
//! The layout is specified in `log_format.md`; this module is its only implementation.
//! Nothing here reads a clock, touches a file or spawns a task.

mod batch;
mod builder;
pub mod cipher;
mod due;
mod expansion;
mod gaps;
mod header;
mod json;
pub mod kafka;
mod lineage;
mod lookalike;
mod mark;
mod partitioner;
mod payload;
mod redriven;
mod rewrite;
pub mod seal;
mod seamless;
mod sparse;
mod task;
mod terms;
#[cfg(test)]
mod tests;
mod trace;
mod transaction_tag;
pub mod varint;

pub use batch::Unpacked;
pub use batch::{Assignment, Batch, BatchError, assign, split_batches};
pub use builder::Outline;
pub use builder::{BatchBuilder, Producer};
pub use due::check_millis;
pub use due::due;
pub use due::says_when;
pub use due::{DELIVER_AFTER, DELIVER_AT};
use due::{check_due, check_due_on_append, expected_due};
pub use expansion::{largest_compressed, largest_compressed_in, largest_sparse};
pub use gaps::count_records;
pub use gaps::with_records;
pub use header::{Codec, HEADER_LEN, Header, HeaderError, MAGIC, flags};
pub use json::{
    REPLACEMENT_ESCAPE, check_json, is_json_document, replace_half_surrogates, well_formed_json,
};
pub use lineage::{Lineage, RecordId};
pub use mark::{Extension, Fingerprint, Key, Mark, PartOf, Sent, hash_key, is_marked};
pub use partitioner::{murmur2, partition_for_key};
pub use payload::{RecordRef, Records};
pub use redriven::{DEAD_LETTER_QUEUE, RedrivenCopy, without_redriven};
pub use rewrite::Span;
pub use seamless::{cut_at, seamless};
pub use sparse::SparseBuilder;
pub use task::{InvalidTaskName, TASK, task_name, task_of};
pub use terms::{
    JOB_CHILDREN, JOB_EXPIRES, JOB_MAX_DELAY, JOB_PARENT, JOB_UNIQUE, Terms, due_time,
};
pub use trace::{TRACEPARENT, TRACESTATE, TraceContext};
pub use transaction_tag::{Decision, TransactionKey, TransactionTag};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::types::{Offset, Timestamp, TopicSettings, limits};

/// What a value *is*, so that what came in as JSON goes out as JSON and nothing is guessed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[repr(u8)]
pub enum Format {
    /// Bytes of any kind.
    #[default]
    Binary = 0,
    /// UTF-8 text.
    Text = 1,
    /// One JSON value, kept exactly as it was written.
    Json = 2,
}

impl Format {
    /// The format with this number in a record's attributes, if there is one.
    #[inline]
    pub fn from_bits(bits: u8) -> Option<Self> {
        Some(match bits {
            0 => Self::Binary,
            1 => Self::Text,
            2 => Self::Json,
            _ => return None,
        })
    }
}

/// One message: a value with an optional key, headers and a time.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Record {
    /// Chooses the partition and identifies the subject; none = any partition.
    pub key: Option<Bytes>,
    /// The message; none = a tombstone (`null`).
    pub value: Option<Bytes>,
    /// What the value is.
    pub format: Format,
    /// Names and values in the order in which they were given; names may repeat.
    pub headers: Vec<(String, Bytes)>,
    /// The producer's time; none = the time of arrival.
    pub timestamp: Option<Timestamp>,
}

impl Record {
    /// A record with a text value and nothing else.
    pub fn text(value: impl Into<String>) -> Self {
        Self {
            value: Some(Bytes::from(value.into())),
            format: Format::Text,
            ..Self::default()
        }
    }

    /// A record with a binary value and nothing else.
    pub fn binary(value: impl Into<Bytes>) -> Self {
        Self {
            value: Some(value.into()),
            ..Self::default()
        }
    }

    /// A tombstone: a record without a value, which deletes its key from a compacted topic.
    pub fn tombstone(key: impl Into<Bytes>) -> Self {
        Self::default().with_key(key)
    }

    /// A record whose value is `value` as JSON.
    ///
    /// # Errors
    /// Whatever keeps `value` from being written as JSON.
    pub fn json<T: Serialize + ?Sized>(value: &T) -> Result<Self, serde_json::Error> {
        let value = Some(serde_json::to_vec(value)?.into());
        Ok(Self {
            value,
            format: Format::Json,
            ..Self::default()
        })
    }

    /// The same record with a key.
    #[must_use]
    pub fn with_key(mut self, key: impl Into<Bytes>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// The same record with one more header.
    #[must_use]
    pub fn with_header(mut self, name: impl Into<String>, value: impl Into<Bytes>) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }

    /// Key + value + headers, in bytes: what `max_record_bytes` bounds.
    #[inline]
    pub fn size(&self) -> usize {
        self.key.as_ref().map_or(0, Bytes::len)
            + self.value.as_ref().map_or(0, Bytes::len)
            + self
                .headers
                .iter()
                .map(|(name, value)| name.len() + value.len())
                .sum::<usize>()
    }

    /// Applies [`well_formed_json`] to a JSON value.
    pub fn make_well_formed(&mut self) {
        if self.format == Format::Json {
            self.value = self.value.take().map(well_formed_json);
        }
    }

    /// Refuses a record that has invalid [`Terms`] or an invalid delivery time, or one beyond its topic's retention.
    pub fn check_due(&self, settings: &TopicSettings, now: Timestamp) -> Result<(), InvalidRecord> {
        let headers = self.headers.iter();
        let headers = headers.map(|(name, value)| (name.as_str(), value.as_ref()));
        check_due_on_append(headers, self.timestamp.unwrap_or(now), settings, now)
    }

    /// As [`check`](Self::check), but with any headers, as Kafka clients may write them.
    #[inline]
    pub fn check_with_any_headers(&self, max_record_bytes: u32) -> Result<(), InvalidRecord> {
        check_record(self.shape(), std::iter::empty(), max_record_bytes)
    }

    #[inline]
    fn shape(&self) -> RecordShape<'_> {
        RecordShape {
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            format: self.format,
            timestamp: self.timestamp,
            size: self.size(),
        }
    }

    /// Checks the rules for a record that is written over HTTP or through the embedded API.
    ///
    /// # Errors
    /// The first rule that it breaks.
    pub fn check(&self, max_record_bytes: u32) -> Result<(), InvalidRecord> {
        let headers = self
            .headers
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_ref()));
        check_record(self.shape(), headers, max_record_bytes)
    }
}

impl From<&str> for Record {
    fn from(text: &str) -> Self {
        Self::text(text)
    }
}

impl From<String> for Record {
    fn from(text: String) -> Self {
        Self::text(text)
    }
}

struct RecordShape<'a> {
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
    format: Format,
    timestamp: Option<Timestamp>,
    size: usize,
}

fn check_record<'a>(
    record: RecordShape<'_>,
    headers: impl Iterator<Item = (&'a str, &'a [u8])>,
    max_record_bytes: u32,
) -> Result<(), InvalidRecord> {
    if (max_record_bytes as usize) < record.size {
        return Err(InvalidRecord::TooLarge {
            size: record.size,
            max: max_record_bytes,
        });
    }
    if record.key.is_some_and(|key| limits::KEY_BYTES < key.len()) {
        return Err(InvalidRecord::KeyTooLarge);
    }
    if record
        .timestamp
        .is_some_and(|t| !(0..=MAX_TIMESTAMP).contains(&t.0))
    {
        return Err(InvalidRecord::Timestamp);
    }
    let (mut count, mut bytes) = (0, 0);
    for (name, value) in headers {
        if name.is_empty() || name.bytes().any(|b| b.is_ascii_control()) {
            return Err(InvalidRecord::HeaderName);
        }
        count += 1;
        bytes += name.len() + value.len();
    }
    if limits::HEADERS < count || limits::HEADER_BYTES < bytes {
        return Err(InvalidRecord::TooManyHeaders);
    }
    match (record.format, record.value) {
        (Format::Text, Some(value)) if std::str::from_utf8(value).is_err() => {
            Err(InvalidRecord::NotText)
        }
        (Format::Json, Some(value)) => match std::str::from_utf8(value) {
            Ok(text) if is_json(text) => json::check_json(text),
            _ => Err(InvalidRecord::NotJson),
        },
        _ => Ok(()),
    }
}

fn is_json(value: &str) -> bool {
    serde_json::from_str::<serde::de::IgnoredAny>(value).is_ok()
}

/// The last millisecond of the year 9999: beyond it no calendar can print the time.
pub const MAX_TIMESTAMP: i64 = 253_402_300_799_999;

/// Why a record was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidRecord {
    /// A header with the terms of a job that no queue would honour.
    #[error("the header {header} {rule}")]
    Term {
        /// Its name.
        header: String,
        /// The rule that it breaks.
        rule: &'static str,
    },
    /// Larger than its topic allows.
    #[error(
        "the record has {size} bytes (key, value and headers), the topic's max_record_bytes is {max}"
    )]
    TooLarge {
        /// Key + value + headers.
        size: usize,
        /// The topic's bound.
        max: u32,
    },
    /// The key alone is too large.
    #[error("the key is longer than {} bytes", limits::KEY_BYTES)]
    KeyTooLarge,
    /// A time that no calendar knows.
    #[error("the timestamp is not within the years 1970 to 9999 (milliseconds since the epoch)")]
    Timestamp,
    /// An empty header name, or one with control characters.
    #[error("a header name is empty or has control characters")]
    HeaderName,
    /// More headers than allowed.
    #[error(
        "a record may have at most {} headers of {} bytes in all",
        limits::HEADERS,
        limits::HEADER_BYTES
    )]
    TooManyHeaders,
    /// A delivery header is not valid.
    #[error("{header} must be {}", expected_due(.header))]
    Due {
        /// The delivery header.
        header: String,
    },
    /// A delay is so long that its sender has meant a time.
    #[error(
        "{header} is a delay of {years} years, which looks like a time since the epoch: send a time \
         as {DELIVER_AT}, or give the client a Date or a datetime"
    )]
    DelayIsTime {
        /// The header with the delay.
        header: String,
        /// The delay.
        years: i64,
    },
    /// The message would be deleted before it is due.
    #[error(
        "{header} is beyond the topic's retention: raise its retention above the delay, or lift it with \
         `pilgrimage topic alter TOPIC --retention none`"
    )]
    DueTooLate {
        /// The header that says when.
        header: String,
    },
    /// A record of a batch would pass for a redriven copy, which consumers skip.
    #[error(
        "the header redriven-for marks the record as a redriven copy in this topic: write it without that header"
    )]
    MarkedAsRedriven,
    /// Marked as text, but not UTF-8.
    #[error("the value is marked as text but is not UTF-8")]
    NotText,
    /// JSON that most readers could not take apart.
    #[error("value is nested deeper than {}", limits::JSON_DEPTH)]
    TooDeep,
    /// JSON that cannot be read back as text.
    #[error("value has half of a surrogate pair")]
    HalfSurrogate,
    /// Marked as JSON, but does not parse.
    #[error("the value is marked as JSON but is not one JSON value")]
    NotJson,
}

/// A record where it stands in a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredRecord {
    /// Its place.
    pub offset: Offset,
    /// Its time, by the topic's timestamp type.
    pub timestamp: Timestamp,
    /// The record; `timestamp` is always given.
    pub record: Record,
}
