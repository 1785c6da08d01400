//! The interface of the input formats, which cut a stream of bytes into values.

use bytes::Bytes;

use crate::failure::Failure;
use crate::input::at_line;

/// One value of the input.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Item {
    /// The line on which it starts, counted from 1.
    pub(super) line: u64,
    pub(super) bytes: Bytes,
}

/// An incremental parser. It buffers about one item, however the input is cut into chunks.
pub(super) trait Split {
    /// Consumes `input` up to the end of the next item; none when all of it is consumed.
    fn next(&mut self, input: &mut &[u8]) -> Result<Option<Item>, Failure>;

    /// The next remaining item after the input has ended.
    fn finish(&mut self) -> Result<Option<Item>, Failure>;
}

/// Checks that `text`, which starts on `first_line`, is one JSON value.
pub(super) fn check_json(text: &[u8], first_line: u64) -> Result<(), Failure> {
    match serde_json::from_slice::<serde::de::IgnoredAny>(text) {
        Ok(_) => Ok(()),
        Err(error) => Err(invalid_json(text, first_line, &error)),
    }
}

/// Names the line of the input that has the error, and quotes the place.
pub(super) fn invalid_json(text: &[u8], first_line: u64, error: &serde_json::Error) -> Failure {
    // The parser gives column 0 of the next line for a line feed.
    let index = error
        .line()
        .saturating_sub(1 + usize::from(error.column() == 0));
    let line = text.split(|&byte| byte == b'\n').nth(index);
    let place = line.and_then(|it| it.get(error.column().checked_sub(1)?..));
    let place = place.filter(|_| !error.is_eof()).map(|it| {
        let start = String::from_utf8_lossy(&it[..it.len().min(20)]);
        format!(", at {:?}", start.trim_end())
    });
    let why = error.to_string();
    let why = why.split(" at line ").next().unwrap_or_default();
    let why = format!("invalid JSON: {why}{}", place.unwrap_or_default());
    let failure = at_line(first_line + index as u64, why);
    match index {
        0 => failure,
        _ => failure.hint(format!("the value starts on line {first_line}")),
    }
}

/// Every item of `input` with its line, or the error, when it arrives one byte at a time.
#[cfg(test)]
pub(super) fn all(mut split: impl Split, input: &[u8]) -> Result<Vec<(u64, String)>, String> {
    let mut items = Vec::new();
    for mut chunk in input.chunks(1) {
        while let Some(item) = split.next(&mut chunk).map_err(|error| error.message)? {
            items.push(item);
        }
    }
    while let Some(item) = split.finish().map_err(|error| error.message)? {
        items.push(item);
    }
    let shown = |item: Item| (item.line, String::from_utf8_lossy(&item.bytes).into_owned());
    Ok(items.into_iter().map(shown).collect())
}
