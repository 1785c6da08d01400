//! A node's budgets for connections and memory. All protocols draw on the same ones.
//!
//! Waits cannot deadlock, because they have one order: requests, decoded, responses, reads. Any other has a timeout.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::connections::Connections;
use pilgrimage_core::record::Header;
use pilgrimage_core::types::limits;
use pilgrimage_core::types::memory::MemoryPlan;

/// All budgets. Clones share them.
#[derive(Debug, Clone)]
pub struct Budgets {
    /// The sizes from which they are made.
    pub plan: MemoryPlan,
    /// For file descriptors.
    pub connections: Connections,
    /// For request bodies that wait to be appended.
    pub requests: Budget,
    /// For batches that are being decompressed. Their memory is in no other budget until their size is known.
    pub decompressions: Arc<Semaphore>,
    /// For what requests grow by when they are decoded.
    pub decoded: Budget,
    /// For records that are being read and rendered.
    pub reads: ReadBudget,
    /// For responses that clients have not read yet.
    pub responses: Budget,
}

impl Budgets {
    pub(crate) fn new(plan: MemoryPlan) -> Self {
        Self {
            plan,
            connections: Connections::new(plan.connections()),
            requests: Budget::within(plan, plan.requests(), Exhausted::Requests),
            decompressions: Arc::new(Semaphore::new(plan.concurrency(limits::BATCH_BYTES, 4))),
            decoded: Budget::within(plan, plan.decoded(), Exhausted::Requests),
            reads: ReadBudget {
                budget: plan
                    .reads()
                    .map(|bytes| Budget::within(plan, bytes, Exhausted::Responses)),
                largest_batch: Arc::new(FIRST_GUESS_BYTES.into()),
                conversions: plan.limit().map(|_| {
                    Arc::new(Semaphore::new(plan.concurrency(2 * limits::BATCH_BYTES, 4)))
                }),
            },
            responses: Budget::within(plan, plan.responses(), Exhausted::Responses),
        }
    }

    /// Whether the node has a memory limit.
    pub fn is_limited(&self) -> bool {
        self.plan.limit().is_some()
    }
}

/// A budget has too little left. The request may be retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Exhausted {
    /// The budget for request bodies.
    #[error("too many bytes of other produce requests are being appended; try again shortly")]
    Requests,
    /// The budget for responses.
    #[error("too many response bytes are waiting for slow clients; try again shortly")]
    Responses,
}

/// A part of a budget, given back when dropped.
#[derive(Debug, Default)]
pub struct Share(Option<OwnedSemaphorePermit>);

impl Share {
    /// Its size.
    pub fn bytes(&self) -> usize {
        self.0.as_ref().map_or(0, OwnedSemaphorePermit::num_permits)
    }

    /// Joins another share of the same budget to this one.
    pub fn add(&mut self, other: Self) {
        match (&mut self.0, other.0) {
            (Some(mine), Some(more)) => mine.merge(more),
            (mine, more) => *mine = mine.take().or(more),
        }
    }

    /// Moves up to `bytes` of it into a share of their own.
    #[must_use]
    pub fn split(&mut self, bytes: usize) -> Self {
        let bytes = bytes.min(self.bytes());
        Self(self.0.as_mut().and_then(|permit| permit.split(bytes)))
    }

    /// Gives back all beyond `bytes`.
    pub fn shrink(&mut self, bytes: usize) {
        *self = self.split(bytes);
    }

    /// Keeps as much as `bytes` takes, until they are dropped.
    pub fn attach(mut self, bytes: Bytes) -> Bytes {
        struct Counted {
            bytes: Bytes,
            _share: Share,
        }
        impl AsRef<[u8]> for Counted {
            fn as_ref(&self) -> &[u8] {
                &self.bytes
            }
        }
        let _share = self.split(bytes.len());
        Bytes::from_owner(Counted { bytes, _share })
    }
}

/// Bytes of memory that requests share.
#[derive(Debug, Clone)]
pub struct Budget {
    free: Arc<Semaphore>,
    size: usize,
    /// No share is larger, so that the largest valid request fits a small budget, if only alone.
    largest_share: usize,
    exhausted: Exhausted,
}

impl Budget {
    /// A budget of this size.
    pub fn new(size: usize, exhausted: Exhausted) -> Self {
        Self {
            free: Arc::new(Semaphore::new(size.min(Semaphore::MAX_PERMITS))),
            size,
            largest_share: usize::MAX,
            exhausted,
        }
    }

    /// A budget of `size` bytes. Under a memory limit, one share takes at most three quarters of it.
    pub fn within(plan: MemoryPlan, size: usize, exhausted: Exhausted) -> Self {
        Self {
            largest_share: plan.limit().map_or(size, |_| size / 4 * 3),
            ..Self::new(size, exhausted)
        }
    }

    fn permits(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.min(self.largest_share)).unwrap_or(u32::MAX)
    }

    /// Takes a share for `bytes`, now or not at all.
    pub fn try_take(&self, bytes: usize) -> Result<Share, Exhausted> {
        let permit = self
            .free
            .clone()
            .try_acquire_many_owned(self.permits(bytes));
        Ok(Share(Some(permit.map_err(|_| self.exhausted)?)))
    }

    /// Takes a share for `bytes` as soon as there is one.
    pub async fn take(&self, bytes: usize) -> Share {
        Share(
            self.free
                .clone()
                .acquire_many_owned(self.permits(bytes))
                .await
                .ok(),
        )
    }

    /// Takes a share for `bytes` if there is one within `timeout`.
    pub async fn take_within(&self, bytes: usize, timeout: Duration) -> Result<Share, Exhausted> {
        if let Ok(share) = self.try_take(bytes) {
            return Ok(share);
        }
        let taken = tokio::time::timeout(timeout, self.take(bytes)).await;
        taken.map_err(|_| self.exhausted)
    }

    /// Grows `share` to at least `bytes`, without waiting.
    pub fn cover(&self, share: &mut Share, bytes: usize) -> Result<(), Exhausted> {
        let missing = bytes.min(self.largest_share).saturating_sub(share.bytes());
        if missing != 0 {
            share.add(self.try_take(missing)?);
        }
        Ok(())
    }

    /// Whether it is a part of a memory limit.
    pub fn is_limited(&self) -> bool {
        self.largest_share < self.size
    }

    /// Its size in bytes.
    pub fn size(&self) -> usize {
        self.size
    }

    /// The bytes that are not taken.
    pub fn free(&self) -> usize {
        self.free.available_permits()
    }

    /// Whether so little is left that slow clients should give up their shares.
    pub fn is_short(&self) -> bool {
        self.free() < self.size / 4
    }
}

/// How long a read waits for its share of the response budget.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Under a memory limit, how long a small request waits behind large ones.
pub const BRIEF_TIMEOUT: Duration = Duration::from_secs(2);
/// Under a memory limit, responses and deliveries up to this size go out even when their budget is spent.
pub const SMALL_BYTES: usize = 16 * 1024;
/// Under a memory limit, a write without acknowledgement that is larger keeps its share until it is appended.
pub const UNAWAITED_BYTES: usize = 16 * 1024;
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
    largest_batch: Arc<AtomicUsize>,
    conversions: Option<Arc<Semaphore>>,
}

impl ReadBudget {
    /// Learns from the first of these batches, which were just read.
    pub(crate) fn observe_read(&self, batches: &[u8]) {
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
                .fetch_update(Ordering::Relaxed, Ordering::Relaxed, update);
        }
    }

    /// Waits for a turn to decompress what was read. A few bytes of it may need many times the read's share.
    pub async fn conversion(&self) -> Option<OwnedSemaphorePermit> {
        self.conversions.clone()?.acquire_owned().await.ok()
    }

    /// Whether so little is left that slow clients should give up their shares.
    pub fn is_short(&self) -> bool {
        self.budget.as_ref().is_some_and(Budget::is_short)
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
            .map_or(wanted, |budget| wanted.min(budget.size / 16))
    }

    /// How many of `most` partitions may be read at once for `bytes`.
    pub(crate) fn concurrency(&self, bytes: usize, most: usize) -> usize {
        bytes
            .checked_div(self.batch_bytes())
            .map_or(most, |fitting| fitting.clamp(1, most))
    }

    /// Waits until `bytes` may be read. The share is to be kept until the response has its own.
    pub async fn take(&self, bytes: usize) -> Share {
        let Some(budget) = &self.budget else {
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
