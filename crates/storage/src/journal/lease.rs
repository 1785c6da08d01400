//! A log's side of the journal.
//!
//! A log *joins* the journal by creating a marker file that is named after a random token. Its entries carry the
//! token, and are replayed only while the marker exists, so it writes none until the marker is durable. Before its
//! active segment changes in any way other than an append, the log flushes it and removes the marker. That cancels
//! all its entries without a write to the journal.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use uuid::Uuid;

use super::entry::{self, Target};
use crate::append::reserve;
use crate::deferred::Deferred;
use crate::disk::{Disk, DiskFile, OpenMode};
use crate::error::{Attempt, StorageError};
use crate::log::{Active, PartitionLog, remove_if_there};
use crate::segment::{FIRST, Segment};
use pilgrimage_core::types::Timestamp;

/// The extension of a marker file.
const MARKER: &str = ".journaled";
/// The largest append that is journaled. A larger one gains less from a shared flush than it costs to write it twice.
const APPEND_BYTES: usize = entry::MAX_BATCH_BYTES;
/// Milliseconds between the checkpoints of journaled appends. They are written while other logs wait, so periodic
/// maintenance should usually come first.
const CHECKPOINT_MS: i64 = 10_000;
/// A segment is flushed in the background whenever it has grown by so much. The journal's flushes wait for that one.
const EARLY_FLUSH_BYTES: u64 = 1024 * 1024;

pub(super) fn marker_path(dir: &Path, token: Uuid) -> PathBuf {
    dir.join(format!("{}{MARKER}", token.simple()))
}

/// The token of a file, if it is a marker.
pub(crate) fn marker_token(name: &str) -> Option<Uuid> {
    name.strip_suffix(MARKER)?.parse().ok()
}

/// What a log shares with the thread that flushes its active segment in the background.
struct Lease {
    path: PathBuf,
    /// The segment no longer depends on the journal.
    ended: AtomicBool,
    failed: AtomicBool,
    /// One for each [`Side`], held during its flush.
    flushing: [Mutex<()>; 2],
    deferred: Arc<Deferred>,
}

/// Who flushes a segment.
#[derive(Clone, Copy)]
enum Side {
    Log,
    Background,
}

impl Lease {
    /// Writes deferred appends, and flushes. The two sides may do so at once, because a write must not wait for two
    /// flushes in a row. The kernel reports a lost write to one flush only, so each side remembers a failure, and
    /// believes its own success only after the other's flush has ended.
    fn flush(&self, side: Side, flush: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let [log, background] = &self.flushing;
        let attempt = || {
            self.check()?;
            let flushed = self.deferred.write_out().and_then(|()| flush());
            flushed.inspect_err(|_| self.failed.store(true, Ordering::Release))
        };
        // The log keeps its lock to the end, and the background waits for it first. Otherwise the log could wait for a
        // flush that began after its own.
        let log_turn = log.lock();
        match side {
            Side::Log => {
                attempt()?;
                drop(background.lock());
            }
            Side::Background => {
                drop(log_turn);
                let background_turn = background.lock();
                attempt()?;
                drop(background_turn);
                drop(log.lock());
            }
        }
        self.check()
    }

    fn check(&self) -> io::Result<()> {
        match self.failed.load(Ordering::Acquire) {
            true => Err(io::Error::other("an earlier flush of the file has failed")),
            false => Ok(()),
        }
    }
}

/// A segment with journaled records. It stays open, so that a write error is not lost with its descriptor.
pub struct Unflushed {
    lease: Arc<Lease>,
    file: Arc<dyn DiskFile>,
}

impl Unflushed {
    /// Flushes the segment. Blocking.
    ///
    /// # Errors
    /// If it cannot be flushed. Every later flush of the segment then fails too.
    pub fn flush(self) -> Result<(), StorageError> {
        if self.lease.ended.load(Ordering::Acquire) {
            return Ok(());
        }
        let flushed = self.lease.flush(Side::Background, || self.file.sync_data());
        flushed.attempt("fsync", &self.lease.path)
    }
}

/// A marker that is not durable yet. Until it is, its log flushes its own segment.
#[must_use]
pub struct NewMarker {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    file: Arc<dyn DiskFile>,
    is_durable: Arc<OnceLock<bool>>,
}

impl NewMarker {
    /// Makes the marker durable. Blocking, and the log may do anything meanwhile.
    ///
    /// # Errors
    /// If it cannot be flushed. The log's next [preparation](PartitionLog::prepare_for_journal) replaces it.
    pub fn flush(self) -> Result<(), StorageError> {
        let flushed = self.file.sync_all();
        let flushed = flushed.and_then(|()| self.disk.sync_dir(&self.dir));
        let _ = self.is_durable.set(flushed.is_ok());
        flushed.attempt("fsync the journal's marker in", &self.dir)
    }
}

/// The state of a log that has joined the journal.
pub(crate) struct Joined {
    target: Target,
    /// Set when the flush of the marker has ended.
    marker_is_durable: Arc<OnceLock<bool>>,
    lease: Arc<Lease>,
    /// The last journal file that lists the segment as unflushed.
    listed_in: u64,
    /// The segment's length at its last early flush.
    flushed_len: u64,
    /// The batches of the running append, if it is to be journaled.
    staged: Option<Vec<u8>>,
    /// Whether the staged append may reach its segment later.
    defers: bool,
}

impl Joined {
    fn may_write_entries(&self) -> bool {
        self.marker_is_durable.get() == Some(&true)
    }
}

impl PartitionLog {
    /// Whether appending about `bytes` is a single small write to the active segment, behind durable records. Anything
    /// else may take long, and must not hold up the logs that share the flush.
    pub fn suits_journal(&self, bytes: usize, now: Timestamp) -> bool {
        let Some(active) = &self.active else {
            return false;
        };
        let failed = |joined: &Joined| joined.lease.failed.load(Ordering::Acquire);
        bytes <= APPEND_BYTES
            && FIRST < active.len
            && !self.overfills_segment(active.len + bytes as u64)
            && !self.is_due(active, now)
            && self.durable_end() == self.log_end()
            && !(active.new || self.poisoned || self.joined.as_deref().is_some_and(failed))
    }

    /// Whether the log has a durable marker, and has reserved space for `bytes`.
    pub fn is_ready_for_journal(&self, bytes: usize) -> bool {
        let has_room = |active: &Active| active.len + bytes as u64 <= active.allocated;
        self.joined
            .as_deref()
            .is_some_and(Joined::may_write_entries)
            && self.active.as_ref().is_some_and(has_room)
    }

    /// Tries to make the log [ready](Self::is_ready_for_journal), without any flush: replay extends a file that
    /// has lost its reserved space, and the caller flushes a new marker. `run` is [`Replayed::run`](super::Replayed::run).
    ///
    /// # Errors
    /// When the segment cannot be opened, or the marker cannot be created. The log can still be used.
    pub fn prepare_for_journal(
        &mut self,
        bytes: usize,
        run: u64,
    ) -> Result<Option<NewMarker>, StorageError> {
        if let Some(active) = &mut self.active {
            let file = active.segment.open_bare(&self.shared.place)?;
            let end = active.len + bytes as u64;
            reserve(
                file.as_ref(),
                active,
                end,
                &self.options,
                &self.shared.place,
            );
        }
        self.join_journal(run)
    }

    fn join_journal(&mut self, run: u64) -> Result<Option<NewMarker>, StorageError> {
        let place = &self.shared.place;
        if let Some(failed) = self
            .joined
            .take_if(|it| it.marker_is_durable.get() == Some(&false))
        {
            // No entry has its token.
            place.remove_quietly(&marker_path(&place.dir, failed.target.token));
        }
        let (Some(active), None) = (&self.active, &self.joined) else {
            return Ok(None);
        };
        let token = Uuid::from_u64_pair(run, rand::random());
        let path = marker_path(&place.dir, token);
        let file = place.disk.open(&path, OpenMode::Create);
        let marker = NewMarker {
            disk: place.disk.clone(),
            dir: place.dir.clone(),
            file: file.attempt("create", &path)?,
            is_durable: Arc::default(),
        };
        self.joined = Some(Box::new(Joined {
            target: Target {
                topic_id: place.topic_id,
                partition: place.partition,
                token,
                segment: active.segment.base,
            },
            marker_is_durable: marker.is_durable.clone(),
            lease: Arc::new(Lease {
                path: active.segment.path.clone(),
                ended: AtomicBool::new(false),
                failed: AtomicBool::new(false),
                flushing: Default::default(),
                deferred: active.segment.deferred().cloned().unwrap_or_default(),
            }),
            listed_in: 0,
            flushed_len: active.len,
            staged: None,
            defers: false,
        }));
        Ok(Some(marker))
    }

    /// Has the next append copied into `buffer`.
    pub(super) fn stage(&mut self, mut buffer: Vec<u8>, defers: bool) {
        buffer.clear();
        if let Some(joined) = self.joined.as_mut().filter(|it| it.may_write_entries()) {
            (joined.staged, joined.defers) = (Some(buffer), defers);
        }
    }

    /// Between a staged append and its commit: the active segment, if it is time to flush it in the background.
    pub fn take_early_flush(&mut self) -> Option<Unflushed> {
        let (joined, active) = (self.joined.as_mut()?, self.active.as_ref()?);
        let is_due = joined.flushed_len + EARLY_FLUSH_BYTES <= active.len;
        let file = active.file.as_ref().filter(|_| is_due)?.clone();
        joined.flushed_len = active.len;
        let lease = joined.lease.clone();
        Some(Unflushed { lease, file })
    }

    /// Defers a write of the staged append, if it may. Returns whether it has.
    pub(crate) fn defer_write(
        &self,
        segment: &Segment,
        batches: &[IoSlice<'_>],
        position: u64,
    ) -> bool {
        let (Some(joined), Some(deferred)) = (&self.joined, segment.deferred()) else {
            return false;
        };
        joined.defers
            && joined.staged.is_some()
            // Only then does every flush of the segment write it out.
            && Arc::ptr_eq(deferred, &joined.lease.deferred)
            && deferred.push(batches, position, || segment.open_bare(self.place()).ok())
    }

    /// Copies batches that are about to be written, if they are to be journaled.
    pub(crate) fn stage_write(&mut self, batches: &[IoSlice<'_>]) {
        if let Some(staged) = self.joined.as_mut().and_then(|it| it.staged.as_mut()) {
            staged.reserve(batches.iter().map(|batch| batch.len()).sum());
            batches.iter().for_each(|it| staged.extend_from_slice(it));
        }
    }

    /// The length of the entry that [`take_staged`](Self::take_staged) would add.
    pub(super) fn staged_len(&self) -> usize {
        let staged = self.joined.as_ref().and_then(|it| it.staged.as_ref());
        staged.map_or(0, |staged| entry::HEADER_LEN + staged.len())
    }

    /// Adds the staged append to `entries`, if it is exactly what is not durable yet, and then returns its buffer.
    pub(super) fn take_staged(&mut self, entries: &mut Vec<u8>) -> Option<Vec<u8>> {
        let (joined, active) = (self.joined.as_mut()?, self.active.as_ref()?);
        let (staged, position) = (joined.staged.take()?, self.durable.position);
        let is_whole = (1..=entry::MAX_BATCH_BYTES).contains(&staged.len())
            && self.durable.segment == joined.target.segment
            && position + staged.len() as u64 == active.len
            && !(active.new || self.poisoned);
        if is_whole {
            entry::put(entries, &joined.target, position, &staged);
        }
        is_whole.then_some(staged)
    }

    /// The staged append is durable in the journal file `serial`. Returns the segment if that file does not list it yet.
    pub(super) fn journaled(&mut self, serial: u64) -> Option<Unflushed> {
        let file = self.active.as_mut()?.file.take()?;
        self.mark_durable();
        self.checkpoint_if_older(CHECKPOINT_MS);
        let joined = self.joined.as_mut()?;
        (std::mem::replace(&mut joined.listed_in, serial) != serial).then(|| Unflushed {
            lease: joined.lease.clone(),
            file,
        })
    }

    /// Flushes the active segment. A failure of the background flush counts too.
    pub(crate) fn fsync(
        &self,
        path: &Path,
        sync: impl FnOnce() -> io::Result<()>,
    ) -> Result<(), StorageError> {
        let synced = match &self.joined {
            Some(joined) => joined.lease.flush(Side::Log, sync),
            None => sync(),
        };
        synced.attempt("fsync", path)
    }

    /// Flushes the active segment and cancels the log's entries. A failure after the first change poisons the log.
    pub(crate) fn leave_journal(&mut self) -> Result<(), StorageError> {
        let (Some(active), Some(_)) = (&self.active, &self.joined) else {
            return Ok(());
        };
        let segment = active.segment.clone();
        let file = match &active.file {
            Some(file) => file.clone(),
            None => segment.open(self.place())?,
        };
        self.hold_dir()?;
        let flushed = self.fsync(&segment.path, || file.sync_data());
        let left = flushed.and_then(|()| self.cancel_entries());
        self.poisoned |= left.is_err();
        left
    }

    /// Cancels the log's entries, durably. The active segment must be flushed.
    pub(crate) fn cancel_entries(&mut self) -> Result<(), StorageError> {
        let Some(joined) = self.joined.take() else {
            return Ok(());
        };
        joined.lease.ended.store(true, Ordering::Release);
        let place = self.place();
        let marker = marker_path(&place.dir, joined.target.token);
        remove_if_there(place.disk.as_ref(), &marker)?;
        self.sync_dir()
    }

    /// For a log that is being deleted: whatever its disk does, it does not keep a journal file from being discarded.
    pub(crate) fn abandon_journal(&mut self) {
        // The flush matters only if a crash interrupts the deletion.
        let _ = self.leave_journal();
        let _ = self.cancel_entries();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn a_log_flushes_beside_the_background_and_shares_the_failure_of_either() {
        let outcome = |succeeds: bool| succeeds.then_some(()).ok_or(io::Error::other("lost"));
        for (own, background) in [(true, true), (true, false), (false, true)] {
            let lease = &Lease {
                path: PathBuf::new(),
                ended: AtomicBool::new(false),
                failed: AtomicBool::new(false),
                flushing: Default::default(),
                deferred: Arc::default(),
            };
            let ((begin, begun), (end, ended)) = (channel(), channel());
            let succeeded = std::thread::scope(|scope| {
                // This flush lasts until the log's own has begun.
                let first = scope.spawn(move || {
                    lease.flush(Side::Background, || {
                        begin.send(()).unwrap();
                        ended.recv().unwrap();
                        outcome(background)
                    })
                });
                begun.recv().unwrap();
                let second = lease.flush(Side::Log, || {
                    end.send(()).unwrap();
                    outcome(own)
                });
                [first.join().unwrap().is_ok(), second.is_ok()]
            });
            assert_eq!(succeeded, [own && background; 2]);
        }
    }
}
