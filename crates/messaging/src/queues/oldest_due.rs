//! Finds since when the oldest of some records has been due. Their leader reads them, so they do not count as traffic.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Queues;
use super::due_summaries::{STRETCH_BYTES, Selection};
use pilgrimage_core::types::{GroupName, Partition, Timestamp, TopicId};
use pilgrimage_engine::queue::Ranges;
use pilgrimage_node::node::rpc::{Ask, NotLeader, PartitionKey, ask};
use pilgrimage_node::partition::PartitionHandle;

/// The response is none if no due record was found.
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

impl Queues {
    /// None if the partition's leader does not tell.
    pub(super) async fn oldest_due(
        &self,
        queue: &GroupName,
        (id, partition, offsets): &(TopicId, Partition, Ranges),
    ) -> Option<Timestamp> {
        let topic = self.node.topic_by_id(*id)?;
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
        let selection = Selection {
            queue: Some(request.queue),
            only: request.offsets,
            end: handle.reader().last_stable_offset().0,
            is_compacted: self.node.view().cleanup_of(request.key.topic).compacts(),
            now: self.node.now(),
        };
        let search = self.backlogs.due_summaries.oldest_due(handle, selection);
        let mut memory = self.reader.budget.reserve(STRETCH_BYTES).await;
        memory.run(search).await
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
