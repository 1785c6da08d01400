//! Key compaction of one replica (PROTOCOL 2.19).
//!
//! A pass indexes as many uncompacted keys as fit in memory, then rewrites the segments that hold superseded
//! records, oldest first. Passes repeat until the sealed, stable part of the log is compacted. Small segments are
//! merged at the end.
#![allow(missing_docs, reason = "exported only to our other crates")]

mod horizon;
mod key_index;
mod letter;
mod queue_records;
mod state;

pub use horizon::Horizon;
pub use key_index::INDEX_BYTES;
pub use state::CompactionStats;
pub(super) use state::StateFile;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use self::key_index::KeyIndex;
use self::queue_records::{CopiedKeys, Kind};
use self::state::State;
use super::age::last_appends;
use super::error::{ReadError, StorageError};
use super::log::{LogOptions, PartitionLog};
use super::producers::RememberedBatches;
use super::reader::LogReader;
use super::rewrite::{Compress, Everything, Recompressed, Rewrite, Selection, with_records};
use super::segment::Segment;
use pilgrimage_core::record::{Batch, Header, RecordRef, TransactionTag};
use pilgrimage_core::types::{Compression, Cutoff, Offset, Timestamp};

/// Bytes up to which a file is cheap to copy or to delete.
const SMALL_BYTES: u64 = 1024 * 1024;
/// Segments are merged only if they end within the same such fraction of `retention_ms`. Otherwise old records
/// would join ever newer ones, and never expire.
const RETENTION_PERIODS: u64 = 8;
/// Multiple of a run's duration after which the next one is due, however little there is to do.
const REST_FACTOR: u64 = 100;

/// What a run may remove.
#[derive(Debug, Clone, Copy)]
pub struct CompactionRules {
    /// Batches that were appended later are left alone.
    pub appended_until: Timestamp,
    pub tombstone_retention_ms: u64,
    /// Tombstones below may be removed.
    pub purge_below: Offset,
    pub index_bytes: usize,
    /// Whether an operator requested the run, which then counts even if it finds nothing to do.
    pub is_requested: bool,
}

/// What a run needs from the owner of the log.
pub trait LogOwner {
    fn now(&self) -> Timestamp;

    /// The name of the log's topic.
    fn topic(&self) -> &str;

    fn is_stopping(&self) -> bool;

    /// Whether lookups order this log's records among those of other partitions, by their append times.
    fn needs_append_times(&self) -> bool {
        false
    }

    /// Has the log's writer call [`PartitionLog::install_rewritten`].
    fn install(&self, segment: Recompressed) -> Result<bool, StorageError>;
}

/// A compaction that can run beside the log's writer.
pub struct Compaction {
    reader: LogReader,
    options: LogOptions,
    generation: u64,
    /// The segments below are sealed, and their records are stable.
    stable: Offset,
    /// None without an agreed time.
    cutoff: Option<Cutoff>,
}

impl PartitionLog {
    /// Prepares a compaction. First seals the active segment if it is due, which followers otherwise do only
    /// on an append.
    pub fn compaction(&mut self, cutoff: Option<Cutoff>) -> Result<Compaction, StorageError> {
        self.check_poison()?;
        let active = self.active.as_ref().zip(cutoff.map(Cutoff::now));
        if active.is_some_and(|(active, now)| self.is_due(active, now)) {
            self.roll()?;
        }
        self.begin_successor()?;
        // After a restart, the high watermark should not lie inside a merged batch.
        self.note_idle();
        let reader = self.reader();
        let last_stable = reader.last_stable_offset();
        let segments = self.shared.segments.load();
        let bases = segments.iter().map(|segment| segment.base);
        let stable = bases.take_while(|base| *base <= last_stable).last();
        let mut generation = 0;
        self.shared.compaction.change(self.place(), |current, _| {
            generation = *current;
            false
        })?;
        Ok(Compaction {
            reader,
            options: self.options.clone(),
            generation,
            stable: stable.unwrap_or(Offset::ZERO),
            cutoff,
        })
    }

    /// Seals the active segment if it has records. Returns the log's end.
    pub fn seal_now(&mut self) -> Result<Offset, StorageError> {
        self.check_poison()?;
        self.roll().map(|()| self.log_end())
    }
}

impl LogReader {
    /// The bytes of the sealed segments that are not compacted, and stay so while a run stops before `offset`.
    pub fn uncompacted_bytes(&self, offset: Offset) -> u64 {
        let from = offset.max(self.shared.compaction.get().horizon.compacted);
        let segments = self.shared.segments.load();
        let sealed = segments.windows(2).filter(|pair| from < pair[1].base);
        sealed.map(|pair| pair[0].len()).sum()
    }
}

/// A sealed segment, with what only its successor tells.
struct Sealed {
    segment: Arc<Segment>,
    end: Offset,
    last_append: Timestamp,
}

impl Compaction {
    fn state(&self) -> Arc<State> {
        self.reader.shared.compaction.get()
    }

    /// The stable sealed segments that overlap `offsets`.
    fn segments(&self, offsets: Range<Offset>) -> Vec<Sealed> {
        let segments = self.reader.shared.segments.load();
        let now = self.cutoff.map_or(Timestamp(i64::MAX), Cutoff::now);
        let pairs = segments.iter().zip(segments.iter().skip(1));
        let pairs = pairs.zip(last_appends(&segments, now));
        let pairs = pairs.filter(|((segment, next), _)| {
            offsets.start < next.base && segment.base < offsets.end && next.base <= self.stable
        });
        let sealed = pairs.map(|((segment, next), last_append)| Sealed {
            segment: segment.clone(),
            end: next.base,
            last_append,
        });
        sealed.collect()
    }

    /// Leaves the segment that holds `offset`, and all later ones, as they are.
    pub fn stop_before(&mut self, offset: Offset) {
        if let Some(sealed) = self.segments(offset..self.stable).first() {
            self.stable = sealed.segment.base;
        }
    }

    /// Whether a background run is worth its I/O.
    pub fn is_due(&self, appended_until: Timestamp, now: Timestamp) -> bool {
        let state = self.state();
        let (mut clean, mut dirty) = (0, 0);
        for sealed in self.segments(Offset::ZERO..self.stable) {
            if sealed.end <= state.horizon.compacted {
                clean += sealed.segment.len();
            } else if sealed.last_append <= appended_until {
                dirty += sealed.segment.len();
            }
        }
        let rest = state.last_run_ms.saturating_mul(REST_FACTOR);
        let has_rested = state.last_run.is_none_or(|at| rest <= now.0.abs_diff(at.0));
        let has_tombstones = state.first_tombstone < state.horizon.compacted.min(self.stable);
        (dirty != 0 && clean <= dirty) || (has_rested && (dirty != 0 || has_tombstones))
    }

    /// The offset below which the log was compacted at `time`, if there may be tombstones below it.
    pub fn tombstones_compacted_by(&self, time: Timestamp) -> Option<Offset> {
        let state = self.state();
        let (offset, _) = state.milestones.iter().rfind(|(_, at)| *at <= time)?;
        Some(self.stable.min(*offset)).filter(|offset| state.first_tombstone < *offset)
    }

    /// Blocking, and long. Fails with [`ReadError::Closed`] if the log closes or its old records change meanwhile;
    /// completed passes are kept.
    pub fn run(&self, rules: CompactionRules, owner: &dyn LogOwner) -> Result<(), ReadError> {
        if self.segments(Offset::ZERO..self.stable).is_empty() {
            return Ok(());
        }
        let started = owner.now();
        // A replica that copied compacted batches has no milestone for them yet.
        self.update(|state| self.add_milestone(state, rules, started))?;
        let mut has_worked = false;
        while self.pass(rules, owner)? {
            has_worked = true;
        }
        has_worked |= match self.merge(owner) {
            // Merging frees no space, and can wait.
            Err(ReadError::Io(error)) if error.is_full() => false,
            merged => merged?,
        };
        let now = owner.now();
        self.update(|state| {
            if has_worked {
                state.last_run_ms = now.0.abs_diff(started.0);
            }
            if has_worked || rules.is_requested {
                state.last_run = Some(now);
            }
        })
    }

    fn add_milestone(&self, state: &mut State, rules: CompactionRules, now: Timestamp) {
        let start = self.cutoff.map_or(now, |it| now.max(it.period_start()));
        state.add_milestone(start, rules.tombstone_retention_ms);
    }

    fn update(&self, update: impl FnOnce(&mut State)) -> Result<(), ReadError> {
        let shared = &self.reader.shared;
        let updated = shared
            .compaction
            .change(&shared.place, |generation, state| {
                update(state);
                let is_over =
                    [&shared.ended, &shared.gone].map(|flag| flag.load(Ordering::Relaxed));
                *generation == self.generation && !is_over.contains(&true)
            });
        updated?.then_some(()).ok_or(ReadError::Closed)
    }

    /// Turns a failure to read a segment that retention or a repair has replaced into an interruption.
    fn unless_replaced(&self, group: &[Sealed], error: ReadError) -> ReadError {
        let segments = self.reader.shared.segments.load();
        let is_there = |old: &Sealed| segments.iter().any(|now| now.id == old.segment.id);
        match group.iter().all(is_there) {
            true => error,
            false => ReadError::Closed,
        }
    }

    fn scan(
        &self,
        sealed: &Sealed,
        from: Offset,
        owner: &dyn LogOwner,
        visit: impl FnMut(&Batch, &Batch) -> Result<bool, ReadError>,
    ) -> Result<bool, ReadError> {
        let offsets = from.max(sealed.segment.base)..sealed.end;
        let is_cancelled = || owner.is_stopping();
        let scanned = (self.reader).scan(&sealed.segment, offsets, true, &is_cancelled, visit);
        scanned.map_err(|error| self.unless_replaced(std::slice::from_ref(sealed), error))
    }

    /// Indexes the keys from `from` on. Returns the offset at which it had to stop.
    fn index(
        &self,
        from: Offset,
        rules: CompactionRules,
        owner: &dyn LogOwner,
    ) -> Result<(KeyIndex, CopiedKeys, Offset), ReadError> {
        let (mut index, mut end) = (KeyIndex::new(rules.index_bytes), from);
        let mut copied = CopiedKeys::default();
        for sealed in self.segments(from..self.stable) {
            let is_complete = self.scan(&sealed, from, owner, |stored, batch| {
                if rules.appended_until < batch.header.append_time.min(sealed.last_append) {
                    return Ok(false);
                }
                end = batch.header.end_offset();
                with_records(batch, |mut records| {
                    records.retain(|record| from <= record.offset);
                    index.prefetch(records.iter().filter_map(|record| record.key));
                    let full = records.iter().find(|record| {
                        let kind = Kind::of(owner.topic(), &stored.header, record);
                        record.key.is_some_and(|key| match kind {
                            Kind::State => !index.insert(key, record.offset),
                            Kind::Copy => !copied.insert(key),
                            Kind::Letter => false,
                        })
                    });
                    end = full.map_or(end, |record| record.offset);
                    full.is_none()
                })
            })?;
            if !is_complete {
                break;
            }
        }
        Ok((index, copied, end))
    }

    /// Makes one pass. Returns false if there was nothing to do.
    fn pass(&self, rules: CompactionRules, owner: &dyn LogOwner) -> Result<bool, ReadError> {
        let state = self.state();
        let compacted = state.horizon.compacted.min(self.stable);
        let purge_below = rules.purge_below.min(compacted);
        let (index, copied, end) = self.index(compacted, rules, owner)?;
        let only_purges = end == compacted;
        if only_purges && purge_below <= state.first_tombstone {
            return Ok(false);
        }
        let remembered = || Ok(self.reader.shared.remembered_batches(self.stable)?);
        let mut survivors = Survivors {
            topic: owner.topic().to_owned(),
            index,
            copied,
            end,
            purge_below,
            marks: self.reader.attempt(remembered)?,
            purged: Offset::ZERO,
            first_tombstone: end,
        };
        let from = match only_purges {
            true => state.first_tombstone,
            false => Offset::ZERO,
        };
        let (mut no_space, mut has_freed) = (None, false);
        for sealed in self.segments(from..end) {
            if only_purges && survivors.first_tombstone < end {
                break;
            }
            let is_clean = self.scan(&sealed, from, owner, |stored, plain| {
                let header = &stored.header;
                let is_obsolete =
                    header.record_count == 0 && header.is_marked() && !survivors.keeps_mark(header);
                if is_obsolete || !survivors.covers(header) {
                    return Ok(!survivors.covers(header));
                }
                if let Some(tag) = TransactionTag::of(stored.bytes()) {
                    return Ok(tag.marker.is_some() && survivors.keeps_marker(header));
                }
                with_records(plain, |mut records| {
                    survivors.retain(header, &mut records);
                    records.len() == header.record_count as usize
                })
            })?;
            if !is_clean {
                let group = [sealed];
                let new = match self.rewrite(&group, &mut survivors, owner) {
                    // Later segments may make room for this one. Their tombstones stay, since its values do.
                    Err(ReadError::Io(error)) if error.is_full() => {
                        (no_space, survivors.purge_below) = (Some(error), Offset::ZERO);
                        continue;
                    }
                    new => new?,
                };
                has_freed |= new.len < group[0].segment.len();
                self.install(&group, new, owner, |horizon| {
                    horizon.reach = horizon.reach.max(end);
                    horizon.purged = horizon.purged.max(survivors.purged);
                })?;
            }
        }
        if let Some(error) = no_space {
            return if has_freed {
                Ok(true)
            } else {
                Err(error.into())
            };
        }
        self.update(|state| {
            state.horizon.compacted = state.horizon.compacted.max(end);
            state.horizon.reach = state.horizon.reach.max(end);
            state.first_tombstone = survivors.first_tombstone;
            self.add_milestone(state, rules, owner.now());
        })?;
        // No batch of this replica needs these markers any more.
        let place = &self.reader.shared.place;
        for sealed in self.segments(from..end).iter().filter(|it| it.end <= end) {
            place.remove_quietly(&place.marker_index_path(sealed.segment.base));
        }
        Ok(true)
    }

    fn rewrite(
        &self,
        group: &[Sealed],
        selection: &mut impl Selection,
        owner: &dyn LogOwner,
    ) -> Result<Recompressed, ReadError> {
        let segments: Vec<_> = group.iter().map(|each| each.segment.clone()).collect();
        let rewrite = Rewrite {
            reader: &self.reader,
            segments: &segments,
            end: group.last().map_or(Offset::ZERO, |last| last.end),
            compress: match self.options.compression {
                Compression::Zstd => Compress::Changed,
                _ => Compress::AsBefore,
            },
            keeps_append_times: owner.needs_append_times(),
            is_cancelled: &|| owner.is_stopping(),
        };
        let new = rewrite.run(selection);
        let new = new.map_err(|error| self.unless_replaced(group, error))?;
        new.ok_or(ReadError::Closed)
    }

    /// Installs a segment, once the horizon durably admits to what it lacks.
    fn install(
        &self,
        group: &[Sealed],
        new: Recompressed,
        owner: &dyn LogOwner,
        raise: impl FnOnce(&mut Horizon),
    ) -> Result<(), ReadError> {
        let place = &self.reader.shared.place;
        let old = group.iter().map(|sealed| &sealed.segment);
        let old_bytes: u64 = old.clone().map(|segment| segment.len()).sum();
        let (saved, removed) = (old_bytes.saturating_sub(new.len), new.removed_records);
        // Open files are freed by this thread, and not by the writer while producers wait.
        let large = old.filter(|segment| SMALL_BYTES < segment.len());
        let _open: Vec<_> = large.map(|segment| segment.open(place)).collect();
        let path = new.path.clone();
        let raised = self.update(|state| raise(&mut state.horizon));
        let installed = raised.and_then(|()| Ok(owner.install(new)?));
        if !matches!(installed, Ok(true)) {
            place.remove_quietly(&path);
            return installed.and(Err(ReadError::Closed));
        }
        self.update(|state| {
            state.saved_bytes += saved;
            state.removed_records += removed;
        })
    }

    /// Merges adjacent compacted segments. Returns whether there were any to merge.
    fn merge(&self, owner: &dyn LogOwner) -> Result<bool, ReadError> {
        let compacted = self.state().horizon.compacted;
        let mut segments = self.segments(Offset::ZERO..compacted);
        segments.retain(|sealed| sealed.end <= compacted);
        let period = |sealed: &Sealed| {
            let length = self.options.retention_ms? / RETENTION_PERIODS + 1;
            Some(sealed.last_append.0.unsigned_abs() / length)
        };
        // Retention by size would split a larger segment again.
        let most = self.options.allowed_excess().unwrap_or(u64::MAX);
        let (most, mut bytes) = (most.min(self.options.segment_bytes), 0);
        let groups = segments.chunk_by(|last, next| {
            bytes += last.segment.len();
            let joins = bytes + next.segment.len() <= most && period(last) == period(next);
            bytes *= u64::from(joins);
            joins
        });
        let (mut groups, mut has_merged): (Vec<_>, _) = (groups.collect(), false);
        while let Some(group) = groups.pop() {
            let sizes = group.iter().map(|sealed| sealed.segment.len());
            let total: u64 = sizes.clone().sum();
            match sizes.enumerate().max_by_key(|(_, size)| *size) {
                _ if group.len() < 2 => {}
                // A large segment is not copied for the sake of small neighbours.
                Some((at, largest)) if SMALL_BYTES.max(2 * (total - largest)) < largest => {
                    groups.extend([&group[..at], &group[at + 1..]]);
                }
                _ => {
                    let new = self.rewrite(group, &mut Everything, owner)?;
                    self.install(group, new, owner, |_| {})?;
                    has_merged = true;
                }
            }
        }
        Ok(has_merged)
    }
}

/// The records and marks that one pass keeps.
struct Survivors {
    topic: String,
    index: KeyIndex,
    copied: CopiedKeys,
    /// The end of the indexed records. Later ones are left alone.
    end: Offset,
    purge_below: Offset,
    marks: RememberedBatches,
    /// The offset after the last tombstone that was found to be expired.
    purged: Offset,
    /// The first tombstone that stays, or else `end`.
    first_tombstone: Offset,
}

impl Survivors {
    fn keeps(&mut self, batch: &Header, record: &RecordRef<'_>) -> bool {
        let offset = record.offset;
        let Some(key) = record.key.filter(|_| offset < self.end) else {
            return true;
        };
        let kind = Kind::of(&self.topic, batch, record);
        let is_superseded = match kind {
            Kind::State => self.index.supersedes(key, offset),
            Kind::Letter => self.index.has_later(key, offset),
            Kind::Copy => {
                self.index.has_later(key, offset) || self.copied.is_outdated(key, record.value)
            }
        };
        if is_superseded {
            return false;
        }
        if kind != Kind::Copy {
            self.copied.observe(key, record.value);
        }
        record.value.is_some() || kind == Kind::Letter || self.keeps_tombstone(offset)
    }

    fn keeps_tombstone(&mut self, offset: Offset) -> bool {
        if offset < self.purge_below {
            self.purged = self.purged.max(Offset(offset.0 + 1));
            return false;
        }
        self.first_tombstone = self.first_tombstone.min(offset);
        true
    }
}

impl Selection for Survivors {
    const SETTLES: bool = true;

    /// Like a tombstone, it is needed by every replica that has not compacted the records before it.
    fn keeps_marker(&mut self, header: &Header) -> bool {
        self.keeps_tombstone(header.base_offset)
    }

    fn covers(&self, header: &Header) -> bool {
        header.base_offset < self.end
    }

    fn retain(&mut self, batch: &Header, records: &mut Vec<RecordRef<'_>>) {
        let older = records
            .iter()
            .filter(|record| record.offset < self.index.base());
        self.index.prefetch(older.filter_map(|record| record.key));
        records.retain(|record| self.keeps(batch, record));
    }

    fn keeps_mark(&self, header: &Header) -> bool {
        self.marks.contains(header)
    }
}
