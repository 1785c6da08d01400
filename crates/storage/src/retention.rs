//! Where a log ends its days: deleting from the front, closing, destroying.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::age::last_appends;
use super::append::Failure;
use super::disk::Disk;
use super::error::{Attempt, StorageError};
use super::index;
use super::log::{LogOptions, PartitionLog, Standing, remove_if_there};
use super::quarantine;
use super::segment::{FIRST, Segment};
use pilgrimage_core::tuning;
use pilgrimage_core::types::{Cutoff, Offset, Timestamp};

/// A limit of size shortens segments to no less than this, because each costs flushes and a producer snapshot.
const SHORTEST_SEGMENT: u64 = 8 * 1024 * 1024;

/// Fewer bytes are never worth splitting a segment.
pub(super) fn least_excess() -> u64 {
    tuning::threshold("retention_excess_bytes", 1024, 64 * 1024)
}

/// By how many bytes a log may exceed its limit.
fn allowed_excess(limit: u64) -> u64 {
    (limit / 8).max(least_excess())
}

impl LogOptions {
    /// By how many bytes the log may exceed `retention_bytes`, if it has that limit.
    pub(super) fn allowed_excess(&self) -> Option<u64> {
        self.retention_bytes.map(allowed_excess)
    }

    /// The size at which a segment is sealed. Retention need not split one that is within the allowed excess.
    pub(super) fn segment_limit(&self) -> u64 {
        let most = self.allowed_excess().unwrap_or(u64::MAX);
        self.segment_bytes.min(most.max(SHORTEST_SEGMENT))
    }
}

/// What retention deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Deleted {
    /// Segments.
    pub segments: u32,
    /// Their bytes on disk.
    pub bytes: u64,
}

impl PartitionLog {
    /// Exempts the active segment from `retention_bytes` if it was begun by this time, while the disk has room. Versions
    /// up to 0.7.0 kept that segment whole, and an upgrade must not delete its records sooner.
    pub fn spare_segment_begun_by(&mut self, time: Option<Timestamp>) {
        self.spared_until = time;
    }

    pub(super) fn spares_active_segment(&self) -> bool {
        let begun = self.active.as_ref().and_then(|it| it.first_append_time);
        self.options.retention_bytes.is_some()
            && begun.is_some_and(|it| Some(it) <= self.spared_until)
            && !self.is_short_of_space()
    }

    /// Whether the active segment must be sealed instead of growing to this length.
    pub(super) fn overfills_segment(&self, len: u64) -> bool {
        self.options.segment_limit() < len
            && (self.options.segment_bytes < len || !self.spares_active_segment())
    }

    /// Deletes all records before `before`, but none at or above the high watermark; returns where
    /// the log begins now. That is durable at once. Whole segments leave the disk at once too, and a large part of one
    /// with the next [`enforce_retention`](Self::enforce_retention).
    ///
    /// # Errors
    /// When the new beginning cannot be made durable; the log then begins where it did.
    pub fn trim(&mut self, before: Offset) -> Result<Offset, StorageError> {
        self.trim_to(before.min(self.reader().last_stable_offset()))
    }

    /// A [`trim`](Self::trim) up to a start that a leader has decided. Those records are committed and their
    /// transactions have ended, even if this replica has not learned that yet.
    pub fn trim_as_follower(&mut self, leader_start: Offset) -> Result<Offset, StorageError> {
        self.publish(leader_start);
        self.trim_to(leader_start.min(self.log_end()))
    }

    fn trim_to(&mut self, before: Offset) -> Result<Offset, StorageError> {
        self.check_poison()?;
        if self.log_start() < before {
            // When everything goes, the active segment goes as well.
            if before == self.log_end() {
                self.roll_if_room()?;
            }
            self.delete_before(before)?;
        }
        Ok(self.log_start())
    }

    /// Seals the active segment if it has grown too old, then deletes sealed segments that are too
    /// old, and the records before the newest `retention_bytes`. Records at or above the high watermark stay, and those from
    /// `keep` on.
    ///
    /// # Errors
    /// When the disk fails; what was not deleted is still there.
    pub fn enforce_retention(
        &mut self,
        now: Timestamp,
        keep: Offset,
    ) -> Result<Deleted, StorageError> {
        self.apply_retention(Some(Cutoff::at(now)), keep)
    }

    /// As [`enforce_retention`](Self::enforce_retention), obeying a hold. Without a cutoff, only the size counts.
    pub fn apply_retention(
        &mut self,
        cutoff: Option<Cutoff>,
        keep: Offset,
    ) -> Result<Deleted, StorageError> {
        self.check_poison()?;
        if let Some(now) = cutoff.map(Cutoff::now) {
            self.now = now;
            // A time in the future says nothing: from now on it is as old as today.
            if let Some(active) = &mut self.active {
                active.first_append_time = active.first_append_time.map(|first| first.min(now));
            }
            let due = |active| self.is_due(active, now);
            if self.active.as_ref().is_some_and(due) {
                self.roll_if_room()?;
            }
        }
        let limits = (self.options.retention_ms, self.options.retention_bytes);
        let start = self.expired(limits, cutoff, keep);
        let mut deleted = self.delete_before(start.unwrap_or(self.log_start()))?;
        let freed = self.reclaim()?;
        // Without a limit of size, those records were trimmed.
        if self.options.retention_bytes.is_some() {
            deleted.segments += freed.segments;
            deleted.bytes += freed.bytes;
        }
        self.note_idle();
        Ok(deleted)
    }

    /// Where the log would start by these limits of age and size. None if they delete nothing.
    ///
    /// At least `max_bytes` stay. If whole segments would leave too much more, the start lies within one.
    pub fn expired(
        &self,
        (max_ms, max_bytes): (Option<u64>, Option<u64>),
        cutoff: Option<Cutoff>,
        keep: Offset,
    ) -> Option<Offset> {
        let (segments, keep) = (self.shared.segments.load_full(), self.kept_from(keep));
        let is_surplus = |bytes: u64, oldest: u64| max_bytes.is_some_and(|it| it <= bytes - oldest);
        let (gone, bytes) = self.count_expired(&segments, cutoff.zip(max_ms), keep, is_surplus);
        let oldest = segments.get(gone)?;
        let within = max_bytes.and_then(|limit| {
            let excess = bytes.saturating_sub(limit);
            let allowed = match least_excess() < excess && self.is_short_of_space() {
                true => least_excess(),
                false => allowed_excess(limit),
            };
            let is_spared = |next: &Arc<Segment>| self.spares_segments_before(next, bytes);
            if excess <= allowed
                || keep <= self.log_start()
                || (segments.get(gone + 1)).map_or_else(|| self.spares_active_segment(), is_spared)
            {
                return None;
            }
            let point = oldest.with_points(self.place(), |points| {
                let next = points.partition_point(|it| it.position <= excess && it.offset <= keep);
                points[..next].last().copied()
            });
            // An unreadable segment goes as a whole, in its time.
            point.ok()?.filter(|it| FIRST + allowed <= it.position)
        });
        let start = within.map_or(oldest.base, |point| point.offset);
        (self.log_start() < start).then_some(start)
    }

    /// About how many bytes these limits would delete beyond what they do if the records from `keep` on must stay.
    pub fn kept_bytes(
        &self,
        limits: (Option<u64>, Option<u64>),
        cutoff: Option<Cutoff>,
        keep: Offset,
    ) -> Result<u64, StorageError> {
        let end = self.expired(limits, cutoff, Offset(u64::MAX));
        let Some(end) = end.filter(|end| keep < *end) else {
            return Ok(0);
        };
        let start = self
            .expired(limits, cutoff, keep)
            .unwrap_or(self.log_start());
        Ok(self
            .bytes_below(end)?
            .saturating_sub(self.bytes_below(start)?))
    }

    fn bytes_below(&self, offset: Offset) -> Result<u64, StorageError> {
        let segments = self.shared.segments.load_full();
        let begun = segments.partition_point(|it| it.base <= offset);
        let Some((last, whole)) = segments[..begun].split_last() else {
            return Ok(0);
        };
        let point = match last.base < offset {
            true => last.with_points(self.place(), |points| index::floor(points, offset))?,
            false => None,
        };
        Ok(whole.iter().map(|it| it.len()).sum::<u64>() + point.map_or(0, |it| it.position))
    }

    /// Where the log would start without the sealed segments that are beyond these limits of a tiered topic's disk.
    /// Their records stay in the object store, so `max_bytes` is the most that stays. None if there are no such segments.
    pub fn evictable(
        &self,
        (max_ms, max_bytes): (Option<u64>, Option<u64>),
        cutoff: Option<Cutoff>,
        keep: Offset,
    ) -> Option<Offset> {
        let (segments, keep) = (self.shared.segments.load_full(), self.kept_from(keep));
        let is_surplus = |bytes: u64, _: u64| max_bytes.is_some_and(|it| it < bytes);
        let (gone, _) = self.count_expired(&segments, cutoff.zip(max_ms), keep, is_surplus);
        Some(segments.get(gone)?.base).filter(|start| self.log_start() < *start)
    }

    /// `keep`, or the earlier offset from which records are uncommitted or in an open transaction.
    fn kept_from(&self, keep: Offset) -> Offset {
        let keep = keep.min(self.shared.high_watermark());
        let open = self.reader().first_open_transaction();
        open.map_or(keep, |open| open.min(keep))
    }

    /// How many sealed segments go, and the bytes of the others. `is_surplus` gets the bytes of the log and of its
    /// oldest segment.
    fn count_expired(
        &self,
        segments: &[Arc<Segment>],
        age: Option<(Cutoff, u64)>,
        keep: Offset,
        is_surplus: impl Fn(u64, u64) -> bool,
    ) -> (usize, u64) {
        let mut bytes: u64 = segments.iter().map(|segment| segment.len()).sum();
        let aged = age.map(|(cutoff, ms)| (last_appends(segments, cutoff.now()), cutoff.ago(ms)));
        let mut gone = 0;
        while let [oldest, next, ..] = &segments[gone..] {
            let is_old = (aged.as_ref()).is_some_and(|(times, limit)| times[gone] < *limit);
            if keep < next.base
                || !(is_surplus(bytes, oldest.len()) || is_old)
                || self.spares_segments_before(next, bytes)
            {
                break;
            }
            (gone, bytes) = (gone + 1, bytes - oldest.len());
        }
        (gone, bytes)
    }

    /// For a log that has fallen idle: what is noted now need not be scanned after a crash.
    pub fn note_idle(&mut self) {
        let now = (self.durable_end(), self.shared.high_watermark());
        let noted = self.checkpointed;
        if self.touched && noted.map(|n| (n.durable_end, n.high_watermark)) != Some(now) {
            self.checkpoint();
        }
    }

    /// As [`PartitionLog::roll`]; but on a full disk there must still be a way to delete.
    pub(super) fn roll_if_room(&mut self) -> Result<(), StorageError> {
        match self.roll() {
            Err(error) if error.is_full() && !self.poisoned => Ok(()),
            done => done,
        }
    }

    /// Seals the active segment if it holds records, and begins the next one.
    pub(super) fn roll(&mut self) -> Result<(), StorageError> {
        if self
            .active
            .as_ref()
            .is_none_or(|active| active.len <= FIRST)
        {
            return Ok(());
        }
        self.touched = true;
        self.learn_marks();
        self.seal_or_poison()?;
        self.begin_empty()
    }

    /// Seals the active segment where no append is to be taken back.
    pub(super) fn seal_or_poison(&mut self) -> Result<(), StorageError> {
        self.seal().map_err(|failure| match failure {
            Failure::Refused(error) => error,
            Failure::Fatal(error) => {
                self.poisoned = true;
                error
            }
        })
    }

    /// Begins the segment that lets the last one be replaced, if a crash or a full disk has left that one sealed.
    pub(super) fn begin_successor(&mut self) -> Result<(), StorageError> {
        let last = self.shared.segments.load().last().map(|last| last.base);
        if self.active.is_none() && last.is_some_and(|base| base < self.log_end()) {
            self.touched = true;
            self.learn_marks();
            self.begin_empty()?;
        }
        Ok(())
    }

    /// As [`keep_marks`](Self::keep_marks); but on a full disk there must still be a way to delete. The next segment
    /// writes the snapshot anew.
    pub(super) fn keep_marks_if_room(&mut self, first: &Segment) -> Result<(), StorageError> {
        match self.keep_marks(first) {
            Err(error) if error.is_full() => {
                tracing::warn!(%error, "cannot write the producer snapshot");
                Ok(())
            }
            done => done,
        }
    }

    /// Begins a segment before there is a batch for it, durably.
    pub(super) fn begin_empty(&mut self) -> Result<(), StorageError> {
        if let Err(Failure::Refused(error) | Failure::Fatal(error)) = self.begin_segment() {
            // A segment without a header holds nothing yet; the next append begins another one.
            self.active = None;
            let base = self.tail.offset;
            let mut segments = self.shared.segments.load().to_vec();
            segments.retain(|segment| segment.base < base);
            self.shared.store_segments(Arc::new(segments));
            remove_if_there(
                self.shared.place.disk.as_ref(),
                &self.shared.place.segment_path(base),
            )?;
            self.marks.roll_back(base);
            return Err(error);
        }
        self.note_marks(&[], &[]);
        self.sync().map(drop)
    }

    /// Raises the log's beginning to `start` and deletes the segments that lie wholly below it.
    pub(super) fn delete_before(&mut self, start: Offset) -> Result<Deleted, StorageError> {
        let segments = self.shared.segments.load_full();
        let gone = segments
            .windows(2)
            .take_while(|pair| pair[1].base <= start)
            .count();
        let mut deleted = Deleted::default();
        if start <= self.log_start() && gone == 0 {
            return Ok(deleted);
        }
        // At least one segment must be found again, or offsets would begin anew.
        if 0 < gone && self.active.as_ref().is_some_and(|active| active.new) {
            self.sync()?;
        }
        self.touched = true;
        if 0 < gone {
            self.keep_marks_if_room(&segments[gone])?;
        }
        // First the beginning, then the files: a crash in between leaves files that the next open
        // removes, never records that were answered as deleted.
        self.store_checkpoint(Some(start), Standing::Open, true)?;
        self.shared.raise_log_start(start);
        if gone == 0 {
            return Ok(deleted);
        }
        self.shared
            .store_segments(Arc::new(segments[gone..].to_vec()));
        self.forget_epochs_before(segments[gone].base);
        let place = &self.shared.place;
        place.remove_inherited();
        for segment in &segments[..gone] {
            remove_if_there(place.disk.as_ref(), &segment.path)?;
            place.remove_quietly(&segment.index_path());
            place.remove_derived(segment.base);
            place.files.forget(segment.id);
            deleted.segments += 1;
            deleted.bytes += segment.len();
        }
        place.sync_dir()?;
        Ok(deleted)
    }

    /// Makes everything durable, gives reserved space back and notes that nothing is left to scan.
    ///
    /// # Errors
    /// When the disk fails; the next open then scans.
    pub fn close(mut self) -> Result<(), StorageError> {
        self.check_poison()?;
        if !self.touched {
            return Ok(());
        }
        self.sync()?;
        if let Some(active) = self.active.clone() {
            let path = &active.segment.path;
            let file = active.segment.open(&self.shared.place)?;
            file.set_len(active.len).attempt("cut", path)?;
            self.fsync(path, || file.sync_all())?;
            self.cancel_entries()?;
        }
        if self.shared.segments.load().is_empty() && self.generation == 0 {
            return Ok(());
        }
        self.write_points();
        self.store_checkpoint(None, Standing::Closed, true)
    }

    /// Deletes the log with everything in its directory. Readers are told [`ReadError::Closed`] from then on:
    /// other copies may have every record.
    ///
    /// [`ReadError::Closed`]: super::ReadError::Closed
    ///
    /// # Errors
    /// When something cannot be deleted; [`destroy`] can be tried again.
    pub fn destroy(mut self) -> Result<(), StorageError> {
        self.abandon_journal();
        let shared = &self.shared;
        shared.gone.store(true, Ordering::SeqCst);
        let segments = shared.segments.load_full();
        shared.store_segments(Arc::default());
        for segment in segments.iter() {
            shared.place.files.forget(segment.id);
        }
        destroy(shared.place.disk.as_ref(), &shared.place.dir)
    }
}

/// Deletes a log that nobody has open; one that is not there is deleted already. What is noted
/// of it goes first, then the segments from the last to the first: what a crash leaves begins where the log
/// began.
///
/// # Errors
/// When something cannot be deleted; it can be tried again.
pub fn destroy(disk: &dyn Disk, dir: &Path) -> Result<(), StorageError> {
    for dir in [&dir.join(quarantine::DIR), dir] {
        let mut names = match disk.list(dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            names => names.attempt("list", dir)?,
        };
        names.sort_unstable_by(|a, b| b.cmp(a));
        for name in names.iter().filter(|name| *name != quarantine::DIR) {
            remove_if_there(disk, &dir.join(name))?;
        }
        disk.remove_dir(dir).attempt("remove", dir)?;
        if let Some(parent) = dir.parent() {
            disk.sync_dir(parent)
                .attempt("fsync the directory", parent)?;
        }
    }
    Ok(())
}
