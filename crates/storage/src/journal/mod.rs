//! The node's write-ahead journal: one flush makes small appends to many logs durable.
//!
//! An append is written to its segment without a flush, or deferred, and copied to the journal with its position. A log's durable
//! records are therefore in flushed parts of its segments or in the journal, and [`replay`] puts the latter back
//! before any log is opened. A journal file is deleted or reused once the segments that it covers are flushed. [`lease`] keeps
//! old entries away from a segment that has changed since. Layout: `docs/internals/log_format.md`, "Journal".

mod entry;
mod lease;
mod overlay;
mod replay;
#[cfg(test)]
mod tests;

use std::io::IoSlice;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use rustix::process::{Resource, getrlimit};
use uuid::Uuid;

use super::disk::{Disk, DiskFile, OpenMode, create_dirs};
use super::error::{Attempt, StorageError};
use super::log::{PartitionLog, remove_if_there};
pub(super) use lease::{Joined, marker_token};
pub use lease::{NewMarker, Unflushed};
pub use overlay::JournalView;
pub use replay::Replayed;

/// The journal's directory, beside `topics/`.
const DIR: &str = "journal";
/// The extension of its files.
const EXTENSION: &str = ".journal";
/// Most bytes of a file, give or take one group. This bounds the time of a replay.
const FILE_BYTES: u64 = 16 * 1024 * 1024;
/// Most segments that a file covers. Each stays open until it is flushed.
const FILE_SEGMENTS: u64 = 2048;
/// Most threads that flush the segments of a retired file, and the fewest segments that are worth a thread.
const FLUSH_THREADS: usize = 8;
const SEGMENTS_PER_THREAD: usize = 4;
/// Zeros written ahead of small groups. Overwriting them changes no file system metadata, so the flush is cheaper.
static PADDING: [u8; 128 * 1024] = [0; 128 * 1024];
/// A larger group would use the padding up before it has paid off.
const PADDED_GROUP_BYTES: usize = PADDING.len() / 4;
/// How many buffers of staged appends are kept for the next group, and the largest that is.
const SPARE_BUFFERS: usize = 64;
const SPARE_BUFFER_BYTES: usize = 2048;

/// The single writer of a node's journal. Blocking.
pub struct Journal {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    file_bytes: u64,
    file_segments: u64,
    /// How often the journal has switched to a file.
    serial: u64,
    current: Option<JournalFile>,
    spare_buffers: Vec<Vec<u8>>,
}

/// One file of the journal, and the segments whose records depend on it.
pub struct JournalFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    /// Where the next entry goes.
    end: u64,
    /// The file's length, padding included.
    len: u64,
    /// A write or a flush has failed, so the file takes no more entries.
    failed: bool,
    segments: Vec<Unflushed>,
}

impl Journal {
    /// Replays what an earlier process has left into the logs below `topics`. Creates nothing.
    ///
    /// # Errors
    /// When the journal cannot be read. A log that cannot be written is no error: see [`Replayed::before_open`].
    pub fn open(disk: Arc<dyn Disk>, topics: &Path) -> Result<(Self, Replayed), StorageError> {
        let dir = topics.with_file_name(DIR);
        let replayed = replay::run(disk.as_ref(), &dir, topics)?;
        let storage = dir.parent().and_then(|storage| disk.space(storage).ok());
        let capacity = storage.map_or(u64::MAX, |(_, total)| total);
        let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let journal = Self {
            disk,
            dir,
            // Two files must fit well into the space that producers leave free.
            file_bytes: (capacity / 100).clamp(PADDING.len() as u64, FILE_BYTES),
            file_segments: (descriptors / 8).clamp(1, FILE_SEGMENTS),
            serial: 0,
            current: None,
            spare_buffers: Vec::new(),
        };
        Ok((journal, replayed))
    }

    /// Whether there is a file to commit to.
    pub fn has_file(&self) -> bool {
        self.current.is_some()
    }

    /// Whether the current file should be [retired](Self::retire) before the next commit.
    pub fn is_full(&self) -> bool {
        self.current.as_ref().is_some_and(|file| {
            self.file_bytes <= file.end || self.file_segments <= file.segments.len() as u64
        })
    }

    /// Keeps a copy of the log's next append for [`commit`](Self::commit), which must follow. With `defers`, the
    /// append may stay in memory until its segment is flushed.
    pub fn stage(&mut self, log: &mut PartitionLog, defers: bool) {
        log.stage(self.spare_buffers.pop().unwrap_or_default(), defers);
    }

    fn keep_spare(&mut self, buffer: Vec<u8>) {
        if self.spare_buffers.len() < SPARE_BUFFERS && buffer.capacity() <= SPARE_BUFFER_BYTES {
            self.spare_buffers.push(buffer);
        }
    }

    /// Makes durable, with one flush, what these logs have appended since [`stage`](Self::stage). A log whose
    /// append cannot be journaled is left as it is: its durable end shows that it needs [`PartitionLog::sync`].
    /// Without a file, that holds for every log.
    ///
    /// # Errors
    /// When the journal cannot be written or flushed. Every log is then left as it is, and can still be synced.
    pub fn commit(&mut self, logs: &mut [&mut PartitionLog]) -> Result<(), StorageError> {
        let mut entries = Vec::with_capacity(logs.iter().map(|log| log.staged_len()).sum());
        let staged: Vec<bool> = logs
            .iter_mut()
            .map(|log| log.take_staged(&mut entries))
            .map(|buffer| buffer.map(|it| self.keep_spare(it)).is_some())
            .collect();
        let usable = |file: &&mut JournalFile| !(file.failed || entries.is_empty());
        let Some(file) = self.current.as_mut().filter(usable) else {
            return Ok(());
        };
        file.append(&entries).inspect_err(|_| file.failed = true)?;
        for (log, _) in logs.iter_mut().zip(staged).filter(|(_, staged)| *staged) {
            file.segments.extend(log.journaled(self.serial));
        }
        Ok(())
    }

    /// Ends the current file, if there is one.
    pub fn retire(&mut self) -> Option<JournalFile> {
        self.current.take()
    }

    /// Has the next commits go to a new or [recycled](JournalFile::recycle) file. Returns the file that it replaces.
    pub fn switch_to(&mut self, file: JournalFile) -> Option<JournalFile> {
        self.serial += 1;
        self.current.replace(file)
    }

    /// A blocking function that creates a file. It takes several flushes, so it is meant for another thread.
    pub fn file_creator(&self) -> impl FnOnce() -> Result<JournalFile, StorageError> + use<> {
        let (disk, dir, is_first) = (self.disk.clone(), self.dir.clone(), self.serial == 0);
        move || {
            if is_first {
                create_dirs(disk.as_ref(), &dir).attempt("create", &dir)?;
            }
            JournalFile::create(disk, &dir)
        }
    }
}

impl JournalFile {
    /// Returns the file once its name and its first padding are durable.
    fn create(disk: Arc<dyn Disk>, dir: &Path) -> Result<Self, StorageError> {
        let path = dir.join(format!("{}{EXTENSION}", Uuid::now_v7().simple()));
        let file = disk.open(&path, OpenMode::Create);
        let file = file.attempt("create", &path)?;
        let named = file
            .write_all_at(&mut [IoSlice::new(&PADDING)], 0)
            .and_then(|()| file.sync_all())
            .and_then(|()| disk.sync_dir(dir));
        if named.is_err() {
            // A file that stays is deleted by the next start.
            let _ = disk.remove(&path);
        }
        named.attempt("create", &path)?;
        Ok(Self {
            disk,
            path,
            file,
            end: 0,
            len: PADDING.len() as u64,
            failed: false,
            segments: Vec::new(),
        })
    }

    fn append(&mut self, entries: &[u8]) -> Result<(), StorageError> {
        let end = self.end + entries.len() as u64;
        let padding: &[u8] = match self.len < end && entries.len() <= PADDED_GROUP_BYTES {
            true => &PADDING,
            false => &[],
        };
        let mut slices = [IoSlice::new(entries), IoSlice::new(padding)];
        let written = self.file.write_all_at(&mut slices, self.end);
        written.attempt("write", &self.path)?;
        self.file.sync_data().attempt("fsync", &self.path)?;
        (self.end, self.len) = (end, self.len.max(end + padding.len() as u64));
        Ok(())
    }

    /// Flushes the segments that the file covers, and deletes it.
    ///
    /// # Errors
    /// When a segment cannot be flushed. The file then stays, for the next start to replay.
    pub fn discard(mut self) -> Result<(), StorageError> {
        self.flush_segments(|_| ())?;
        // Not synced: replaying the file again would do no harm.
        remove_if_there(self.disk.as_ref(), &self.path)
    }

    /// The bytes of the entries that it has taken.
    pub fn written_bytes(&self) -> u64 {
        self.end
    }

    /// As [`discard`](Self::discard), but keeps a sound file for [`Journal::switch_to`]: overwriting its blocks makes a flush
    /// about twice as fast. Its old entries do no harm, because replay is idempotent.
    ///
    /// `pace` is called before each segment, with the share of them that come before it, and may wait.
    ///
    /// # Errors
    /// If a segment cannot be flushed. The file then stays for the next start.
    pub fn recycle(mut self, pace: impl FnMut(f32) + Send) -> Result<Option<Self>, StorageError> {
        self.flush_segments(pace)?;
        // Entries of earlier uses go, or deleted records could stay in the file for ever.
        if self.failed || self.file.set_len(self.end).is_err() {
            return self.discard().map(|()| None);
        }
        (self.len, self.end) = (self.end, 0);
        Ok(Some(self))
    }

    /// Flushes several segments at once if `pace` allows, so that the file system can serve them with one commit.
    fn flush_segments(&mut self, mut pace: impl FnMut(f32) + Send) -> Result<(), StorageError> {
        let threads = (self.segments.len() / SEGMENTS_PER_THREAD).min(FLUSH_THREADS);
        let count = self.segments.len() as f32;
        let paced = self.segments.drain(..).enumerate().map(|(index, segment)| {
            pace(index as f32 / count);
            segment
        });
        let queue = Mutex::new(paced);
        let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).next();
        let flush_all = || {
            let mut flushed = Ok(());
            while let Some(segment) = next() {
                flushed = flushed.and(segment.flush());
            }
            flushed
        };
        thread::scope(|scope| {
            // If a thread cannot start, the others take its share.
            let start = |_| thread::Builder::new().spawn_scoped(scope, flush_all).ok();
            let others: Vec<_> = (1..threads).filter_map(start).collect();
            others.into_iter().fold(flush_all(), |flushed, other| {
                flushed.and(other.join().unwrap_or_else(|panic| resume_unwind(panic)))
            })
        })
    }
}
