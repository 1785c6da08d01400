//! Open files and loaded indexes, shared by all partitions of a node and bounded together.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quick_cache::Weighter;
use quick_cache::sync::Cache;

use super::disk::{Disk, DiskFile, OpenMode};
use super::error::StorageError;
use super::index::Entry;
use super::transactions::{MarkerCache, MarkerWeight, Searched};
use crate::deduplication::DeduplicationMemory;
use crate::descriptors::Descriptors;
use pilgrimage_account::{Gauge, Meter};
use pilgrimage_core::record::TransactionKey;
use pilgrimage_core::types::memory::MemoryPlan;

/// Memory for the indexes of sealed segments, in bytes.
const INDEX_BYTES: u64 = 64 * 1024 * 1024;

/// Transactions for which the search for a marker is cached.
const SEARCHES: usize = 32 * 1024;
/// Memory for the markers that searches have read, in bytes.
const MARKER_BYTES: u64 = 16 * 1024 * 1024;

/// Names one file for as long as the process lives. A rewritten segment gets a new id, so an open
/// descriptor is never taken for that of its successor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct FileId(pub(super) u64);

#[derive(Clone)]
struct IndexWeight;

impl Weighter<FileId, Arc<[Entry]>> for IndexWeight {
    fn weight(&self, _: &FileId, index: &Arc<[Entry]>) -> u64 {
        64 + size_of_val::<[Entry]>(index) as u64
    }
}

/// Keeps recently used files open, and closes the others. Files that somebody is reading or has
/// not yet synced stay open beyond the bound.
pub struct FileCache {
    open: Cache<FileId, Arc<dyn DiskFile>>,
    indexes: Cache<FileId, Arc<[Entry]>, IndexWeight>,
    pub(super) searches: Cache<(FileId, TransactionKey), Searched>,
    pub(super) markers: MarkerCache,
    pub(super) active_indexes: Option<Arc<Gauge>>,
    pub(super) deduplication: Option<Arc<DeduplicationMemory>>,
    next: AtomicU64,
    /// Nobody else may take the files' directory before the last log and reader are gone.
    _claim: Option<File>,
}

impl std::fmt::Debug for FileCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FileCache")
            .field("open", &self.open.len())
            .finish_non_exhaustive()
    }
}

impl Meter for FileCache {
    fn size(&self) -> usize {
        (self.indexes.capacity() + self.markers.capacity()) as usize
    }

    fn used(&self) -> usize {
        (self.indexes.weight() + self.markers.weight()) as usize
    }
}

impl FileCache {
    /// Keeps as many files open as the process's share for segments allows.
    pub fn for_process() -> Self {
        Self::new(Descriptors::of_process(MemoryPlan::default()).segments)
    }

    /// Keeps about `max_open` files open.
    pub fn new(max_open: usize) -> Self {
        Self {
            open: Cache::new(max_open.max(1)),
            // So few items are announced that the cache is not divided: the index of the largest
            // segment has to fit into one part of it.
            indexes: Cache::with_weighter(32, INDEX_BYTES, IndexWeight),
            searches: Cache::new(SEARCHES),
            markers: Cache::with_weighter(32, MARKER_BYTES, MarkerWeight),
            active_indexes: None,
            deduplication: None,
            next: AtomicU64::new(0),
            _claim: None,
        }
    }

    /// Gives the indexes their part of a memory limit.
    #[must_use]
    pub fn within(mut self, plan: MemoryPlan) -> Self {
        self.active_indexes = plan
            .active_indexes()
            .map(|bytes| Arc::new(Gauge::new(bytes)));
        self.indexes
            .set_capacity(plan.cache(INDEX_BYTES as usize) as u64);
        self.markers
            .set_capacity(plan.cache(MARKER_BYTES as usize) as u64);
        self
    }

    /// The memory of the indexes of active segments; none without a memory limit.
    pub fn active_indexes(&self) -> Option<Gauge> {
        self.active_indexes.as_deref().cloned()
    }

    /// Has the logs keep their idempotency keys and producers within this memory.
    #[must_use]
    pub fn deduplicating_in(mut self, memory: Option<Arc<DeduplicationMemory>>) -> Self {
        self.deduplication = memory;
        self
    }

    /// Keeps `claim` open, and with it the lock on it, for as long as a log, a reader or a rewrite
    /// that uses this cache lives.
    #[must_use]
    pub fn holding(mut self, claim: File) -> Self {
        self._claim = Some(claim);
        self
    }

    /// Drops the indexes and markers, which are read again when they are needed.
    pub fn drop_caches(&self) {
        self.indexes.clear();
        self.markers.clear();
    }

    /// Files that are kept open now.
    #[cfg(test)]
    pub(crate) fn open_files(&self) -> usize {
        self.open.len()
    }

    pub(super) fn next_id(&self) -> FileId {
        FileId(self.next.fetch_add(1, Ordering::Relaxed))
    }

    /// The file of `id`, opened if need be.
    pub(super) fn file(
        &self,
        id: FileId,
        disk: &dyn Disk,
        path: &Path,
        mode: OpenMode,
    ) -> io::Result<Arc<dyn DiskFile>> {
        self.open.get_or_insert_with(&id, || disk.open(path, mode))
    }

    pub(super) fn keep(&self, id: FileId, file: Arc<dyn DiskFile>) {
        self.open.insert(id, file);
    }

    /// The index of the sealed segment `id`, loaded if need be.
    pub(super) fn index(
        &self,
        id: FileId,
        load: impl FnOnce() -> Result<Arc<[Entry]>, StorageError>,
    ) -> Result<Arc<[Entry]>, StorageError> {
        self.indexes.get_or_insert_with(&id, load)
    }

    /// Closes the file as soon as nobody uses it: a deleted file holds its disk space until then.
    pub(super) fn forget(&self, id: FileId) {
        self.open.remove(&id);
        self.indexes.remove(&id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_core::types::{Offset, Timestamp};

    #[test]
    fn the_index_of_the_largest_segment_is_loaded_once() {
        let files = FileCache::new(1);
        let entry = Entry {
            offset: Offset(0),
            position: 0,
            max_timestamp: Timestamp(0),
        };
        let largest: Arc<[Entry]> = vec![entry; (2 << 30) / 4096].into();
        let id = files.next_id();
        let mut loads = 0;
        for _ in 0..2 {
            let load = || {
                loads += 1;
                Ok(largest.clone())
            };
            assert_eq!(files.index(id, load).unwrap().len(), largest.len());
        }
        assert_eq!(loads, 1);
    }
}
