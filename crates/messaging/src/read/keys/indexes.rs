//! The key indexes of a node: opens them, gives searches their turns, and deletes what no longer matches a log.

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

use super::format::{Label, Secret};
use super::index::{History, Index};
use super::plan::{self, Extent};
use super::runs::{self, Runs};
use super::{CONCURRENT_LOOKUPS, read_any_tier};
use crate::budget::{Budget, Budgets, Decompression, Exhausted, Holder, Part, Share};
use pilgrimage_core::record::Header;
use pilgrimage_core::record::seal::derive;
use pilgrimage_core::types::{Capability, LeaderEpoch, Offset, Partition, TopicId};
use pilgrimage_node::node::Node;
use pilgrimage_node::node::rpc::PartitionKey;
use pilgrimage_node::partition::{ColdError, PartitionHandle};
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
    lookups: Arc<Semaphore>,
    probes: Arc<Semaphore>,
    builds: Arc<Semaphore>,
    decompression: Decompression,
}

/// The turn of a blocking search to decompress what it has read last.
pub(super) struct Turn {
    decompression: Decompression,
    share: Cell<Share>,
}

impl Turn {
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
            lookups: Arc::new(Semaphore::new(CONCURRENT_LOOKUPS)),
            probes: Arc::new(Semaphore::new(CONCURRENT_PROBES)),
            builds: Arc::new(Semaphore::new(CONCURRENT_BUILDS)),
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

    /// A search that `needs_store` anyway checks again the files that the object store has failed to confirm.
    fn of(&self, handle: &PartitionHandle, needs_store: bool) -> Arc<Opened> {
        let key = PartitionKey::of(handle);
        // An index without its secret never gets files.
        let secret = secret_of(&self.node, handle).unwrap_or_else(|| Secret::new(&[0; 32]));
        let identity = (key, handle.role().epoch, secret.tag);
        if needs_store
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

    /// Runs a blocking search. If the caller gives up, the search goes on, so a retry finds more indexed.
    pub(super) async fn with_index<T: Send + 'static>(
        &self,
        handle: &PartitionHandle,
        search: impl FnOnce(&Index<'_>, &PartitionHandle, &Turn) -> Result<T, ReadError>
        + Send
        + 'static,
    ) -> Result<T, ReadError> {
        let opened = self.of(handle, false);
        let permit = opened.lookups.clone().acquire_owned().await;
        let found = self.run(
            handle,
            opened,
            &self.lookups,
            None,
            move |index, handle, turn| {
                let _permit = permit;
                search(index, handle, turn)
            },
        );
        found.await
    }

    /// Continues a history that is not done by at least one offset. It holds no thread while it waits for a build.
    pub(super) async fn advance(
        &self,
        handle: &PartitionHandle,
        mut history: History,
    ) -> Result<History, ReadError> {
        let (from, began) = (history.next.offset, Instant::now());
        let opened = self.of(handle, from < handle.reader().log_start());
        let mut guard: Option<OwnedMutexGuard<()>> = None;
        loop {
            let permits = if guard.is_some() {
                &self.builds
            } else {
                &self.probes
            };
            let step = self.run(
                handle,
                opened.clone(),
                permits,
                guard,
                move |index, handle, turn| {
                    let (mut history, began) = (history, Instant::now());
                    let read = |at, bytes| turn.read(|| read_any_tier(handle, at, bytes));
                    let result =
                        index.advance(&read, &mut history, &|| HISTORY_TIME < began.elapsed());
                    Ok((history, result))
                },
            );
            let (advanced, result) = step.await?;
            history = advanced;
            let ends = result.is_err() || history.is_done() || HISTORY_TIME < began.elapsed();
            // The records before an error are returned, and the next call meets it again.
            if ends && from < history.next.offset {
                return Ok(history);
            }
            result?;
            let building = opened.runs.building.clone().lock_owned().await;
            guard = opened
                .runs
                .at(history.next.offset.0)
                .is_err()
                .then_some(building);
        }
    }

    async fn run<T: Send + 'static>(
        &self,
        handle: &PartitionHandle,
        opened: Arc<Opened>,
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
            let (_permit, runs) = (permit, &opened.runs);
            let is_loaded = *opened.loaded.get_or_init(|| load(runs, &handle));
            runs.remove(&obsolete(&node, &handle, &runs.labels()));
            let turn = Turn {
                decompression,
                share: Cell::default(),
            };
            // Encryption may have started, or the data key may have changed, since the search began.
            let may_write = || {
                is_loaded
                    && node.allows(Capability::KeyIndexes)
                    && !node.space().is_short()
                    && secret_of(&node, &handle).is_some_and(|now| now.tag == runs.secret.tag)
            };
            let index = Index {
                runs,
                is_builder: guard.is_some(),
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

/// It changes with the newest data key, and with each unclean election or restore. None if that key is not available.
fn secret_of(node: &Node, handle: &PartitionHandle) -> Option<Secret> {
    let PartitionKey { topic, partition } = PartitionKey::of(handle);
    let view = node.view();
    let record = view.partition(topic, partition)?;
    let epoch = record.unclean_epochs.last().unwrap_or(&record.first_epoch);
    let info = format!("pilgrimage/key-index/1/{topic}/{partition}/{}", epoch.0);
    let derived = match handle.reader().encrypting() {
        Some(keys) => derive(&keys.data_key(topic, None).ok()?.secret, &[info.as_bytes()]),
        None => derive(&[0; 32], &[info.as_bytes()]),
    };
    Some(Secret::new(&derived))
}

/// Adopts the files that match the log. Two logs with the same epoch at an offset are equal up to it (PROTOCOL R6).
/// Returns false if the object store was needed and failed.
fn load(runs: &Runs, handle: &PartitionHandle) -> bool {
    let (log, mut matches_store) = (handle.reader(), None::<bool>);
    runs.load(|label| {
        let last = Offset(label.end - 1);
        let is_cold = last < log.log_start();
        // The newest run in the object store decides for the older ones, which saves a request for each.
        if is_cold && matches_store.is_some() {
            return matches_store;
        }
        // After a start, the replica may not know yet that these records are committed.
        let batch = match last < log.last_stable_offset() {
            true => read_any_tier(handle, last, 1),
            false => log.read_replica(last, 1).map(|read| read.batches),
        };
        if batch
            .as_ref()
            .is_err_and(|error| ColdError::of(error).is_some())
        {
            return None;
        }
        let matches = Header::parse(&batch.unwrap_or_default())
            .is_ok_and(|it| it.leader_epoch == label.epoch);
        matches_store = is_cold.then_some(matches);
        Some(matches)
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
