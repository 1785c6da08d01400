//! Splits the first segment in two, so that its deleted records can leave the disk. See
//! `docs/internals/log_format.md`, "Splitting".
//!
//! The batches are copied as they are, and both parts are ordinary segments.

use std::io::{self, ErrorKind, IoSlice};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::disk::{DiskFile, OpenMode, read_full};
use super::epochs::first_where;
use super::error::{Attempt, StorageError};
use super::index::{self, Entry};
use super::log::{LONG_AGO, PartitionLog, remove_if_there};
use super::segment::{FIRST, Place, Points4k, Segment, SegmentHeader};
use super::walk::{Expect, Walk};
use pilgrimage_core::record::HEADER_LEN;
use pilgrimage_core::types::{LeaderEpoch, Offset};

/// Bytes that are copied at once.
const COPY_BYTES: u64 = 256 * 1024;

/// The intact batches in a part of a file.
struct Batches {
    points: Points4k,
    tail: Expect,
    bytes: u64,
    unpacked_bytes: u64,
}

impl Batches {
    /// The first one should have `offset`.
    fn read(
        place: &Place,
        file: &dyn DiskFile,
        part: Range<u64>,
        offset: Offset,
    ) -> io::Result<Self> {
        let mut found = Self {
            points: Points4k::default(),
            tail: Expect::after_gap(place.topic_id, place.partition, offset),
            bytes: 0,
            unpacked_bytes: 0,
        };
        let (mut walk, mut position) = (Walk::new(file, part.end).past_errors(), part.start);
        while let Some((at, header)) = walk.next_intact(position, &found.tail)? {
            found.points.see(at, &header);
            found.tail.advance(&header);
            found.bytes += u64::from(header.batch_len);
            found.unpacked_bytes += HEADER_LEN as u64 + u64::from(header.unpacked_len);
            position = at + u64::from(header.batch_len);
        }
        Ok(found)
    }
}

impl PartitionLog {
    /// Moves the end of the first segment into a new one, durably. `points` are those that stay, and `cut` is the next.
    /// The last segment is never split.
    pub(super) fn split_first(&mut self, points: &[Entry], cut: Entry) -> Result<(), StorageError> {
        let segments = self.shared.segments.load_full();
        let [old, next, ..] = segments.as_slice() else {
            return Ok(());
        };
        self.hold_dir()?;
        let place = self.place();
        let file = place.disk.open(&old.path, OpenMode::Write);
        let file = file.attempt("open", &old.path)?;
        let path = place.segment_path(cut.offset).with_extension("split.tmp");
        remove_if_there(place.disk.as_ref(), &path)?;
        let header = header_at(place, file.as_ref(), [old, next], points, cut);
        let header = header.attempt("read", &old.path)?;
        let added = copy_end(place, (old, file.as_ref()), cut, header, &path)
            .and_then(|(new, its_points)| self.name(&new, &path).map(|()| (new, its_points)));
        let (new, new_points) = added.inspect_err(|_| self.place().remove_quietly(&path))?;
        // Until the old file is cut, two segments have the same records.
        let done = self.cut_first(&segments, file.as_ref(), (points, cut), (new, &new_points));
        self.poisoned |= done.is_err();
        done
    }

    fn name(&mut self, new: &Segment, path: &Path) -> Result<(), StorageError> {
        self.place().remove_derived(new.base);
        // From then on, opening the log deletes the old segment.
        if new.base <= self.log_start() {
            self.keep_marks_if_room(new)?;
        }
        let renamed = self.place().disk.rename(path, &new.path);
        renamed.attempt("rename", path)
    }

    fn cut_first(
        &self,
        segments: &[Arc<Segment>],
        file: &dyn DiskFile,
        (points, cut): (&[Entry], Entry),
        (new, new_points): (Arc<Segment>, &Points4k),
    ) -> Result<(), StorageError> {
        let (place, [old, next, ..]) = (self.place(), segments) else {
            return Ok(());
        };
        self.sync_dir()?;
        let end = Entry {
            offset: next.base,
            position: new.len(),
            max_timestamp: new_points.max_timestamp,
        };
        write_index(place, &new, &new_points.entries, &end);
        if let Err(error) = place.split_marker_index(old.base, new.base) {
            tracing::warn!(dir = %place.dir.display(), %error, "cannot split the marker index");
        }
        let mut header = old.header.clone();
        if let Some(header) = header.as_mut().filter(|header| header.recompressed) {
            header.last_crc = new.header.as_ref().map_or(0, |new| new.prev_crc);
            let left = (header.unpacked_bytes + FIRST).saturating_sub(new.unpacked_bytes());
            header.unpacked_bytes = left.max(cut.position);
        }
        let rest = Arc::new(Segment::sealed(
            place.files.next_id(),
            old.path.clone(),
            old.base,
            header,
            cut.position,
            Some(cut.max_timestamp),
        ));
        // It is about to go, so it is not worth a recompression.
        rest.settled.store(true, Ordering::Relaxed);
        let shown = [&[rest.clone(), new], &segments[1..]].concat();
        self.shared.store_split(Arc::new(shown));
        place.files.forget(old.id);
        file.set_len(cut.position).attempt("cut", &old.path)?;
        if let Some(header) = rest.header.as_ref().filter(|_| rest.header != old.header) {
            let written = file.write_all_at(&mut [IoSlice::new(&header.to_bytes())], 0);
            written.attempt("write", &old.path)?;
        }
        file.sync_all().attempt("fsync", &old.path)?;
        write_index(place, &rest, points, &cut);
        Ok(())
    }
}

/// The header of a segment that begins at `cut`, but for its unpacked length.
fn header_at(
    place: &Place,
    file: &dyn DiskFile,
    [old, next]: [&Segment; 2],
    points: &[Entry],
    cut: Entry,
) -> io::Result<SegmentHeader> {
    let last = points.last();
    let (position, offset) = last.map_or((FIRST, old.base), |it| (it.position, it.offset));
    let before = Batches::read(place, file, position..cut.position, offset)?.tail;
    let is_intact = before.offset == cut.offset;
    let prev_crc = before.prev_crc.filter(|_| is_intact);
    let recompressed = old.header.as_ref().is_some_and(|it| it.recompressed);
    Ok(SegmentHeader {
        topic_id: place.topic_id,
        partition: place.partition,
        recompressed,
        after_gap: prev_crc.is_none(),
        marked: next.header.as_ref().is_none_or(|it| it.marked),
        base_offset: cut.offset,
        prev_crc: prev_crc.unwrap_or(0),
        prev_epoch: prev_crc.map_or(before.epoch, |_| LeaderEpoch(0)),
        last_crc: match &next.header {
            Some(next) if recompressed => next.prev_crc,
            _ => 0,
        },
        unpacked_bytes: 0,
        // A rewritten batch has 0 for an unknown time, which retention would take for an old one.
        prev_append_time: match is_intact && 0 < before.append_time.0 {
            true => before.append_time,
            false => LONG_AGO,
        },
    })
}

/// Writes the new segment under `path`, and verifies what the disk holds. Corrupt bytes are copied too, for a repair.
fn copy_end(
    place: &Place,
    (old, from): (&Segment, &dyn DiskFile),
    cut: Entry,
    mut header: SegmentHeader,
    path: &Path,
) -> Result<(Arc<Segment>, Points4k), StorageError> {
    let file = place.disk.open(path, OpenMode::Create);
    let file = file.attempt("create", path)?;
    let bytes = old.len() - cut.position;
    let mut buffer = Vec::new();
    for at in (0..bytes).step_by(COPY_BYTES as usize) {
        buffer.resize(COPY_BYTES.min(bytes - at) as usize, 0);
        // Zeros in place of a failed read would destroy records that a second one may return.
        if read_full(from, &mut buffer, cut.position + at).attempt("read", &old.path)?
            < buffer.len()
        {
            return Err(io::Error::from(ErrorKind::UnexpectedEof)).attempt("read", &old.path);
        }
        let written = file.write_all_at(&mut [IoSlice::new(&buffer)], FIRST + at);
        written.attempt("write", path)?;
    }
    file.sync_data().attempt("fsync", path)?;
    file.drop_cache();
    let len = FIRST + bytes;
    let copied = Batches::read(place, file.as_ref(), FIRST..len, cut.offset);
    let copied = copied.attempt("read", path)?;
    if copied.bytes != bytes {
        let source = Batches::read(place, from, cut.position..old.len(), cut.offset);
        if copied.bytes < source.attempt("read", &old.path)?.bytes {
            let (path, position) = (path.to_owned(), FIRST + copied.bytes);
            return Err(StorageError::Damaged { path, position });
        }
    }
    if header.recompressed {
        header.unpacked_bytes = len.max(FIRST + copied.unpacked_bytes);
    }
    let written = file.write_all_at(&mut [IoSlice::new(&header.to_bytes())], 0);
    written.attempt("write", path)?;
    file.sync_all().attempt("fsync", path)?;
    let new = Segment::sealed(
        place.files.next_id(),
        place.segment_path(cut.offset),
        cut.offset,
        Some(header),
        len,
        Some(copied.points.max_timestamp),
    );
    Ok((Arc::new(new), copied.points))
}

fn write_index(place: &Place, segment: &Segment, points: &[Entry], end: &Entry) {
    let (disk, path, crc) = (place.disk.as_ref(), segment.index_path(), segment.crc());
    if let Err(error) = index::write(disk, &path, crc, segment.base, 0, points, Some(end)) {
        tracing::warn!(path = %path.display(), %error, "cannot write the index");
    }
}

/// Completes a split that a crash interrupted: cuts `first` where the segment at `next` begins. Returns whether its
/// file may have changed.
pub(super) fn finish_split(
    place: &Place,
    first: &Segment,
    next: Offset,
) -> Result<bool, StorageError> {
    let (disk, path) = (place.disk.as_ref(), &first.path);
    let end = index::load_end(disk, &first.index_path(), first.crc(), first.base);
    if matches!(end, Ok(Some(end)) if end.position == first.len() && end.offset <= next) {
        return Ok(false);
    }
    // An unreadable segment must not keep the log from opening.
    let moved = first_where(place, first, |header| next <= header.base_offset);
    let moved = moved.ok().flatten();
    // After a killed process, neither the new name nor the cut need be durable yet.
    place.sync_dir()?;
    let file = disk.open(path, OpenMode::Write).attempt("open", path)?;
    if let Some((position, _)) = moved.filter(|(_, header)| header.base_offset == next) {
        file.set_len(position).attempt("cut", path)?;
    }
    file.sync_all().attempt("fsync", path)?;
    place.files.forget(first.id);
    Ok(true)
}
