//! Searches one partition for a key, in either direction, and indexes the offsets that no search has passed yet.
//!
//! The index only says where to read. Compaction only removes records, so a run stays valid across rewrites.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::format::{Label, Take, WriteRun};
use super::runs::{Run, Runs};
use crate::KeyWait;
use crate::budget::Share;
use crate::read::LentBatch;
use pilgrimage_core::record::{Batch, BatchError, Header, RecordRef, Span, StoredRecord, Unpacked};
use pilgrimage_core::types::{FetchPosition, Offset};
use pilgrimage_storage::ReadError;

/// The size of a read of consecutive batches.
const READ_BYTES: usize = 256 * 1024;
/// Offsets that a lookup indexes first. It doubles them until it finds its key.
const FIRST_STEP: u64 = 4096;
/// The most records that are indexed at a time, which bounds the memory of a search.
const LARGEST_STEP: u64 = 32 * 1024;
/// The time after which a step ends early, so that other searches get their turn.
const STEP_TIME: Duration = Duration::from_millis(100);
/// A search reads a gap of up to this many offsets itself instead of waiting for another search.
const SMALL_GAP: u64 = 1024;
/// The most offsets that one probe returns.
const HITS: u64 = 256;

/// Reads batches as [`LogReader::read`](pilgrimage_storage::LogReader::read) does.
pub(super) type ReadLog<'a> = &'a dyn Fn(Offset, usize) -> Result<Bytes, ReadError>;

/// Whether a record with the sought key may be the result.
pub(super) type Counts<'a> = &'a dyn Fn(&Header, &RecordRef<'_>) -> bool;

/// One search's access to the index of a partition. All offsets must be committed, and all methods block.
pub(super) struct Index<'a> {
    pub(super) runs: &'a Runs,
    /// Whether the caller holds [`Runs::building`].
    pub(super) is_builder: bool,
    /// Whether the search may wait for the object store.
    pub(super) uses_store: bool,
    /// Whether what has been read so far may be indexed in files.
    pub(super) may_write: &'a dyn Fn() -> bool,
    /// Releases what the builder may need, before this search waits for it.
    pub(super) before_wait: &'a dyn Fn(),
}

/// The key of a history.
#[derive(Clone)]
pub(crate) struct SoughtKey {
    pub(crate) bytes: Bytes,
    /// Whether the reader decodes keys, and thus also needs all that are in the schema registry's wire format.
    pub(crate) decodes: bool,
}

/// A read of the records of one key, oldest first.
pub(super) struct History {
    pub(super) key: SoughtKey,
    pub(super) end: Offset,
    pub(super) max_bytes: usize,
    /// The key's records before `next`.
    pub(super) batches: Vec<u8>,
    pub(super) next: FetchPosition,
}

impl History {
    pub(super) fn is_done(&self) -> bool {
        self.end <= self.next.offset || self.max_bytes.max(1) <= self.batches.len()
    }

    /// Takes the key's records and moves past the batch, or ends the read if they do not fit.
    fn push(&mut self, batch: &LentBatch<'_>) -> Result<(), BatchError> {
        let (header, unpacked) = (&batch.header, batch.decompress()?);
        let from = self.next.offset.max(header.base_offset);
        let (mut span, mut is_empty) = (Span::excerpt(header, from), true);
        each_keyed(&unpacked, from.0..u64::MAX, |key, record| {
            if *key == *self.key.bytes || (self.key.decodes && KeyWait::is_encoded(record)) {
                span.add(header, std::slice::from_ref(record));
                is_empty = false;
            }
        })?;
        if !is_empty {
            let level = (span.was_compressed() && batch.bytes().len() < span.bytes()).then_some(1);
            let own = span.build(level, None)?;
            if !self.batches.is_empty() && self.max_bytes < self.batches.len() + own.bytes().len() {
                self.end = self.next.offset;
                return Ok(());
            }
            self.batches.extend_from_slice(own.bytes());
        }
        self.next = FetchPosition {
            offset: header.end_offset(),
            epoch: Some(header.leader_epoch),
        };
        Ok(())
    }
}

impl Index<'_> {
    /// Continues `history` until it is done or `is_late`. Unless this is the builder, it also stops at a large gap.
    pub(super) fn advance(
        &self,
        read: ReadLog<'_>,
        history: &mut History,
        is_late: &dyn Fn() -> bool,
    ) -> Result<(), ReadError> {
        let began = history.next.offset;
        let stops =
            |history: &History| history.is_done() || (began < history.next.offset && is_late());
        while !stops(history) {
            let (from, end) = (history.next.offset.0, history.end.0);
            let Some(run) = self.run_at(read, from..end, false)? else {
                break;
            };
            let to = run.label.end.min(end);
            let Some(mut hits) = self.first_hits(&run, &history.key, from..to) else {
                continue;
            };
            let is_complete = (hits.len() as u64) < HITS;
            if is_complete && to < run.label.end {
                // Only the log knows the leader epoch inside a run.
                hits.push(to - 1);
            }
            let mut batches = Bytes::new();
            for (number, &hit) in hits.iter().enumerate() {
                if hit < history.next.offset.0 {
                    continue;
                }
                let is_dense = hits.get(number + 32).is_some_and(|later| later - hit < 256);
                let batch = batch_at(
                    read,
                    &mut batches,
                    hit,
                    if is_dense { READ_BYTES } else { 1 },
                )?;
                history.push(&batch).map_err(corrupt(hit))?;
                if stops(history) {
                    return Ok(());
                }
            }
            if is_complete && history.next.offset.0 < to {
                history.next = run.label.next();
            }
        }
        Ok(())
    }

    /// The first [`HITS`] of `offsets` that may have the key.
    fn first_hits(&self, run: &Run, key: &SoughtKey, offsets: Range<u64>) -> Option<Vec<u64>> {
        let probe = |wanted| self.probe(run, wanted, offsets.clone(), Take::First(HITS));
        let mut hits = probe(self.runs.secret.fingerprint(&key.bytes))?;
        if key.decodes {
            hits.extend(probe(self.runs.secret.encoded())?);
            hits.sort_unstable();
            hits.dedup();
            hits.truncate(HITS as usize);
        }
        Some(hits)
    }

    /// The last record with this key among `offsets`. It may be a tombstone.
    pub(super) fn find(
        &self,
        read: ReadLog<'_>,
        key: &[u8],
        counts: Counts<'_>,
        offsets: Range<Offset>,
    ) -> Result<Option<StoredRecord>, ReadError> {
        self.walk(read, key, counts, offsets, &mut |_| true)
    }

    /// As [`find`](Self::find). After each step without a result, `continues` gets the offset from which all records were
    /// searched, and can end the search.
    pub(super) fn walk(
        &self,
        read: ReadLog<'_>,
        key: &[u8],
        counts: Counts<'_>,
        offsets: Range<Offset>,
        continues: &mut dyn FnMut(Offset) -> bool,
    ) -> Result<Option<StoredRecord>, ReadError> {
        let (mut start, mut to) = (offsets.start.0, offsets.end.0);
        let (wanted, mut step) = (self.runs.secret.fingerprint(key), FIRST_STEP);
        while start < to {
            let (from, hits) = match self.last_hits(read, wanted, start..to, &mut step) {
                Err(ReadError::Trimmed { start: left }) if start < left.0 => {
                    start = left.0;
                    continue;
                }
                found => found?,
            };
            for hit in hits.into_iter().rev() {
                if !(start..to).contains(&hit) {
                    continue;
                }
                let batch = match batch_at(read, &mut Bytes::new(), hit, 1) {
                    Err(ReadError::Trimmed { start: left }) if hit < left.0 => {
                        start = left.0;
                        continue;
                    }
                    batch => batch?,
                };
                let (unpacked, mut found) = (batch.decompress().map_err(corrupt(hit))?, None);
                let searched = each_keyed(&unpacked, start..to, |its, record| {
                    if its == key && counts(&batch.header, record) {
                        found = Some(record.to_stored());
                    }
                });
                searched.map_err(corrupt(hit))?;
                to = batch.header.base_offset.0.clamp(start, hit);
                if found.is_some() || !continues(Offset(to)) {
                    return Ok(found);
                }
            }
            to = to.min(from);
            if !continues(Offset(to)) {
                return Ok(None);
            }
        }
        if offsets.start.0 < start {
            // The rest was deleted during the search.
            continues(offsets.start);
        }
        Ok(None)
    }

    /// An offset among `offsets`, and all of them from there on that have this fingerprint.
    fn last_hits(
        &self,
        read: ReadLog<'_>,
        wanted: u32,
        offsets: Range<u64>,
        step: &mut u64,
    ) -> Result<(u64, Vec<u64>), ReadError> {
        let to = offsets.end;
        loop {
            match self.runs.at(to - 1) {
                Ok(run) => {
                    let from = run.label.start.max(offsets.start);
                    if let Some(hits) = self.probe(&run, wanted, from..to, Take::Last(HITS)) {
                        let is_complete = (hits.len() as u64) < HITS;
                        return Ok((if is_complete { from } else { hits[0] }, hits));
                    }
                }
                Err(gap) => {
                    let least = gap.start.max(offsets.start);
                    let from = match to.saturating_sub(*step) {
                        from if *step == LARGEST_STEP && least < from => {
                            before_long_gap(read, from)
                        }
                        from => from,
                    };
                    let from = from.max(least);
                    match self.all_hits(read, wanted, from..to) {
                        // Corrupt records matter only if the key has no record after them.
                        Err(ReadError::Corrupt { .. }) if 1 < to - from => {
                            *step = (to - from).min(*step) / 2
                        }
                        hits => {
                            *step = LARGEST_STEP.min(2 * *step);
                            return Ok((from, hits?));
                        }
                    }
                }
            }
        }
    }

    fn all_hits(
        &self,
        read: ReadLog<'_>,
        wanted: u32,
        offsets: Range<u64>,
    ) -> Result<Vec<u64>, ReadError> {
        let (mut from, mut all) = (offsets.start, Vec::new());
        while from < offsets.end {
            let run = self
                .run_at(read, from..offsets.end, true)?
                .ok_or(ReadError::Closed)?;
            let to = run.label.end.min(offsets.end);
            if let Some(hits) = self.probe(&run, wanted, from..to, Take::First(to - from)) {
                all.extend(hits);
                from = to;
            }
        }
        Ok(all)
    }

    /// Removes the run if it cannot be read, so that the next attempt rebuilds it.
    fn probe(&self, run: &Run, wanted: u32, offsets: Range<u64>, take: Take) -> Option<Vec<u64>> {
        let hits = run.probe(wanted, offsets, take);
        if hits.is_none() {
            self.runs.remove(&[run.label]);
        }
        hits
    }

    /// Finds or builds a run with the first of `offsets`. Returns none if that needs a wait and `waits` is false.
    fn run_at(
        &self,
        read: ReadLog<'_>,
        offsets: Range<u64>,
        waits: bool,
    ) -> Result<Option<Arc<Run>>, ReadError> {
        let Range { start, end } = offsets;
        let building = self.runs.building(self.uses_store);
        let guard = match self.runs.at(start) {
            Ok(run) => return Ok(Some(run)),
            Err(_) if self.is_builder => None,
            Err(gap) if gap.end.min(end) - start <= SMALL_GAP => building.try_lock().ok(),
            Err(_) if waits => {
                (self.before_wait)();
                Some(building.blocking_lock())
            }
            Err(_) => return Ok(None),
        };
        let end = match self.runs.at(start) {
            Ok(run) => return Ok(Some(run)),
            Err(gap) => gap.end.min(end).min(start + u64::from(u32::MAX)),
        };
        let (label, entries) = self.scan(read, start..end)?;
        let fill = |write: WriteRun<'_>| {
            let mut entries = entries.iter().copied();
            label.encode(|| entries.next(), write)
        };
        if self.is_builder || guard.is_some() {
            (self.before_wait)();
            self.runs.add(label, &fill, (self.may_write)());
        }
        // The search uses a copy of its own, so it gets on even if nothing can be kept.
        Ok(Run::in_memory(label, Share::default(), &fill).map(Arc::new))
    }

    /// The sorted entries of the first batches among `offsets`. It fails only if the very first cannot be read.
    fn scan(&self, read: ReadLog<'_>, offsets: Range<u64>) -> Result<(Label, Vec<u64>), ReadError> {
        let (Range { start, end }, secret) = (offsets, &self.runs.secret);
        let mut label = Label {
            start,
            end: start,
            tag: secret.tag,
            ..Label::default()
        };
        let (mut entries, mut batches, began) = (Vec::new(), Bytes::new(), Instant::now());
        let (encoded, mut left) = (secret.encoded(), LARGEST_STEP);
        loop {
            let at = label.end;
            let indexed = batch_at(read, &mut batches, at, READ_BYTES).and_then(|batch| {
                let unpacked = batch.decompress().map_err(corrupt(at))?;
                let whole = batch.header.end_offset().0.min(end);
                let records = (whole - at).min(batch.header.record_count.into());
                let until = if records <= left { whole } else { at + left };
                left = left.saturating_sub(records);
                let added = each_keyed(&unpacked, at..until, |key, record| {
                    let own = secret.fingerprint(key);
                    entries.push(label.entry(own, record.offset.0));
                    if own != encoded && KeyWait::is_encoded(record) {
                        entries.push(label.entry(encoded, record.offset.0));
                    }
                });
                added.map_err(corrupt(at))?;
                Ok((batch.header.clone(), until))
            });
            let (header, until) = match indexed {
                Err(_) if start < at => break,
                header => header?,
            };
            (label.end, label.epoch) = (until, header.leader_epoch);
            label.entries = entries.len() as u64;
            // A batch that several runs share counts for the last of them.
            if header.end_offset().0 == until {
                label.log_bytes += u64::from(header.batch_len);
            }
            if label.end == end || left == 0 || STEP_TIME < began.elapsed() {
                break;
            }
        }
        entries.truncate(label.entries as usize);
        entries.sort_unstable();
        Ok((label, entries))
    }
}

/// The start of the batch with `offset` if that is mostly a long gap, which one step can pass; otherwise `offset`.
fn before_long_gap(read: ReadLog<'_>, offset: u64) -> u64 {
    let batch = read(Offset(offset), 1).ok();
    let header = batch.and_then(|bytes| Header::parse(&bytes).ok());
    let is_gap = |it: &Header| {
        u64::from(it.record_count) <= LARGEST_STEP && LARGEST_STEP < it.last_offset_delta.into()
    };
    header.filter(is_gap).map_or(offset, |it| it.base_offset.0)
}

fn corrupt(offset: u64) -> impl Fn(BatchError) -> ReadError {
    move |_| ReadError::Corrupt {
        offset: Offset(offset),
    }
}

/// The batch with `offset`, from the rest of an earlier read in `batches` or else from a read of `bytes`.
fn batch_at<'a>(
    read: ReadLog<'a>,
    batches: &mut Bytes,
    offset: u64,
    bytes: usize,
) -> Result<LentBatch<'a>, ReadError> {
    loop {
        if batches.is_empty() {
            *batches = read(Offset(offset), bytes)?;
        }
        if batches.is_empty() {
            // The log was truncated, so this replica no longer leads.
            return Err(ReadError::Closed);
        }
        let batch = Batch::take(batches).map_err(corrupt(offset))?;
        if offset < batch.header.end_offset().0 {
            // The search holds the turn for what it has read last.
            return Ok(LentBatch::in_callers_turn(batch));
        }
    }
}

/// Visits the records among `offsets` that have a key.
fn each_keyed(
    batch: &Unpacked<'_>,
    offsets: Range<u64>,
    mut visit: impl FnMut(&[u8], &RecordRef<'_>),
) -> Result<(), BatchError> {
    for record in batch.records() {
        let record = record?;
        if let Some(key) = record.key.filter(|_| offsets.contains(&record.offset.0)) {
            visit(key, &record);
        }
    }
    Ok(())
}
