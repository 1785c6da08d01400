//! The budget for reads, which learns how large batches are.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::{Account, Budget, Decompression, Exhausted, Part, Share};
use pilgrimage_core::record::Header;
use pilgrimage_core::types::memory::MemoryPlan;
use pilgrimage_node::read_memory::{self, ReadMemory};

/// The size of batches until reads have shown it.
const FIRST_GUESS_BYTES: usize = 2 * 1024 * 1024;
/// The least that a read is expected to return, which bounds the reads that a much larger batch can surprise.
const LEAST_READ_BYTES: usize = 512 * 1024;
/// A record is in memory as it is stored, decoded and rendered.
pub(crate) const READ_COPIES: usize = 3;

/// The budget for reads. A log is read in whole batches, however little is asked for, so a read reserves memory by the
/// largest recent batch. Without a memory limit it counts nothing.
#[derive(Debug, Clone, Default)]
pub struct ReadBudget {
    budget: Option<Budget>,
    /// For the reads that wait for the object store or a slow node.
    waiting: Option<Budget>,
    largest_batch: Arc<AtomicUsize>,
    pub(crate) decompression: Decompression,
}

impl ReadBudget {
    /// Opens its parts of the account.
    pub fn new(account: &Account, plan: MemoryPlan, decompression: Decompression) -> Self {
        let part = Part::memory("reads", Exhausted::Responses);
        let waiting = Part::memory("waiting_reads", Exhausted::Responses);
        Self {
            budget: plan.reads().map(|bytes| account.open(part, bytes)),
            waiting: Some(account.open(waiting, plan.reads().unwrap_or(plan.responses()))),
            largest_batch: Arc::new(FIRST_GUESS_BYTES.into()),
            decompression,
        }
    }

    /// Counts batches that were just read, and learns from the first.
    pub(crate) fn observe_read(&self, batches: &[u8]) {
        read_memory::fill(batches);
        self.observe(batches, |known| known - known / 32);
    }

    /// Learns from a batch before it wakes its readers.
    pub(crate) fn observe_write(&self, batch: &[u8]) {
        self.observe(batch, |known| known);
    }

    fn observe(&self, batches: &[u8], decay: fn(usize) -> usize) {
        if self.is_counted()
            && let Ok(header) = Header::parse(batches)
        {
            let bytes = header.batch_len.max(header.unpacked_len) as usize;
            let update = |known| Some(decay(known).max(bytes));
            let _ = self
                .largest_batch
                .try_update(Ordering::Relaxed, Ordering::Relaxed, update);
        }
    }

    /// Whether so little is left that other readers are likely to wait.
    pub fn is_short(&self) -> bool {
        self.budget.as_ref().is_some_and(Budget::is_short)
    }

    /// Whether clients that read nothing should give up their shares, which may be of either budget.
    pub fn needs_shares_back(&self) -> bool {
        self.is_short() || self.waiting.as_ref().is_some_and(Budget::is_short)
    }

    /// Whether the node has a memory limit.
    pub fn is_counted(&self) -> bool {
        self.budget.is_some()
    }

    /// The size to expect of a batch; 0 without a limit.
    pub fn batch_bytes(&self) -> usize {
        self.budget
            .as_ref()
            .map_or(0, |_| self.largest_batch.load(Ordering::Relaxed))
    }

    /// As much of `wanted` as one request may read.
    pub fn bound(&self, wanted: usize) -> usize {
        self.budget
            .as_ref()
            .map_or(wanted, |budget| wanted.min(budget.size() / 16))
    }

    /// How many of `most` partitions may be read at once for `bytes`.
    pub(crate) fn concurrency(&self, bytes: usize, most: usize) -> usize {
        bytes
            .checked_div(self.batch_bytes())
            .map_or(most, |fitting| fitting.clamp(1, most))
    }

    /// Waits until the caller may read `bytes` in [`ReadMemory::run`]. The memory is to be kept until the response has its own.
    pub async fn reserve(&self, bytes: usize) -> ReadMemory {
        // A read within another uses that one's memory, because waiting for a second share could deadlock.
        if read_memory::is_reserved() {
            return ReadMemory::default();
        }
        self.with_share(self.take(bytes).await)
    }

    /// The memory of a read that has this share, which may be of another budget.
    pub fn with_share(&self, share: Share) -> ReadMemory {
        ReadMemory::new(share, self.waiting.clone())
    }

    /// As [`reserve`](Self::reserve), for a read that never waits for the object store or another node.
    pub async fn take(&self, bytes: usize) -> Share {
        let Some(budget) = self.budget.as_ref().map(Budget::of_caller) else {
            return Share::default();
        };
        let needed = || READ_COPIES * bytes.max(self.batch_bytes()).max(LEAST_READ_BYTES);
        loop {
            let mut share = budget.take(needed()).await;
            // Batches may have turned out much larger during the wait.
            if budget.cover(&mut share, needed() / 2).is_ok() {
                return share;
            }
        }
    }
}
