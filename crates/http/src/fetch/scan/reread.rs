//! Reads a stretch of a topic a second time, and ends exactly where the first reading did.

use super::history::History;
use super::{Bounds, Scan, Sink};
use crate::error::ApiError;
use crate::fetch::position::Cursor;
use pilgrimage_core::record::RecordRef;
use pilgrimage_core::types::{Code, Offset, Partition};
use pilgrimage_render::Decoded;

/// A sink that only counts.
#[derive(Default)]
pub(crate) struct Counter {
    pub(crate) records: usize,
}

impl Sink for Counter {
    fn put(&mut self, _: Partition, _: &RecordRef<'_>, _: &Decoded, _: &dyn Fn() -> String) {
        self.records += 1;
    }

    fn held(&self) -> usize {
        0
    }
}

/// Where a scan has been.
pub(crate) struct Bookmark(Vec<Cursor>);

impl Scan {
    pub(crate) fn bookmark(&self) -> Bookmark {
        Bookmark(self.cursors.clone())
    }

    /// Returns to `start`, to deliver again the `records` that it has found since then, and no later ones.
    pub(crate) fn reread(&mut self, Bookmark(start): Bookmark, records: usize) {
        let reached = std::mem::replace(&mut self.cursors, start);
        self.ends = Some(reached.iter().map(|it| it.at.offset).collect());
        (self.history, self.by_key) = (History::default(), None);
        let bytes = usize::MAX;
        self.left = Bounds { records, bytes };
    }

    /// Whether a second reading ends before this offset. It does not include partitions that were added later.
    pub(super) fn is_beyond_end(&self, turn: usize, offset: Offset) -> bool {
        (self.ends.as_ref()).is_some_and(|ends| ends.get(turn).is_none_or(|end| *end <= offset))
    }

    /// Checks that a second reading which finds no more has reached its ends. Compaction may have removed some records.
    pub(crate) fn check_reread(&mut self) -> Result<(), ApiError> {
        let mut ends = self.ends.iter().flatten().zip(&self.cursors);
        if ends.all(|(end, cursor)| *end <= cursor.at.offset) {
            return Ok(());
        }
        self.check_end()?;
        Err(ApiError::new(
            Code::NotReady,
            "the rest of the page cannot be read now",
        ))
    }
}
