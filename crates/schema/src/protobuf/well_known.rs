//! The `google.protobuf` types that have their own form in JSON.

use prost_reflect::{
    prost::Message,
    prost_types::{Duration, FieldMask, Timestamp},
};

use super::{
    descriptor::camel_case,
    scalar::{Scalar, mismatch},
    violation,
};
use crate::Violation;

/// From 0001-01-01 to 9999-12-31.
const TIMESTAMP_SECONDS: std::ops::RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;
/// 10,000 years.
const DURATION_SECONDS: u64 = 315_576_000_000;
const NANOS: u32 = 1_000_000_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WellKnown {
    /// An object with `@type`.
    Any,
    /// Any JSON value.
    Value,
    /// The value of its only field: the wrappers, `Struct` and `ListValue`.
    Wrapper,
    /// A string.
    Text(Format),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Timestamp,
    Duration,
    FieldMask,
}

impl WellKnown {
    /// The form of the type with this name in the package `google.protobuf`.
    pub(super) fn of(name: &str) -> Option<Self> {
        Some(match name {
            "Any" => Self::Any,
            "Value" => Self::Value,
            "Struct" | "ListValue" | "BoolValue" | "BytesValue" | "StringValue" | "DoubleValue"
            | "FloatValue" | "Int32Value" | "Int64Value" | "UInt32Value" | "UInt64Value" => {
                Self::Wrapper
            }
            "Timestamp" => Self::Text(Format::Timestamp),
            "Duration" => Self::Text(Format::Duration),
            "FieldMask" => Self::Text(Format::FieldMask),
            _ => return None,
        })
    }
}

impl Format {
    pub(super) fn expected(self) -> &'static str {
        match self {
            Self::Timestamp => "a timestamp such as \"2026-01-31T12:00:00Z\"",
            Self::Duration => "a duration such as \"1.5s\"",
            Self::FieldMask => "field paths such as \"a.b,c\"",
        }
    }

    /// The encoded message for a JSON value.
    pub(super) fn parse(self, value: Scalar<'_>) -> Result<Vec<u8>, Violation> {
        let encoded = match (self, value) {
            (Self::Timestamp, Scalar::Text(text)) if has_time_and_offset(text) => {
                let parsed = text.to_ascii_uppercase().parse().ok();
                parsed
                    .filter(is_valid_timestamp)
                    .map(|time| time.encode_to_vec())
            }
            (Self::Duration, Scalar::Text(text)) => text
                .parse()
                .ok()
                .filter(is_valid_duration)
                .map(|duration| duration.encode_to_vec()),
            (Self::FieldMask, Scalar::Text(text)) => {
                let paths = text
                    .split(',')
                    .filter(|path| !path.is_empty())
                    .map(snake_case)
                    .collect();
                Some(FieldMask { paths }.encode_to_vec())
            }
            _ => None,
        };
        encoded.ok_or_else(|| mismatch(self.expected(), value))
    }

    /// The JSON string for an encoded message.
    pub(super) fn print(self, payload: &[u8]) -> Result<String, Violation> {
        let text = match self {
            Self::Timestamp => Timestamp::decode(payload)
                .ok()
                .filter(is_valid_timestamp)
                .map(|time| time.to_string()),
            Self::Duration => Duration::decode(payload)
                .ok()
                .filter(is_valid_duration)
                .map(|duration| duration.to_string()),
            Self::FieldMask => FieldMask::decode(payload)
                .ok()
                .map(|mask| camel_case(&mask.paths.join(","))),
        };
        text.ok_or_else(|| violation("the time is out of range"))
    }
}

/// The library's parser also takes a date alone or a local time, which RFC 3339 does not.
fn has_time_and_offset(text: &str) -> bool {
    matches!(
        text.as_bytes(),
        [_, _, _, _, b'-', _, _, b'-', _, _, b'T' | b't', ..]
    ) && text
        .get(19..)
        .is_some_and(|rest| rest.contains(['Z', 'z', '+', '-']))
}

fn is_valid_timestamp(time: &Timestamp) -> bool {
    TIMESTAMP_SECONDS.contains(&time.seconds)
        && u32::try_from(time.nanos).is_ok_and(|nanos| nanos < NANOS)
}

fn is_valid_duration(duration: &Duration) -> bool {
    duration.seconds.unsigned_abs() <= DURATION_SECONDS && duration.nanos.unsigned_abs() < NANOS
}

fn snake_case(path: &str) -> String {
    let mut snake = String::new();
    for letter in path.chars() {
        snake.extend(letter.is_ascii_uppercase().then_some('_'));
        snake.push(letter.to_ascii_lowercase());
    }
    snake
}

/// The full name of the type that an `Any` holds.
pub(super) fn type_name(url: &str) -> &str {
    url.rsplit('/').next().unwrap_or(url)
}
