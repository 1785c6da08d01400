//! Reads past the gaps that compaction and Kafka transactions leave.

use std::sync::Arc;

use super::{Amount, Fetched, Reader, Source};
use crate::FetchError;
use pilgrimage_core::record::with_records;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{FetchPosition, Offset, Partition, ReadReplica, TopicName};
use pilgrimage_node::partition::PartitionHandle;

/// Least bytes of a read within a gap, which may consist of many empty batches.
pub(crate) const GAP_READ_BYTES: usize = 64 * 1024;

impl Source {
    /// As [`fetch`](Self::fetch), but every batch has a record at or after `from`. No batches means that there is no
    /// record up to `next`, which is then the end of what readers may see.
    pub async fn fetch_records(
        &self,
        from: FetchPosition,
        max_bytes: usize,
    ) -> Result<Fetched, FetchError> {
        self.fetch_past_gaps(from, max_bytes.into()).await
    }

    /// The same for a reader that will use about so many `records`. It may get small pieces of the stored batches.
    pub async fn fetch_part(
        &self,
        from: FetchPosition,
        max_bytes: usize,
        records: usize,
    ) -> Result<Fetched, FetchError> {
        self.fetch_past_gaps(from, Amount::part(max_bytes, records))
            .await
    }

    async fn fetch_past_gaps(
        &self,
        mut from: FetchPosition,
        mut amount: Amount,
    ) -> Result<Fetched, FetchError> {
        loop {
            let mut fetched = self.fetch_amount(from, amount).await?;
            if fetched.next.offset <= from.offset {
                return Ok(fetched);
            }
            let _turn = self
                .reader
                .decompression()
                .for_sparse(&fetched.batches)
                .await;
            fetched.batches = with_records(fetched.batches, from.offset);
            if !fetched.batches.is_empty() {
                return Ok(fetched);
            }
            (from, amount.bytes) = (fetched.next, amount.bytes.max(GAP_READ_BYTES));
        }
    }
}

impl Reader {
    /// The end that the lag of a group at `next` counts to: `stable`, less a gap just before it.
    #[boxed]
    pub(super) async fn end_for_group(
        &self,
        handle: &PartitionHandle,
        next: Offset,
        stable: Offset,
    ) -> Offset {
        if next == stable {
            return stable;
        }
        let turn = |bytes| self.decompression().take(bytes);
        let end = handle.end_before_copies(turn).await.min(stable);
        let topic = self.node.find_topic(&handle.name().topic);
        let is_compacted = topic.is_some_and(|it| it.cleanup.compacts());
        let end = handle.end_of_records(end, is_compacted, turn).await;
        if next < stable { end.max(next) } else { end }
    }

    /// As [`Source::fetch_records`], from the leader.
    pub(crate) async fn fetch_records(
        self: &Arc<Self>,
        topic: &TopicName,
        partition: Partition,
        from: FetchPosition,
        amount: impl Into<Amount>,
    ) -> Result<Fetched, FetchError> {
        let source = self.source(topic, partition, ReadReplica::Leader);
        source.fetch_past_gaps(from, amount.into()).await
    }
}
