//! What the log remembers of its producers (PROTOCOL P2, D7).
//!
//! [`Producers`] is a fold of the log over the marks of its batches. It is kept up as batches are
//! appended or copied, written down beside each segment as of the segment's beginning, and read
//! from there and from the batches behind when somebody asks after a start or a cut. A log that
//! never had a marked batch knows that, and pays for nothing.
//!
//! A file that is lost or damaged costs a longer look into the log. Only retention could lose what
//! a file tells, so the file of the first segment that stays is made durable before.
//!
//! A log that begins in the middle *inherits* the state as of its beginning. That has a file of its own,
//! since such a log may be in sync, and lead, before it has any segment.

use std::io::IoSlice;
use std::sync::Arc;

use bytes::Bytes;

use super::disk::OpenMode;
use super::epochs;
use super::error::{Attempt, ReadError, StorageError};
use super::keys::KnownKeys;
use super::log::PartitionLog;
use super::producer_file::{parse, store, store_extended, to_file};
use super::reader::{LogReader, Shared};
use super::segment::{FIRST, PRODUCERS, Place, Segment};
use super::walk::{Expect, Walk};
use pilgrimage_core::producer::Producers;
use pilgrimage_core::producer::memory::{self, Protection};
use pilgrimage_core::record::{Extension, HEADER_LEN, Header, Mark};
use pilgrimage_core::types::Offset;

/// The file with what a log has inherited.
const INHERITED: &str = "inherited.producers";

/// What a log knows of the marks in it.
pub(super) struct Marks {
    /// Batches of the log had marks, deleted ones included, or nobody can tell.
    pub(super) any: bool,
    /// The fold of the log; none while nobody has asked.
    state: Option<Producers>,
    /// Segments that have begun and whose file is not written yet.
    due: Vec<Offset>,
    /// What the logs of the node know together.
    pub(super) known: Option<Arc<KnownKeys>>,
}

impl Marks {
    /// A log that begins at `start` and never had any.
    pub(super) fn none(start: Offset) -> Self {
        Self {
            any: false,
            state: Some(Producers::at(start)),
            due: Vec::new(),
            known: None,
        }
    }

    /// The log was emptied and begins at `start`.
    pub(super) fn begin_anew(&mut self, start: Offset) {
        let known = self.known.take();
        *self = Self {
            known,
            ..Self::none(start)
        };
    }

    /// What opening a log that ends at `end` found.
    pub(super) fn found(any: bool, end: Offset) -> Self {
        match any {
            false => Self::none(end),
            true => Self {
                any,
                state: None,
                ..Self::none(end)
            },
        }
    }

    /// A segment has begun.
    pub(super) fn began(&mut self, base: Offset) {
        if self.any {
            self.due.push(base);
        }
    }

    /// An append was taken back: the log ends at `end` again.
    pub(super) fn roll_back(&mut self, end: Offset) {
        self.due.retain(|base| *base < end);
        self.state.take_if(|state| end < state.end());
    }

    /// The end of the log was cut off: it ends at `end`.
    pub(super) fn cut(&mut self, end: Offset) {
        self.due.clear();
        self.state = (!self.any).then(|| Producers::at(end));
    }
}

impl PartitionLog {
    /// What is remembered of producers at the log's end. Blocking when asked for the first time
    /// after the log was opened or cut: then up to a segment's batch headers are read.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn producers(&mut self) -> Result<&Producers, StorageError> {
        let end = self.log_end();
        let mut state = match self.marks.state.take().filter(|it| !memory::has_failed(it)) {
            Some(state) => state,
            None => {
                let state = self.shared.fold_protected(end)?;
                self.note_known(&state);
                state
            }
        };
        state.pass(end);
        Ok(self.marks.state.insert(state))
    }

    /// Whether [`producers`](Self::producers) returns without reading the log.
    pub fn has_producers_loaded(&self) -> bool {
        self.marks
            .state
            .as_ref()
            .is_some_and(|it| !memory::has_failed(it))
    }

    /// See [`memory::shrink`].
    pub fn shrink_producers(&mut self, bytes: usize) {
        if let Some(state) = &mut self.marks.state {
            memory::shrink(state, bytes);
        }
    }

    /// See [`memory::expire_cold`].
    pub fn expire_producers(&mut self) {
        if let Some(state) = &mut self.marks.state {
            memory::expire_cold(state);
        }
    }

    /// Whether retention should leave the segments before `next`, because its snapshot lacks their keys or
    /// producers (P9). It does so only while a tenth of the disk is free, and as much as the log's `bytes`.
    pub(super) fn spares_segments_before(&self, next: &Segment, bytes: u64) -> bool {
        let place = self.place();
        place.needs_earlier_segments(next) == Some(true)
            && place
                .disk
                .space(&place.dir)
                .is_ok_and(|(free, total)| bytes.max(total / 10) < free)
    }

    /// Batches with marks are about to be appended.
    pub(super) fn expect_marks(&mut self, marks: &[(usize, Mark)]) {
        if !marks.is_empty() {
            self.learn_marks();
            self.marks.any = true;
        }
    }

    /// Reads the state if it is needed and not known.
    pub(super) fn learn_marks(&mut self) {
        if self.marks.any
            && !self.has_producers_loaded()
            && let Err(error) = self.producers()
        {
            let dir = self.place().dir.display();
            tracing::warn!(%dir, %error, "cannot rebuild the producer state from the log");
        }
    }

    /// Takes over what cannot be read from a log that begins here, unless it has done so already.
    pub(super) fn inherit_marks(&mut self, file: &[u8]) {
        if file.is_empty() || !self.shared.segments.load().is_empty() {
            return;
        }
        let (place, start) = (self.place(), self.log_end());
        let Some((_, state)) = parse(place, start, file) else {
            tracing::warn!(dir = %place.dir.display(), "the producer state from the leader is corrupt");
            return;
        };
        if place.read_inherited(start).as_ref() != Some(&state)
            && let Err(error) = place.store_inherited(file)
        {
            tracing::warn!(%error, "cannot write the producer snapshot");
        }
        self.note_known(&state);
        self.marks.begin_anew(start);
        (self.marks.any, self.marks.state) = (true, Some(state));
    }

    /// Begins the segment behind a gap with what the leader remembers there: this log never had the marks of
    /// what is lost.
    pub(super) fn begin_behind_gap(&mut self, file: &[u8]) -> Result<(), StorageError> {
        let base = self.log_end();
        let Some((_, state)) = parse(self.place(), base, file) else {
            return self.begin_empty();
        };
        self.note_known(&state);
        (self.marks.any, self.marks.state) = (true, Some(state));
        self.begin_empty()?;
        if let Err(error) = self.place().sync_producers(base) {
            tracing::warn!(%error, "cannot write the producer snapshot");
        }
        Ok(())
    }

    /// Batches with these headers were appended; `marks` are those of some of them.
    pub(super) fn note_marks(&mut self, headers: &[Header], marks: &[(usize, Mark)]) {
        if marks.is_empty() && self.marks.due.is_empty() {
            return;
        }
        self.note_keys(marks);
        let due = std::mem::take(&mut self.marks.due);
        let mut due = due.into_iter().peekable();
        let Some(mut state) = self.marks.state.take() else {
            // Not known: it will be read, from the file of an earlier segment.
            return;
        };
        memory::attach(&mut state, || self.place().producers_host());
        for (index, mark) in marks {
            let Some(header) = headers.get(*index) else {
                continue;
            };
            while let Some(base) = due.next_if(|base| *base <= header.base_offset) {
                self.write_producers(base, &mut state);
            }
            state.apply(mark, header.base_offset, header.append_time);
        }
        for base in due {
            self.write_producers(base, &mut state);
        }
        self.marks.state = Some(state);
    }

    /// Before the segments below `first` go: makes durable what only they and its file tell.
    pub(super) fn keep_marks(&mut self, first: &Segment) -> Result<(), StorageError> {
        let Some(header) = first.header.as_ref().filter(|header| header.marked) else {
            return Ok(());
        };
        let place = self.place();
        let is_incomplete =
            place.extends_snapshots() && place.needs_earlier_segments(first) == Some(true);
        if is_incomplete {
            // It has to do if the disk has no room for a better one.
            place.sync_producers(first.base)?;
        }
        if is_incomplete || place.read_producers(first).is_none() {
            let folded;
            let state = match &self.marks.state {
                Some(state) if state.end() <= first.base && self.has_producers_loaded() => state,
                _ => {
                    folded = self.shared.fold_protected(first.base)?;
                    &folded
                }
            };
            store_extended(place, first.base, header.prev_crc, state)?;
        }
        place.sync_producers(first.base)
    }

    fn write_producers(&self, base: Offset, state: &mut Producers) {
        state.pass(base);
        let segments = self.shared.segments.load();
        let segment = segments.iter().rev().find(|segment| segment.base == base);
        let Some(header) = segment.and_then(|segment| segment.header.as_ref()) else {
            return;
        };
        let stored = match header.after_gap {
            true => store_extended(self.place(), base, header.prev_crc, state),
            false => store(self.place(), base, header.prev_crc, state),
        };
        if let Err(error) = stored {
            tracing::warn!(%error, "cannot write the producer snapshot");
        }
    }
}

impl LogReader {
    /// What is remembered of producers at `offset`, where a batch begins or the log ends: for a
    /// replica whose log begins there. Empty when there is nothing. Blocking; reads the headers of
    /// at most a segment's batches.
    ///
    /// # Errors
    /// As [`LogReader::read`].
    pub fn producers_at(&self, offset: Offset) -> Result<Bytes, ReadError> {
        self.attempt(|| {
            let start = self.replica_start();
            if offset < start {
                return Err(ReadError::Trimmed { start });
            }
            let file = self.shared.producers_file(offset)?;
            let now = self.replica_start();
            if now != start {
                // Files went while they were looked for.
                return Err(ReadError::Trimmed { start: now });
            }
            Ok(file)
        })
    }
}

/// The batches whose marks compaction must keep.
pub(super) struct RememberedBatches {
    /// Those of a snapshot, in order.
    pub(super) offsets: Vec<Offset>,
    /// If the snapshot is full, also all that are young.
    protection: Option<Protection>,
}

impl RememberedBatches {
    pub(super) fn contains(&self, header: &Header) -> bool {
        self.offsets.binary_search(&header.base_offset).is_ok()
            || (header.is_marked()
                && self
                    .protection
                    .as_ref()
                    .is_some_and(|it| it.is_young(header.append_time)))
    }
}

impl Shared {
    /// What a log inherits that begins at `start`. Empty when there is nothing.
    pub(super) fn producers_file(&self, start: Offset) -> Result<Bytes, StorageError> {
        let is_extended = self.place.extends_snapshots();
        let state = match is_extended {
            true => self.fold_protected(start)?,
            false => self.fold_producers(start)?,
        };
        Ok(match state.is_empty() {
            true => Bytes::new(),
            false => to_file(&self.place, start, &state, is_extended)?,
        })
    }

    /// The batches that the state at `to` remembers.
    pub(super) fn remembered_batches(&self, to: Offset) -> Result<RememberedBatches, StorageError> {
        let state = self.fold_producers(to)?;
        let offsets = state.offsets();
        memory::check(&state).attempt("read", &self.place.dir)?;
        let node = self.place.files.deduplication.as_ref();
        let protection = node
            .filter(|_| memory::fills_snapshot(&state))
            .map(|it| it.protection(None));
        Ok(RememberedBatches {
            offsets,
            protection,
        })
    }

    /// The fold of the log up to `to`, where a batch begins or the log ends. It is enough for a snapshot.
    pub(super) fn fold_producers(&self, to: Offset) -> Result<Producers, StorageError> {
        self.fold_back_to(to, |_| true)
    }

    /// The same with all that a retry may still need, as far as the log has it.
    fn fold_protected(&self, to: Offset) -> Result<Producers, StorageError> {
        self.fold_back_to(to, |it| {
            self.place.needs_earlier_segments(it) == Some(false)
        })
    }

    /// The same from the last snapshot that `suffices`, or else from the earliest state that is known.
    fn fold_back_to(
        &self,
        to: Offset,
        suffices: impl Fn(&Segment) -> bool,
    ) -> Result<Producers, StorageError> {
        let segments = self.segments.load_full();
        let upto = segments.partition_point(|segment| segment.base <= to);
        let segments = segments.get(..upto).unwrap_or_default();
        let start = segments.first().map_or(to, |first| first.base);
        let state_before = |at: usize| {
            let segment = &segments[at];
            let known = match &segment.header {
                Some(header) if !header.marked => Producers::at(segment.base),
                _ => self.place.read_producers(segment)?,
            };
            Some((at, known))
        };
        let sufficient = segments
            .iter()
            .rposition(|it| suffices(it))
            .map_or(0, |at| at + 1);
        let (from, mut state) = (0..sufficient)
            .rev()
            .find_map(state_before)
            .or_else(|| Some((0, self.place.read_inherited(start)?)))
            .or_else(|| (sufficient..segments.len()).find_map(state_before))
            .unwrap_or_else(|| (0, Producers::at(start)));
        memory::attach(&mut state, || self.place.producers_host());
        for segment in segments.get(from..).unwrap_or_default() {
            self.fold_segment(segment, to, &mut state)?;
        }
        state.pass(to);
        Ok(state)
    }

    fn fold_segment(
        &self,
        segment: &Arc<Segment>,
        to: Offset,
        state: &mut Producers,
    ) -> Result<(), StorageError> {
        let place = &self.place;
        let path = &segment.path;
        let file = segment.open(place)?;
        let mut walk = Walk::new(file.as_ref(), segment.len());
        let mut expect = Expect::after_gap(place.topic_id, place.partition, segment.base);
        let mut position = FIRST;
        while let Some((at, header)) =
            epochs::next(&mut walk, position, &expect).attempt("read", path)?
            && header.base_offset < to
        {
            if header.is_marked() {
                let mark = mark_at(&mut walk, at, &header).attempt("read", path)?;
                state.apply(&mark, header.base_offset, header.append_time);
            }
            expect.advance(&header);
            position = at + u64::from(header.batch_len);
        }
        Ok(())
    }
}

/// The mark of the batch at `position`. What stands in a damaged body is not believed.
pub(super) fn mark_at(
    walk: &mut Walk<'_>,
    position: u64,
    header: &Header,
) -> std::io::Result<Mark> {
    if header.extension_len != 0 && walk.body_is_intact(position, header)? {
        let len = HEADER_LEN + usize::from(header.extension_len);
        if let Ok(Some(mark)) = Mark::of(header, walk.bytes(position, len)?) {
            return Ok(mark);
        }
    }
    Ok(Mark::with(header, Extension::default()))
}

impl Place {
    fn read_producers(&self, segment: &Segment) -> Option<Producers> {
        let header = segment.header.as_ref().filter(|header| header.marked)?;
        self.producers_beside(segment, header.prev_crc)
    }

    /// What the file beside a segment tells, if it is of the one that continues `prev_crc`.
    pub(super) fn producers_beside(&self, segment: &Segment, prev_crc: u32) -> Option<Producers> {
        let (told, state) = self.read_state(&segment.producers_path(), segment.base)?;
        (told == prev_crc).then_some(state)
    }

    /// What the log has inherited, if that was for a beginning at `start`.
    pub(super) fn read_inherited(&self, start: Offset) -> Option<Producers> {
        let (_, state) = self.read_state(&self.dir.join(INHERITED), start)?;
        Some(state)
    }

    /// Durably, and in the place of the one before as a whole.
    pub(super) fn store_inherited(&self, bytes: &[u8]) -> Result<(), StorageError> {
        let path = self.dir.join(INHERITED);
        let new = path.with_extension("tmp");
        self.remove_quietly(&new);
        let file = self.disk.open(&new, OpenMode::Create);
        let file = file.attempt("create", &new)?;
        file.write_all_at(&mut [IoSlice::new(bytes)], 0)
            .attempt("write", &new)?;
        file.sync_all().attempt("fsync", &new)?;
        self.disk.rename(&new, &path).attempt("rename", &new)?;
        self.sync_dir()
    }

    pub(super) fn remove_inherited(&self) {
        self.remove_quietly(&self.dir.join(INHERITED));
    }

    fn sync_producers(&self, base: Offset) -> Result<(), StorageError> {
        let path = self.segment_path(base).with_extension(PRODUCERS);
        let file = self.disk.open(&path, OpenMode::Write);
        let file = file.attempt("open", &path)?;
        file.sync_all().attempt("fsync", &path)?;
        self.sync_dir()
    }

    /// Removes a segment's producer snapshot and marker index.
    pub(super) fn remove_derived(&self, base: Offset) {
        self.remove_quietly(&self.marker_index_path(base));
        self.remove_quietly(&self.segment_path(base).with_extension(PRODUCERS));
    }
}
