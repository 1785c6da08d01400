//! Writes journaled records back into their segments after a crash.
//!
//! An entry whose marker exists holds the very bytes that belong at its position. Replay is therefore idempotent, in
//! any order, and leaves it to the log's own recovery to decide where the log ends.

use std::collections::BTreeMap;
use std::io::{ErrorKind, IoSlice};
use std::path::{Path, PathBuf};

use uuid::Uuid;

use super::EXTENSION;
use super::entry::{self, Target, Write};
use super::lease::{marker_path, marker_token};
use crate::disk::{Disk, OpenMode, read_full};
use crate::error::{Attempt, StorageError};
use crate::log::remove_if_there;
use crate::segment::file_name;

/// Threads that replay. The time goes into flushes, which overlap well.
const THREADS: usize = 32;
/// Segments that are not worth another thread.
const THREAD_SEGMENTS: usize = 8;

/// The entries of a journal, by segment and in order of position.
pub(super) type Entries = BTreeMap<Target, Vec<Write>>;

/// The outcome of a replay, which decides whether a log may be opened.
#[derive(Debug)]
pub struct Replayed {
    run: u64,
    /// The entries of logs that could not be written.
    pending: Entries,
}

impl Replayed {
    /// The first half of all tokens that are generated until the journal is opened again.
    pub fn run(&self) -> u64 {
        self.run
    }

    /// Makes sure that the files of the log in `dir` hold all its durable records. Blocking.
    ///
    /// # Errors
    /// When some may be in the journal only. Opening the log would lose them.
    pub fn before_open(&self, disk: &dyn Disk, dir: &Path) -> Result<(), StorageError> {
        for token in tokens(disk, dir)? {
            if token.as_u64_pair().0 == self.run {
                // It failed in this process and was not closed. The next start replays its entries.
                let dir = dir.to_owned();
                return Err(StorageError::Poisoned { dir });
            }
            for (target, writes) in self.pending.iter().filter(|(it, _)| it.token == token) {
                apply(disk, dir, target, writes)?;
            }
            if !self.pending.is_empty() {
                // The journal's files were kept, so only the marker can cancel this log's entries.
                remove_if_there(disk, &marker_path(dir, token))?;
                disk.sync_dir(dir).attempt("fsync the directory", dir)?;
            }
        }
        Ok(())
    }
}

/// Replays the journal in `dir`, and deletes its files unless a log could not be written.
pub(super) fn run(disk: &dyn Disk, dir: &Path, topics: &Path) -> Result<Replayed, StorageError> {
    let files = files(disk, dir)?;
    let entries: Vec<_> = read(disk, &files)?.into_iter().collect();
    let failures = |share: &[(Target, Vec<Write>)]| -> Entries {
        let failed = share.iter().filter(|(target, writes)| {
            let topic = topics.join(target.topic_id.to_string());
            let log = topic.join(target.partition.to_string());
            let applied = apply(disk, &log, target, writes);
            let logged =
                |error: &_| tracing::error!(?error, "cannot replay the journal into a log");
            applied.inspect_err(logged).is_err()
        });
        failed.cloned().collect()
    };
    let pending = std::thread::scope(|scope| {
        let shares = entries.chunks(entries.len().div_ceil(THREADS).max(THREAD_SEGMENTS));
        let spawn = |share| {
            let thread = std::thread::Builder::new().spawn_scoped(scope, move || failures(share));
            (share, thread)
        };
        let mut pending = Entries::new();
        for (share, thread) in shares.map(spawn).collect::<Vec<_>>() {
            let failed = thread.ok().and_then(|thread| thread.join().ok());
            pending.extend(failed.unwrap_or_else(|| failures(share)));
        }
        pending
    });
    if pending.is_empty() {
        for path in &files {
            remove_if_there(disk, path)?;
        }
    }
    // Opening a log removes its marker without a sync, so no deleted file may come back, also of an earlier process.
    if disk.exists(dir).attempt("look for", dir)? {
        disk.sync_dir(dir).attempt("fsync the directory", dir)?;
    }
    let run = rand::random();
    Ok(Replayed { run, pending })
}

/// Writes a segment's entries unless they are obsolete, and flushes it.
fn apply(
    disk: &dyn Disk,
    dir: &Path,
    target: &Target,
    writes: &[Write],
) -> Result<(), StorageError> {
    let marker = marker_path(dir, target.token);
    if !disk.exists(&marker).attempt("look for", &marker)? {
        return Ok(());
    }
    let path = dir.join(file_name(target.segment));
    match disk.open(&path, OpenMode::Write) {
        // The log's recovery reports the missing segment.
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        file => {
            let file = file.attempt("open", &path)?;
            // Also what seems to be there: after a failed flush, the page cache has bytes that the disk lacks.
            for run in writes.chunk_by(|a, b| a.position + a.batches.len() as u64 == b.position) {
                let mut slices: Vec<_> = run.iter().map(|it| IoSlice::new(&it.batches)).collect();
                let written = file.write_all_at(&mut slices, run[0].position);
                written.attempt("write", &path)?;
            }
            file.sync_data().attempt("fsync", &path)?;
        }
    }
    Ok(())
}

/// The tokens of the markers in a log's directory.
pub(super) fn tokens(disk: &dyn Disk, dir: &Path) -> Result<Vec<Uuid>, StorageError> {
    let names = list(disk, dir)?;
    Ok(names.iter().filter_map(|it| marker_token(it)).collect())
}

/// The files of the journal in `dir`.
pub(super) fn files(disk: &dyn Disk, dir: &Path) -> Result<Vec<PathBuf>, StorageError> {
    let names = list(disk, dir)?;
    let names = names.iter().filter(|name| name.ends_with(EXTENSION));
    Ok(names.map(|name| dir.join(name)).collect())
}

fn list(disk: &dyn Disk, dir: &Path) -> Result<Vec<String>, StorageError> {
    match disk.list(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        names => names.attempt("list", dir),
    }
}

pub(super) fn read(disk: &dyn Disk, files: &[PathBuf]) -> Result<Entries, StorageError> {
    let mut entries = Entries::new();
    for path in files {
        let file = match disk.open(path, OpenMode::Read) {
            // An offline tool may run beside a node, which has discarded the file meanwhile.
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            file => file.attempt("open", path)?,
        };
        let mut bytes = vec![0; file.len().attempt("measure", path)? as usize];
        read_full(file.as_ref(), &mut bytes, 0).attempt("read", path)?;
        for (target, write) in entry::parse(&bytes.into()) {
            entries.entry(target).or_default().push(write);
        }
    }
    for writes in entries.values_mut() {
        writes.sort_unstable_by_key(|write| write.position);
    }
    Ok(entries)
}
