//! Keeps a coordinator's ended transactions within the node's memory (PROTOCOL P8).

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::ended::Ended;
use super::pace::{Pace, Sender};
use super::{Desk, Subject};
use pilgrimage_core::producer::memory::is_young;
use pilgrimage_core::types::memory::cost;
use pilgrimage_core::types::{Partition, Timestamp};
use pilgrimage_storage::deduplication::DeduplicationMemory;

/// The most that one eviction removes, which bounds its batch.
const EVICTED: usize = 2_000;
/// The budget for young transactions on a node without a memory limit.
const UNLIMITED_BYTES: usize = 1 << 30;
/// About what the fields of an ended transaction take, and what each of its partitions adds.
const FIELD_BYTES: usize = 38;
const PART_BYTES: usize = 10;

/// What the coordinators of a node share for their ended transactions.
#[derive(Debug)]
pub(super) struct TransactionMemory {
    /// None without a memory limit.
    pub(super) limited: Option<Arc<DeduplicationMemory>>,
    pace: Mutex<Pace>,
}

impl TransactionMemory {
    pub(super) fn new(limited: Option<Arc<DeduplicationMemory>>) -> Arc<Self> {
        let pace = Mutex::default();
        Arc::new(Self { limited, pace })
    }

    fn pace(&self) -> MutexGuard<'_, Pace> {
        self.pace.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn on_loaded(&self, coordinator: Partition, ended: &Ended, now: Timestamp) {
        let each = ended.bytes() / ended.len().max(1);
        let young = ended.iter().filter(|(_, time)| is_young(*time, now));
        self.pace()
            .on_loaded(coordinator, young.map(|(_, time)| (time, each)));
    }
}

impl Desk<'_> {
    /// Whether the node has the memory to remember a new transaction of this sender.
    #[doc(hidden)]
    pub fn admits_transaction(&self, sender: &Sender) -> bool {
        let limited = self.memory.limited.as_ref();
        let budget = limited.map_or(UNLIMITED_BYTES, |it| it.young_transaction_bytes());
        self.memory.pace().admits(sender, budget, self.wall)
    }

    /// Counts a transaction with so many parts that was decided.
    #[doc(hidden)]
    pub fn count_transaction(&self, sender: Sender, parts: usize) {
        let bytes = cost::TRANSACTION + FIELD_BYTES + parts * PART_BYTES;
        self.memory
            .pace()
            .on_decided(self.partition, sender, bytes, self.wall);
    }

    /// The memory of the transactions that have ended.
    #[doc(hidden)]
    pub fn ended_transaction_bytes(&self) -> usize {
        self.fold.kept.ended.bytes()
    }

    /// Forgets old ones until `bytes` are left, and returns the time of the last.
    #[doc(hidden)]
    pub fn evict_transactions(&mut self, bytes: usize) -> Option<Timestamp> {
        let mut through = None;
        while bytes < self.fold.kept.ended.bytes()
            && self.entries.len() < EVICTED
            && let Some((key, time)) = self.fold.kept.ended.oldest()
            && !is_young(time, self.wall)
        {
            self.remove(Subject::Transaction(key));
            through = through.max(Some(time).filter(|it| *it <= self.wall));
        }
        through
    }
}
