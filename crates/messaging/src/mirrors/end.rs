//! Tells where a mirror ends, and with which record. The command that copies stores nothing, and continues from this.

use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};

use super::{MirrorError, Mirrors};
use crate::groups::offsets::AT_ONCE;
use crate::{FetchError, From, GroupError};
use pilgrimage_api::v1::{MirrorPartition, MirroredRecord};
use pilgrimage_core::record::kafka::mirrored_checksum;
use pilgrimage_core::record::{Batch, split_batches};
use pilgrimage_core::tasks::{boxed, bulk};
use pilgrimage_core::types::{Offset, Partition, TopicId, TopicName};
use pilgrimage_node::node::Topic;
use pilgrimage_node::node::rpc::{NotLeader, PartitionKey, ask, bare};
use pilgrimage_node::partition::PartitionHandle;
use pilgrimage_storage::ReadError;

/// Enough for the empty batches before a start at offset 2^40.
const GAP_READ_BYTES: usize = 64 * 1024;

type Response = Result<Result<MirrorPartition, FetchError>, NotLeader>;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct DescribeCopy(PartitionKey);

ask!(DescribeCopy, "/partition/describe-copy", Bulk, Response);

impl Mirrors {
    /// How far a partition is copied.
    #[boxed]
    pub async fn partition(
        &self,
        (name, id): (&TopicName, TopicId),
        partition: Partition,
    ) -> Result<MirrorPartition, MirrorError> {
        let topic = self.topic(name, id).await?;
        if !topic.is_mirror {
            self.find(name).await?;
        }
        let described = self
            .node
            .at_leader(&topic, partition, DescribeCopy, &[], |handle| {
                let topic = &topic;
                async move { self.describe_here(topic, &handle).await.map(bare) }
            });
        Ok(described.await?.0.map_err(GroupError::from)?)
    }

    /// The ends of all partitions, which cover every acknowledged append.
    pub(super) async fn ends(&self, topic: &Topic) -> Result<Vec<u64>, MirrorError> {
        let ends = (0..topic.entry.settings.partitions)
            .map(|index| (self.reader).resolve(&topic.entry.name, Partition(index), From::Latest));
        let ends = stream::iter(ends).buffered(AT_ONCE).map_ok(|end| end.0);
        Ok(ends.try_collect().await.map_err(GroupError::from)?)
    }

    /// Serves [`DescribeCopy`].
    pub(crate) async fn serve_describe(&self, DescribeCopy(key): DescribeCopy) -> Response {
        let (topic, handle) = self.node.led_partition(key)?;
        self.describe_here(&topic, &handle).await
    }

    async fn describe_here(&self, topic: &Arc<Topic>, handle: &PartitionHandle) -> Response {
        if let Err(error) = self.node.confirm_end(handle).await? {
            return Ok(Err(error.into()));
        }
        let (start, end) = (handle.start(), handle.reader().high_watermark());
        let found = async {
            let gap = leading_gap(handle, start, end).await?;
            Ok((gap, self.last_record(topic, handle, end).await?))
        };
        let (leading_gap, last) = match found.await {
            Ok(found) => found,
            Err(ReadError::Closed) => return Err(NotLeader::default()),
            Err(error) => return Ok(Err(self.reader.unread(handle, start, error))),
        };
        let appended = handle.reader().last_append_time();
        let idle_ms = appended.map(|time| self.node.now().0.saturating_sub(time.0));
        Ok(Ok(MirrorPartition {
            start: start.0,
            end: end.0,
            leading_gap,
            last,
            idle_ms: idle_ms.map(|ms| ms.try_into().unwrap_or(0)),
        }))
    }

    async fn last_record(
        &self,
        topic: &Topic,
        handle: &PartitionHandle,
        end: Offset,
    ) -> Result<Option<MirroredRecord>, ReadError> {
        let decompression = self.reader.decompression();
        let turn = |bytes| decompression.take(bytes);
        let end = (handle.end_of_records(end, topic.cleanup.compacts(), turn)).await;
        if end <= handle.start() {
            return Ok(None);
        }
        let offset = Offset(end.0 - 1);
        let mut bytes = handle.read(offset, 1).await?;
        let turn = decompression.for_batches(&bytes).await;
        let find = move || {
            let (_turn, batch) = (turn, Batch::take(&mut bytes).ok()?);
            let unpacked = batch.unpack().ok()?;
            let found = unpacked.records().skip_to(offset).next()?.ok();
            let record = found.filter(|it| it.offset == offset)?;
            let checksum = mirrored_checksum(record.timestamp, record.key, record.value);
            let offset = offset.0;
            Some(MirroredRecord { offset, checksum })
        };
        bulk::spawn(find).await.or(Err(ReadError::Closed))
    }
}

/// The offsets from 0 on that are in empty batches.
async fn leading_gap(
    handle: &PartitionHandle,
    start: Offset,
    end: Offset,
) -> Result<u64, ReadError> {
    if start != Offset::ZERO || end == start || handle.reader().log_start() != start {
        return Ok(0);
    }
    let batches = split_batches(handle.read(start, GAP_READ_BYTES).await?).unwrap_or_default();
    let empty = batches.iter().take_while(|it| it.header.record_count == 0);
    Ok(empty.last().map_or(0, |it| it.header.end_offset().0))
}
