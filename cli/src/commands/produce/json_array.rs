//! Input that is one JSON array, read element by element.

use super::split::{Item, Split, check_json};
use crate::failure::Failure;
use crate::input::at_line;
use crate::output::json::{self, Strings};

const LINES_HINT: &str = "for one JSON value, or one after another, use --format json";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    BeforeArray,
    BeforeFirstElement,
    AfterComma,
    InElement,
    AfterArray,
}

/// Yields each element without the white space between its tokens, so that the indentation and line
/// endings of the file do not change the records.
#[derive(Debug)]
pub(super) struct JsonArray {
    bytes_max: usize,
    state: State,
    line: u64,
    element: Vec<u8>,
    element_line: u64,
    /// Brackets that are open inside the element.
    depth: usize,
    strings: Strings,
}

impl JsonArray {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            state: State::BeforeArray,
            line: 1,
            element: Vec::new(),
            element_line: 1,
            depth: 0,
            strings: Strings::default(),
        }
    }

    fn step(&mut self, byte: u8) -> Result<Option<Item>, Failure> {
        match (self.state, byte) {
            (State::InElement, _) => return self.step_in_element(byte),
            (_, b' ' | b'\t' | b'\r' | b'\n') => {}
            (State::BeforeArray, b'[') => self.state = State::BeforeFirstElement,
            (State::BeforeArray, _) => {
                return Err(
                    at_line(self.line, "expected `[`, the start of a JSON array").hint(LINES_HINT),
                );
            }
            (State::AfterArray, _) => {
                return Err(at_line(self.line, "unexpected text after the array").hint(LINES_HINT));
            }
            (State::BeforeFirstElement, b']') => self.state = State::AfterArray,
            (_, b',' | b']') => {
                let why = format!("invalid JSON: expected a value before `{}`", byte as char);
                return Err(at_line(self.line, why));
            }
            _ => {
                (self.state, self.element_line) = (State::InElement, self.line);
                return self.step_in_element(byte);
            }
        }
        Ok(None)
    }

    fn step_in_element(&mut self, byte: u8) -> Result<Option<Item>, Failure> {
        if !self.strings.step(byte) {
            match (self.depth, byte) {
                (0, b',') => return self.end_element(State::AfterComma).map(Some),
                (0, b']') => return self.end_element(State::AfterArray).map(Some),
                (_, b'[' | b'{') => self.depth += 1,
                (1.., b']' | b'}') => self.depth -= 1,
                _ => {}
            }
        }
        if self.bytes_max <= self.element.len() {
            let why = format!("an element is longer than {} bytes", self.bytes_max);
            return Err(at_line(self.element_line, why).hint("is a quote or a bracket not closed?"));
        }
        self.element.push(byte);
        Ok(None)
    }

    fn end_element(&mut self, next: State) -> Result<Item, Failure> {
        let line = self.element_line;
        // Checked first: without its white space, `1 2` would be valid.
        check_json(&self.element, line)?;
        let bytes = json::compact(&self.element).into();
        self.element.clear();
        self.state = next;
        Ok(Item { line, bytes })
    }
}

impl Split for JsonArray {
    fn next(&mut self, input: &mut &[u8]) -> Result<Option<Item>, Failure> {
        while let Some(&byte) = input.split_off_first() {
            let item = self.step(byte)?;
            self.line += u64::from(byte == b'\n');
            if item.is_some() {
                return Ok(item);
            }
        }
        Ok(None)
    }

    fn finish(&mut self) -> Result<Option<Item>, Failure> {
        match self.state {
            State::BeforeArray | State::AfterArray => return Ok(None),
            // A syntax error in the element says more than the missing bracket.
            State::InElement => drop(self.end_element(State::AfterComma)?),
            State::BeforeFirstElement | State::AfterComma => {}
        }
        Err(at_line(self.line, "the input ends before the array's `]`"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::produce::split::all;

    #[test]
    fn elements_keep_their_strings_and_numbers() {
        let input = b"\r\n[ {\"a\" : [1.50, \"], \\\"\\\\\"]},\r\n null ,\"x y\"]\n";
        let expected = [
            (2, r#"{"a":[1.50,"], \"\\"]}"#),
            (3, "null"),
            (3, r#""x y""#),
        ];
        let expected = expected.map(|(line, text)| (line, text.to_owned()));
        assert_eq!(all(JsonArray::new(100), input).unwrap(), expected);
        assert_eq!(all(JsonArray::new(100), b"[ ]").unwrap(), []);
    }

    #[test]
    fn errors_name_their_line() {
        for input in [
            "\n{}",
            "[1\n2]",
            "[1,\n]",
            "[\n,1]",
            "[1]\n[2]",
            "[1,\n2",
            "[{\n\"a\"}]",
            "[\n\"an element that is too long\"]",
        ] {
            let error = all(JsonArray::new(20), input.as_bytes()).unwrap_err();
            assert!(error.starts_with("line 2: "), "{input:?}: {error}");
        }
    }
}
