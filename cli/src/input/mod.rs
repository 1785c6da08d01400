//! What people write on the command line: spans of time, sizes, pairs.

pub(crate) mod address;
pub(crate) mod json_filter;
pub(crate) mod key;
pub(crate) mod prompt;

use std::io::{BufRead, IsTerminal, Write};
use std::time::Duration;

use pilgrimage::broker::GroupTopics;
use pilgrimage::types::{TopicName, duration_hint, parse_size, parse_span};
use pilgrimage_core::types::limits::IDEMPOTENCY_KEY_BYTES;

use crate::failure::Failure;

/// An error in the input.
pub(crate) fn at_line(line: u64, why: impl std::fmt::Display) -> Failure {
    Failure::failed(format!("line {line}: {why}"))
}

/// Has a person type `word` after the question. A program, which nobody can ask, must say `--yes`.
pub(crate) fn confirm(question: &str, word: &str, refused: &str) -> Result<(), Failure> {
    let mut answer = String::new();
    if std::io::stdin().is_terminal() {
        write!(std::io::stderr(), "{question}")?;
        std::io::stdin().lock().read_line(&mut answer)?;
    }
    match answer.trim() == word {
        true => Ok(()),
        false => Err(Failure::failed(refused).hint("--yes skips the confirmation")),
    }
}

/// A topic's name, or a pattern of them.
pub(crate) fn topic_or_pattern(text: &str) -> Result<String, String> {
    let parsed = GroupTopics::try_from(vec![text.to_owned()]);
    parsed.map_err(|error| error.to_string())?;
    Ok(text.to_owned())
}

/// The topic, where there can be only one.
pub(crate) fn one_topic(topics: &[String]) -> Result<Option<TopicName>, Failure> {
    match topics {
        [] => Ok(None),
        [one] => {
            let name = one.parse().map(Some);
            name.map_err(|error| Failure::usage(format!("--topic {one}: {error}")))
        }
        _ => Err(Failure::usage("several topics need --group")),
    }
}

/// The largest duration or size: JavaScript clients still read it exactly.
const LARGEST: u64 = 9_000_000_000_000_000;

/// A duration in milliseconds: `500ms`, `10s`, `1h30m` or `7d`.
pub(crate) fn span_ms(text: &str) -> Result<u64, String> {
    // Zero is the one number that needs no unit.
    let span = parse_span(text).or((text == "0").then_some(Duration::ZERO));
    let millis = span.and_then(|span| u64::try_from(span.as_millis()).ok());
    let millis = millis.filter(|millis| *millis <= LARGEST);
    millis.ok_or_else(|| {
        format!(
            "{text:?} is not a duration; write 500ms, 10s, 5m, 12h or 7d{}",
            duration_hint(text)
        )
    })
}

/// The same where the name of the setting says that a number alone means milliseconds.
pub(crate) fn number_of_ms(text: &str) -> Result<u64, String> {
    text.parse().or_else(|_| span_ms(text))
}

/// A span of time.
pub(crate) fn span(text: &str) -> Result<Duration, String> {
    span_ms(text).map(Duration::from_millis)
}

/// A number of bytes: `512`, `64KiB`, `10GiB`, `500MB`.
pub(crate) fn size(text: &str) -> Result<u64, String> {
    parse_size(text)
        .filter(|bytes| *bytes <= LARGEST)
        .ok_or_else(|| {
            format!(
                "{text:?} is not a size; write a number of bytes, or 64KiB, 256MiB, 10GiB, 500MB"
            )
        })
}

/// `NAME=VALUE`.
pub(crate) fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err(format!("{text:?} is not of the form NAME=VALUE")),
    }
}

/// A key that an HTTP header can carry. An empty one is usually a variable that is not set.
pub(crate) fn idempotency_key(text: &str) -> Result<String, String> {
    let is_printable = text.bytes().all(|byte| matches!(byte, b' '..=b'~'));
    if text.trim().is_empty() || IDEMPOTENCY_KEY_BYTES < text.len() || !is_printable {
        return Err(format!(
            "an idempotency key has 1 to {IDEMPOTENCY_KEY_BYTES} printable ASCII characters"
        ));
    }
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_and_sizes_are_taken_as_people_write_them() {
        for (text, ms) in [
            ("250ms", 250),
            ("1.5s", 1500),
            ("7d", 604_800_000),
            ("1h30m", 5_400_000),
            ("0s", 0),
        ] {
            assert_eq!(span_ms(text), Ok(ms));
        }
        for (text, bytes) in [
            ("512", 512),
            ("64KiB", 65_536),
            ("1.5 MiB", 1_572_864),
            ("500MB", 500_000_000),
        ] {
            assert_eq!(size(text), Ok(bytes));
        }
        for bad in [
            "",
            "s",
            "-1s",
            "1e9",
            "inf",
            "NaN",
            "10 parsecs",
            "99999999999999999999d",
            ".",
        ] {
            assert!(span_ms(bad).is_err(), "{bad}");
            assert!(size(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn pairs_are_split_at_the_first_equals_sign() {
        assert_eq!(pair("a=b=c"), Ok(("a".into(), "b=c".into())));
        assert!(pair("=b").is_err() && pair("a").is_err());
    }
}
