//! CSV input: each row becomes a JSON object of strings, named by the header row.

mod layout;
mod rows;

use std::collections::BTreeSet;
use std::ops::Range;

use super::split::{Item, Split, at_line, utf8};
use crate::failure::Failure;
use crate::output;
pub(super) use layout::{Given, looks_like_csv};
use rows::{LineEnds, Row, Rows};

/// Most lines and bytes from which the layout is detected.
const SAMPLE_LINES: u64 = 50;
const SAMPLE_BYTES: usize = 1024 * 1024;

/// Parses the value of `--separator`.
pub(super) fn separator(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        _ if text == "\\t" || text.eq_ignore_ascii_case("tab") => Ok(b'\t'),
        [byte] if !b"\"\r\n".contains(byte) => Ok(*byte),
        _ => Err("give one ASCII character other than a quote, or `tab`".to_owned()),
    }
}

/// Buffers the first lines to detect the layout, then streams the rows.
#[derive(Debug, Default)]
pub(super) struct Csv {
    given: Given,
    sample: Vec<u8>,
    sample_lines: LineEnds,
    /// Bytes of the sample that `table` has consumed.
    replayed: usize,
    table: Option<Table>,
}

impl Csv {
    pub(super) fn new(given: Given) -> Self {
        Self {
            given,
            ..Self::default()
        }
    }

    fn has_sample(&self) -> bool {
        let lines = SAMPLE_LINES.saturating_add(self.given.header_line.unwrap_or(0));
        (self.given.separator.is_some() && self.given.header_line.is_some())
            || lines <= self.sample_lines.count
            || SAMPLE_BYTES <= self.sample.len()
    }

    fn start(&mut self, is_end: bool) -> Result<(), Failure> {
        // At the end of the input, a last line without a line ending is complete.
        let ending: &[u8] = if is_end { b"\n" } else { b"" };
        let layout = layout::detect(&[&self.sample[..], ending].concat(), self.given)?;
        self.table = Some(Table {
            rows: Rows::new(layout.separator),
            layout,
            names: Vec::new(),
            columns: 0,
            empty_rows: 0..0,
            held: None,
            reports_title: self.given.header_line.is_none(),
            has_title: false,
        });
        Ok(())
    }

    /// The next item out of what is left of the sample, or else out of `input`.
    fn read(&mut self, input: &mut &[u8]) -> Result<Option<Item>, Failure> {
        let Some(table) = &mut self.table else {
            return Ok(None);
        };
        let mut sample = &self.sample[self.replayed..];
        let item = table.next(&mut sample)?;
        self.replayed = self.sample.len() - sample.len();
        match item {
            None => table.next(input),
            item => Ok(item),
        }
    }
}

impl Split for Csv {
    fn next(&mut self, input: &mut &[u8]) -> Result<Option<Item>, Failure> {
        while self.table.is_none() {
            if self.has_sample() {
                self.start(false)?;
            } else if let Some(&byte) = input.split_off_first() {
                self.sample.push(byte);
                self.sample_lines.step(byte);
            } else {
                return Ok(None);
            }
        }
        self.read(input)
    }

    fn finish(&mut self) -> Result<Option<Item>, Failure> {
        if self.table.is_none() {
            self.start(true)?;
        }
        match (self.read(&mut &[][..])?, &mut self.table) {
            (None, Some(table)) => table.finish(),
            (item, _) => Ok(item),
        }
    }
}

/// Turns the rows of a known layout into objects.
#[derive(Debug)]
struct Table {
    rows: Rows,
    layout: layout::Layout,
    /// The column names; empty until the header is read.
    names: Vec<String>,
    /// The columns in use. Unnamed ones at the end of the header count from their first value on.
    columns: usize,
    /// The lines of rows of empty values, which become records only if a row with a value follows.
    empty_rows: Range<u64>,
    /// The row that follows `empty_rows`.
    held: Option<Row>,
    reports_title: bool,
    has_title: bool,
}

impl Table {
    fn next(&mut self, input: &mut &[u8]) -> Result<Option<Item>, Failure> {
        if let Some(row) = self.held.take() {
            return self.take(row);
        }
        while let Some(row) = self.rows.next(input)? {
            if let Some(item) = self.take(row)? {
                return Ok(Some(item));
            }
        }
        Ok(None)
    }

    fn finish(&mut self) -> Result<Option<Item>, Failure> {
        let last = self.rows.finish()?;
        let item = last.map(|row| self.take(row)).transpose()?.flatten();
        if item.is_none() && !self.empty_rows.is_empty() {
            output::warn(&format!(
                "the rows from line {} to the end have only empty values and are skipped",
                std::mem::take(&mut self.empty_rows).start
            ));
        }
        if self.has_title && self.names.is_empty() {
            let why = "the input ends before this line, which should be the header";
            return Err(at_line(self.layout.header_line, why));
        }
        Ok(item)
    }

    fn take(&mut self, row: Row) -> Result<Option<Item>, Failure> {
        if self.names.is_empty() && row.width() == 0 {
            return Ok(None);
        }
        if row.line < self.layout.header_line {
            self.has_title = true;
            return Ok(None);
        }
        if row.is_misquoted {
            return Err(at_line(row.line, "a field goes on after its closing quote")
                .hint("close every quoted field, and write a quote inside one as \"\""));
        }
        if !self.names.is_empty() {
            return self.data(row);
        }
        self.names = names(&row)?;
        self.columns = row.width();
        if row.fields[..row.width()]
            .iter()
            .any(|name| name.trim_ascii().is_empty())
        {
            output::warn(&format!(
                "the header in line {} has columns without a name, which are called column_N; if \
                 the names are in another line, use --header-line",
                row.line
            ));
        }
        if self.has_title && self.reports_title {
            output::warn(&format!(
                "line {} is taken as the header and the text above it is skipped; --header-line \
                 chooses another line",
                row.line
            ));
        }
        Ok(None)
    }

    /// Takes a row below the header.
    fn data(&mut self, row: Row) -> Result<Option<Item>, Failure> {
        if row.fields.iter().all(Vec::is_empty) {
            if self.empty_rows.is_empty() {
                self.empty_rows = row.line..row.line;
            }
            self.empty_rows.end += 1;
            return Ok(None);
        }
        if let Some(line) = self.empty_rows.next() {
            self.held = Some(row);
            return self.object(&Row::empty(line, self.columns)).map(Some);
        }
        let width = row.width();
        if self.columns < width && width <= self.names.len() {
            self.columns = width;
            output::warn(&format!(
                "line {} has a value in a column without a name, which is called column_{width}",
                row.line
            ));
        }
        self.object(&row).map(Some)
    }

    fn object(&self, row: &Row) -> Result<Item, Failure> {
        let columns = self.columns;
        if !row.fits(columns) {
            let why = format!(
                "expected {columns} fields as in the header, found {}",
                row.fields.len()
            );
            return Err(at_line(row.line, why).hint(format!(
                "the separator is taken to be {:?} and the header to be line {}; --separator and \
                 --header-line set them",
                self.layout.separator as char, self.layout.header_line
            )));
        }
        let mut object = Vec::new();
        for (name, field) in self.names[..columns].iter().zip(&row.fields) {
            object.push(if object.is_empty() { b'{' } else { b',' });
            serde_json::to_writer(&mut object, name)?;
            object.push(b':');
            serde_json::to_writer(&mut object, utf8(field, row.line)?)?;
        }
        object.push(b'}');
        Ok(Item {
            line: row.line,
            bytes: object.into(),
        })
    }
}

fn names(header: &Row) -> Result<Vec<String>, Failure> {
    let (mut names, mut seen) = (Vec::new(), BTreeSet::new());
    for (index, field) in header.fields.iter().enumerate() {
        if field.iter().any(|byte| matches!(byte, 0..=8)) {
            return Err(at_line(header.line, "the header is not text")
                .hint("save the file as CSV in UTF-8"));
        }
        let name = match utf8(field, header.line)?.trim() {
            "" => format!("column_{}", index + 1),
            name => name.to_owned(),
        };
        if !seen.insert(name.clone()) {
            let why = format!("the header names the column {name:?} twice");
            return Err(at_line(header.line, why));
        }
        names.push(name);
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::produce::split::all;

    #[test]
    fn rows_after_the_sample_keep_their_fields_and_lines() {
        for end in ["\n", "\r\n", "\r"] {
            let input = format!(
                ",b ,{end}{}\"x\n\"\"y\", z",
                format!("1,2,{end}").repeat(60)
            );
            let items = all(Csv::default(), input.as_bytes()).unwrap();
            assert_eq!(items.len(), 61);
            assert_eq!(items[0], (2, r#"{"column_1":"1","b":"2"}"#.to_owned()));
            let last = r#"{"column_1":"x\n\"y","b":" z"}"#;
            assert_eq!(items[60], (62, last.to_owned()));
        }
    }

    #[test]
    fn errors_name_their_line() {
        for (input, expected) in [
            (&b"a,b\n1,2\n3\n"[..], "line 3: expected 2 fields"),
            (b"a,b\n\"1\n\",2\n3,4,5\n", "line 4: expected 2 fields"),
            (b"a,b\n1,\"2\n3,4\n", "line 2: a quote is not closed"),
            (b"a,b\n1,\"2\n3,\"4\"\n", "line 2: a field goes on"),
            (b"a,b\n1,\xfc\n", "line 2: the text is not valid UTF-8"),
            (b"\na,a\n1,2\n", "line 2: the header names"),
        ] {
            let error = all(Csv::default(), input).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn empty_values_and_unnamed_columns_are_kept() {
        for (input, expected) in [
            ("a\n1\n\"\"\n \n3", r#"{"a":"1"}{"a":""}{"a":"3"}"#),
            (
                "a,b\n,\n,\n3,4\n,\n,",
                r#"{"a":"","b":""}{"a":"","b":""}{"a":"3","b":"4"}"#,
            ),
            ("a,b,\nx,y,z\n", r#"{"a":"x","b":"y","column_3":"z"}"#),
            ("a,b,\nx,y,\n", r#"{"a":"x","b":"y"}"#),
        ] {
            let items = all(Csv::default(), input.as_bytes()).unwrap();
            let objects: String = items.into_iter().map(|(_, object)| object).collect();
            assert_eq!(objects, expected, "{input:?}");
        }
    }
}
