//! Applies the start offset that trims have committed in the metadata (PROTOCOL C4).

use std::sync::atomic::Ordering;

use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::handle::{Message, PartitionHandle, Shared};
use pilgrimage_core::replication::TrimmedOn;
use pilgrimage_core::types::{LeaderEpoch, Offset, Partition, TopicId};
use pilgrimage_metadata::Catalog;
use pilgrimage_storage::ReadError;

/// A partition's entry in the catalog.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct StartEntry {
    /// Trims have deleted the records below. It never falls.
    pub(crate) start: Offset,
    /// The leader epoch in which the entry was written.
    pub(crate) epoch: LeaderEpoch,
}

impl StartEntry {
    pub(crate) fn key(topic: TopicId, partition: Partition) -> String {
        Catalog::topic_key(topic, &format!("start/{partition}"))
    }

    pub(crate) fn read(catalog: &Catalog, topic: TopicId, partition: Partition) -> Self {
        let stored = catalog.parsed(&Self::key(topic, partition));
        stored.unwrap_or_default()
    }
}

impl Shared {
    pub(super) fn committed_start(&self) -> Offset {
        Offset(self.committed_start.load(Ordering::Acquire))
    }
}

impl PartitionHandle {
    /// Hides the records below the committed start from readers, and returns that start. A leader also deletes
    /// them; a follower waits for its leader's log start, because it can copy only whole batches.
    pub fn learn_start(&self, catalog: &Catalog) -> Offset {
        let before =
            StartEntry::read(catalog, self.reader().topic_id(), self.name().partition).start;
        self.shared
            .committed_start
            .fetch_max(before.0, Ordering::AcqRel);
        if self.role().leads && self.reader().log_start() < before {
            // The next maintenance pass retries a failure.
            let (reply, _) = oneshot::channel();
            self.tell(Message::Trim { before, reply });
        }
        before
    }

    /// Which replicas have deleted the records below `before`. None unless this replica leads.
    pub async fn trimmed_on(&self, before: Offset) -> Option<TrimmedOn> {
        let (reply, response) = oneshot::channel();
        self.tell(Message::TrimmedOn(before, reply));
        response.await.ok()
    }

    pub(super) fn check_not_trimmed(&self, from: Offset) -> Result<(), ReadError> {
        match from < self.shared.committed_start() {
            true => Err(ReadError::Trimmed {
                start: self.start(),
            }),
            false => Ok(()),
        }
    }
}
