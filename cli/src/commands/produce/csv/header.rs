//! Tells a header from data: a first row of data would be lost as a header, and a repeated header is no record.

use std::collections::BTreeSet;

use super::layout::is_number;
use super::rows::Row;
use crate::failure::Failure;
use crate::input::at_line;

/// Column names that are hardly ever values.
const COMMON_NAMES: &[&str] = &[
    "id",
    "key",
    "name",
    "value",
    "type",
    "title",
    "description",
    "date",
    "time",
    "timestamp",
    "email",
    "city",
    "country",
    "status",
    "category",
];

/// What the first row of a table is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FirstRow {
    Header,
    Data,
    Unclear,
}

/// What a cell looks like.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Such as `order_id`.
    Identifier,
    Text,
    /// A number that is also common as the name of a column.
    Year,
    /// A number, date, time, boolean, UUID, email address or URL.
    Value,
}

impl Kind {
    fn is_text(self) -> bool {
        matches!(self, Self::Identifier | Self::Text)
    }
}

fn kind(cell: &[u8]) -> Option<Kind> {
    let cell = cell.trim_ascii();
    let text = String::from_utf8_lossy(cell).to_ascii_lowercase();
    // RFC 3339 has two letters.
    let is_time = text.contains(':') && is_number(text.replace(['t', 'z'], " ").as_bytes());
    let is_value = is_number(cell)
        || is_time
        || matches!(text.as_str(), "true" | "false")
        || uuid::Uuid::try_parse(&text).is_ok()
        || text.contains("://")
        || text
            .split_once('@')
            .is_some_and(|(user, host)| !user.is_empty() && host.contains('.'));
    let is_part = |byte: &u8| byte.is_ascii_lowercase() || *byte == b'_';
    Some(match cell {
        [] => return None,
        [b'1', b'9', b'0'..=b'9', b'0'..=b'9'] | [b'2', b'0', b'0'..=b'9', b'0'..=b'9'] => {
            Kind::Year
        }
        _ if is_value => Kind::Value,
        _ if cell.iter().all(is_part) => Kind::Identifier,
        _ => Kind::Text,
    })
}

/// Compares each cell of the first row with the cells below it.
pub(super) fn classify(rows: &[Row]) -> FirstRow {
    let Some((first, rest)) = rows.split_first() else {
        return FirstRow::Header;
    };
    // Files that were joined repeat their header.
    let rest = Vec::from_iter(rest.iter().filter(|row| row.fields != first.fields));
    let (mut has_name, mut has_value, mut has_matching_value) = (false, false, false);
    for (column, cell) in first.fields.iter().enumerate() {
        let Some(own) = kind(cell) else { continue };
        let below = rest.iter().filter_map(|row| kind(row.fields.get(column)?));
        let below: Vec<Kind> = below.collect();
        let is_common = |name: &&str| name.as_bytes().eq_ignore_ascii_case(cell.trim_ascii());
        let stands_out = match own {
            Kind::Identifier | Kind::Year => !below.contains(&own),
            Kind::Text => !below.iter().any(|it| it.is_text()),
            Kind::Value => false,
        };
        has_name |= (stands_out && !below.is_empty()) || COMMON_NAMES.iter().any(is_common);
        has_value |= !own.is_text();
        has_matching_value |= !own.is_text() && (below.is_empty() || below.contains(&own));
    }
    match (has_name, has_value) {
        (true, false) => FirstRow::Header,
        (false, _) if has_matching_value => FirstRow::Data,
        _ => FirstRow::Unclear,
    }
}

/// Whether the first row has one name, which the cells below it do not tell from a value.
pub(super) fn has_lone_word(rows: &[Row]) -> bool {
    let Some((first, rest)) = rows.split_first().filter(|(it, _)| it.width() == 1) else {
        return false;
    };
    let others = rest.iter().filter(|row| row.fields != first.fields);
    let kinds = Vec::from_iter(others.filter_map(|row| kind(&row.fields[0])));
    kinds.is_empty() || kinds.iter().any(|it| it.is_text())
}

/// The names in the header, by which it is recognised where files were joined.
#[derive(Debug)]
pub(super) struct Header {
    names: Vec<Vec<u8>>,
    distinct: BTreeSet<Vec<u8>>,
    /// See [`has_lone_word`].
    is_lone_word: bool,
}

/// A lone cell keeps its case, because a value is too easily taken for the name of its only column.
fn folded(row: &Row) -> impl Iterator<Item = Vec<u8>> {
    let cells = &row.fields[..row.width()];
    cells.iter().map(move |cell| match cells.len() {
        1 => cell.trim_ascii().to_vec(),
        _ => cell.trim_ascii().to_ascii_lowercase(),
    })
}

impl Header {
    pub(super) fn of(row: &Row, is_lone_word: bool) -> Self {
        Self {
            names: folded(row).collect(),
            distinct: folded(row).collect(),
            is_lone_word,
        }
    }

    /// Fails if `row` has the names in another order, because the cells below it would get the wrong ones.
    /// It also fails if `row` may be a value.
    pub(super) fn is_repeated_by(&self, row: &Row) -> Result<bool, Failure> {
        if !folded(row).all(|cell| self.distinct.contains(&cell)) {
            return Ok(false);
        }
        let is_same = Vec::from_iter(folded(row)) == self.names;
        if !is_same && BTreeSet::from_iter(folded(row)) == self.distinct {
            let why = "the header is repeated with its columns in another order";
            return Err(at_line(row.line, why).hint("produce each file by itself"));
        }
        if is_same && self.is_lone_word {
            let why = "this line could be a value or a repeated header";
            return Err(at_line(row.line, why).hint(
                "produce each file by itself, or remove the header and name the column with --columns",
            ));
        }
        Ok(is_same)
    }
}

#[cfg(test)]
mod tests {
    use super::super::layout::filled_rows;
    use super::*;

    #[test]
    fn a_first_row_that_may_be_data_is_noticed() {
        for (sample, expected) in [
            ("Item,Price\nTea,3\n", FirstRow::Header),
            ("Name,Town\nAda,London\n", FirstRow::Header),
            ("who,town\nAda,London\nwho,town\n", FirstRow::Header),
            ("1,Ada,12.50\n2,Bob,7.25\n", FirstRow::Data),
            ("1,Ada,12.50\n", FirstRow::Data),
            ("Ada,1985\nBob,1990\n", FirstRow::Data),
            ("Ada,ada@example.com\nBob,bob@example.com\n", FirstRow::Data),
            (
                "2026-01-31T08:00:00Z,On\n2026-01-31T09:00:00Z,Off\n",
                FirstRow::Data,
            ),
            ("Ada,London\nBob,Paris\n", FirstRow::Unclear),
            ("1,Ada,N/A\n2,Bob,3\n", FirstRow::Unclear),
            ("Region,2025,2026\nNorth,7,8\n", FirstRow::Unclear),
        ] {
            let rows = filled_rows(sample.as_bytes(), b',');
            assert_eq!(classify(&rows), expected, "{sample:?}");
        }
    }
}
