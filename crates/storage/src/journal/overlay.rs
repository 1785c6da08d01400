//! Shows offline tools a log as it will be after replay, without writing anything.

use std::io::{self, ErrorKind, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::entry::Write;
use super::replay::{self, Entries};
use crate::disk::{Disk, DiskFile, read_full};
use crate::error::{Attempt, StorageError};
use crate::inspect::{self, Seen, SegmentReport};
use crate::segment::parse_file_name;

/// Scans logs together with the records that, after a power loss, only their node's journal holds.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct JournalView {
    /// The journal that was read last. The logs of one node share it.
    dir: PathBuf,
    entries: Entries,
}

impl JournalView {
    /// As [`inspect::scan`]. A log that was moved out of its storage directory is scanned as it is.
    ///
    /// # Errors
    /// As [`inspect::scan`], and when the journal cannot be read.
    pub fn scan(
        &mut self,
        disk: &dyn Disk,
        path: &Path,
        see: impl FnMut(Seen<'_>) -> bool,
    ) -> Result<Vec<SegmentReport>, StorageError> {
        // Resolved, because the journal is found by going up from the log.
        let resolved = path.canonicalize().or_else(|_| std::path::absolute(path));
        let mut log = resolved.attempt("resolve", path)?;
        let name = log.file_name().and_then(|name| name.to_str());
        if name.and_then(parse_file_name).is_some() {
            log.pop();
        }
        let tokens = replay::tokens(disk, &log)?;
        let storage = log.ancestors().nth(3).filter(|_| !tokens.is_empty());
        let dir = storage.map(|storage| storage.join(super::DIR));
        if let Some(dir) = dir.filter(|dir| *dir != self.dir) {
            self.entries = replay::read(disk, &replay::files(disk, &dir)?)?;
            self.dir = dir;
        }
        let overlay = |base, file| -> Arc<dyn DiskFile> {
            let mut entries = self.entries.iter();
            match entries.find(|(it, _)| it.segment == base && tokens.contains(&it.token)) {
                Some((_, writes)) => Arc::new(Overlay(file, writes.clone())),
                None => file,
            }
        };
        inspect::scan_through(disk, path, overlay, see)
    }
}

/// A read-only segment with writes on top of it, which are in order of position.
struct Overlay(Arc<dyn DiskFile>, Vec<Write>);

fn end(write: &Write) -> u64 {
    write.position + write.batches.len() as u64
}

impl DiskFile for Overlay {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let until = self.len()?.clamp(position, position + buffer.len() as u64);
        let buffer = &mut buffer[..(until - position) as usize];
        let have = read_full(self.0.as_ref(), buffer, position)?;
        buffer[have..].fill(0);
        let writes = &self.1[self.1.partition_point(|write| end(write) <= position)..];
        for write in writes.iter().take_while(|write| write.position < until) {
            let (from, to) = (write.position.max(position), end(write).min(until));
            let within = |start: u64| (from - start) as usize..(to - start) as usize;
            buffer[within(position)].copy_from_slice(&write.batches[within(write.position)]);
        }
        Ok(buffer.len())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.0.len()?.max(self.1.last().map_or(0, end)))
    }

    fn drop_cache(&self) {}

    fn write_all_at(&self, _: &mut [IoSlice<'_>], _: u64) -> io::Result<()> {
        read_only()
    }

    fn sync_data(&self) -> io::Result<()> {
        read_only()
    }

    fn sync_all(&self) -> io::Result<()> {
        read_only()
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        read_only()
    }

    fn allocate(&self, _: u64) -> io::Result<()> {
        read_only()
    }
}

fn read_only() -> io::Result<()> {
    Err(ErrorKind::ReadOnlyFilesystem.into())
}
