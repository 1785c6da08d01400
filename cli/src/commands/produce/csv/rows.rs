//! The rows of CSV input, with their line numbers.

use csv_core::{ReadFieldResult, Reader, ReaderBuilder};
use pilgrimage_core::types::limits;

use crate::failure::Failure;
use crate::input::at_line;

/// Most bytes of a row.
const ROW_BYTES_MAX: usize = limits::RECORD_BYTES_MAX as usize;
/// Most fields of a row.
const FIELDS_MAX: usize = 100_000;

#[derive(Debug, Default)]
pub(super) struct Row {
    /// The line on which the row starts; 0 until its first byte is read.
    pub(super) line: u64,
    pub(super) fields: Vec<Vec<u8>>,
    /// Whether a field goes on after its closing quote, which the parser accepts by dropping quotes.
    pub(super) is_misquoted: bool,
    /// Whether the line above the row is blank.
    pub(super) follows_blank_line: bool,
    has_quotes: bool,
    /// Separators with a skipped space after them, and those that a field follows directly.
    pub(super) padded: usize,
    pub(super) unpadded: usize,
}

impl Row {
    /// A row of empty values.
    pub(super) fn empty(line: u64, columns: usize) -> Self {
        Self {
            line,
            fields: vec![Vec::new(); columns],
            ..Self::default()
        }
    }

    /// The number of fields without the blank ones at the end.
    pub(super) fn width(&self) -> usize {
        let is_filled = |field: &Vec<u8>| !field.trim_ascii().is_empty();
        self.fields.iter().rposition(is_filled).map_or(0, |i| i + 1)
    }

    /// Whether the row is only white space. `""` and `,` are rows of empty values.
    fn is_blank_line(&self) -> bool {
        self.fields.len() == 1 && self.width() == 0 && !self.has_quotes
    }

    /// Whether the row has a field for each of `columns`, and no value beyond them.
    pub(super) fn fits(&self, columns: usize) -> bool {
        (self.width()..=self.fields.len()).contains(&columns)
    }
}

/// Counts lines that end in LF, CRLF or CR.
#[derive(Debug, Default)]
pub(super) struct LineEnds {
    pub(super) count: u64,
    previous: u8,
}

impl LineEnds {
    pub(super) fn step(&mut self, byte: u8) {
        self.count += u64::from(byte == b'\r' || (byte == b'\n' && self.previous != b'\r'));
        self.previous = byte;
    }
}

/// An incremental parser that skips blank lines.
#[derive(Debug)]
pub(super) struct Rows {
    parser: Reader,
    separator: u8,
    /// Whether a space after a separator belongs to the separator.
    is_padded: bool,
    follows_separator: bool,
    line_ends: LineEnds,
    row: Row,
    row_bytes: usize,
    /// The line on which the previous row ended.
    last_line: u64,
    /// The current field as it was written, and without its quoting.
    written: Vec<u8>,
    field: Vec<u8>,
}

impl Rows {
    pub(super) fn new(separator: u8, is_padded: bool) -> Self {
        Self {
            parser: ReaderBuilder::new().delimiter(separator).build(),
            separator,
            is_padded,
            follows_separator: false,
            line_ends: LineEnds::default(),
            row: Row::default(),
            row_bytes: 0,
            last_line: 0,
            written: Vec::new(),
            field: Vec::new(),
        }
    }

    /// Consumes `input` up to the end of the next row; none when all of it is consumed.
    pub(super) fn next(&mut self, input: &mut &[u8]) -> Result<Option<Row>, Failure> {
        let mut buffer = [0; 1024];
        while let [first, rest @ ..] = *input {
            if self.row.line == 0 {
                if matches!(first, b'\r' | b'\n') {
                    self.line_ends.step(*first);
                    *input = rest;
                    continue;
                }
                // Files that were joined have a byte order mark at the start of each.
                if let Some(rest) = input.strip_prefix("\u{feff}".as_bytes()) {
                    *input = rest;
                    continue;
                }
                self.row.line = self.line_ends.count + 1;
            }
            if std::mem::take(&mut self.follows_separator) && self.is_padded {
                if *first == b' ' {
                    self.row.padded += 1;
                    *input = rest;
                    continue;
                }
                // Some writers pad neither empty fields nor quoted ones.
                self.row.unpadded +=
                    usize::from(![b'\r', b'\n', b'"', self.separator].contains(first));
            }
            let (result, read, decoded) = self.parser.read_field(input, &mut buffer);
            let (used, rest) = input.split_at(read);
            *input = rest;
            used.iter().for_each(|&byte| self.line_ends.step(byte));
            self.written.extend_from_slice(used);
            self.field.extend_from_slice(&buffer[..decoded]);
            self.row_bytes += read;
            if ROW_BYTES_MAX < self.row_bytes || FIELDS_MAX <= self.row.fields.len() {
                let why =
                    format!("a row has more than {ROW_BYTES_MAX} bytes or {FIELDS_MAX} fields");
                return Err(at_line(self.row.line, why).hint("is a quote not closed?"));
            }
            if let ReadFieldResult::Field { record_end } = result {
                self.end_field();
                self.follows_separator = !record_end;
                if record_end {
                    self.row_bytes = 0;
                    let mut row = std::mem::take(&mut self.row);
                    if !row.is_blank_line() {
                        row.follows_blank_line = self.last_line + 1 < row.line;
                        self.last_line = self.line_ends.count;
                        return Ok(Some(row));
                    }
                }
            }
        }
        Ok(None)
    }

    /// The last row, if it has no line ending.
    pub(super) fn finish(&mut self) -> Result<Option<Row>, Failure> {
        let row = self.next(&mut &b"\n"[..])?;
        match self.row.line {
            0 => Ok(row),
            line => Err(at_line(line, "a quote is not closed")),
        }
    }

    fn end_field(&mut self) {
        // The last byte is the separator or the line ending.
        self.written.pop();
        if self.written.starts_with(b"\"") {
            self.row.has_quotes = true;
            let quotes = |text: &[u8]| text.iter().filter(|&&byte| byte == b'"').count();
            self.row.is_misquoted |= !self.written.trim_ascii_end().ends_with(b"\"")
                || quotes(&self.written) != 2 + 2 * quotes(&self.field);
        }
        self.written.clear();
        self.row.fields.push(std::mem::take(&mut self.field));
    }
}
