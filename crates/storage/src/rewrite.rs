//! Rewrites sealed segments, for compaction and recompression alike. See `docs/internals/log_format.md`, "Rewriting".
//!
//! The new file is written beside the log's writer, which only renames it. Its batches cover the same offsets
//! as the old ones, so the rest of the storage layer still sees a log without gaps.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::disk::{DiskFile, OpenMode};
use super::error::{Attempt, ReadError, StorageError};
use super::index::{self, Entry};
use super::log::{PartitionLog, remove_if_there};
use super::reader::LogReader;
use super::segment::{FIRST, Place, Points4k, Segment, SegmentHeader};
use super::walk::Walk;
use pilgrimage_core::record::cipher::Encryptor;
use pilgrimage_core::record::{
    Batch, Fingerprint, HEADER_LEN, Header, RecordRef, RedrivenCopy, Span, TransactionTag,
    Unpacked, split_batches,
};
use pilgrimage_core::types::Offset;

/// Uncompressed bytes up to which batches are merged: enough for zstd, and cheap to read for one record.
const MERGE_BYTES: usize = 128 * 1024;
/// By how much a record's own time may differ from its append time, and still stand in for it after a merge.
const TIMELY_MS: u64 = 1_000;
/// Bytes that are read, or written and flushed, at once. A larger flush would delay those of producers.
const IO_BYTES: usize = 1024 * 1024;
/// Free disk space below which a rewrite gives up. On a small disk it is 2%, well below the point at which appends
/// are refused.
const MIN_FREE_BYTES: u64 = 32 * 1024 * 1024;
/// The zstd levels of compaction and of recompression.
const FAST_LEVEL: i32 = 3;
const STRONG_LEVEL: i32 = 9;
/// Recompression must save one part in this many.
const MIN_SAVING: u64 = 20;

/// What a rewrite keeps; by default, everything.
pub(super) trait Selection {
    /// Whether aborted records go, and committed ones lose their tags.
    const SETTLES: bool = false;

    /// Whether the marker of a Kafka transaction stays.
    fn keeps_marker(&mut self, _: &Header) -> bool {
        true
    }

    /// Whether the batch may be changed or merged.
    fn covers(&self, _: &Header) -> bool {
        true
    }

    /// Removes the records that go from those of one batch.
    fn retain(&mut self, _: &Header, _: &mut Vec<RecordRef<'_>>) {}

    fn keeps_mark(&self, _: &Header) -> bool {
        true
    }
}

pub(super) struct Everything;

impl Selection for Everything {}

/// Which batches a rewrite compresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Compress {
    /// Changed ones that were compressed.
    AsBefore,
    /// All changed ones.
    Changed,
    /// All, at a higher level. The rewrite is dropped if it saves little.
    All,
}

/// Adjacent sealed segments that become one.
pub(super) struct Rewrite<'a> {
    pub(super) reader: &'a LogReader,
    pub(super) segments: &'a [Arc<Segment>],
    /// The base offset of the segment after them.
    pub(super) end: Offset,
    pub(super) compress: Compress,
    /// Whether a batch stays unmerged if the times of its records do not tell when it was appended.
    pub(super) keeps_append_times: bool,
    pub(super) is_cancelled: &'a dyn Fn() -> bool,
}

/// A rewritten segment, durable under another name, waiting for [`PartitionLog::install`].
pub struct Recompressed {
    old: Vec<Arc<Segment>>,
    pub(super) path: PathBuf,
    pub(super) header: SegmentHeader,
    pub(super) len: u64,
    pub(super) removed_records: u64,
    points: Points4k,
    end: Offset,
}

impl Rewrite<'_> {
    /// Writes the new file. Fails with [`ReadError::Closed`] if it is cancelled.
    pub(super) fn run(
        &self,
        selection: &mut impl Selection,
    ) -> Result<Option<Recompressed>, ReadError> {
        let Some(first) = self.segments.first() else {
            return Ok(None);
        };
        let place = &self.reader.shared.place;
        // A recompression may still wait for its installation when a compaction starts.
        let path = first.path.with_extension(match self.compress {
            Compress::All => "tmp",
            _ => "compacted.tmp",
        });
        remove_if_there(place.disk.as_ref(), &path)?;
        let done = self.write(first, path.clone(), selection);
        if !matches!(done, Ok(Some(_))) {
            place.remove_quietly(&path);
        }
        done
    }

    fn write<S: Selection>(
        &self,
        first: &Segment,
        path: PathBuf,
        selection: &mut S,
    ) -> Result<Option<Recompressed>, ReadError> {
        let place = &self.reader.shared.place;
        let header = header_of(first)?.clone();
        let file = place.disk.open(&path, OpenMode::Create);
        let mut output = Output {
            reader: self.reader,
            compress: self.compress,
            keeps_append_times: self.keeps_append_times,
            file: file.attempt("create", &path)?,
            buffer: Vec::new(),
            span: None,
            encryptor: None,
            unpacked_before: FIRST,
            unpacked_after: FIRST,
            new: Recompressed {
                old: self.segments.to_vec(),
                path,
                header,
                len: FIRST,
                removed_records: 0,
                points: Points4k::default(),
                end: self.end,
            },
        };
        for (at, segment) in self.segments.iter().enumerate() {
            let end = self.segments.get(at + 1).map_or(self.end, |next| next.base);
            let offsets = segment.base..end;
            let each =
                |stored: &Batch, plain: &Batch| output.add(stored, plain, selection).map(|()| true);
            self.reader
                .scan(segment, offsets, S::SETTLES, self.is_cancelled, each)?;
            // Format 1 recomputed the chain of recompressed batches, so only the header has the link.
            let header = header_of(segment)?;
            if header.recompressed && header.last_crc != 0 {
                output.new.header.last_crc = header.last_crc;
            }
        }
        output.finish(first.len())
    }
}

fn header_of(segment: &Segment) -> Result<&SegmentHeader, ReadError> {
    let offset = segment.base;
    segment.header.as_ref().ok_or(ReadError::Corrupt { offset })
}

/// The error for a batch whose checksums match and whose contents do not.
fn corrupt<E>(batch: &Batch) -> impl Fn(E) -> ReadError {
    let offset = batch.header.base_offset;
    move |_| ReadError::Corrupt { offset }
}

/// The records of `plain`, which was decompressed to `unpacked`.
fn records<'a>(plain: &Batch, unpacked: &'a Unpacked<'_>) -> Result<Vec<RecordRef<'a>>, ReadError> {
    let mut records = Vec::with_capacity(plain.header.record_count.min(4096) as usize);
    for record in unpacked.records() {
        records.push(record.map_err(corrupt(plain))?);
    }
    Ok(records)
}

/// Runs `visit` on the records of a decrypted batch.
pub(super) fn with_records<T>(
    plain: &Batch,
    visit: impl FnOnce(Vec<RecordRef<'_>>) -> T,
) -> Result<T, ReadError> {
    let unpacked = plain.unpack().map_err(corrupt(plain))?;
    records(plain, &unpacked).map(visit)
}

/// The file that is being written.
struct Output<'a> {
    reader: &'a LogReader,
    compress: Compress,
    keeps_append_times: bool,
    file: Arc<dyn DiskFile>,
    /// The end of the file, not written yet.
    buffer: Vec<u8>,
    /// The batch that is being built, and its source while that is a single unchanged batch.
    span: Option<(Span, Option<Batch>)>,
    encryptor: Option<Encryptor>,
    /// The lengths that the old files and the new one would have without compression.
    unpacked_before: u64,
    unpacked_after: u64,
    new: Recompressed,
}

impl Output<'_> {
    fn add<S: Selection>(
        &mut self,
        stored: &Batch,
        plain: &Batch,
        selection: &mut S,
    ) -> Result<(), ReadError> {
        let header = &stored.header;
        self.unpacked_before += HEADER_LEN as u64 + u64::from(header.unpacked_len);
        self.new.header.last_crc = header.link().unwrap_or(0);
        let tag = TransactionTag::of(stored.bytes());
        let is_marker = tag.is_some_and(|it| it.marker.is_some());
        if !selection.covers(header) || (is_marker && selection.keeps_marker(header)) {
            self.end_span()?;
            return self.push(&stored.to_rewritten());
        }
        let unpacked = plain.unpack().map_err(corrupt(plain))?;
        let mut kept = records(plain, &unpacked)?;
        selection.retain(header, &mut kept);
        let removed = u64::from(header.record_count) - kept.len() as u64;
        self.new.removed_records += removed;
        let is_marked = header.is_marked() && selection.keeps_mark(header);
        let kept_tag = tag.filter(|_| !S::SETTLES);
        let keeps_time = !is_marked && self.keeps_append_time(header, &kept);
        let is_unchanged = removed == 0
            && kept_tag == tag
            && is_marked == header.is_marked()
            && keeps_time == header.keeps_append_time();
        let size = header.unpacked_len as usize;
        // Readers recognise a redriven copy only in a batch of its own.
        let is_copy = matches!(&kept[..], [only] if RedrivenCopy::of(header, only).is_some());
        let is_large = is_unchanged && MERGE_BYTES / 2 <= size;
        let is_alone = is_marked || is_copy || keeps_time || is_large;
        let joins = self.span.as_ref().is_some_and(|(span, _)| {
            let fits = kept.is_empty() || (span.bytes() < MERGE_BYTES && size <= 8 * MERGE_BYTES);
            // The gap before it would otherwise take a header of its own.
            let takes_gap = keeps_time && !is_unchanged && !is_copy && span.bytes() == 0;
            (!is_alone || takes_gap) && fits && span.accepts(header)
        });
        if !joins {
            self.end_span()?;
        }
        if is_alone && is_unchanged && self.compress != Compress::All {
            return self.push(&stored.to_rewritten());
        }
        let (mut span, source) = match self.span.take() {
            Some((span, _)) => (span, None),
            None => {
                let span = match is_marked {
                    true => Span::marked(stored)
                        .map_err(corrupt(stored))?
                        .with_tag(kept_tag),
                    false => Span::new(header, header.base_offset),
                };
                (span, is_unchanged.then(|| stored.clone()))
            }
        };
        span.add(header, &kept);
        if keeps_time {
            span.keep_append_time();
        }
        self.span = Some((span, source));
        if is_alone {
            self.end_span()?;
        }
        Ok(())
    }

    /// Whether a merge would lose the order of these records among those of other partitions.
    fn keeps_append_time(&self, header: &Header, kept: &[RecordRef<'_>]) -> bool {
        if header.keeps_append_time() {
            return !kept.is_empty();
        }
        let appended = header.append_time.0;
        self.keeps_append_times
            && !header.may_be_merged()
            && (kept.iter()).any(|it| TIMELY_MS < it.timestamp.0.abs_diff(appended))
    }

    fn end_span(&mut self) -> Result<(), ReadError> {
        let Some((span, source)) = self.span.take() else {
            return Ok(());
        };
        let level = match self.compress {
            Compress::AsBefore => span.was_compressed().then_some(FAST_LEVEL),
            Compress::Changed => Some(FAST_LEVEL),
            Compress::All => Some(STRONG_LEVEL),
        };
        let built = self.reader.build(span, level, &mut self.encryptor)?;
        match source.filter(|source| source.bytes().len() <= built.bytes().len()) {
            Some(source) => self.push(&source.to_rewritten()),
            None => self.push(&built),
        }
    }

    fn push(&mut self, batch: &Batch) -> Result<(), ReadError> {
        self.new.points.see(self.new.len, &batch.header);
        self.new.len += batch.bytes().len() as u64;
        self.unpacked_after += HEADER_LEN as u64 + u64::from(batch.header.unpacked_len);
        self.buffer.extend_from_slice(batch.bytes());
        if self.buffer.len() < IO_BYTES {
            return Ok(());
        }
        self.write_buffer()?;
        let (place, path) = (&self.reader.shared.place, &self.new.path);
        self.file.sync_data().attempt("fsync", path)?;
        let space = place.disk.space(&place.dir);
        if space.is_ok_and(|(free, total)| free < MIN_FREE_BYTES.min(total / 50)) {
            Err::<(), _>(io::ErrorKind::StorageFull.into()).attempt("write", path)?;
        }
        Ok(())
    }

    fn write_buffer(&mut self) -> Result<(), StorageError> {
        let position = self.new.len - self.buffer.len() as u64;
        let written = (self.file).write_all_at(&mut [IoSlice::new(&self.buffer)], position);
        self.buffer.clear();
        written.attempt("write", &self.new.path)
    }

    fn finish(mut self, old_len: u64) -> Result<Option<Recompressed>, ReadError> {
        self.end_span()?;
        self.new.header.recompressed = true;
        self.new.header.unpacked_bytes = match self.compress {
            Compress::All if old_len - old_len / MIN_SAVING < self.new.len => return Ok(None),
            Compress::All => self.unpacked_before,
            _ => self.unpacked_after.max(self.new.len),
        };
        self.write_buffer()?;
        let (file, new) = (self.file, self.new);
        let written = file.write_all_at(&mut [IoSlice::new(&new.header.to_bytes())], 0);
        written.attempt("write", &new.path)?;
        file.sync_all().attempt("fsync", &new.path)?;
        file.drop_cache();
        read_back(file.as_ref(), &new)?;
        Ok(Some(new))
    }
}

/// Verifies what the disk holds before the old files are deleted.
fn read_back(file: &dyn DiskFile, new: &Recompressed) -> Result<(), StorageError> {
    let mut walk = Walk::new(file, new.len);
    let (mut expect, mut position) = (new.header.first(), FIRST);
    while let Some(header) = (walk.expected(position, &expect)).attempt("read", &new.path)? {
        expect.advance(&header);
        position += u64::from(header.batch_len);
    }
    if (position, expect.offset) != (new.len, new.end) {
        let path = new.path.clone();
        return Err(StorageError::Damaged { path, position });
    }
    Ok(())
}

/// A hash of the records in a range. Unlike a [`Digest`](super::Digest), it survives recompression.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct RecordDigest {
    pub hash: [u8; 16],
    /// Whether any of the batches was rewritten.
    pub is_rewritten: bool,
}

impl LogReader {
    /// Visits the batches of `segment` that overlap `offsets`, as stored and decrypted, for as long as `visit`
    /// returns true. Returns whether it always did. The range ends at a batch boundary. If it `hides`, the decrypted
    /// form of markers and aborted batches is empty.
    pub(super) fn scan(
        &self,
        segment: &Segment,
        offsets: Range<Offset>,
        hides: bool,
        is_cancelled: &dyn Fn() -> bool,
        mut visit: impl FnMut(&Batch, &Batch) -> Result<bool, ReadError>,
    ) -> Result<bool, ReadError> {
        let mut next = offsets.start;
        while next < offsets.end {
            if self.shared.ended.load(Ordering::Relaxed) || is_cancelled() {
                return Err(ReadError::Closed);
            }
            let offset = next;
            let mut stored = self.read_segment(segment, next, offsets.end, IO_BYTES)?;
            let mut plain = match hides {
                true => self.each_visible(stored.clone())?,
                false => self.decrypt(stored.clone())?,
            };
            while let (Ok(stored), Ok(plain)) = (Batch::take(&mut stored), Batch::take(&mut plain))
            {
                if !visit(&stored, &plain)? {
                    return Ok(false);
                }
                next = stored.header.end_offset();
            }
            if next == offset {
                return Err(ReadError::Corrupt { offset });
            }
        }
        Ok(true)
    }

    /// Builds a span's batch. `encryptor` caches the newest data key between calls.
    fn build(
        &self,
        span: Span,
        level: Option<i32>,
        encryptor: &mut Option<Encryptor>,
    ) -> Result<Batch, StorageError> {
        let is_encrypted = span.is_encrypted();
        if is_encrypted && encryptor.is_none() {
            *encryptor = Some(self.encryptor().map_err(|error| self.key_failure(error))?);
        }
        let built = span.build(level, encryptor.as_ref().filter(|_| is_encrypted));
        let built = built.map_err(io::Error::other);
        built.attempt("rewrite a batch of", &self.shared.place.dir)
    }

    /// Cuts rewritten batches that cross an end of `offsets`: the replica that requests them may have other
    /// batch boundaries.
    pub fn clip(&self, batches: Bytes, offsets: Range<Offset>) -> Result<Bytes, ReadError> {
        let offset = offsets.start;
        let mut clipped = Vec::with_capacity(batches.len());
        for stored in split_batches(batches).map_err(|_| ReadError::Corrupt { offset })? {
            let header = &stored.header;
            let (base, end) = (header.base_offset, header.end_offset());
            let inside = base.max(offsets.start)..end.min(offsets.end);
            if !header.is_rewritten() || inside.is_empty() || inside == (base..end) {
                clipped.extend_from_slice(stored.bytes());
                continue;
            }
            let plain = self.decrypt_batch(stored.clone())?;
            let unpacked = plain.unpack().map_err(corrupt(&plain))?;
            let mut records = records(&plain, &unpacked)?;
            records.retain(|record| inside.contains(&record.offset));
            let tag = TransactionTag::of(stored.bytes());
            let mut span = Span::new(header, inside.start).with_tag(tag);
            span.add(header, &records);
            if inside.end < end {
                span.end_at(inside.end);
            }
            let level = span.was_compressed().then_some(FAST_LEVEL);
            clipped.extend_from_slice(self.build(span, level, &mut None)?.bytes());
        }
        Ok(clipped.into())
    }

    /// Whether `next` is chained to a batch that `before` no longer identifies. That is so after a segment
    /// that an earlier version recompressed.
    pub(super) fn chain_is_broken(&self, before: &Segment, next: &Segment) -> bool {
        let last = Offset(next.base.0.saturating_sub(1));
        let last = self.read_segment(before, last, next.base, 1).ok();
        match (
            last.and_then(|last| Header::parse(&last).ok()),
            &next.header,
        ) {
            (Some(last), Some(next)) => last.link().is_some_and(|crc| crc != next.prev_crc),
            _ => true,
        }
    }

    /// Digests the records in `offsets`. None if some are not committed here, or may be compacted. Blocking.
    pub fn digest_records(
        &self,
        offsets: Range<Offset>,
    ) -> Result<Option<RecordDigest>, ReadError> {
        let (mut hash, mut is_rewritten) = (Fingerprint::default(), false);
        let mut next = offsets.start;
        while next < offsets.end {
            let stored = self.read_below(Self::high_watermark, next, IO_BYTES)?;
            // In this order: compaction raises its reach before it installs a segment.
            if stored.is_empty() || offsets.start < self.horizon().reach {
                return Ok(None);
            }
            let mut batches = self.decrypt(stored)?;
            while next < offsets.end && !batches.is_empty() {
                let batch = Batch::take(&mut batches);
                let batch = batch.map_err(|_| ReadError::Corrupt { offset: next })?;
                with_records(&batch, |mut records| {
                    records.retain(|record| (next..offsets.end).contains(&record.offset));
                    for record in records {
                        hash.add_bytes(&record.offset.0.to_le_bytes());
                        hash.add_bytes(&batch.header.leader_epoch.0.to_le_bytes());
                        hash.add(None, &record.to_stored().record);
                    }
                })?;
                is_rewritten |= batch.header.is_rewritten();
                next = batch.header.end_offset();
            }
        }
        let hash = hash.finish();
        Ok(Some(RecordDigest { hash, is_rewritten }))
    }
}

impl PartitionLog {
    /// Replaces the old segments by the new one, durably. Returns false if they are no longer in the log.
    pub fn install_rewritten(&mut self, new: Recompressed) -> Result<bool, StorageError> {
        let renamed = self.rename_rewritten(&new);
        if !matches!(renamed, Ok(true)) {
            self.place().remove_quietly(&new.path);
            return renamed;
        }
        // Later rewrites and deletions rely on this one being durable.
        let removed = self.remove_replaced(&new);
        self.poisoned |= removed.is_err();
        removed.map(|()| true)
    }

    fn rename_rewritten(&mut self, new: &Recompressed) -> Result<bool, StorageError> {
        self.check_poison()?;
        let mut segments = self.shared.segments.load().to_vec();
        // The last segment is never replaced, so each window has one more.
        let is_old = |window: &[Arc<Segment>]| {
            let mut pairs = window.iter().zip(&new.old);
            pairs.all(|(now, old)| now.id == old.id)
        };
        let Some(at) = segments.windows(new.old.len() + 1).position(is_old) else {
            return Ok(false);
        };
        self.hold_dir()?;
        let place = self.place();
        let base = new.header.base_offset;
        let segment = Arc::new(Segment::sealed(
            place.files.next_id(),
            place.segment_path(base),
            base,
            Some(new.header.clone()),
            new.len,
            Some(new.points.max_timestamp),
        ));
        segments.splice(at..at + new.old.len(), [segment.clone()]);
        self.shared.replace_file(segment.clone(), || {
            let renamed = place.disk.rename(&new.path, &segment.path);
            renamed.attempt("rename", &new.path)?;
            self.shared.store_segments(Arc::new(segments));
            Ok::<_, StorageError>(())
        })?;
        write_index(place, &segment, new);
        Ok(true)
    }

    fn remove_replaced(&self, new: &Recompressed) -> Result<(), StorageError> {
        let place = self.place();
        new.old.iter().for_each(|old| place.files.forget(old.id));
        self.sync_dir()?;
        if let [_, merged @ ..] = new.old.as_slice()
            && !merged.is_empty()
        {
            for old in merged {
                remove_segment(place, old.base)?;
            }
            self.sync_dir()?;
        }
        Ok(())
    }
}

fn write_index(place: &Place, segment: &Segment, new: &Recompressed) {
    let end = Entry {
        offset: new.end,
        position: new.len,
        max_timestamp: new.points.max_timestamp,
    };
    let (disk, path, crc) = (place.disk.as_ref(), segment.index_path(), segment.crc());
    let points = &new.points.entries;
    if let Err(error) = index::write(disk, &path, crc, segment.base, 0, points, Some(&end)) {
        tracing::warn!(path = %path.display(), %error, "cannot write the index");
    }
}

fn remove_segment(place: &Place, base: Offset) -> Result<(), StorageError> {
    let path = place.segment_path(base);
    place.remove_quietly(&path.with_extension("index"));
    place.remove_derived(base);
    remove_if_there(place.disk.as_ref(), &path)
}

/// Completes a merge that a crash interrupted: removes the segment at `base` if `before` covers it.
pub(super) fn remove_if_merged(
    place: &Place,
    before: Option<&Arc<Segment>>,
    base: Offset,
) -> Result<bool, StorageError> {
    let is_rewritten = |segment: &&Arc<Segment>| {
        let header = segment.header.as_ref();
        header.is_some_and(|header| header.recompressed)
    };
    let Some(before) = before.filter(is_rewritten) else {
        return Ok(false);
    };
    let (disk, path) = (place.disk.as_ref(), before.index_path());
    let end = match index::load_end(disk, &path, before.crc(), before.base) {
        Ok(Some(end)) if end.position == before.len() => end.offset,
        // An unreadable segment must not keep the log from opening.
        _ => before.tail(place).map_or(base, |tail| tail.offset),
    };
    if end <= base {
        return Ok(false);
    }
    // After a killed process, the rename may not be durable yet.
    place.sync_dir()?;
    remove_segment(place, base)?;
    place.sync_dir().map(|()| true)
}
