//! The key index of one partition: key fingerprints by offset range, in memory, built by the lookups themselves.
//!
//! A lookup walks from the end of the log to its start. It skips the ranges that lack its fingerprint, and
//! indexes those that no lookup has read yet. Compaction only removes records, so a range stays valid
//! across rewrites.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use pilgrimage_core::record::{Batch, Header, RecordRef, StoredRecord};
use pilgrimage_core::types::Offset;
use pilgrimage_storage::ReadError;

/// Decompressed bytes per block, and so what a lookup reads; more if one batch is larger.
const BLOCK_BYTES: usize = 256 * 1024;
/// Memory of a block besides its fingerprints.
const BLOCK_OVERHEAD: usize = 128;
/// Offsets that a lookup indexes first. It doubles them until it finds its key.
const FIRST_STEP: u64 = 4096;
/// The most that it indexes at a time, and so the most whose results are lost if it is interrupted.
const LARGEST_STEP: u64 = 256 * 1024;

/// Reads batches as [`LogReader::read`](pilgrimage_storage::LogReader::read) does.
pub(super) type ReadLog<'a> = &'a dyn Fn(Offset, usize) -> Result<Bytes, ReadError>;

/// Whether a record with the sought key may be the result.
pub(super) type Counts<'a> = &'a dyn Fn(&Header, &RecordRef<'_>) -> bool;

/// The keys of a range of offsets.
#[derive(Default)]
struct Block {
    offsets: Range<u64>,
    /// Sorted, once the block is in the index.
    fingerprints: Vec<u32>,
    /// Size of its batches, decompressed and as stored.
    bytes: usize,
    stored_bytes: u64,
}

impl Block {
    fn starting_at(offset: u64) -> Self {
        Self {
            offsets: offset..offset,
            ..Self::default()
        }
    }
}

pub(super) struct Index {
    /// By end offset, each with its share of the budget.
    blocks: BTreeMap<u64, (Block, OwnedSemaphorePermit)>,
    stored_bytes: u64,
    /// One permit per byte, shared by all indexes. What does not fit is read again by each lookup that needs it.
    budget: Arc<Semaphore>,
}

impl Index {
    pub(super) fn new(budget: Arc<Semaphore>) -> Self {
        Self {
            blocks: BTreeMap::new(),
            stored_bytes: 0,
            budget,
        }
    }

    pub(super) fn clear(&mut self) {
        self.blocks.clear();
        self.stored_bytes = 0;
    }

    /// Frees the memory of records that are gone from a log with this start and size.
    pub(super) fn prune(&mut self, log_start: Offset, log_bytes: u64) {
        while self.remove_oldest(log_start.0) {}
        if log_bytes.saturating_mul(2) < self.stored_bytes {
            self.clear();
        }
    }

    /// The last record with this key among `offsets`, which must be committed. It may be a tombstone. Blocking.
    pub(super) fn find(
        &mut self,
        read: ReadLog<'_>,
        key: &[u8],
        counts: Counts<'_>,
        offsets: Range<Offset>,
    ) -> Result<Option<StoredRecord>, ReadError> {
        self.walk(read, key, counts, offsets, &mut |_| true)
    }

    /// As [`find`](Self::find). After each step without a result, `continues` gets the offset from which all records were
    /// searched, and can end the search.
    pub(super) fn walk(
        &mut self,
        read: ReadLog<'_>,
        key: &[u8],
        counts: Counts<'_>,
        offsets: Range<Offset>,
        continues: &mut dyn FnMut(Offset) -> bool,
    ) -> Result<Option<StoredRecord>, ReadError> {
        let (start, mut to) = (offsets.start.0, offsets.end.0);
        let (wanted, mut step) = (fingerprint(key), FIRST_STEP);
        while start < to {
            let below = self.blocks.range(..=to).next_back();
            let (from, found) = match below.map(|(_, (block, _))| block) {
                Some(block) if block.offsets.end == to => {
                    let from = block.offsets.start.max(start);
                    match block.fingerprints.binary_search(&wanted) {
                        Ok(_) => (from, scan(read, key, counts, from..to, None)?),
                        Err(_) => (from, None),
                    }
                }
                below => {
                    let indexed = below.map_or(0, |block| block.offsets.end);
                    let from = to.saturating_sub(step).max(indexed).max(start);
                    match scan(read, key, counts, from..to, Some(self)) {
                        // Corrupt records matter only if the key has no record after them.
                        Err(ReadError::Corrupt { .. }) if 1 < to - from => {
                            step = (to - from) / 2;
                            continue;
                        }
                        found => {
                            step = LARGEST_STEP.min(2 * step);
                            (from, found?)
                        }
                    }
                }
            };
            if found.is_some() || !continues(Offset(from)) {
                return Ok(found);
            }
            to = from;
        }
        Ok(None)
    }

    fn insert(&mut self, mut block: Block) {
        // Without merging, each lookup after a write would leave a tiny block.
        let below = self.blocks.get(&block.offsets.start);
        if below.is_some_and(|(below, _)| below.bytes + block.bytes <= BLOCK_BYTES)
            && let Some(below) = self.remove(block.offsets.start)
        {
            block.offsets.start = below.offsets.start;
            block.fingerprints.extend(below.fingerprints);
            block.bytes += below.bytes;
            block.stored_bytes += below.stored_bytes;
        }
        block.fingerprints.sort();
        block.fingerprints.dedup();
        block.fingerprints.shrink_to_fit();
        let bytes = BLOCK_OVERHEAD + size_of_val(&block.fingerprints[..]);
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        self.remove(block.offsets.end);
        loop {
            if let Ok(permit) = self.budget.clone().try_acquire_many_owned(bytes) {
                self.stored_bytes += block.stored_bytes;
                self.blocks.insert(block.offsets.end, (block, permit));
                return;
            }
            // Every lookup passes the newest blocks, and few reach the oldest.
            if !self.remove_oldest(block.offsets.start) {
                return;
            }
        }
    }

    fn remove(&mut self, end: u64) -> Option<Block> {
        let (block, _) = self.blocks.remove(&end)?;
        self.stored_bytes -= block.stored_bytes;
        Some(block)
    }

    /// Removes the oldest block if it ends at or before `offset`.
    fn remove_oldest(&mut self, offset: u64) -> bool {
        let oldest = self.blocks.keys().next().copied();
        let oldest = oldest.filter(|end| *end <= offset);
        oldest.and_then(|end| self.remove(end)).is_some()
    }
}

/// A collision only costs a read.
fn fingerprint(key: &[u8]) -> u32 {
    crc32c::crc32c(key)
}

/// Reads `offsets` for the last record with this key, and adds them to `index` if there is one.
fn scan(
    read: ReadLog<'_>,
    key: &[u8],
    counts: Counts<'_>,
    offsets: Range<u64>,
    mut index: Option<&mut Index>,
) -> Result<Option<StoredRecord>, ReadError> {
    let (mut at, end) = (offsets.start, offsets.end);
    let (mut block, mut batches, mut found) = (Block::starting_at(at), Bytes::new(), None);
    while at < end {
        if batches.is_empty() {
            batches = match read(Offset(at), BLOCK_BYTES) {
                Err(ReadError::Trimmed { start }) if at < start.0 => {
                    (at, found) = (start.0, None);
                    block = Block::starting_at(at);
                    continue;
                }
                // The log was truncated, so this replica no longer leads.
                Ok(batches) if batches.is_empty() => return Err(ReadError::Closed),
                batches => batches?,
            };
        }
        let corrupt = move |_| ReadError::Corrupt { offset: Offset(at) };
        let batch = Batch::take(&mut batches).map_err(corrupt)?;
        let unpacked = batch.unpack().map_err(corrupt)?;
        let mut last = None;
        for record in unpacked.records() {
            let record = record.map_err(corrupt)?;
            let Some(its) = record.key.filter(|_| (at..end).contains(&record.offset.0)) else {
                continue;
            };
            if its == key && counts(&batch.header, &record) {
                last = Some(record);
            }
            if index.is_some() {
                block.fingerprints.push(fingerprint(its));
            }
        }
        found = last.map(|record| record.to_stored()).or(found);
        let batch_end = batch.header.end_offset().0;
        at = batch_end.min(end);
        block.offsets.end = at;
        block.bytes += batch.bytes().len().max(batch.header.unpacked_len as usize);
        // A batch that several blocks share counts for the last of them.
        if batch_end <= end {
            block.stored_bytes += batch.bytes().len() as u64;
        }
        if let Some(index) = index.as_deref_mut()
            && (at == end || BLOCK_BYTES <= block.bytes)
        {
            index.insert(std::mem::replace(&mut block, Block::starting_at(at)));
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use bytes::BytesMut;

    use super::*;
    use pilgrimage_core::record::{Assignment, BatchBuilder, Codec, Producer, Record, assign};
    use pilgrimage_core::types::{LeaderEpoch, Partition, Timestamp, TopicId};

    const BATCH_RECORDS: u64 = 100;

    /// Batches in memory. The record at offset N has the key `N % keys`.
    #[derive(Default)]
    struct Log {
        batches: Vec<Bytes>,
        corrupt_batch: Option<u64>,
        bytes_read: Cell<usize>,
    }

    impl Log {
        fn append(&mut self, batches: u64, keys: u64) {
            for _ in 0..batches {
                let (base, mut builder) = (self.end(), BatchBuilder::default());
                for offset in base.0..base.0 + BATCH_RECORDS {
                    let record = Record::binary(vec![0; 100]).with_key((offset % keys).to_string());
                    builder.push(&record, Timestamp(0));
                }
                let batch = builder.build(Codec::None, Producer::default()).unwrap();
                let mut bytes = BytesMut::from(&batch.bytes()[..]);
                let assignment = Assignment {
                    topic_id: TopicId(uuid::Uuid::nil()),
                    partition: Partition(0),
                    leader_epoch: LeaderEpoch(0),
                    base_offset: base,
                    durable_at_append: base,
                    append_time: Timestamp(0),
                    use_append_time: false,
                    prev_crc: 0,
                };
                assign(&mut bytes, &assignment).unwrap();
                self.batches.push(bytes.freeze());
            }
        }

        fn end(&self) -> Offset {
            Offset(self.batches.len() as u64 * BATCH_RECORDS)
        }

        fn find(&self, index: &mut Index, key: u64) -> Result<Option<u64>, ReadError> {
            self.bytes_read.set(0);
            let read = |offset: Offset, _| {
                let number = offset.0 / BATCH_RECORDS;
                if self.corrupt_batch == Some(number) {
                    return Err(ReadError::Corrupt { offset });
                }
                let batch = self.batches[number as usize].clone();
                self.bytes_read.set(self.bytes_read.get() + batch.len());
                Ok(batch)
            };
            let found = index.find(
                &read,
                key.to_string().as_bytes(),
                &|_, _| true,
                Offset::ZERO..self.end(),
            )?;
            Ok(found.map(|record| record.offset.0))
        }
    }

    fn index(budget: usize) -> Index {
        Index::new(Arc::new(Semaphore::new(budget)))
    }

    #[test]
    fn a_lookup_reads_one_block_once_the_log_is_indexed() {
        let (mut log, mut index) = (Log::default(), index(1 << 20));
        log.append(400, 30_000);
        assert_eq!(log.find(&mut index, 9_999).unwrap(), Some(39_999));
        assert!(log.bytes_read.get() < 2 * BLOCK_BYTES);
        assert_eq!(log.find(&mut index, 30_000).unwrap(), None);
        for (key, offset) in [(0, 30_000), (10_000, 10_000), (29_999, 29_999)] {
            assert_eq!(log.find(&mut index, key).unwrap(), Some(offset));
            assert!(log.bytes_read.get() < BLOCK_BYTES * 11 / 10);
        }
        assert_eq!(log.find(&mut index, 30_001).unwrap(), None);
        assert_eq!(log.bytes_read.get(), 0);
    }

    #[test]
    fn new_records_extend_the_last_block() {
        let (mut log, mut index) = (Log::default(), index(1 << 20));
        for _ in 0..10 {
            log.append(1, 100);
            assert_eq!(log.find(&mut index, 7).unwrap(), Some(log.end().0 - 93));
        }
        assert_eq!(index.blocks.len(), 1);
    }

    #[test]
    fn keys_beyond_the_budget_are_found_by_reading() {
        let (mut log, mut index) = (Log::default(), index(20_000));
        log.append(200, u64::MAX);
        for key in [0, 19_999, 7_000, 0] {
            assert_eq!(log.find(&mut index, key).unwrap(), Some(key));
        }
        assert_eq!(log.find(&mut index, 20_000).unwrap(), None);
        assert_eq!(index.blocks.keys().last(), Some(&20_000));
        assert!(index.budget.available_permits() < 10_000);
        // The log has shrunk to a fraction of what is indexed.
        index.prune(Offset::ZERO, 1000);
        assert_eq!(index.budget.available_permits(), 20_000);
    }

    #[test]
    fn corrupt_records_fail_only_the_keys_that_they_may_supersede() {
        let (mut log, mut index) = (Log::default(), index(1 << 20));
        log.append(10, u64::MAX);
        log.corrupt_batch = Some(5);
        assert_eq!(log.find(&mut index, 600).unwrap(), Some(600));
        for key in [499, 550, 1_000] {
            let found = log.find(&mut index, key);
            assert!(matches!(found, Err(ReadError::Corrupt { .. })), "{key}");
        }
        log.corrupt_batch = None;
        assert_eq!(log.find(&mut index, 550).unwrap(), Some(550));
    }
}
