//! Warnings for `--format lines` about input that was probably meant for another format.

use serde::de::IgnoredAny;

use super::csv::looks_like_csv;
use super::lines::TextLines;
use super::split::{Item, Split};
use crate::failure::Failure;
use crate::output::json;
use crate::output::warn;

/// Most lines and bytes from which the kind of input is guessed.
const SAMPLE_LINES: u64 = 10;
const SAMPLE_BYTES: usize = 64 * 1024;

/// Passes lines on unchanged and warns once.
#[derive(Debug)]
pub(super) struct WatchedLines {
    lines: TextLines,
    /// The first lines; none once they are inspected.
    sample: Option<Vec<u8>>,
}

impl WatchedLines {
    pub(super) fn new(lines: TextLines) -> Self {
        Self {
            lines,
            sample: Some(Vec::new()),
        }
    }

    fn watch(&mut self, Item { line, bytes }: &Item) {
        if let Some(sample) = &mut self.sample {
            sample.extend(bytes.iter().take(SAMPLE_BYTES));
            sample.push(b'\n');
            if SAMPLE_LINES <= *line || SAMPLE_BYTES <= sample.len() {
                self.inspect();
            }
        }
    }

    fn inspect(&mut self) {
        let Some(sample) = self.sample.take() else {
            return;
        };
        if let Some((kind, advice)) = guess(sample.trim_ascii_start()) {
            warn(&format!(
                "the input looks like {kind}, but each line is stored as plain text; use {advice}"
            ));
        }
    }
}

/// Whether a value is a JSON object or array. A number or a quoted word is as likely to be meant as text.
pub(super) fn is_json(value: &[u8]) -> bool {
    matches!(value.trim_ascii_start().first(), Some(b'{' | b'['))
        && serde_json::from_slice::<IgnoredAny>(value).is_ok()
}

/// What the sample looks like, and the option that reads it.
fn guess(sample: &[u8]) -> Option<(&'static str, &'static str)> {
    // The sample may end in the middle of a value.
    let starts_json = |text: &[u8]| {
        serde_json::from_slice::<IgnoredAny>(text.trim_ascii_end())
            .map_or_else(|error| error.is_eof(), |_| true)
    };
    let first_line = sample.split(|&byte| byte == b'\n').next()?;
    let is_record = json::members(first_line).is_ok_and(|members| {
        members.contains_key("offset")
            && (members.contains_key("value") || members.contains_key("value_base64"))
    });
    match sample.first()? {
        b'{' if is_record => Some(("NDJSON records", "--format ndjson")),
        b'[' if starts_json(sample) => Some(("a JSON array", "--format json-array")),
        b'{' | b'[' if starts_json(first_line) => Some(("JSON", "--format json")),
        _ => looks_like_csv(sample).then_some(("CSV", "--format csv")),
    }
}

impl Split for WatchedLines {
    fn next(&mut self, input: &mut &[u8]) -> Result<Option<Item>, Failure> {
        Ok(self.lines.next(input)?.inspect(|item| self.watch(item)))
    }

    fn finish(&mut self) -> Result<Option<Item>, Failure> {
        let item = self.lines.finish()?.inspect(|item| self.watch(item));
        self.inspect();
        Ok(item)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prose_and_logs_are_not_taken_for_json_or_csv() {
        for sample in [
            "Hello, world\nGoodbye, world\n",
            "[INFO] started\n[WARN] slow\n",
            "[2024-01-01] started\n",
            "2024-01-01 10:00:00,123 a\n2024-01-01 10:00:01,456 b\n",
            "a,b\n",
        ] {
            assert_eq!(guess(sample.as_bytes()), None, "{sample:?}");
        }
    }
}
