//! Durations and sizes in the configuration file: a plain number, or a string with a unit.

use std::time::Duration;

use serde::de::Error;
use serde::{Deserialize, Deserializer};

use pilgrimage_core::types::{duration_hint, parse_size, parse_span};

#[derive(Deserialize)]
#[serde(
    untagged,
    expecting = "a number that is not negative, or a string with a unit"
)]
enum Written {
    Number(u64),
    Text(String),
}

pub(super) fn millis<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    let parse = |text: &str| parse_span(text)?.as_millis().try_into().ok();
    number(from, parse, "a duration such as \"500ms\" or \"7d\"")
}

/// For a setting whose name has no unit: a plain number is refused.
pub(super) fn duration<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
    let parsed = Option::<Written>::deserialize(from)?.map(|written| match written {
        Written::Number(_) => Err(""),
        Written::Text(text) => parse_span(&text).ok_or(duration_hint(&text)),
    });
    let invalid = |hint| {
        D::Error::custom(format!(
            "expected a duration with a unit, such as \"12h\"{hint}"
        ))
    };
    parsed.map(|parsed| parsed.map_err(invalid)).transpose()
}

pub(super) fn bytes<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    number(from, parse_size, "a size such as \"20MB\"")
}

fn number<'de, D: Deserializer<'de>>(
    from: D,
    parse: fn(&str) -> Option<u64>,
    example: &str,
) -> Result<Option<u64>, D::Error> {
    let number = Option::<Written>::deserialize(from)?.map(|written| match written {
        Written::Number(number) => Ok(number),
        Written::Text(text) => parse(&text).ok_or_else(|| {
            D::Error::custom(format!("{text:?} is not {example}{}", duration_hint(&text)))
        }),
    });
    number.transpose()
}

#[cfg(test)]
mod tests {
    use crate::config::Options;

    #[test]
    fn durations_and_sizes_may_have_units() {
        let text =
            "round_trip_ms = 300\nscrub_interval_ms = '1h30m'\nscrub_bytes_per_second = '2MB'";
        let read: Options = toml::from_str(text).unwrap();
        assert_eq!(
            (
                read.round_trip_ms,
                read.scrub_interval_ms,
                read.scrub_bytes_per_second
            ),
            (Some(300), Some(5_400_000), Some(2_000_000))
        );
        let error = toml::from_str::<Options>("scrub_interval_ms = 'soon'").unwrap_err();
        assert!(error.to_string().contains("not a duration"), "{error}");
    }
}
