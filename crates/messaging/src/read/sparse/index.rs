//! Which large batches are read sparsely, and where their pieces are.
//!
//! A fair queue goes through its backlog in rounds, so evicting the oldest entry would always evict the one that is
//! needed next. A full index therefore admits nothing until entries have become idle.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry::{Occupied, Vacant};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::pieces::{PieceFile, Pieces};
use crate::budget::{Budget, Budgets, Exhausted, Holder, Part, Share};
use pilgrimage_account::{Gauge, Meter};
use pilgrimage_core::record::{Batch, Header};
use pilgrimage_core::tasks::bulk;
use pilgrimage_core::tuning::threshold;
use pilgrimage_core::types::Offset;
use pilgrimage_node::node::rpc::PartitionKey;
use pilgrimage_node::node::{Node, kept_free};
use pilgrimage_node::partition::RecordsVersion;

const PART: Part = Part::memory("split_batches", Exhausted::Responses);
/// The size of the index without a memory limit.
const INDEX_BYTES: usize = 64 << 20;
/// The nodes of a B-tree may be half empty.
const ENTRY_BYTES: usize = 2 * size_of::<(Key, Entry)>();
/// The size of one file, and the most files. A file is freed with its last entry.
const FILE_BYTES: usize = 1 << 30;
const FILES: usize = 8;
/// Splitting a batch costs as much as several reads of it, so it waits for this many.
const READS_BEFORE_SPLIT: u32 = 4;
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
const IDLE_TIMEOUT_WHEN_FULL: Duration = Duration::from_secs(30);
/// Bounds how long a few busy entries keep a whole file, and with it the bytes of removed records.
const MAX_FILE_AGE: Duration = Duration::from_secs(3600);
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// A batch, by the offset after it.
type Key = (PartitionKey, Offset);

struct Entry {
    version: RecordsVersion,
    used_at: Instant,
    sparse_reads: u32,
    pieces: Option<Pieces>,
    _share: Share,
}

#[derive(Default)]
struct State {
    entries: BTreeMap<Key, Entry>,
    /// The file that takes new pieces.
    file: Weak<PieceFile>,
}

impl State {
    /// The entry whose pieces cover `offset`.
    fn find(&mut self, partition: PartitionKey, offset: Offset) -> Option<(Key, &mut Entry)> {
        let (key, entry) = self
            .entries
            .range_mut((Excluded((partition, offset)), Unbounded))
            .next()?;
        (key.0 == partition && entry.pieces.as_ref()?.base <= offset).then_some((*key, entry))
    }
}

/// The index of all partitions that this node leads.
pub(crate) struct SplitBatches {
    node: Arc<Node>,
    state: Mutex<State>,
    memory: Budget,
    disk: Gauge,
}

impl SplitBatches {
    pub(crate) fn new(node: &Arc<Node>, budgets: &Budgets) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            state: Mutex::default(),
            memory: budgets.account.open(PART, budgets.plan.cache(INDEX_BYTES)),
            disk: Gauge::new(FILE_BYTES.saturating_mul(FILES)),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn has_pieces(&self, partition: PartitionKey, offset: Offset) -> bool {
        self.state().find(partition, offset).is_some()
    }

    /// Appends the piece that covers `offset`, and returns its end. Outdated or corrupt pieces are forgotten. Blocking.
    pub(super) fn read(
        &self,
        partition: PartitionKey,
        offset: Offset,
        version: RecordsVersion,
        to: &mut Vec<u8>,
    ) -> Option<Offset> {
        let mut state = self.state();
        let (key, entry) = state.find(partition, offset)?;
        entry.used_at = Instant::now();
        let (pieces, is_current) = (entry.pieces.clone()?, entry.version == version);
        drop(state);
        let end = is_current.then(|| pieces.read(offset, to)).flatten();
        if end.is_none() {
            self.state().entries.remove(&key);
        }
        end
    }

    /// Counts a sparse read of a whole batch, and returns whether the caller should split it.
    pub(super) fn count_read(
        &self,
        partition: PartitionKey,
        batch: &Header,
        version: RecordsVersion,
        holder: &Holder,
    ) -> bool {
        if !self.has_disk_space(batch.unpacked_len as usize) {
            return false;
        }
        let (mut state, used_at) = (self.state(), Instant::now());
        let key = (partition, batch.end_offset());
        // The entries of batches that were merged into this one would hide it.
        let merged = (Excluded((partition, batch.base_offset)), Excluded(key));
        while let Some((&hiding, _)) = state.entries.range(merged).next() {
            state.entries.remove(&hiding);
        }
        let entry = match state.entries.entry(key) {
            Occupied(entry) => entry.into_mut(),
            Vacant(entry) => match self.memory.of(holder).try_take(ENTRY_BYTES) {
                Ok(_share) => entry.insert(Entry {
                    version,
                    used_at,
                    sparse_reads: 0,
                    pieces: None,
                    _share,
                }),
                Err(_) => return false,
            },
        };
        if entry.version != version {
            (entry.version, entry.sparse_reads, entry.pieces) = (version, 0, None);
        }
        (entry.used_at, entry.sparse_reads) = (used_at, entry.sparse_reads.saturating_add(1));
        // Ever fewer reads try again while a split is under way, or after one has failed.
        entry.pieces.is_none()
            && entry.sparse_reads.is_power_of_two()
            && threshold("reads_before_split", 1, READS_BEFORE_SPLIT) <= entry.sparse_reads
    }

    /// Stores the pieces of a verified batch. Blocking.
    pub(super) fn split(
        &self,
        partition: PartitionKey,
        batch: &Batch,
        version: RecordsVersion,
        encrypts: bool,
    ) -> Option<()> {
        let pieces = Pieces::write(self.file()?, batch, encrypts)?;
        self.node.space().spend(batch.header.unpacked_len as usize);
        let mut state = self.state();
        let entry = state
            .entries
            .get_mut(&(partition, batch.header.end_offset()))?;
        (entry.version, entry.pieces) = (version, Some(pieces));
        Some(())
    }

    fn file(&self) -> Option<Arc<PieceFile>> {
        let current = |state: &State| state.file.upgrade().filter(|it| it.bytes() < FILE_BYTES);
        if let Some(file) = current(&self.state()) {
            return Some(file);
        }
        let new = Arc::new(PieceFile::create(&self.node.options().storage, &self.disk).ok()?);
        let mut state = self.state();
        let file = current(&state).unwrap_or(new);
        state.file = Arc::downgrade(&file);
        Some(file)
    }

    /// The free disk space that is well clear of where writes are refused.
    fn spare_bytes(&self) -> u64 {
        let space = self.node.space();
        let reserve = 2 * kept_free(space.total.load(Ordering::Relaxed));
        space.free.load(Ordering::Relaxed).saturating_sub(reserve)
    }

    /// The files leave at least as much spare space as they take.
    fn has_disk_space(&self, bytes: usize) -> bool {
        let needed = self.disk.used().saturating_add(bytes);
        needed < self.disk.size() && (needed as u64) < self.spare_bytes()
    }

    pub(crate) fn clear(&self) {
        // Closing a large file takes time, so the lock is released first.
        let state = std::mem::take(&mut *self.state());
        drop(state);
    }

    fn sweep(&self) {
        if self.spare_bytes() == 0 {
            return self.clear();
        }
        let timeout = match self.memory.is_short() || !self.has_disk_space(self.disk.used() / 4) {
            true => IDLE_TIMEOUT_WHEN_FULL,
            false => IDLE_TIMEOUT,
        };
        let (now, mut closed_after_unlock) = (Instant::now(), Vec::new());
        self.state().entries.retain(|_, entry| {
            let is_old = |pieces: &Pieces| MAX_FILE_AGE <= now - pieces.file.created_at;
            let stays = now - entry.used_at < timeout && !entry.pieces.as_ref().is_some_and(is_old);
            closed_after_unlock.extend(entry.pieces.take_if(|_| !stays).map(|it| it.file));
            stays
        });
    }

    /// Drops idle entries, and all of them when the disk fills up, until the node stops.
    pub(crate) async fn keep_swept(self: Arc<Self>) {
        let stop = self.node.tasks().stopping();
        while stop
            .run_until_cancelled(sleep(SWEEP_INTERVAL))
            .await
            .is_some()
        {
            if self.memory.used() != 0 {
                let index = self.clone();
                let _ = bulk::spawn(move || index.sweep()).await;
            }
        }
    }
}
