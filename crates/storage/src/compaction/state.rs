//! The durable state of a log's compaction. Layout: `docs/internals/log_format.md`, "Compaction state".
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::io::{ErrorKind, IoSlice};
use std::sync::{Arc, PoisonError};

use arc_swap::ArcSwap;
use serde::{Deserialize, Serialize};

use super::Horizon;
use crate::disk::{OpenMode, create_dirs, read_readable};
use crate::error::{Attempt, StorageError};
use crate::log::{PartitionLog, remove_if_there};
use crate::reader::LogReader;
use crate::segment::{Place, u32_at};
use pilgrimage_core::types::{Offset, Timestamp};

const FILE: &str = "compaction";
/// The first four bytes of the file: `PLK` and the format version.
const MAGIC: [u8; 4] = *b"PLK\x01";
/// Bytes before the 64-bit fields.
const FILE_HEADER: usize = 32;
/// The most milestones that are kept.
const MILESTONES: usize = 16;
/// Milestones within this fraction of the tombstone retention become one.
const RESOLUTION: u64 = 8;

/// What compaction has done to one replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CompactionStats {
    pub saved_bytes: u64,
    pub removed_records: u64,
    /// When the last run ended.
    pub last_run: Option<Timestamp>,
    /// The duration of the last run that had work to do.
    pub last_run_ms: u64,
    /// Below this offset, each key has at most one record.
    pub compacted_to: Offset,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct State {
    pub(super) horizon: Horizon,
    /// The log has no tombstone below.
    pub(super) first_tombstone: Offset,
    /// When `horizon.compacted` reached these offsets, in order. Tombstone retention counts from then.
    pub(super) milestones: Vec<(Offset, Timestamp)>,
    pub(super) saved_bytes: u64,
    pub(super) removed_records: u64,
    pub(super) last_run: Option<Timestamp>,
    pub(super) last_run_ms: u64,
}

impl State {
    /// Adds a milestone if the log is compacted beyond the last one.
    pub(super) fn add_milestone(&mut self, now: Timestamp, retention_ms: u64) {
        let milestones = &mut self.milestones;
        // A clock that was ahead must not keep tombstones for ever.
        milestones.iter_mut().for_each(|(_, at)| *at = now.min(*at));
        let last = milestones.last().copied();
        if self.horizon.compacted <= last.map_or(Offset::ZERO, |(offset, _)| offset) {
            return;
        }
        let expired = milestones.partition_point(|(_, at)| retention_ms <= now.0.abs_diff(at.0));
        milestones.drain(..expired.saturating_sub(1));
        let period = |time: Timestamp| time.0.unsigned_abs() / (retention_ms / RESOLUTION + 1);
        if MILESTONES <= milestones.len() || last.is_some_and(|(_, at)| period(at) == period(now)) {
            milestones.pop();
        }
        milestones.push((self.horizon.compacted, now));
    }

    /// Takes the horizon that holds once the records from `from` on are replaced.
    fn replace_from(&mut self, from: Offset, horizon: Horizon) {
        self.horizon = horizon;
        self.first_tombstone = self.first_tombstone.min(from);
        for (offset, _) in &mut self.milestones {
            *offset = horizon.compacted.min(*offset);
        }
    }

    fn to_bytes(&self, place: &Place) -> Vec<u8> {
        let mut bytes = [&MAGIC[..], &[0; 4], &identity(place)].concat();
        let fields = [
            self.horizon.compacted.0,
            self.horizon.purged.0,
            self.horizon.reach.0,
            self.first_tombstone.0,
            self.saved_bytes,
            self.removed_records,
            self.last_run.map_or(i64::MIN, |time| time.0) as u64,
            self.last_run_ms,
        ];
        let milestones = self.milestones.iter();
        let milestones = milestones.flat_map(|(offset, time)| [offset.0, time.0 as u64]);
        bytes.extend(
            fields
                .into_iter()
                .chain(milestones)
                .flat_map(u64::to_le_bytes),
        );
        let crc = crc32c::crc32c(&bytes[8..]);
        bytes[4..8].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    fn parse(place: &Place, bytes: &[u8]) -> Option<Self> {
        let (header, fields) = bytes.split_at_checked(FILE_HEADER)?;
        if header[..4] != MAGIC
            || u32_at(header, 4) != crc32c::crc32c(&bytes[8..])
            || header[8..] != identity(place)
        {
            return None;
        }
        let mut fields = fields.as_chunks().0.iter().copied().map(u64::from_le_bytes);
        let mut next = || fields.next();
        Some(Self {
            horizon: Horizon {
                compacted: Offset(next()?),
                purged: Offset(next()?),
                reach: Offset(next()?),
            },
            first_tombstone: Offset(next()?),
            saved_bytes: next()?,
            removed_records: next()?,
            last_run: Some(Timestamp(next()? as i64)).filter(|time| time.0 != i64::MIN),
            last_run_ms: next()?,
            milestones: std::iter::from_fn(|| Some((Offset(next()?), Timestamp(next()? as i64))))
                .collect(),
        })
    }
}

fn identity(place: &Place) -> Vec<u8> {
    let partition = u64::from(place.partition.0).to_le_bytes();
    [&place.topic_id.0.as_bytes()[..], &partition].concat()
}

/// The state, shared by the log's writer, its readers and a running compaction.
#[derive(Default)]
pub(crate) struct StateFile {
    state: ArcSwap<State>,
    /// Counts the writer's changes to old records, each of which ends a running compaction. Held during a store.
    generation: std::sync::Mutex<u64>,
}

impl StateFile {
    /// Reads the file. Without a valid one, the log is compacted again from its start.
    pub(crate) fn load(&self, place: &Place) -> Result<(), StorageError> {
        let path = place.dir.join(FILE);
        let file = match place.disk.open(&path, OpenMode::Read) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            file => file.attempt("open", &path)?,
        };
        let mut bytes = [0; 512];
        let len = read_readable(file.as_ref(), &mut bytes, 0);
        match State::parse(place, &bytes[..len]) {
            Some(state) => self.state.store(Arc::new(state)),
            None => tracing::error!(path = %path.display(), "the compaction state is corrupt"),
        }
        Ok(())
    }

    pub(super) fn get(&self) -> Arc<State> {
        self.state.load_full()
    }

    /// Runs `change` on the generation and the state, and makes the state durable if it returns true.
    pub(super) fn change(
        &self,
        place: &Place,
        change: impl FnOnce(&mut u64, &mut State) -> bool,
    ) -> Result<bool, StorageError> {
        let generation = self.generation.lock();
        let mut generation = generation.unwrap_or_else(PoisonError::into_inner);
        let old = self.get();
        let mut state = State::clone(&old);
        let accepted = change(&mut generation, &mut state);
        if accepted && state != *old {
            store(place, &state)?;
            self.state.store(Arc::new(state));
        }
        Ok(accepted)
    }
}

fn store(place: &Place, state: &State) -> Result<(), StorageError> {
    let (disk, path) = (place.disk.as_ref(), place.dir.join(FILE));
    let new = path.with_extension("tmp");
    remove_if_there(disk, &new)?;
    let file = disk.open(&new, OpenMode::Create).attempt("create", &new)?;
    let written = file.write_all_at(&mut [IoSlice::new(&state.to_bytes(place))], 0);
    written.attempt("write", &new)?;
    file.sync_all().attempt("fsync", &new)?;
    disk.rename(&new, &path).attempt("rename", &new)?;
    place.sync_dir()
}

impl LogReader {
    /// The extent of compaction.
    pub fn horizon(&self) -> Horizon {
        self.shared.compaction.state.load().horizon
    }

    /// Totals over the life of this replica. Does no I/O.
    pub fn compaction_stats(&self) -> CompactionStats {
        let state = self.shared.compaction.get();
        CompactionStats {
            saved_bytes: state.saved_bytes,
            removed_records: state.removed_records,
            last_run: state.last_run,
            last_run_ms: state.last_run_ms,
            compacted_to: state.horizon.compacted.min(self.log_end()),
        }
    }
}

impl PartitionLog {
    /// The horizon after appending batches from a leader with the horizon `leader`.
    fn horizon_after_copy(&self, own: Horizon, leader: Horizon) -> Option<Horizon> {
        let end = self.log_end();
        let segments = self.shared.segments.load();
        if segments.first().is_none_or(|first| first.base == end) {
            return Some(leader);
        }
        // Tombstones that are missing here lie below the end, so they deleted nothing that is yet to come.
        let purged = own.purged.min(end);
        Horizon { purged, ..own }.with(leader, end)
    }

    /// Prepares the log for batches from a leader with this horizon. Returns false if the log may have missed
    /// a tombstone, and must be copied again from its start (PROTOCOL K4).
    pub fn admit_copy(&mut self, leader: Horizon) -> Result<bool, StorageError> {
        let own = self.shared.compaction.state.load().horizon;
        if self.horizon_after_copy(own, leader) == Some(own) {
            return Ok(true);
        }
        let place = self.place();
        create_dirs(place.disk.as_ref(), &place.dir).attempt("create", &place.dir)?;
        self.change_history(|state| {
            let horizon = self.horizon_after_copy(state.horizon, leader)?;
            state.replace_from(self.log_end(), horizon);
            Some(())
        })
    }

    /// Prepares the log for a repair with batches from these offsets on, from replicas with these horizons.
    /// Returns false if a deleted key could come back (PROTOCOL K5).
    pub(crate) fn admit_repair(&self, sources: &[(Offset, Horizon)]) -> Result<bool, StorageError> {
        self.change_history(|state| {
            for (from, source) in sources {
                state.replace_from(*from, state.horizon.with(*source, *from)?);
            }
            Some(())
        })
    }

    /// Prepares a truncation. Returns false if records from `to` on may have superseded earlier ones (PROTOCOL K6).
    pub(crate) fn admit_truncation(&self, to: Offset) -> Result<bool, StorageError> {
        self.change_history(|state| (state.horizon.reach <= to).then_some(()))
    }

    /// Drops what the state says of offsets from `end` on, which will hold other records.
    pub(crate) fn forget_compaction_from(&self, end: Offset) -> Result<(), StorageError> {
        let forgotten = self.change_history(|state| {
            let horizon = Horizon {
                compacted: state.horizon.compacted.min(end),
                purged: state.horizon.purged.min(end),
                reach: state.horizon.reach.min(end),
            };
            state.replace_from(end, horizon);
            Some(())
        });
        forgotten.map(drop)
    }

    /// Prepares an append as the leader. After an unclean election, the log may end before its horizon.
    pub(crate) fn admit_append(&self) -> Result<(), StorageError> {
        match self.log_end() < self.shared.compaction.state.load().horizon.reach {
            true => self.forget_compaction_from(self.log_end()),
            false => Ok(()),
        }
    }

    fn change_history(
        &self,
        change: impl FnOnce(&mut State) -> Option<()>,
    ) -> Result<bool, StorageError> {
        self.shared
            .compaction
            .change(self.place(), |generation, state| {
                *generation += 1;
                change(state).is_some()
            })
    }
}
