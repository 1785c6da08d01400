//! The key indexes of a node: opens them, gives searches their turns, and deletes what no longer matches a log.
//!
//! A search first runs without the object store. If it needs the store, it goes on with other permits and another lock.

use std::cell::Cell;
use std::convert::Infallible;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quick_cache::sync::Cache;
use tokio::runtime::Handle;
use tokio::sync::{OwnedMutexGuard, Semaphore};

use super::CONCURRENT_LOOKUPS;
use super::format::{Label, Secret};
use super::index::{History, Index};
use super::plan::{self, Extent};
use super::runs::{self, Runs};
use crate::budget::{Budget, Budgets, Decompression, Exhausted, Holder, Part, Share};
use pilgrimage_core::record::Header;
use pilgrimage_core::record::seal::derive;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{LeaderEpoch, Offset, Partition, TopicId};
use pilgrimage_node::node::Node;
use pilgrimage_node::node::rpc::PartitionKey;
use pilgrimage_node::partition::{ColdError, PartitionHandle};
use pilgrimage_node::read_memory::{OBJECT_STORE, in_place, step_aside};
use pilgrimage_storage::ReadError;

/// In the storage directory. It has a directory for each partition.
const DIR: &str = "key-index";
/// Memory of all key indexes of a node.
const INDEX_BYTES: usize = 128 * 1024 * 1024;
/// The memory of an index without runs.
const INDEX_OVERHEAD: usize = 512;
/// Partitions whose index is open at one time.
const INDEXES: usize = 8192;
/// Lookups in one partition at the same time. They may all wait for one build.
const PARTITION_LOOKUPS: usize = 4;
/// Reads of histories at the same time: those that only probe, and those that index a large gap.
const CONCURRENT_PROBES: usize = 8;
const CONCURRENT_BUILDS: usize = 2;
/// The time after which the read of a history returns what it has.
const HISTORY_TIME: Duration = Duration::from_millis(200);
/// How long a search that has not needed the object store waits for it to confirm the files of an index.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(250);
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

/// The open index of a partition.
struct Opened {
    runs: Runs,
    /// False if the object store failed to confirm some files. The index then writes none, and is soon opened again.
    loaded: OnceLock<bool>,
    lookups: Arc<Semaphore>,
    /// Whether it was searched since the last sweep.
    is_used: AtomicBool,
    _share: Share,
}

/// Under another leader the log may have been truncated, so the index is opened again. The number is the secret's tag.
type Identity = (PartitionKey, LeaderEpoch, u64);

/// The key indexes of this node's replicas.
pub(crate) struct KeyIndexes {
    node: Arc<Node>,
    indexes: Cache<Identity, Arc<Opened>>,
    budget: Budget,
    disk: Permits,
    store: Permits,
    decompression: Decompression,
}

/// The permits of the searches that read only the disk, or of those that may wait for the object store.
struct Permits {
    lookups: Arc<Semaphore>,
    probes: Arc<Semaphore>,
    builds: Arc<Semaphore>,
}

impl Permits {
    fn new(lookups: usize) -> Self {
        Self {
            lookups: Arc::new(Semaphore::new(lookups)),
            probes: Arc::new(Semaphore::new(CONCURRENT_PROBES)),
            builds: Arc::new(Semaphore::new(CONCURRENT_BUILDS)),
        }
    }
}

/// The end of the newest run whose records are in the object store, and whether it matches them.
type Confirmed = (u64, bool);

/// An index as one search has opened it.
#[derive(Clone)]
struct Access {
    opened: Arc<Opened>,
    confirmed: Option<Confirmed>,
    uses_store: bool,
}

/// The turn of a blocking search to decompress what it has read last.
pub(super) struct Turn {
    decompression: Decompression,
    share: Cell<Share>,
    uses_store: bool,
    /// Whether a read has failed because the search may not use the object store.
    lacks_store: Cell<bool>,
}

impl Turn {
    /// As [`read`](Self::read), from the local log or else from the object store.
    pub(super) fn read_any_tier(
        &self,
        handle: &PartitionHandle,
        at: Offset,
        bytes: usize,
    ) -> Result<Bytes, ReadError> {
        self.read(|| match handle.reader().read(at, bytes) {
            Err(ReadError::Trimmed { .. }) if self.uses_store || at < handle.start() => {
                Handle::current().block_on(handle.read(at, bytes))
            }
            Err(ReadError::Trimmed { .. }) => {
                self.lacks_store.set(true);
                Err(ReadError::Closed)
            }
            read => read,
        })
    }

    /// Reads, and waits for the turn for those batches.
    pub(super) fn read(
        &self,
        read: impl FnOnce() -> Result<Bytes, ReadError>,
    ) -> Result<Bytes, ReadError> {
        drop(self.share.take());
        let batches = read()?;
        let turn = self.decompression.for_batches(&batches);
        self.share.set(Handle::current().block_on(turn));
        Ok(batches)
    }
}

impl KeyIndexes {
    pub(crate) fn new(node: &Arc<Node>, budgets: &Budgets) -> Arc<Self> {
        let part = Part::memory("key_indexes", Exhausted::Responses);
        Arc::new(Self {
            node: node.clone(),
            indexes: Cache::new(INDEXES),
            budget: budgets.account.open(part, budgets.plan.cache(INDEX_BYTES)),
            disk: Permits::new(CONCURRENT_LOOKUPS),
            store: Permits::new(CONCURRENT_LOOKUPS / 2),
            decompression: budgets.decompression.clone(),
        })
    }

    /// Closes all indexes. Their files stay, and a search that runs keeps its own.
    pub(crate) fn clear(&self) {
        self.indexes.clear();
    }

    fn root(&self) -> PathBuf {
        self.node.options().storage.join(DIR)
    }

    /// With `reopens`, it replaces an index whose files the object store has failed to confirm.
    fn of(&self, handle: &PartitionHandle, reopens: bool) -> Arc<Opened> {
        let key = PartitionKey::of(handle);
        // An index without its secret never gets files.
        let secret = secret_of(&self.node, handle).unwrap_or_else(|| Secret::new(&[0; 32]));
        let identity = (key, handle.role().epoch, secret.tag);
        if reopens
            && self
                .indexes
                .get(&identity)
                .is_some_and(|it| it.loaded.get() == Some(&false))
        {
            self.indexes.remove(&identity);
        }
        let Ok(opened) = self.indexes.get_or_insert_with(&identity, || {
            let dir = self.root().join(format!("{}.{}", key.topic, key.partition));
            Ok::<_, Infallible>(Arc::new(Opened {
                runs: Runs::new(dir, secret, self.budget.clone()),
                loaded: OnceLock::new(),
                lookups: Arc::new(Semaphore::new(PARTITION_LOOKUPS)),
                is_used: AtomicBool::new(true),
                _share: self.budget.charge(INDEX_OVERHEAD),
            }))
        });
        opened.is_used.store(true, Ordering::Relaxed);
        opened
    }

    /// Opens the index. It holds no permit while the object store confirms the files.
    async fn open(&self, handle: &PartitionHandle, uses_store: bool) -> Access {
        if uses_store {
            step_aside(OBJECT_STORE).await;
        }
        let opened = self.of(handle, false);
        let confirmed = match opened.loaded.get() {
            Some(true) => None,
            _ if uses_store => confirm(handle, opened.clone()).await,
            Some(false) => None,
            None => {
                let confirming = in_place(confirm(handle, opened.clone()));
                let confirmed = tokio::time::timeout(CONFIRM_TIMEOUT, confirming).await;
                confirmed.ok().flatten()
            }
        };
        let opened = confirmed.map_or(opened, |_| self.of(handle, true));
        Access {
            opened,
            confirmed,
            uses_store,
        }
    }

    /// Runs a blocking search, and again if it needs the object store. If the caller gives up, the search goes on, so a
    /// retry finds more indexed.
    pub(super) async fn with_index<T: Send + 'static>(
        &self,
        handle: &PartitionHandle,
        search: impl Fn(&Index<'_>, &PartitionHandle, &Turn) -> Result<T, ReadError>
        + Clone
        + Send
        + 'static,
    ) -> Result<T, ReadError> {
        let access = self.open(handle, false).await;
        let first = search.clone();
        let permit = access.opened.lookups.clone().acquire_owned().await;
        let on_disk = self.run(
            handle,
            access,
            &self.disk.lookups,
            None,
            move |index, handle, turn| {
                let _permit = permit;
                Ok((first(index, handle, turn), turn.lacks_store.get()))
            },
        );
        if let (found, false) = on_disk.await? {
            return found;
        }
        let access = self.open(handle, true).await;
        self.run(handle, access, &self.store.lookups, None, search)
            .await
    }

    /// Continues a history that is not done by at least one offset. It holds no thread while it waits for a build.
    pub(super) async fn advance(
        &self,
        handle: &PartitionHandle,
        mut history: History,
    ) -> Result<History, ReadError> {
        let (from, began) = (history.next.offset, Instant::now());
        let mut access = self.open(handle, false).await;
        let mut guard: Option<OwnedMutexGuard<()>> = None;
        loop {
            let permits = if access.uses_store {
                &self.store
            } else {
                &self.disk
            };
            let permits = if guard.is_some() {
                &permits.builds
            } else {
                &permits.probes
            };
            let step = self.run(
                handle,
                access.clone(),
                permits,
                guard,
                move |index, handle, turn| {
                    let (mut history, began) = (history, Instant::now());
                    let read = |at, bytes| turn.read_any_tier(handle, at, bytes);
                    let result =
                        index.advance(&read, &mut history, &|| HISTORY_TIME < began.elapsed());
                    Ok((history, result, turn.lacks_store.get()))
                },
            );
            let (advanced, result, lacks_store) = step.await?;
            history = advanced;
            if lacks_store && history.batches.is_empty() && !history.is_done() {
                (access, guard) = (self.open(handle, true).await, None);
                continue;
            }
            let ends = result.is_err() || history.is_done() || HISTORY_TIME < began.elapsed();
            // The records before an error are returned, and the next call meets it again.
            if ends && from < history.next.offset {
                return Ok(history);
            }
            result?;
            let runs = &access.opened.runs;
            let building = runs.building(access.uses_store).clone().lock_owned().await;
            guard = runs.at(history.next.offset.0).is_err().then_some(building);
        }
    }

    async fn run<T: Send + 'static>(
        &self,
        handle: &PartitionHandle,
        access: Access,
        permits: &Arc<Semaphore>,
        guard: Option<OwnedMutexGuard<()>>,
        search: impl FnOnce(&Index<'_>, &PartitionHandle, &Turn) -> Result<T, ReadError>
        + Send
        + 'static,
    ) -> Result<T, ReadError> {
        let permit = permits.clone().acquire_owned().await;
        let (node, handle, holder) = (self.node.clone(), handle.clone(), Holder::current());
        let decompression = self.decompression.clone();
        let found = tokio::task::spawn_blocking(move || {
            let Access {
                opened,
                confirmed,
                uses_store,
            } = access;
            let (_permit, runs) = (permit, &opened.runs);
            let is_loaded = *opened.loaded.get_or_init(|| load(runs, &handle, confirmed));
            runs.remove(&obsolete(&node, &handle, &runs.labels()));
            let turn = Turn {
                decompression,
                share: Cell::default(),
                uses_store,
                lacks_store: Cell::new(false),
            };
            // Encryption may have started, or the data key may have changed, since the search began.
            let may_write = || {
                is_loaded
                    && !node.space().is_short()
                    && secret_of(&node, &handle).is_some_and(|now| now.tag == runs.secret.tag)
            };
            let index = Index {
                runs,
                is_builder: guard.is_some(),
                uses_store,
                may_write: &may_write,
                before_wait: &|| drop(turn.share.take()),
            };
            holder.enter(|| search(&index, &handle, &turn))
        });
        found.await.unwrap_or(Err(ReadError::Closed))
    }

    /// Frees the memory and the files of what is gone, also in partitions that are no longer searched.
    pub(crate) async fn keep_swept(self: Arc<Self>) {
        let stopping = self.node.tasks().stopping();
        while tokio::time::timeout(SWEEP_INTERVAL, stopping.cancelled())
            .await
            .is_err()
        {
            let indexes = self.clone();
            let _ = tokio::task::spawn_blocking(move || indexes.sweep()).await;
        }
    }

    fn sweep(&self) {
        let has_room = self.budget.used() < self.budget.size() / 2;
        self.indexes.retain(|(key, epoch, _), opened| {
            let is_used = opened.is_used.swap(false, Ordering::Relaxed);
            let handle = self.node.hosted(*key);
            (is_used || has_room)
                && opened.loaded.get() != Some(&false)
                && handle.is_some_and(|it| it.role().epoch == *epoch)
        });
        for dir in fs::read_dir(self.root()).into_iter().flatten().flatten() {
            self.sweep_dir(&dir.path());
        }
    }

    fn sweep_dir(&self, dir: &Path) -> Option<()> {
        let (topic, partition) = dir.file_name()?.to_str()?.split_once('.')?;
        let (topic, partition) = (
            TopicId(topic.parse().ok()?),
            Partition(partition.parse().ok()?),
        );
        let view = self.node.view();
        let record = view.partition(topic, partition);
        if record.is_none_or(|record| record.replica(self.node.id()).is_none()) {
            return fs::remove_dir_all(dir).ok();
        }
        let handle = self.node.hosted(PartitionKey { topic, partition })?;
        let labels = runs::list(dir);
        let tag = secret_of(&self.node, &handle).map(|secret| secret.tag);
        let (current, mut gone): (Vec<Label>, Vec<Label>) =
            labels.into_iter().partition(|label| Some(label.tag) == tag);
        gone.extend(obsolete(&self.node, &handle, &plan::disjoint(current)));
        for label in gone {
            let _ = fs::remove_file(dir.join(label.name()));
        }
        Some(())
    }
}

/// It changes with the newest data key, with each unclean election or restore, and when compacted records leave the disk.
/// None if that key is not available.
fn secret_of(node: &Node, handle: &PartitionHandle) -> Option<Secret> {
    let PartitionKey { topic, partition } = PartitionKey::of(handle);
    let view = node.view();
    let record = view.partition(topic, partition)?;
    let epoch = record.unclean_epochs.last().unwrap_or(&record.first_epoch);
    let mut info = format!("pilgrimage/key-index/1/{topic}/{partition}/{}", epoch.0);
    // The object store may have records that compaction had removed from the disk when it was indexed.
    let evicted = handle
        .reader()
        .horizon()
        .reach
        .min(handle.reader().log_start());
    if handle.start() < evicted {
        info = format!("{info}/{evicted}");
    }
    let derived = match handle.reader().encrypting() {
        Some(keys) => derive(&keys.data_key(topic, None).ok()?.secret, &[info.as_bytes()]),
        None => derive(&[0; 32], &[info.as_bytes()]),
    };
    Some(Secret::new(&derived))
}

/// Two logs with the same epoch at an offset are equal up to it (PROTOCOL R6).
fn matches(label: &Label, last_batch: Result<Bytes, ReadError>) -> bool {
    Header::parse(&last_batch.unwrap_or_default()).is_ok_and(|it| it.leader_epoch == label.epoch)
}

/// Checks the newest run in the object store. It decides for the older ones, which saves a request for each.
#[boxed]
async fn confirm(handle: &PartitionHandle, opened: Arc<Opened>) -> Option<Confirmed> {
    let cold = handle.start().0..handle.reader().log_start().0;
    if cold.is_empty() {
        return None;
    }
    let newest = tokio::task::spawn_blocking(move || {
        let files = opened
            .runs
            .files()
            .filter(|it| cold.contains(&(it.end - 1)));
        files.max_by_key(|it| it.end)
    });
    let label = newest.await.ok()??;
    match handle.read(Offset(label.end - 1), 1).await {
        Err(error) if ColdError::of(&error).is_some() => None,
        batch => Some((label.end, matches(&label, batch))),
    }
}

/// Adopts the files that match the log. Returns false if the object store has not confirmed some.
fn load(runs: &Runs, handle: &PartitionHandle, confirmed: Option<Confirmed>) -> bool {
    let log = handle.reader();
    runs.load(|label| {
        let last = Offset(label.end - 1);
        // After a start, the replica may not know yet that these records are committed.
        let batch = match last < log.last_stable_offset() {
            true => log.read(last, 1),
            false => log.read_replica(last, 1).map(|read| read.batches),
        };
        if (handle.start()..log.log_start()).contains(&last) {
            return confirmed.and_then(|(end, matches)| (label.end <= end).then_some(matches));
        }
        Some(matches(label, batch))
    })
}

/// The runs whose records were deleted, compacted or lost.
fn obsolete(node: &Node, handle: &PartitionHandle, labels: &[Label]) -> Vec<Label> {
    let (log, view) = (handle.reader(), node.view());
    let stats = log.stats();
    let extent = Extent {
        start: handle.start().0,
        local_start: log.log_start().0,
        local_bytes: stats.bytes.max(stats.unpacked_bytes),
    };
    let mut gone = extent.obsolete(labels);
    if let Some(record) = view.partition(log.topic_id(), handle.name().partition) {
        gone.extend(
            labels
                .iter()
                .filter(|label| record.lost_from(label.next()).is_some()),
        );
    }
    gone
}
