//! Stored batches as a protocol has converted them, so that further readers need no conversion.

use std::sync::Arc;

use bytes::Bytes;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{DefaultHashBuilder, OptionsBuilder, Weighter};

use super::{Account, Budget, Exhausted, Part, Share};
use pilgrimage_core::record::Header;
use pilgrimage_core::types::{LeaderEpoch, Offset, Partition, TopicId};

const PART: Part = Part::memory("converted_batches", Exhausted::Responses);
/// The memory of an entry beside its bytes.
const ENTRY_BYTES: usize = 256;
/// The expected size of an entry, for the cache's bookkeeping.
const USUAL_BYTES: usize = 16 * 1024;

/// Within a leader epoch, the batch at an offset changes only by a rewrite, which changes its checksums.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Key {
    topic: TopicId,
    partition: Partition,
    epoch: LeaderEpoch,
    offset: Offset,
    records: u32,
    checksums: [u32; 2],
    form: [u8; 2],
}

type Entry = (Bytes, Arc<Share>);

#[derive(Debug, Clone)]
struct Charged;

impl Weighter<Key, Entry> for Charged {
    fn weight(&self, _: &Key, (_, share): &Entry) -> u64 {
        share.bytes() as u64
    }
}

/// A bounded cache, which is a part of the account. Clones share it.
#[derive(Debug, Clone)]
pub struct ConvertedBatches {
    cache: Arc<Cache<Key, Entry, Charged>>,
    budget: Budget,
}

impl ConvertedBatches {
    pub(super) fn new(account: &Account, bytes: usize) -> Self {
        Self::within(account.open(PART, bytes))
    }

    /// A cache of the budget's size.
    pub fn within(budget: Budget) -> Self {
        let (entries, capacity) = (budget.size() / USUAL_BYTES + 1, budget.size() as u64);
        // One shard, because each takes only entries that fit its share of the capacity.
        let options = OptionsBuilder::new()
            .shards(1)
            .estimated_items_capacity(entries)
            .weight_capacity(capacity)
            .build();
        let (hasher, lifecycle) = (DefaultHashBuilder::default(), DefaultLifecycle::default());
        let cache = Arc::new(match options {
            Ok(options) => Cache::with_options(options, Charged, hasher, lifecycle),
            Err(_) => Cache::with_weighter(entries, capacity, Charged),
        });
        Self { cache, budget }
    }

    /// What `convert` makes of the batch. `form` must determine all else that the result depends on. Blocks while another
    /// thread converts the same.
    pub fn get_or_convert<E>(
        &self,
        batch: &Header,
        form: [u8; 2],
        convert: impl FnOnce() -> Result<Vec<u8>, E>,
    ) -> Result<Bytes, E> {
        let key = Key {
            topic: batch.topic_id,
            partition: batch.partition,
            epoch: batch.leader_epoch,
            offset: batch.base_offset,
            records: batch.record_count,
            checksums: [batch.header_crc, batch.body_crc],
            form,
        };
        let entry = self.cache.get_or_insert_with(&key, || {
            let bytes = convert()?.into_boxed_slice();
            let share = self.budget.charge(ENTRY_BYTES + bytes.len());
            Ok((Bytes::from(bytes), Arc::new(share)))
        });
        entry.map(|(bytes, _)| bytes)
    }

    pub(crate) fn clear(&self) {
        self.cache.clear();
    }
}
