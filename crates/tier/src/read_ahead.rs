//! Recognises sequential readers, and decides how far to fetch ahead of each.

use std::time::Duration;

use quick_cache::sync::Cache;
use tokio::time::Instant;

use crate::names::Dir;
use crate::writer::BLOCK_BYTES;
use pilgrimage_core::types::Offset;

/// Blocks that a sequential reader gets ahead at first.
pub(crate) const MIN_BLOCKS: usize = 4;
const MAX_BLOCKS: usize = 32;
/// Most blocks in one request. A store spends more on a request than on a block's bytes.
pub(crate) const RUN_BLOCKS: usize = 8;
/// How long a reader that has stopped keeps its share of the cache.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct ReadAhead {
    /// By the end of each reader's block: how many blocks it has passed in a row, and when.
    readers: Cache<(Dir, Offset), (usize, Instant)>,
    /// What all readers together may have ahead. With more, blocks would leave the cache before their use.
    bytes: u64,
}

impl ReadAhead {
    pub(crate) fn new(cache_bytes: u64) -> Self {
        Self {
            readers: Cache::new(1024),
            bytes: cache_bytes / 4,
        }
    }

    /// Notes a read in the block from `base` to `end`, and returns how many blocks like it should follow in the cache.
    pub(crate) fn on_read(&self, dir: Dir, base: Offset, end: Offset, block_bytes: u32) -> usize {
        let now = Instant::now();
        let Some((_, (passed, _))) = self.readers.remove(&(dir, base)) else {
            if !self.readers.contains_key(&(dir, end)) {
                self.readers.insert((dir, end), (0, now));
            }
            return 0;
        };
        let others = self
            .readers
            .iter()
            .filter(|(_, (passed, at))| 0 < *passed && now < *at + IDLE_TIMEOUT)
            .count();
        self.readers.insert((dir, end), (passed + 1, now));
        let share = self.bytes as usize / (others + 1) / BLOCK_BYTES.max(block_bytes as usize);
        (2 * passed).clamp(MIN_BLOCKS, MAX_BLOCKS).min(share)
    }
}
