//! Caches what a replica has read for readers who want only a part of it.
//!
//! A log is read and verified in whole batches, so without the cache, a reader of a few records at a time would read and
//! decompress each batch again and again. The cache is on the node that has the log, which alone notices a trim or a
//! compaction. Readers that jump through a log gain little from it, and use [sparse reads](super::sparse) too.

mod excerpt;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep};

use self::excerpt::Excerpt;
use super::RecordCursor;
use crate::budget::{Budget, Budgets, Decompression, Exhausted, Part, Share};
use pilgrimage_core::record::cipher::KeyError;
use pilgrimage_core::tasks::{boxed, bulk};
use pilgrimage_core::tuning::threshold;
use pilgrimage_core::types::Offset;
use pilgrimage_node::node::Node;
use pilgrimage_node::node::rpc::PartitionKey;
use pilgrimage_node::partition::{PartitionHandle, RecordsVersion};

const PART: Part = Part::memory("read_cache", Exhausted::Responses);
/// The size of the cache without a memory limit, and its least size with one.
const CACHE_BYTES: usize = 64 << 20;
const LEAST_BYTES: usize = 8 << 20;
/// So many of the largest entries fit.
const LARGE_ENTRIES: usize = 16;
const MAX_ENTRIES: usize = 256;
/// How long an entry is safe from eviction, unless it was read to its end. Without that, too many readers would evict
/// each other's entries before their first use.
const PROTECTED_TIME: Duration = Duration::from_secs(1);
/// Bounds how long the memory keeps removed records, and how long a corrupt batch goes unnoticed.
const MAX_AGE: Duration = Duration::from_secs(10);
/// A larger excerpt is made on a blocking thread.
const INLINE_BYTES: usize = 64 * 1024;

/// How much a reader asks for.
#[derive(Debug, Clone, Copy)]
pub struct Amount {
    pub(super) bytes: usize,
    /// None if the reader needs the batches as they are stored.
    pub(super) records: Option<u32>,
}

impl Amount {
    /// For a reader that will use about so many `records`, and takes them in any batches.
    pub(crate) fn part(bytes: usize, records: impl TryInto<u32>) -> Self {
        let records = Some(records.try_into().unwrap_or(u32::MAX));
        Self { bytes, records }
    }

    fn wanted(self) -> u32 {
        self.records.unwrap_or(u32::MAX)
    }
}

/// About so many bytes of stored batches.
impl From<usize> for Amount {
    fn from(bytes: usize) -> Self {
        let records = None;
        Self { bytes, records }
    }
}

struct Entry<V> {
    partition: PartitionKey,
    /// Those of the excerpt, which a search then need not visit.
    offsets: Range<Offset>,
    version: V,
    excerpt: Arc<Excerpt>,
    made_at: Instant,
    used_at: Instant,
    is_finished: bool,
    _share: Share,
}

/// The excerpts, oldest first, each of one version `V` of its records.
struct Entries<V> {
    entries: Vec<Entry<V>>,
    memory: Budget,
}

impl<V: PartialEq> Entries<V> {
    fn find(
        &mut self,
        (partition, version): (PartitionKey, V),
        from: Offset,
        wanted: u32,
        now: Instant,
    ) -> Option<Arc<Excerpt>> {
        let entry = self.entries.iter_mut().rfind(|it| {
            it.offsets.contains(&from)
                && it.partition == partition
                && it.version == version
                && now < it.made_at + MAX_AGE
                && it.excerpt.suits(from, wanted)
        })?;
        entry.used_at = now;
        entry.is_finished |= entry.offsets.end.0 - from.0 <= wanted.into();
        Some(entry.excerpt.clone())
    }

    /// Makes room for an entry, unless the others are protected. Finished ones go first, so a fast reader replaces its own.
    fn reserve(&mut self, bytes: usize, now: Instant) -> Option<Share> {
        while threshold("read_cache_entries", 1, MAX_ENTRIES) <= self.entries.len()
            || self.memory.size() < self.memory.used() + bytes
        {
            let (index, _) = (self.entries.iter().enumerate())
                .filter(|(_, it)| it.is_finished || it.made_at + PROTECTED_TIME <= now)
                .min_by_key(|(_, it)| (!it.is_finished, it.used_at))?;
            self.entries.remove(index);
        }
        Some(self.memory.charge(bytes))
    }

    fn insert(
        &mut self,
        (partition, version): (PartitionKey, V),
        excerpt: Arc<Excerpt>,
        now: Instant,
    ) {
        self.entries.push(Entry {
            partition,
            offsets: excerpt.offsets(),
            version,
            made_at: now,
            used_at: now,
            is_finished: false,
            _share: self.memory.charge(excerpt.memory()),
            excerpt,
        });
    }
}

/// The cache of all replicas on this node.
pub(crate) struct ReadCache {
    node: Arc<Node>,
    decompression: Decompression,
    entry_bytes: usize,
    entries: Mutex<Entries<RecordsVersion>>,
}

impl ReadCache {
    pub(super) fn new(node: &Arc<Node>, budgets: &Budgets) -> Arc<Self> {
        let bytes = budgets.plan.cache(CACHE_BYTES).max(LEAST_BYTES);
        let (entries, memory) = (Vec::new(), budgets.account.open(PART, bytes));
        Arc::new(Self {
            node: node.clone(),
            decompression: budgets.decompression.clone(),
            entry_bytes: threshold(
                "read_cache_entry_bytes",
                4096,
                memory.size() / LARGE_ENTRIES,
            ),
            entries: Mutex::new(Entries { entries, memory }),
        })
    }

    fn entries(&self) -> MutexGuard<'_, Entries<RecordsVersion>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Batches from the one that covers `from`, if the cache has them and the log would still return their records.
    pub(super) fn get(
        &self,
        handle: &PartitionHandle,
        from: Offset,
        amount: Amount,
    ) -> Option<Bytes> {
        let wanted = amount.records?;
        let source = (PartitionKey::of(handle), handle.version_at(from)?);
        let excerpt = self.entries().find(source, from, wanted, Instant::now())?;
        let (batches, offsets) = excerpt.part(from, amount);
        let is_visible =
            handle.start() <= offsets.start && offsets.end <= handle.reader().last_stable_offset();
        (is_visible && self.is_readable(handle)).then_some(batches)
    }

    /// False once the topic is deleted, or its records cannot be decrypted.
    fn is_readable(&self, handle: &PartitionHandle) -> bool {
        let (log, topic) = (handle.reader(), handle.reader().topic_id());
        let key = log.encrypting().map(|keys| keys.data_key(topic, None));
        self.node.view().topic_by_id(topic).is_some()
            && matches!(key, None | Some(Ok(_) | Err(KeyError::NotCreated)))
    }

    /// Keeps a `read` at `from` if it has much more than the `amount`, and returns what the reader gets of it. `version`
    /// must be from before the read, so that old records never get the version of a rewrite.
    pub(super) async fn keep(
        &self,
        handle: &PartitionHandle,
        version: Option<RecordsVersion>,
        from: Offset,
        amount: Amount,
        read: Bytes,
    ) -> Bytes {
        if let Some((version, wanted)) = version.zip(amount.records)
            && let Some(plan) = Excerpt::plan(&read, wanted, self.entry_bytes)
            && let Some(part) = self.admit(handle, version, from, amount, plan).await
        {
            return part;
        }
        read
    }

    #[boxed]
    async fn admit(
        &self,
        handle: &PartitionHandle,
        version: RecordsVersion,
        from: Offset,
        amount: Amount,
        plan: (Bytes, usize),
    ) -> Option<Bytes> {
        let (batches, bytes) = plan;
        let cursor = RecordCursor::open(&self.decompression, batches).await;
        // Concurrent readers miss together.
        if let Some(part) = self.get(handle, from, amount) {
            return Some(part);
        }
        let room = self.entries().reserve(bytes, Instant::now())?;
        let make = move || Some((Excerpt::of(cursor, from, amount.wanted(), bytes)?, room));
        let (excerpt, room) = match bytes <= INLINE_BYTES {
            true => make()?,
            false => bulk::spawn(make).await.ok()??,
        };
        let (part, _) = excerpt.part(from, amount);
        let mut entries = self.entries();
        drop(room);
        let source = (PartitionKey::of(handle), version);
        entries.insert(source, Arc::new(excerpt), Instant::now());
        Some(part)
    }

    pub(crate) fn clear(&self) {
        self.entries().entries.clear();
    }

    /// Drops the entries that are too old, until the node stops.
    pub(crate) async fn keep_swept(self: Arc<Self>) {
        let stop = self.node.tasks().stopping();
        while stop.run_until_cancelled(sleep(MAX_AGE / 2)).await.is_some() {
            let is_young = |it: &Entry<_>| it.made_at.elapsed() < MAX_AGE;
            self.entries().entries.retain(is_young);
        }
    }
}
