//! Parts of transactions in a log (PROTOCOL X4): what several partitions get together, readers see
//! once all of them have it, and what stands behind a part waits with it.
//!
//! Which transactions are complete is not in the log: their coordinators know, and whoever hosts
//! the log asks them. Until then a part bounds the [last stable offset]. The checkpoint's high
//! watermark never lies beyond that, so that after a start the parts that are still open are found
//! behind it.
//!
//! [last stable offset]: LogReader::last_stable_offset

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use super::epochs;
use super::error::{Attempt, StorageError};
use super::index;
use super::log::PartitionLog;
use super::producers::mark_at;
use super::reader::{LogReader, Shared};
use super::segment::FIRST;
use super::transactions::tag_at;
use super::walk::{Expect, Walk};
use pilgrimage_core::record::{Header, Mark, PartOf};
use pilgrimage_core::types::Offset;

/// The parts that are not known to belong to complete transactions, by where they stand.
pub(super) struct OpenParts {
    /// Where the first one stands; `u64::MAX` without any.
    first: AtomicU64,
    parts: Mutex<BTreeMap<Offset, PartOf>>,
}

impl Default for OpenParts {
    fn default() -> Self {
        Self {
            first: AtomicU64::new(u64::MAX),
            parts: Mutex::default(),
        }
    }
}

impl OpenParts {
    fn first(&self) -> Offset {
        Offset(self.first.load(Ordering::Acquire))
    }

    /// Returns whether the first one is another now.
    fn change(&self, change: impl FnOnce(&mut BTreeMap<Offset, PartOf>)) -> bool {
        let mut parts = self.parts.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut parts);
        let first = parts.first_key_value().map_or(u64::MAX, |(at, _)| at.0);
        self.first.swap(first, Ordering::AcqRel) != first
    }

    /// The log ends at `end` again.
    pub(super) fn cut_to(&self, end: Offset) {
        self.change(|parts| drop(parts.split_off(&end)));
    }
}

impl LogReader {
    /// The end of what readers see: everything below is committed, and belongs to no transaction
    /// that is open, or of which another partition may lack its part.
    pub fn last_stable_offset(&self) -> Offset {
        let end = self.end_before_open_parts();
        self.first_open_transaction()
            .map_or(end, |first| end.min(first.max(self.log_start())))
    }

    /// The same without regard to Kafka transactions, which may stay open for an hour.
    pub fn end_before_open_parts(&self) -> Offset {
        // In this order: a part is noted before the high watermark passes it.
        let committed = self.high_watermark();
        // What deleted records were part of holds nobody up.
        let open = self.shared.parts.first().max(self.log_start());
        committed.min(open)
    }

    /// Whether there are parts of transactions that are not known to be complete.
    pub fn has_open_parts(&self) -> bool {
        self.shared.parts.first() != Offset(u64::MAX)
    }

    /// The transactions of which the log has a part and that are not known to be complete.
    pub fn open_parts(&self) -> Vec<PartOf> {
        let mut parts = Vec::new();
        if self.has_open_parts() {
            self.shared.parts.change(|open| parts.extend(open.values()));
        }
        parts
    }

    /// Where the part of this transaction stands, as long as it is not known to be complete.
    pub fn open_part(&self, of: &PartOf) -> Option<Offset> {
        let mut at = None;
        if self.has_open_parts() {
            self.shared.parts.change(|open| {
                let found = open.iter().find(|(_, part)| *part == of);
                at = found.map(|(at, _)| *at);
            });
        }
        at
    }

    /// Shows readers the parts of transactions that are complete. Returns whether they see more than before.
    pub fn close_parts(&self, is_complete: impl Fn(&PartOf) -> bool) -> bool {
        let before = self.last_stable_offset();
        self.shared
            .parts
            .change(|parts| parts.retain(|_, part| !is_complete(part)));
        before < self.last_stable_offset()
    }
}

impl PartitionLog {
    /// Batches with these headers were appended; `marks` are those of some of them. Nobody sees
    /// them yet: the high watermark passes them later.
    pub(super) fn note_parts(&self, headers: &[Header], marks: &[(usize, Mark)]) {
        let parts = marks.iter().filter_map(|(index, mark)| {
            let at = headers.get(*index)?.base_offset;
            Some((at, mark.part_of?))
        });
        let mut parts = parts.peekable();
        if parts.peek().is_some() {
            self.shared.parts.change(|open| open.extend(parts));
        }
    }
}

impl Shared {
    /// Finds the parts and the open Kafka transactions at `from` or later in a log that was just opened.
    pub(super) fn find_parts(&self, from: Offset) -> Result<(), StorageError> {
        let mut found = BTreeMap::new();
        self.walk_from(from, |walk, at, header| {
            if from <= header.base_offset && header.extension_len != 0 {
                match tag_at(walk, at, header)? {
                    None => found.extend(
                        mark_at(walk, at, header)?
                            .part_of
                            .map(|part| (header.base_offset, part)),
                    ),
                    Some(tag) => {
                        self.note_tag(tag, header, false);
                    }
                }
            }
            Ok(ControlFlow::Continue(()))
        })?;
        if !found.is_empty() {
            self.parts.change(|parts| parts.append(&mut found));
        }
        Ok(())
    }

    /// Visits the position and header of each batch that ends after `from`, and steps over corrupt headers.
    pub(super) fn walk_from(
        &self,
        from: Offset,
        mut visit: impl FnMut(&mut Walk<'_>, u64, &Header) -> std::io::Result<ControlFlow<()>>,
    ) -> Result<(), StorageError> {
        let (place, segments) = (&self.place, self.segments.load_full());
        let first = segments.partition_point(|segment| segment.base <= from);
        for segment in segments.iter().skip(first.saturating_sub(1)) {
            let point = segment.with_points(place, |points| index::floor(points, from))?;
            let (mut position, offset) = point.map_or((FIRST, segment.base), |point| {
                (point.position, point.offset)
            });
            let (file, path) = (segment.open(place)?, &segment.path);
            let mut walk = Walk::new(file.as_ref(), segment.len());
            let mut expect = Expect::after_gap(place.topic_id, place.partition, offset);
            while let Some((at, header)) =
                epochs::next(&mut walk, position, &expect).attempt("read", path)?
            {
                if from < header.end_offset()
                    && visit(&mut walk, at, &header)
                        .attempt("read", path)?
                        .is_break()
                {
                    return Ok(());
                }
                expect.advance(&header);
                position = at + u64::from(header.batch_len);
            }
        }
        Ok(())
    }
}
