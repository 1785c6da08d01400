//! Finds since when the oldest of some records has been due. Their leader reads them, so they do not count as traffic.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Queues;
use super::look::deliver_at;
use crate::read::RecordCursor;
use pilgrimage_core::record::RedrivenCopy;
use pilgrimage_core::types::{Capability, GroupName, Offset, Partition, Timestamp, TopicId};
use pilgrimage_engine::queue::Ranges;
use pilgrimage_node::node::rpc::{Ask, NotLeader, PartitionKey, ask};
use pilgrimage_node::partition::PartitionHandle;

/// The bytes of delayed records after which a search gives up. Usually its first record settles it.
const SEARCH_BYTES: usize = 1024 * 1024;

/// The response is none if no due record was found. From cluster level 9.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FindOldestDue {
    key: PartitionKey,
    queue: GroupName,
    offsets: Ranges,
}

ask!(
    FindOldestDue,
    "/partition/oldest-due",
    Bulk,
    Result<Option<Timestamp>, NotLeader>
);

struct Search {
    request: FindOldestDue,
    now: Timestamp,
    from: Offset,
    bytes: usize,
    oldest: Option<Timestamp>,
}

impl Search {
    /// None if the search is over.
    fn on_batches(&mut self, mut cursor: RecordCursor) -> Option<()> {
        let before = self.from;
        while !cursor.is_empty() && self.bytes < SEARCH_BYTES {
            let batch = cursor.next_batch().ok()?;
            for record in batch.decompress().ok()?.records().skip_to(self.from) {
                let record = record.ok()?;
                let is_foreign = RedrivenCopy::of(&batch.header, &record)
                    .is_some_and(|it| !it.is_for(&self.request.queue));
                if is_foreign || !self.request.offsets.contains(record.offset.0) {
                    continue;
                }
                // A rewritten batch may not know its append time.
                let appended = Some(batch.header.append_time)
                    .filter(|it| it.0 != 0)
                    .unwrap_or(record.timestamp);
                let due = deliver_at(&record).map_or(appended, |it| it.max(appended));
                if due <= self.now.max(appended) {
                    self.oldest = self.oldest.into_iter().chain([due]).min();
                }
                // No later record can have been due before its append.
                if self.oldest.is_some_and(|it| it <= appended) {
                    return None;
                }
            }
            (self.from, self.bytes) = (batch.header.end_offset(), self.bytes + batch.weight());
        }
        (before < self.from && self.bytes < SEARCH_BYTES).then_some(())
    }
}

impl Queues {
    /// None if the partition's leader does not tell.
    pub(super) async fn oldest_due(
        &self,
        queue: &GroupName,
        (id, partition, offsets): &(TopicId, Partition, Ranges),
    ) -> Option<Timestamp> {
        let topic = self
            .node
            .topic_by_id(*id)
            .filter(|_| self.node.allows(Capability::QueueReports))?;
        let request = |key| FindOldestDue {
            key,
            queue: queue.clone(),
            offsets: offsets.clone(),
        };
        let found = self
            .node
            .at_leader(&topic, *partition, request, &[], |handle| async move {
                let key = PartitionKey {
                    topic: *id,
                    partition: *partition,
                };
                Ok((
                    self.oldest_due_here(&handle, request(key)).await,
                    Bytes::new(),
                ))
            });
        found.await.ok()?.0
    }

    async fn oldest_due_here(
        &self,
        handle: &PartitionHandle,
        request: FindOldestDue,
    ) -> Option<Timestamp> {
        let mut search = Search {
            request,
            now: self.node.now(),
            from: handle.start(),
            bytes: 0,
            oldest: None,
        };
        let reading = async {
            loop {
                let next = search
                    .request
                    .offsets
                    .within(search.from.0..u64::MAX)
                    .next()?;
                search.from = Offset(next.start);
                let batches = handle.read(search.from, search.bytes.max(1)).await.ok()?;
                search
                    .on_batches(RecordCursor::open(self.reader.decompression(), batches).await)?;
            }
        };
        let mut memory = self.reader.budget.reserve(SEARCH_BYTES).await;
        let _: Option<()> = memory.run(reading).await;
        search.oldest
    }

    /// Serves [`FindOldestDue`].
    pub(crate) async fn serve_oldest_due(
        &self,
        request: FindOldestDue,
    ) -> <FindOldestDue as Ask>::Answer {
        let (_, handle) = self.node.led_partition(request.key)?;
        Ok(self.oldest_due_here(&handle, request).await)
    }
}
