//! Reads the markers in a log's own batches. A chunk has the same bounds for every search, so that it can be cached.

use std::io;
use std::ops::Range;
use std::sync::atomic::Ordering;

use super::cache::{Marker, Markers, Source};
use crate::error::{Attempt, ReadError};
use crate::files::FileId;
use crate::reader::Shared;
use crate::segment::FIRST;
use crate::walk::{Expect, Walk};
use crate::{epochs, index};
use pilgrimage_core::record::{HEADER_LEN, Header, TransactionTag};
use pilgrimage_core::types::Offset;

/// A chunk starts at the first index entry after each multiple of this position.
const CHUNK_BYTES: u64 = 64 * 1024;

/// The tag of the batch at `position`, unless the batch is corrupt.
pub(crate) fn tag_at(
    walk: &mut Walk<'_>,
    position: u64,
    header: &Header,
) -> io::Result<Option<TransactionTag>> {
    match TransactionTag::of(walk.bytes(position, HEADER_LEN + TransactionTag::LEN)?) {
        Some(tag) if walk.body_is_intact(position, header)? => Ok(Some(tag)),
        _ => Ok(None),
    }
}

impl Shared {
    /// The markers of the chunk that holds `from`, some of which may lie before it. None at the log's end.
    pub(super) fn scan_chunk(
        &self,
        history: FileId,
        from: Offset,
    ) -> Result<Option<Markers>, ReadError> {
        loop {
            let version = self.version();
            let scanned = self.scan_once(history, from);
            // A file that was replaced meanwhile looks corrupt.
            if matches!(scanned, Ok(None | Some(Markers { corrupt: None, .. })))
                || (version.is_multiple_of(2) && version == self.version())
            {
                return scanned;
            }
            std::thread::yield_now();
        }
    }

    fn scan_once(&self, history: FileId, from: Offset) -> Result<Option<Markers>, ReadError> {
        // In this order: the segments must hold everything below the end.
        let log_end = Offset(self.log_end.load(Ordering::Acquire));
        let (place, segments) = (&self.place, self.segments.load_full());
        if log_end <= from {
            return Ok(None);
        }
        let (before, after) = segments.split_at(segments.partition_point(|it| it.base <= from));
        let start = self.log_start();
        let segment = before.last().ok_or(ReadError::Trimmed { start })?;
        let (first, next) = segment.with_points(place, |points| {
            let start_of = |chunk: u64| {
                let at = points.partition_point(|it| it.position < chunk * CHUNK_BYTES);
                points.get(at).copied()
            };
            match index::floor(points, from).map(|it| it.position / CHUNK_BYTES) {
                Some(chunk) => (start_of(chunk), start_of(chunk + 1)),
                None => (None, start_of(0)),
            }
        })?;
        let end = next.map(|it| it.offset).or(after.first().map(|it| it.base));
        let end = end.map_or(log_end, |end| end.min(log_end));
        let key = (history, Source::Log(segment.id, end));
        if let Some(cached) = place.files.markers.get(&key) {
            return Ok(Some(cached));
        }
        let (position, offset) = first.map_or((FIRST, segment.base), |it| (it.position, it.offset));
        let file = segment.open(place)?;
        let walk = Walk::new(file.as_ref(), next.map_or(segment.len(), |it| it.position));
        let expect = Expect::after_gap(place.topic_id, place.partition, offset);
        let (found, corrupt) = read_markers(walk.past_errors(), position, expect, end)
            .attempt("read", &segment.path)?;
        let markers = Markers {
            found: found.into(),
            end,
            corrupt: corrupt.iter().find(|it| from < it.end).map(|it| it.start),
        };
        if corrupt.is_empty() {
            place.files.markers.insert(key, markers.clone());
        }
        Ok(Some(markers))
    }
}

/// The markers below `end`, and the corrupt offsets that may hide others.
fn read_markers(
    mut walk: Walk<'_>,
    mut position: u64,
    mut expect: Expect,
    end: Offset,
) -> io::Result<(Vec<Marker>, Vec<Range<Offset>>)> {
    let (mut found, mut corrupt) = (Vec::new(), Vec::new());
    while expect.offset < end {
        let Some((at, header)) = epochs::next(&mut walk, position, &expect)? else {
            corrupt.push(expect.offset..end);
            break;
        };
        if expect.offset < header.base_offset {
            corrupt.push(expect.offset..header.base_offset);
        }
        // A marker has a tag and no other field.
        if usize::from(header.extension_len) == TransactionTag::LEN && header.producer_id == 0 {
            match tag_at(&mut walk, at, &header)? {
                Some(tag) => found.extend(Marker::of(tag, &header)),
                None => corrupt.push(header.base_offset..header.end_offset()),
            }
        }
        expect.advance(&header);
        position = at + u64::from(header.batch_len);
    }
    Ok((found, corrupt))
}
