//! CSV input: each row becomes a JSON object, whose members are named by the header row or by `--columns`.

mod header;
mod layout;
mod rows;
mod types;

use std::collections::BTreeSet;
use std::ops::Range;

use super::split::{Item, Split};
use crate::failure::Failure;
use crate::input::at_line;
use crate::output;
use header::{FirstRow, Header};
pub(super) use layout::{Given, looks_like_csv};
use rows::{LineEnds, Row, Rows};
use types::Cell;
pub(super) use types::FieldTypes;

/// Most lines and bytes from which the layout is detected.
const SAMPLE_LINES: u64 = 50;
const SAMPLE_BYTES: usize = 1024 * 1024;

const HEADER_HINT: &str = "if the file has no header, use --no-header or --columns; if it has one, name its line with --header-line";

/// Parses the value of `--separator`.
pub(super) fn separator(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        _ if text == "\\t" || text.eq_ignore_ascii_case("tab") => Ok(b'\t'),
        [byte] if !b"\"\r\n".contains(byte) => Ok(*byte),
        _ => Err("give one ASCII character other than a quote, or `tab`".to_owned()),
    }
}

/// Parses one name of `--columns`.
pub(super) fn column(text: &str) -> Result<String, String> {
    match text.trim() {
        "" => Err("every column needs a name".to_owned()),
        name => Ok(name.to_owned()),
    }
}

/// Buffers the first lines to detect the layout, then streams the rows.
#[derive(Debug, Default)]
pub(super) struct Csv {
    given: Given,
    /// The names from `--columns`.
    columns: Vec<String>,
    types: FieldTypes,
    is_keyed: bool,
    sample: Vec<u8>,
    sample_lines: LineEnds,
    /// Bytes of the sample that `table` has consumed.
    replayed: usize,
    table: Option<Table>,
}

impl Csv {
    pub(super) fn new(
        given: Given,
        columns: Vec<String>,
        types: FieldTypes,
        is_keyed: bool,
    ) -> Self {
        Self {
            given,
            columns,
            types,
            is_keyed,
            ..Self::default()
        }
    }

    /// With a given layout, only the padding is detected, from the rows that have arrived.
    fn has_sample(&self, has_more: bool) -> bool {
        let lines = SAMPLE_LINES.saturating_add(self.given.header_line.unwrap_or(0));
        (self.given.separator.is_some()
            && !self.given.detects_header()
            && !has_more
            && self.given.header_line.unwrap_or(1) <= self.sample_lines.count)
            || lines <= self.sample_lines.count
            || SAMPLE_BYTES <= self.sample.len()
    }

    fn start(&mut self, is_end: bool) -> Result<(), Failure> {
        // At the end of the input, a last line without a line ending is complete.
        let ending: &[u8] = if is_end { b"\n" } else { b"" };
        let sample = [&self.sample[..], ending].concat();
        let layout = layout::detect(&sample, self.given)?;
        let rows = layout::table_rows(&sample, layout);
        let first_row = match self.given.detects_header() {
            true => header::classify(&rows),
            false => FirstRow::Header,
        };
        self.table = Some(Table {
            rows: Rows::new(
                layout.separator,
                layout::is_padded(&sample, layout.separator),
            ),
            layout,
            first_row,
            has_lone_word: header::has_lone_word(&rows),
            has_header: !self.given.no_header,
            given_names: std::mem::take(&mut self.columns),
            types: std::mem::take(&mut self.types),
            is_keyed: self.is_keyed,
            header: None,
            reports_repeat: true,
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
            if self.has_sample(!input.is_empty()) {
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
    /// What the row that is taken for the header looks like.
    first_row: FirstRow,
    has_lone_word: bool,
    has_header: bool,
    given_names: Vec<String>,
    types: FieldTypes,
    /// A column has the key, so a row of empty values cannot be a record.
    is_keyed: bool,
    header: Option<Header>,
    reports_repeat: bool,
    /// The column names; empty until the first row is read.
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
        if self.has_header && self.has_title && self.names.is_empty() {
            let why = "the input ends before this line, which should be the header";
            return Err(at_line(self.layout.header_line, why));
        }
        Ok(item)
    }

    fn take(&mut self, row: Row) -> Result<Option<Item>, Failure> {
        if row.width() == 0 && (self.is_keyed || (self.has_header && self.names.is_empty())) {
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
        self.header = self
            .has_header
            .then(|| Header::of(&row, self.has_lone_word));
        if !self.has_header || !self.given_names.is_empty() {
            self.names = match self.given_names.is_empty() {
                true => names(&Row::empty(row.line, row.fields.len()))?,
                false => std::mem::take(&mut self.given_names),
            };
            self.columns = self.names.len();
            return if self.has_header {
                Ok(None)
            } else {
                self.data(row)
            };
        }
        if self.first_row == FirstRow::Data {
            return Err(
                at_line(row.line, "this row looks like data, not like a header").hint(HEADER_HINT),
            );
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
        if self.first_row == FirstRow::Unclear {
            output::warn(&format!(
                "line {} is taken as the header and not stored; {HEADER_HINT}",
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

    /// Takes a row of data.
    fn data(&mut self, row: Row) -> Result<Option<Item>, Failure> {
        if row.fields.iter().all(Vec::is_empty) {
            if self.empty_rows.is_empty() {
                self.empty_rows = row.line..row.line;
            }
            self.empty_rows.end += 1;
            return Ok(None);
        }
        if let Some(header) = &self.header
            && header.is_repeated_by(&row)?
        {
            if std::mem::take(&mut self.reports_repeat) {
                let line = row.line;
                output::warn(&format!(
                    "line {line} repeats the header; such lines are skipped"
                ));
            }
            // They were the end of a file.
            self.empty_rows = 0..0;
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
                "expected {columns} fields, one for each column, found {}",
                row.fields.len()
            );
            return Err(at_line(row.line, why).hint(format!(
                "the separator is taken to be {:?} and the first row to be line {}; --separator and \
                 --header-line set them",
                self.layout.separator as char, self.layout.header_line
            )));
        }
        let mut object = vec![b'{'];
        for (name, field) in self.names[..columns].iter().zip(&row.fields) {
            let text = &*String::from_utf8_lossy(field);
            let cell = self.types.cell(name, text);
            if cell == Cell::Absent {
                continue;
            }
            serde_json::to_writer(&mut object, name)?;
            object.push(b':');
            match cell {
                Cell::Json(json) => object.extend_from_slice(json.as_bytes()),
                _ => serde_json::to_writer(&mut object, text)?,
            }
            object.push(b',');
        }
        object.pop_if(|last| *last == b',');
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
        let name = match String::from_utf8_lossy(field).trim() {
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
    use crate::commands::produce::split::all;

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
    fn without_a_header_every_row_is_a_record() {
        let given = Given {
            no_header: true,
            ..Given::default()
        };
        let objects = |columns: &[&str], input: &str| {
            let columns = columns.iter().map(|name| (*name).to_owned()).collect();
            let items = all(
                Csv::new(given, columns, FieldTypes::default(), false),
                input.as_bytes(),
            )?;
            Ok::<String, String>(items.into_iter().map(|(_, object)| object).collect())
        };
        let numbered = r#"{"column_1":"1","column_2":""}{"column_1":"2","column_2":"x"}"#;
        assert_eq!(objects(&[], "1;\n2;x").unwrap(), numbered);
        let named = objects(&["a", "b"], "sep=;\nx;y\n").unwrap();
        assert_eq!(named, r#"{"a":"x","b":"y"}"#);
        let error = objects(&["a"], "1,2\n").unwrap_err();
        assert!(error.starts_with("line 1: expected 1 fields"), "{error}");
    }

    #[test]
    fn errors_name_their_line() {
        for (input, expected) in [
            (&b"a,b\n1,2\n3\n"[..], "line 3: expected 2 fields"),
            (b"a,b\n\"1\n\",2\n3,4,5\n", "line 4: expected 2 fields"),
            (b"a,b\n1,\"2\n3,4\n", "line 2: a quote is not closed"),
            (b"a,b\n1,\"2\n3,\"4\"\n", "line 2: a field goes on"),
            (b"a,b\n1,2\nb,a\n3,4\n", "line 3: the header is repeated"),
            (b"word\nwool\nword\n", "line 3: this line could be a value"),
            (b"\na,a\n1,2\n", "line 2: the header names"),
        ] {
            let error = all(Csv::default(), input).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn a_repeated_header_is_no_record() {
        let items = all(Csv::default(), b"id,b\n1,2\n,\n\"ID\",b ,\nb,b\n").unwrap();
        let objects: String = items.into_iter().map(|(_, object)| object).collect();
        assert_eq!(objects, r#"{"id":"1","b":"2"}{"id":"b","b":"b"}"#);
        for (input, expected) in [
            ("state\nok\nState\n", r#"{"state":"ok"}{"state":"State"}"#),
            ("id\nid\n1\n\u{feff}id\n2\n", r#"{"id":"1"}{"id":"2"}"#),
        ] {
            let items = all(Csv::default(), input.as_bytes()).unwrap();
            let objects: String = items.into_iter().map(|(_, object)| object).collect();
            assert_eq!(objects, expected, "{input:?}");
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
