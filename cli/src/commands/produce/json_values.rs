//! Input that is a sequence of JSON values, as `jq` reads and writes it.

use super::split::{Item, Split, check_json, invalid_json};
use crate::failure::Failure;
use crate::input::at_line;
use crate::output::json::{self, Strings};

/// Yields a value on one line as it is written, and an indented one without the white space between its
/// tokens, so that the line endings of the file do not change the record.
#[derive(Debug, Default)]
pub(super) struct JsonValues {
    bytes_max: usize,
    line_feeds: u64,
    has_yielded: bool,
    value: Vec<u8>,
    /// The line on which `value` starts.
    line: u64,
    /// The CRs and LFs in `value`.
    breaks: u64,
    /// Brackets that are open in `value`.
    depth: usize,
    strings: Strings,
}

impl JsonValues {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            ..Self::default()
        }
    }

    /// Takes the next byte; true if it ends a value.
    fn step(&mut self, byte: u8) -> Result<bool, Failure> {
        let in_string = self.strings.step(byte);
        if !in_string && self.depth == 0 && byte.is_ascii_whitespace() {
            return Ok(!self.value.is_empty());
        }
        if self.value.is_empty() {
            self.line = self.line_feeds + 1;
        }
        if self.bytes_max <= self.value.len() {
            let why = format!("a value is longer than {} bytes", self.bytes_max);
            return Err(at_line(self.line, why)
                .hint("--format json-array stores each element of an array as a record"));
        }
        self.value.push(byte);
        match byte {
            b'\r' | b'\n' => self.on_break()?,
            b'[' | b'{' if !in_string => self.depth += 1,
            b']' | b'}' if !in_string => {
                self.depth = self.depth.saturating_sub(1);
                return Ok(self.depth == 0);
            }
            _ => {}
        }
        Ok(false)
    }

    fn on_break(&mut self) -> Result<(), Failure> {
        self.breaks += 1;
        if !self.has_yielded && self.value.starts_with(b"[") {
            let why = "an array over several lines may be one record or many";
            return Err(at_line(self.line, why).hint(
                "--format json-array stores each element; to store the array whole, put it on one line with `jq -c .`",
            ));
        }
        // A line that was cut short must not swallow all later ones. Doubling keeps the work linear.
        if self.breaks.is_power_of_two()
            && let Err(error) = serde_json::from_slice::<serde::de::IgnoredAny>(&self.value)
            && !error.is_eof()
        {
            return Err(invalid_json(&self.value, self.line, &error));
        }
        Ok(())
    }

    fn take(&mut self) -> Result<Item, Failure> {
        let (line, mut value) = (self.line, std::mem::take(&mut self.value));
        if std::mem::take(&mut self.breaks) != 0 {
            // Checked first: without its white space, `[1 2]` would be valid.
            check_json(value.trim_ascii_end(), line)?;
            value = json::compact(&value);
        }
        self.has_yielded = true;
        let bytes = value.into();
        Ok(Item { line, bytes })
    }
}

impl Split for JsonValues {
    fn next(&mut self, input: &mut &[u8]) -> Result<Option<Item>, Failure> {
        while let Some(&byte) = input.split_off_first() {
            let is_end = self.step(byte)?;
            self.line_feeds += u64::from(byte == b'\n');
            if is_end {
                return self.take().map(Some);
            }
        }
        Ok(None)
    }

    fn finish(&mut self) -> Result<Option<Item>, Failure> {
        (!self.value.is_empty()).then(|| self.take()).transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::produce::split::all;

    #[test]
    fn values_may_share_a_line_or_take_several() {
        let input =
            b"[1, 2]\r\n\r\n{\r\n  \"a\": \"} \\\"\",\r\n  \"b\": 1.50\r\n}{} \"x y\"\n[\n 3\n] 7";
        let expected = [
            (1, "[1, 2]"),
            (3, r#"{"a":"} \"","b":1.50}"#),
            (6, "{}"),
            (6, r#""x y""#),
            (7, "[3]"),
            (9, "7"),
        ];
        let expected = expected.map(|(line, text)| (line, text.to_owned()));
        assert_eq!(all(JsonValues::new(100), input).unwrap(), expected);
    }

    #[test]
    fn a_mistake_is_reported_before_the_input_ends() {
        for (input, expected) in [
            ("\n[\n", "line 2: an array over several lines"),
            (
                "{\"a\":1\n{\"a\":2}\n",
                "line 2: invalid JSON: expected `,`",
            ),
            ("1\n{\"a\":\"b\n", "line 2: invalid JSON: control character"),
            ("{\"a\":\n1 2}", "line 2: invalid JSON"),
            ("\"a value that is too long", "line 1: a value is longer"),
        ] {
            let (mut values, mut rest) = (JsonValues::new(20), input.as_bytes());
            let mut results = std::iter::from_fn(|| values.next(&mut rest).transpose());
            let error = results.find_map(Result::err).unwrap().message;
            assert!(error.starts_with(expected), "{input:?}: {error}");
        }
    }
}
