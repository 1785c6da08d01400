//! Input with one value per line.

use bytes::Bytes;

use super::split::{Item, Split};
use crate::failure::Failure;
use crate::input::at_line;

/// Cuts input at line feeds and keeps every other byte.
#[derive(Debug)]
pub(super) struct Lines {
    bytes_max: usize,
    partial: Vec<u8>,
    line: u64,
}

impl Lines {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            partial: Vec::new(),
            line: 0,
        }
    }

    fn take(&mut self) -> Item {
        self.line += 1;
        Item {
            line: self.line,
            bytes: Bytes::from(std::mem::take(&mut self.partial)),
        }
    }
}

impl Split for Lines {
    fn next(&mut self, input: &mut &[u8]) -> Result<Option<Item>, Failure> {
        let end = input.iter().position(|&byte| byte == b'\n');
        let (part, rest) = input.split_at(end.unwrap_or(input.len()));
        if self.bytes_max < self.partial.len() + part.len() {
            let why = format!("a line is longer than {} bytes", self.bytes_max);
            return Err(at_line(self.line + 1, why));
        }
        self.partial.extend_from_slice(part);
        *input = rest.get(1..).unwrap_or_default();
        Ok(end.map(|_| self.take()))
    }

    fn finish(&mut self) -> Result<Option<Item>, Failure> {
        Ok((!self.partial.is_empty()).then(|| self.take()))
    }
}

/// Lines of text, which end in LF or CRLF.
#[derive(Debug)]
pub(super) struct TextLines {
    lines: Lines,
    keeps_blank: bool,
}

impl TextLines {
    /// Every line, also a blank one.
    pub(super) fn all(bytes_max: usize) -> Self {
        Self {
            lines: Lines::new(bytes_max),
            keeps_blank: true,
        }
    }

    /// The lines that have more than white space.
    pub(super) fn filled(bytes_max: usize) -> Self {
        Self {
            lines: Lines::new(bytes_max),
            keeps_blank: false,
        }
    }

    fn cleaned(&self, mut item: Item) -> Option<Item> {
        while item.bytes.ends_with(b"\r") {
            item.bytes.truncate(item.bytes.len() - 1);
        }
        (self.keeps_blank || !item.bytes.trim_ascii().is_empty()).then_some(item)
    }
}

impl Split for TextLines {
    fn next(&mut self, input: &mut &[u8]) -> Result<Option<Item>, Failure> {
        while let Some(item) = self.lines.next(input)? {
            if let Some(item) = self.cleaned(item) {
                return Ok(Some(item));
            }
        }
        Ok(None)
    }

    fn finish(&mut self) -> Result<Option<Item>, Failure> {
        match self.lines.finish()?.and_then(|item| self.cleaned(item)) {
            // An editor shows several lines here, but HL7, for one, has CRs within a message.
            Some(item) if item.line == 1 && item.bytes.contains(&b'\r') => Err(at_line(
                1,
                "the lines end in a carriage return (CR) alone",
            )
            .hint("`tr '\\r' '\\n'` converts them; `publish --format raw` stores the input as one record")),
            item => Ok(item),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::produce::split::all;

    #[test]
    fn lines_keep_every_byte_but_the_line_feed() {
        let lines = all(Lines::new(100), b"a\r\n\n\0long line\nend").unwrap();
        let lines: Vec<_> = lines.iter().map(|(_, text)| text).collect();
        assert_eq!(lines, ["a\r", "", "\0long line", "end"]);
    }

    #[test]
    fn text_loses_only_its_line_ends() {
        let input = b"a \r\n \r\nb\rc\nd\r";
        let [a, blank, b, d] = [(1, "a "), (2, " "), (3, "b\rc"), (4, "d")];
        for (lines, expected) in [
            (TextLines::all(9), vec![a, blank, b, d]),
            (TextLines::filled(9), vec![a, b, d]),
        ] {
            let found = all(lines, input).unwrap();
            let found = Vec::from_iter(found.iter().map(|(line, text)| (*line, text.as_str())));
            assert_eq!(found, expected);
        }
        let error = all(TextLines::all(9), b"a\rb\r").unwrap_err();
        assert!(error.contains("carriage return"), "{error}");
    }

    #[test]
    fn a_line_without_an_end_is_an_error_and_not_memory() {
        let error = all(Lines::new(10), &[b'x'; 100]).unwrap_err();
        assert_eq!(error, "line 1: a line is longer than 10 bytes");
    }
}
