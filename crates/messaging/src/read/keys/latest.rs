//! Chooses the latest of the records that a key has in several partitions.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::try_join;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::{CONCURRENT_LOOKUPS, Last, Search, partitions_of};
use crate::FetchError;
use crate::read::Reader;
use pilgrimage_core::record::StoredRecord;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::Partition;
use pilgrimage_node::node::Topic;

/// By how much the cluster time of two leaders is taken to differ.
pub const LEADER_SKEW_MS: u64 = 25;

impl Reader {
    /// The last committed record with exactly this key, which may be a tombstone, and its partition. Unless `only` one is
    /// named, it searches all partitions, because a producer may have chosen any.
    #[boxed]
    pub(crate) async fn last_of_key(
        &self,
        topic: &Arc<Topic>,
        key: &[u8],
        only: Option<Partition>,
    ) -> Result<Option<(Partition, StoredRecord)>, FetchError> {
        let how = Search::default();
        if let Some(only) = only {
            return self.last_among(topic, &[only], key, how).await;
        }
        let (homes, key) = (partitions_of(topic, key), Bytes::copy_from_slice(key));
        let (placed, misplaced) = try_join(
            self.last_at_home(topic, &homes, &key, how),
            self.last_misplaced(topic, &homes, &key),
        )
        .await?;
        // Of equal times, this takes the last.
        let latest = misplaced.into_iter().chain(placed);
        let latest = latest.max_by_key(|it| it.written);
        Ok(latest.map(|it| (it.partition, it.stored)))
    }

    /// The last record with this key, which may be a tombstone. `partitions` are as from [`partitions_of`].
    pub(crate) async fn last_among(
        &self,
        topic: &Arc<Topic>,
        partitions: &[Partition],
        key: &[u8],
        how: Search,
    ) -> Result<Option<(Partition, StoredRecord)>, FetchError> {
        let key = Bytes::copy_from_slice(key);
        let last = self.last_at_home(topic, partitions, &key, how).await?;
        Ok(last.map(|it| (it.partition, it.stored)))
    }

    async fn last_at_home(
        &self,
        topic: &Arc<Topic>,
        homes: &[Partition],
        key: &Bytes,
        how: Search,
    ) -> Result<Option<Last>, FetchError> {
        let mut latest: Option<Last> = None;
        for (at, &partition) in homes.iter().enumerate() {
            // If the key has left a partition and returned, its record there may be from either time.
            if (latest.as_ref()).is_some_and(|it| !homes[at..].contains(&it.partition)) {
                break;
            }
            let last = self.last_with_key(topic, partition, key, how).await?;
            let time = latest.as_ref().map(|it| it.stored.timestamp);
            latest = last
                .filter(|it| time < Some(it.stored.timestamp))
                .or(latest);
        }
        Ok(latest)
    }

    /// The last record that a producer has put into another partition than the key's hash chose.
    async fn last_misplaced(
        &self,
        topic: &Arc<Topic>,
        homes: &[Partition],
        key: &Bytes,
    ) -> Result<Option<Last>, FetchError> {
        let grown = topic.partitions.last().and_then(|it| it.record.added_at);
        let settled = grown.map_or(i64::MIN, |it| it.0.saturating_add_unsigned(LEADER_SKEW_MS));
        let all = (0..topic.partitions.len() as u32).map(Partition);
        let others = Vec::from_iter(all.filter(|it| homes.first() != Some(it)));
        let mut searches = stream::iter(others)
            .map(|partition| self.last_with_key(topic, partition, key, Search::default()))
            .buffer_unordered(CONCURRENT_LOOKUPS / 2);
        let mut latest: Option<Last> = None;
        while let Some(found) = searches.try_next().await? {
            // The order of growth decides about those from before it, whatever their times.
            let found = found.filter(|it| !homes.contains(&it.partition) || settled < it.written.0);
            latest = (latest.into_iter().chain(found)).max_by_key(|it| (it.written, it.partition));
        }
        Ok(latest)
    }
}
