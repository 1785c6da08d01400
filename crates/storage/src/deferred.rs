//! Appends that the journal holds and that their segment's file does not have yet.
//!
//! They wait in memory and reach the file in one write: when there are enough of them, before any other write, and
//! before any flush. Readers get them from here, so they cannot tell the difference.

use std::io::{self, IoSlice};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::disk::DiskFile;

/// Most bytes that wait for one segment. The size of the journal bounds those of all segments together.
const DEFERRED_BYTES: usize = 32 * 1024;

/// The deferred end of a growing segment. The file has every byte before it.
#[derive(Default)]
pub(super) struct Deferred(Mutex<Option<Tail>>);

struct Tail {
    file: Arc<dyn DiskFile>,
    position: u64,
    bytes: Vec<u8>,
}

impl std::fmt::Debug for Deferred {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Deferred").finish_non_exhaustive()
    }
}

impl Deferred {
    /// Takes the next bytes of the segment, which belong at `position` of the file that `open` returns. Returns
    /// whether it has; if not, the caller writes them after [`write_out`](Self::write_out).
    pub(super) fn push(
        &self,
        slices: &[IoSlice<'_>],
        position: u64,
        open: impl FnOnce() -> Option<Arc<dyn DiskFile>>,
    ) -> bool {
        let mut tail = self.tail();
        let waiting = tail.as_ref().map_or(0, |tail| tail.bytes.len());
        let bytes: usize = slices.iter().map(|it| it.len()).sum();
        // Copying a larger append costs more than its own write.
        if DEFERRED_BYTES < waiting + bytes || DEFERRED_BYTES / 4 < bytes {
            return false;
        }
        if tail.is_none() {
            *tail = open().map(|file| Tail {
                file,
                position,
                bytes: Vec::new(),
            });
        }
        let Some(tail) = tail.as_mut() else {
            return false;
        };
        for slice in slices {
            tail.bytes.extend_from_slice(slice);
        }
        true
    }

    /// Writes what waits to the file. After a failure it still waits, and can still be read.
    pub(super) fn write_out(&self) -> io::Result<()> {
        let mut tail = self.tail();
        if let Some(Tail {
            file,
            position,
            bytes,
        }) = &*tail
        {
            file.write_all_at(&mut [IoSlice::new(bytes)], *position)?;
        }
        *tail = None;
        Ok(())
    }

    /// Drops what lies at or after `len`.
    pub(super) fn truncate(&self, len: u64) {
        let mut tail = self.tail();
        tail.take_if(|tail| len <= tail.position);
        if let Some(tail) = tail.as_mut() {
            tail.bytes.truncate((len - tail.position) as usize);
        }
    }

    /// The segment's file as it will be. Its flushes do not write anything out: see `journal::lease`.
    pub(super) fn over(self: &Arc<Self>, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        let deferred = self.clone();
        Arc::new(Completed { file, deferred })
    }

    fn tail(&self) -> MutexGuard<'_, Option<Tail>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Completed {
    file: Arc<dyn DiskFile>,
    deferred: Arc<Deferred>,
}

impl DiskFile for Completed {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let mut len = buffer.len();
        if let Some(tail) = &*self.deferred.tail() {
            match position.checked_sub(tail.position) {
                // A short read, so that the lock need not be held for it.
                None => len = (tail.position - position).min(len as u64) as usize,
                Some(at) if at < tail.bytes.len() as u64 => {
                    return io::Read::read(&mut &tail.bytes[at as usize..], buffer);
                }
                Some(_) => {}
            }
        }
        self.file.read_at(&mut buffer[..len], position)
    }

    fn read_vec(&self, len: usize, position: u64) -> io::Result<Vec<u8>> {
        let written = self
            .deferred
            .tail()
            .as_ref()
            .map_or(u64::MAX, |tail| tail.position);
        self.file.read_vec(
            written.saturating_sub(position).min(len as u64) as usize,
            position,
        )
    }

    fn len(&self) -> io::Result<u64> {
        let end = |tail: &Tail| tail.position + tail.bytes.len() as u64;
        let end = self.deferred.tail().as_ref().map_or(0, end);
        Ok(self.file.len()?.max(end))
    }

    fn write_all_at(&self, buffers: &mut [IoSlice<'_>], position: u64) -> io::Result<()> {
        self.file.write_all_at(buffers, position)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.file.sync_all()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.file.allocate(len)
    }

    fn drop_cache(&self) {
        self.file.drop_cache();
    }
}
