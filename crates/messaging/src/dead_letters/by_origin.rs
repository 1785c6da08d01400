//! Tells where the letters of a record may be, so that a search reads a dead-letter topic only once.
//!
//! Letters are in the order of their deaths, which says nothing of their origins. So a node keeps four bytes for each
//! letter that a search has passed. They only say where to read, and are made again from the log once they are dropped.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use quick_cache::sync::Cache;
use tokio::time::timeout;

use super::DeadLetters;
use super::headers::{Origin, origin_of};
use crate::FetchError;
use pilgrimage_core::record::hash_key;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::memory::MemoryPlan;
use pilgrimage_core::types::{LeaderEpoch, Offset, Partition, TopicId};
use pilgrimage_node::node::Topic;

/// The offsets of a block, which begins at a multiple of this power of two.
pub(super) const BLOCK_OFFSETS: u64 = 1024;
/// The bits of an entry that hold its offset within the block. The others hold its [`Digest`].
const OFFSET_BITS: u32 = BLOCK_OFFSETS as u32 - 1;
/// The memory of a full block in the cache.
const BLOCK_BYTES: usize = 4 * BLOCK_OFFSETS as usize + 256;
/// The size of the cache without a memory limit.
const CACHE_BYTES: usize = 16 * 1024 * 1024;
const READ_BYTES: usize = 64 * 1024;
/// How long a search waits for another that reads the same block, which may need its memory.
const SHARED_READ_TIMEOUT: Duration = Duration::from_secs(1);

/// A short hash of a queue and one of its messages.
#[derive(Clone, Copy)]
pub(super) struct Digest(u32);

impl Digest {
    pub(super) fn of(queue: &str, topic: &str, (partition, offset, time): Origin) -> Self {
        let name = format!("{queue}/{topic}/{partition}/{offset}/{}", time.0);
        Self(u128::from_le_bytes(hash_key(name.as_bytes())) as u32 & !OFFSET_BITS)
    }
}

/// The letters of all queues among some offsets.
#[derive(Clone)]
pub(super) struct Block {
    offsets: Range<Offset>,
    /// Sorted.
    entries: Vec<u32>,
    /// The lowest and the highest offset of their messages, whatever the topics and partitions are.
    pub(super) origins: Option<(Offset, Offset)>,
}

impl Block {
    /// The offsets of all letters with this digest.
    pub(super) fn candidates(&self, digest: Digest) -> impl Iterator<Item = Offset> {
        let rest = &self.entries[self.entries.partition_point(|it| *it < digest.0)..];
        let same = rest
            .iter()
            .take_while(move |it| **it & !OFFSET_BITS == digest.0);
        same.map(|it| Offset(self.offsets.start.0 + u64::from(*it & OFFSET_BITS)))
    }
}

/// A log in one leader epoch, in which it is never truncated, and the first offset of a block.
type BlockKey = (TopicId, Partition, LeaderEpoch, Offset);

/// The blocks of all dead-letter topics that this node has searched lately.
pub(crate) struct OriginIndex(Cache<BlockKey, Arc<Block>>);

impl OriginIndex {
    pub(crate) fn new(plan: MemoryPlan) -> Self {
        Self(Cache::new(plan.cache(CACHE_BYTES) / BLOCK_BYTES + 1))
    }

    pub(crate) fn clear(&self) {
        self.0.clear();
    }
}

impl DeadLetters {
    /// The block that covers these stable offsets, which begin with its first. Also returns how many of them were read.
    #[boxed]
    pub(super) async fn block(
        &self,
        (topic, partition): (&Topic, Partition),
        offsets: Range<Offset>,
    ) -> Result<(Arc<Block>, u64), FetchError> {
        let epoch = topic.place(partition)?.record.leader_epoch;
        let (cache, key) = (
            &self.origins.0,
            (topic.entry.id, partition, epoch, offsets.start),
        );
        let empty = || Block {
            offsets: offsets.start..offsets.start,
            entries: Vec::new(),
            origins: None,
        };
        // Other searches wait until the guard is dropped.
        let (mut block, guard) =
            match timeout(SHARED_READ_TIMEOUT, cache.get_value_or_guard_async(&key)).await {
                Ok(Ok(known)) if offsets.end <= known.offsets.end => return Ok((known, 0)),
                Ok(Ok(known)) => (Block::clone(&known), None),
                Ok(Err(guard)) => (empty(), Some(guard)),
                Err(_) => (empty(), None),
            };
        let unread = offsets.end.0 - block.offsets.end.0;
        let is_whole = self
            .extend(&mut block, (topic, partition), offsets.end)
            .await?;
        let block = Arc::new(block);
        match guard {
            _ if !is_whole => {}
            Some(guard) => drop(guard.insert(block.clone())),
            None => cache.insert(key, block.clone()),
        }
        Ok((block, unread))
    }

    /// Adds the letters before `end`. Returns false if it has passed over some that may be readable later.
    async fn extend(
        &self,
        block: &mut Block,
        (topic, partition): (&Topic, Partition),
        end: Offset,
    ) -> Result<bool, FetchError> {
        let (mut at, mut is_whole) = (block.offsets.end, true);
        while at < end {
            let read =
                (self.reader).records_from(&topic.entry.name, partition, at.into(), READ_BYTES);
            let (letters, next) = match read.await {
                Ok((_, next)) if next.offset <= at => break,
                Ok((letters, next)) => (letters, next.offset),
                Err(error) => {
                    is_whole &= matches!(error, FetchError::Trimmed { .. });
                    (
                        Vec::new(),
                        error.goes_on().filter(|it| at < *it).ok_or(error)?,
                    )
                }
            };
            for letter in letters.iter().take_while(|it| it.offset < end) {
                if let Some((queue, source, origin)) = origin_of(&letter.record) {
                    let (lowest, highest) = block.origins.unwrap_or((origin.1, origin.1));
                    block.origins = Some((lowest.min(origin.1), highest.max(origin.1)));
                    let within = letter.offset.0 as u32 & OFFSET_BITS;
                    block
                        .entries
                        .push(Digest::of(queue, source, origin).0 | within);
                }
            }
            at = next;
        }
        block.offsets.end = at.min(end);
        block.entries.sort_unstable();
        block.entries.shrink_to_fit();
        Ok(is_whole)
    }
}
