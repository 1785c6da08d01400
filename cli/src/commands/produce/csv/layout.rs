//! Detects the separator and the header row from the first lines of CSV input.

use std::collections::BTreeMap;

use super::rows::{Row, Rows};
use crate::failure::Failure;
use crate::input::at_line;

const SEPARATORS: &[u8] = b",;\t|";

/// The separator and the line of the header, as far as the user gave them.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::commands::produce) struct Given {
    pub(in crate::commands::produce) separator: Option<u8>,
    pub(in crate::commands::produce) header_line: Option<u64>,
    /// The first row is data.
    pub(in crate::commands::produce) no_header: bool,
}

impl Given {
    pub(super) fn detects_header(self) -> bool {
        self.header_line.is_none() && !self.no_header
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Layout {
    pub(super) separator: u8,
    /// The header, or without one the data, starts with the first row on or after this line.
    pub(super) header_line: u64,
}

/// The sample read with one separator.
struct Candidate {
    separator: u8,
    header: Row,
    /// Rows from the header on that have its columns, and rows that do not.
    fitting: i64,
    misfitting: i64,
}

impl Candidate {
    /// None unless the separator gives a header with several columns.
    fn read(sample: &[u8], separator: u8, header_line: Option<u64>) -> Option<Self> {
        let mut rows = filled_rows(sample, separator);
        let at = match header_line {
            Some(line) => rows.iter().position(|row| line <= row.line)?,
            None => header_index(&rows),
        };
        let rows = rows.split_off(at);
        let header = rows.first().filter(|row| 1 < row.fields.len())?;
        let (named, all) = (header.width(), header.fields.len());
        let fits = |row: &&Row| row.fits(row.width().clamp(named, all)) && !row.is_misquoted;
        let fitting = rows.iter().filter(fits).count() as i64;
        Some(Self {
            separator,
            fitting,
            misfitting: rows.len() as i64 - fitting,
            header: rows.into_iter().next()?,
        })
    }

    fn score(&self) -> (i64, bool) {
        // A wrong separator leaves quotes inside the names.
        let has_quotes = self.header.fields.iter().any(|name| name.contains(&b'"'));
        (self.fitting - self.misfitting, !has_quotes)
    }
}

/// The rows of `sample` that have a value.
pub(super) fn filled_rows(sample: &[u8], separator: u8) -> Vec<Row> {
    read_rows(sample, separator, is_padded(sample, separator))
}

/// Whether a space follows every separator. Otherwise a space is part of its value.
pub(super) fn is_padded(sample: &[u8], separator: u8) -> bool {
    let rows = read_rows(sample, separator, true);
    separator != b' '
        && rows.iter().any(|row| 0 < row.padded)
        && rows.iter().all(|row| row.unpadded == 0)
}

fn read_rows(mut sample: &[u8], separator: u8, is_padded: bool) -> Vec<Row> {
    let (mut parser, mut rows) = (Rows::new(separator, is_padded), Vec::new());
    while let Ok(Some(row)) = parser.next(&mut sample) {
        if row.width() != 0 {
            rows.push(row);
        }
    }
    rows
}

/// Detects what was not given. Only the complete lines of `sample` count.
pub(super) fn detect(sample: &[u8], mut given: Given) -> Result<Layout, Failure> {
    // Excel's way to name the separator.
    let declared = match sample {
        [b's', b'e', b'p', b'=', separator, b'\r' | b'\n', ..] => Some(*separator),
        _ => None,
    };
    if given.no_header {
        given.header_line = Some(1 + u64::from(declared.is_some()));
    }
    let known = given.separator.or(declared);
    let mut candidates: Vec<_> = known
        .as_ref()
        .map_or(SEPARATORS, std::slice::from_ref)
        .iter()
        .filter_map(|&separator| Candidate::read(sample, separator, given.header_line))
        .collect();
    candidates.sort_by_key(|candidate| std::cmp::Reverse(candidate.score()));
    match &candidates[..] {
        [one, other, ..] if one.score() == other.score() => {
            let (a, b) = (one.separator as char, other.separator as char);
            let why = format!("the separator could be {a:?} or {b:?}");
            Err(at_line(one.header.line, why).hint("name it with --separator"))
        }
        [best, ..] => Ok(Layout {
            separator: best.separator,
            header_line: given
                .header_line
                .filter(|_| given.no_header)
                .unwrap_or(best.header.line),
        }),
        [] => {
            let separator = known.unwrap_or(b',');
            let rows = filled_rows(sample, separator);
            let detected = match starts_with_title(&rows) {
                true => rows[1].line,
                false => 1 + u64::from(declared.is_some()),
            };
            Ok(Layout {
                separator,
                header_line: given.header_line.unwrap_or(detected),
            })
        }
    }
}

/// The rows of `sample` that have a value, from the one that `layout` takes for the header on.
pub(super) fn table_rows(sample: &[u8], layout: Layout) -> Vec<Row> {
    let mut rows = filled_rows(sample, layout.separator);
    rows.retain(|row| layout.header_line <= row.line);
    rows
}

/// Whether a blank line sets the first row apart from a row that can be a header. In double-spaced input
/// it does not.
fn starts_with_title(rows: &[Row]) -> bool {
    let [first, header, rest @ ..] = rows else {
        return false;
    };
    // Where every field is a word, the blank line may as well follow the header.
    let is_dated = first.fields.iter().flatten().any(u8::is_ascii_digit);
    (is_dated || rest.iter().any(has_number))
        && header.follows_blank_line
        && !has_number(header)
        && rest.iter().any(|row| !row.follows_blank_line)
}

/// The index of the first row that is as wide as most rows, if the rows above it look like a title.
/// Otherwise 0, so that a header that lacks a column is an error and not skipped.
fn header_index(rows: &[Row]) -> usize {
    let mut counts = BTreeMap::<usize, usize>::new();
    for width in rows.iter().map(Row::width).filter(|&width| 1 < width) {
        *counts.entry(width).or_default() += 1;
    }
    let usual = counts.iter().max_by_key(|(_, count)| **count);
    let usual = usual.map_or(0, |(width, _)| *width);
    let is_comment = |row: &Row| row.fields[0].starts_with(b"# ");
    let is_wide = |row: &Row| usual <= row.width() && !is_comment(row);
    let at = rows.iter().position(is_wide).unwrap_or(0);
    let (titles @ [.., last], [header, next, ..]) = rows.split_at(at) else {
        return usize::from(starts_with_title(rows));
    };
    let stands_out = last.line + 1 < header.line || (has_number(next) && !has_number(header));
    // Spreadsheets pad a title with empty fields.
    let is_title = |row: &Row| row.width() == 1 || usual <= row.fields.len() || is_comment(row);
    // A header may be written as a comment, and then the row below it is data.
    let is_commented_header = is_comment(last) && last.fields.len() == header.fields.len();
    let is_titled = stands_out || (titles.iter().all(is_title) && !is_commented_header);
    // Several names and then empty fields are a header whose last columns have no name.
    let is_partial_header = !stands_out && 1 < last.width() && !is_comment(last);
    match is_titled {
        true if is_partial_header => at - 1,
        true if !is_number(&header.fields[0]) => at,
        _ => 0,
    }
}

fn has_number(row: &Row) -> bool {
    row.fields.iter().any(|field| is_number(field))
}

/// Whether a field looks like a number, a date or a time.
pub(super) fn is_number(field: &[u8]) -> bool {
    let is_numeric = |byte: &u8| byte.is_ascii_digit() || b"+-.,:/ ".contains(byte);
    field.iter().any(u8::is_ascii_digit) && field.iter().all(is_numeric)
}

/// Whether `sample` is a header of plain names and rows that all fit it.
pub(in crate::commands::produce) fn looks_like_csv(sample: &[u8]) -> bool {
    let is_name = |name: &Vec<u8>| {
        let starts_well = |first: &u8| first.is_ascii_alphabetic() || !first.is_ascii();
        name.len() <= 64 && name.first().is_some_and(starts_well)
    };
    SEPARATORS
        .iter()
        // Prose has a space after every comma too.
        .filter(|&&separator| !is_padded(sample, separator))
        .filter_map(|&separator| Candidate::read(sample, separator, None))
        .any(|csv| 1 < csv.fitting && csv.misfitting == 0 && csv.header.fields.iter().all(is_name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_separator_and_the_header_are_found() {
        for (sample, separator, header_line) in [
            ("a,b\n1,2\n", b',', 1),
            ("a|b\n", b'|', 1),
            ("a;b\n1,5;2,5\n3,5;4,5\n", b';', 1),
            ("name;address\nAda;x, y\nBob;z, w\n", b';', 1),
            ("\"a\",\"b;c\"\n\"1\",\"2;3\"\n", b',', 1),
            ("Report\na\tb\nx\ty\n", b'\t', 2),
            ("Report;;\nBy;Ada;\n;;\na;b;c\nx;y;z\n", b';', 4),
            ("Sales, March\nid,name,city\n1,x,y\n", b',', 2),
            ("Sales, March\nid;price\n1;2,5\n", b';', 2),
            ("Sales, Q1\n\nid,name\n1,x\n", b',', 3),
            ("Report 2026\r\n\r\nname\r\nx\r\n", b',', 3),
            ("name\n\nx\n\ny\n", b',', 1),
            ("id,name\n\n1,x\n2,y\n", b',', 1),
            ("name,city\n\nAda,London\nBob,Paris\n", b',', 1),
            ("a,b\n,\nx,y\nu,v\n", b',', 1),
            ("name,note,\nx,y,z\nu,v,w\n", b',', 1),
            ("Report,,\nname,note,\nx,y,z\nu,v,w\n", b',', 2),
            ("sep=;\na;b,c\n1;2,3\n", b';', 2),
            ("name\nAda\nSmith, John\n", b',', 1),
            ("price\n1,5\n2,5\n", b',', 1),
            ("name,city\nAda,London,x\nBob,Paris,y\n", b',', 1),
            ("# name,city\nAda,London\nBob,Paris\n", b',', 1),
        ] {
            let expected = Layout {
                separator,
                header_line,
            };
            let found = detect(sample.as_bytes(), Given::default());
            assert_eq!(found, Ok(expected), "{sample:?}");
        }
    }

    #[test]
    fn an_ambiguous_separator_is_not_guessed() {
        assert!(detect(b"a;b,c\n1;2,3\n", Given::default()).is_err());
    }
}
