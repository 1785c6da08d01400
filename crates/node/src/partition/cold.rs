//! Reads records that have left the disk (PROTOCOL O9).
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quick_cache::sync::Cache;
use tokio::sync::watch;

use super::PartitionHandle;
use crate::read_memory::{OBJECT_STORE, step_aside};
use pilgrimage_core::record::{largest_compressed, split_batches};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::telemetry::OBJECT_STORE_CORRUPT;
use pilgrimage_core::tier::{Pointer, Upload};
use pilgrimage_core::tuning;
use pilgrimage_core::types::{Offset, Timestamp};
use pilgrimage_metadata::View;
use pilgrimage_storage::{KeySource, MarkerSearch, ReadError, StorageError};
use pilgrimage_tier::{Dir, Reader, RemoteLog, StoreError};

/// With the way to the leader, a reader gets its error within 5 s.
const TIMEOUT: Duration = Duration::from_secs(4);
/// Corrupt objects that are remembered.
const CORRUPT_OBJECTS: usize = 64;

/// The object store, as all partitions of a node read it.
pub struct ColdStore {
    pub(crate) reader: Arc<Reader>,
    view: watch::Receiver<Arc<View>>,
    keys: Arc<dyn KeySource>,
    /// The path of the object that a read at this offset found corrupt.
    corrupt: Cache<(Dir, Offset), String>,
}

/// Why records could not be read from the store. It travels inside `ReadError::Io`.
#[derive(Debug, thiserror::Error)]
#[error("{cause}")]
pub struct ColdError {
    pub offset: Offset,
    pub cause: StoreError,
}

impl ColdError {
    pub fn of(error: &ReadError) -> Option<&Self> {
        match error {
            ReadError::Io(StorageError::Io { source, .. }) => source.get_ref()?.downcast_ref(),
            _ => None,
        }
    }
}

fn failure(offset: Offset, cause: StoreError) -> ReadError {
    ReadError::Io(StorageError::Io {
        action: "read the object store",
        path: PathBuf::new(),
        source: io::Error::other(ColdError { offset, cause }),
    })
}

impl ColdStore {
    pub(crate) fn new(
        reader: Arc<Reader>,
        view: watch::Receiver<Arc<View>>,
        keys: Arc<dyn KeySource>,
    ) -> Self {
        let corrupt = Cache::new(CORRUPT_OBJECTS);
        Self {
            reader,
            view,
            keys,
            corrupt,
        }
    }

    pub(crate) fn log<'a>(&'a self, dir: Dir, upload: &'a Upload) -> RemoteLog<'a> {
        let (reader, keys) = (&self.reader, Some(&*self.keys));
        RemoteLog {
            reader,
            dir,
            upload,
            keys,
        }
    }

    /// None once the topic is deleted.
    pub(super) fn pointer(&self, dir: Dir) -> Option<Pointer> {
        let view = self.view.borrow().clone();
        view.topic_by_id(dir.topic)?;
        Some(view.catalog.pointer(dir.topic, dir.partition))
    }

    /// The objects that reads found corrupt or missing, unless their records were read or deleted since.
    pub(crate) fn corrupt_objects(&self) -> Vec<String> {
        self.corrupt
            .retain(|(dir, offset), _| self.pointer(*dir).is_some_and(|it| it.start <= *offset));
        self.corrupt.iter().map(|(_, path)| path).collect()
    }

    /// Runs `look` on the current upload, and again if a newer one has replaced an object meanwhile.
    async fn look<T, F: Future<Output = Result<T, StoreError>>>(
        &self,
        dir: Dir,
        from: Offset,
        look: impl Fn(Upload) -> F,
    ) -> Result<T, ReadError> {
        loop {
            let Pointer { start, upload, .. } = self.pointer(dir).ok_or(ReadError::Closed)?;
            if from < start {
                return Err(ReadError::Trimmed { start });
            }
            let sequence = upload.sequence;
            let cause = match look(upload).await {
                Ok(found) => {
                    self.corrupt.remove(&(dir, from));
                    return Ok(found);
                }
                Err(cause) => cause,
            };
            if let Some(path) = cause.bad_object() {
                if self
                    .pointer(dir)
                    .is_none_or(|now| now.upload.sequence != sequence)
                {
                    continue;
                }
                metrics::counter!(OBJECT_STORE_CORRUPT).increment(1);
                if !self.corrupt.contains_key(&(dir, from)) {
                    tracing::error!(offset = %from, error = %cause, "records cannot be read");
                    self.corrupt.insert((dir, from), path.to_owned());
                }
            }
            return Err(failure(from, cause));
        }
    }
}

pub(super) async fn in_time<T>(
    from: Offset,
    read: impl Future<Output = Result<T, ReadError>>,
) -> Result<T, ReadError> {
    let late = |_| {
        let why = format!("no response within {} s", TIMEOUT.as_secs());
        failure(from, StoreError::Unavailable(why))
    };
    tokio::time::timeout(tuning::deadline(TIMEOUT), read)
        .await
        .map_err(late)?
}

impl PartitionHandle {
    pub(crate) fn set_cold_store(&self, store: Arc<ColdStore>) {
        let _ = self.shared.cold.set(store);
    }

    pub(crate) fn dir(&self) -> Dir {
        Dir {
            topic: self.reader().topic_id(),
            partition: self.name().partition,
        }
    }

    /// The first offset that can be read, from the disk or from the object store. Only the leader is sure to know it.
    pub fn start(&self) -> Offset {
        // In this order: the pointer moves before the log does.
        let local = self.reader().log_start();
        let store = self.shared.cold.get().filter(|_| local != Offset::ZERO);
        let stored = match store.and_then(|store| store.pointer(self.dir())) {
            Some(pointer) if pointer.upload.manifest.is_some() => pointer.start.min(local),
            _ => local,
        };
        stored.max(self.shared.committed_start())
    }

    /// Whether `offset` must be read from the store even if the disk has it. The evicted records of a topic that was once
    /// compacted may need markers and tombstones that only the store has kept.
    pub(super) fn prefers_store(&self, offset: Offset) -> bool {
        let log = self.reader();
        offset < log.horizon().purged
            && self.start() < log.log_start()
            && offset < self.purged_end()
    }

    /// The end of the uploaded offsets among which compaction has removed markers from the disk.
    fn purged_end(&self) -> Offset {
        let pointer = self.shared.cold.get().and_then(|it| it.pointer(self.dir()));
        let uploaded = pointer.map_or(Offset::ZERO, |it| it.upload.end);
        uploaded.min(self.reader().horizon().purged)
    }

    /// Whether a marker after `from` may be gone without any corruption on this disk.
    pub async fn may_lack_marker(&self, from: Offset) -> Result<bool, ReadError> {
        let (from, dir) = (from.max(self.start()), self.dir());
        if from < self.reader().horizon().purged {
            return Ok(true);
        }
        let is_cold = from < self.reader().replica_start();
        let Some(store) = self.shared.cold.get().filter(|_| is_cold) else {
            return Ok(false);
        };
        let has_gap =
            move |upload: Upload| async move { store.log(dir, &upload).has_gap(from).await };
        in_time(from, store.look(dir, from, has_gap)).await
    }

    /// Frees the memory that reads of the disk need, unless the records at `from` are deleted.
    pub(super) async fn before_cold_read(&self, from: Offset) {
        if self.start() <= from {
            step_aside(OBJECT_STORE).await;
        }
    }

    /// Stored batches from the object store.
    pub(super) async fn read_cold_stored(
        &self,
        from: Offset,
        max_bytes: usize,
    ) -> Result<Bytes, ReadError> {
        let (start, dir) = (self.start(), self.dir());
        let Some(store) = self.shared.cold.get().filter(|_| start <= from) else {
            return Err(ReadError::Trimmed { start });
        };
        let read = move |upload: Upload| async move {
            if upload.end <= from {
                return Err(StoreError::interrupted("this node's metadata is behind"));
            }
            let offsets = from..self.reader().log_start();
            store.log(dir, &upload).read(offsets, max_bytes).await
        };
        store.look(dir, from, read).await
    }

    #[boxed]
    pub(super) async fn read_cold(
        &self,
        from: Offset,
        max_bytes: usize,
    ) -> Result<Bytes, ReadError> {
        let read = async {
            let stored = self.read_cold_stored(from, max_bytes).await?;
            match self.reader().search_markers(&stored)? {
                Some(search) => self.find_markers(search).await,
                None => Ok(stored),
            }
        };
        self.before_cold_read(from).await;
        let batches = in_time(from, read).await?;
        if batches.is_empty() {
            return Err(failure(
                from,
                StoreError::interrupted("a Kafka transaction is open at this offset"),
            ));
        }
        self.reader().decrypt(batches)
    }

    /// Completes a search in the store and then on disk, and returns what readers may see. After a timeout, the next one
    /// continues from the cache.
    async fn find_markers(&self, mut search: MarkerSearch) -> Result<Bytes, ReadError> {
        let (store, dir) = (self.shared.cold.get().ok_or(ReadError::Closed)?, self.dir());
        while let Some((from, bits)) = search.wanted() {
            let (local, bits) = (self.reader().replica_start().max(self.purged_end()), &bits);
            if local <= from {
                let scan = tokio::task::spawn_blocking(move || (search.scan_log(), search));
                match scan.await.or(Err(ReadError::Closed))? {
                    (Err(ReadError::Trimmed { .. }), unfinished) => search = unfinished,
                    (scanned, search) => return scanned.map(|()| search.finish()),
                }
                continue;
            }
            let seek = move |upload: Upload| async move {
                if upload.end < local {
                    return Err(StoreError::interrupted("this node's metadata is behind"));
                }
                store.log(dir, &upload).seek_marker(bits, from).await
            };
            let Some(at) = store.look(dir, from, seek).await?.filter(|at| *at < local) else {
                search.skip_to(local);
                continue;
            };
            let read = move |upload: Upload| async move {
                let block = store.log(dir, &upload).read(at..at, usize::MAX).await?;
                split_batches(block).map_err(StoreError::interrupted)
            };
            if !search.pass_cached_block(at) {
                search.pass_block(at, &store.look(dir, at, read).await?);
            }
        }
        Ok(search.finish())
    }

    /// The first record at or after `time` in the blocks that begin below `until`.
    pub(super) async fn seek_cold<F: Future>(
        &self,
        time: Timestamp,
        until: Offset,
        turn: impl Fn(usize) -> F,
    ) -> Result<Option<(Offset, Timestamp)>, ReadError> {
        let (Some(store), dir) = (self.shared.cold.get(), self.dir()) else {
            return Ok(None);
        };
        let search = async {
            let mut from = self.start();
            while from < until {
                let seek = move |upload: Upload| async move {
                    store.log(dir, &upload).seek(time, from).await
                };
                let read = async {
                    match store.look(dir, from, seek).await?.filter(|at| *at < until) {
                        Some(at) => self.read_cold(at, usize::MAX).await.map(Some),
                        None => Ok(None),
                    }
                };
                match read.await {
                    Ok(None) => break,
                    Ok(Some(batches)) => {
                        let _turn = turn(largest_compressed(&batches)).await;
                        match first_at(batches, time, from)? {
                            Ok(found) => return Ok(Some(found)),
                            Err(end) => from = end,
                        }
                    }
                    Err(ReadError::Trimmed { start }) => from = start,
                    Err(error) => return Err(error),
                }
            }
            Ok(None)
        };
        if self.start() < until {
            step_aside(OBJECT_STORE).await;
        }
        in_time(self.start(), search).await
    }

    /// Batches as they are stored, from the disk or the store: from the one that holds the start of `offsets`, and
    /// none beyond its end. What `is_for_store` comes from the disk if possible, since it may replace a lost object.
    pub(crate) async fn read_stored(
        &self,
        offsets: Range<Offset>,
        max_bytes: usize,
        is_for_store: bool,
    ) -> Result<Bytes, ReadError> {
        let (reader, from, until) = (self.reader().clone(), offsets.start, offsets.end);
        let local = match !is_for_store && self.prefers_store(from) {
            true => Err(ReadError::Trimmed { start: from }),
            false => tokio::task::spawn_blocking(move || reader.read_replica(from, max_bytes))
                .await
                .unwrap_or(Err(ReadError::Closed)),
        };
        let batches = match local {
            Err(ReadError::Trimmed { .. }) => self.read_cold_stored(from, max_bytes).await?,
            read => read?.batches,
        };
        let reader = self.reader().clone();
        let clipped = tokio::task::spawn_blocking(move || {
            let batches = reader.clip(batches, offsets)?;
            let all =
                split_batches(batches.clone()).or(Err(ReadError::Corrupt { offset: from }))?;
            let within = all
                .iter()
                .take_while(|batch| batch.header.end_offset() <= until);
            Ok(batches.slice(..within.map(|batch| batch.bytes().len()).sum::<usize>()))
        });
        clipped.await.unwrap_or(Err(ReadError::Closed))
    }
}

/// The first record from `from` on whose time is `time` or later, or else where the batches end.
fn first_at(
    batches: Bytes,
    time: Timestamp,
    from: Offset,
) -> Result<Result<(Offset, Timestamp), Offset>, ReadError> {
    let corrupt = || failure(from, StoreError::interrupted("a batch cannot be unpacked"));
    let mut end = from;
    for batch in split_batches(batches).map_err(|_| corrupt())? {
        for record in batch.unpack().map_err(|_| corrupt())?.records() {
            let record = record.map_err(|_| corrupt())?;
            if from <= record.offset && time <= record.timestamp {
                return Ok(Ok((record.offset, record.timestamp)));
            }
        }
        end = batch.header.end_offset();
    }
    Ok(Err(end))
}
