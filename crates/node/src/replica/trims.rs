//! Commits the start offsets of trimmed partitions in the metadata (PROTOCOL C4).
#![allow(missing_docs, reason = "exported only to our other crates")]

use crate::node::Node;
use crate::node::rpc::PartitionKey;
use crate::partition::StartEntry;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{LeaderEpoch, Offset, Partition, TopicName};
use pilgrimage_metadata::tier::entry;
use pilgrimage_metadata::{ApplyError, CatalogEdit, View};

impl Node {
    /// The offset below which trims have deleted a partition's records, as far as this node knows.
    pub fn committed_start(&self, topic: &TopicName, partition: Partition) -> Offset {
        let view = self.view();
        let stored = |id| StartEntry::read(&view.catalog, id, partition).start;
        view.topic(topic).map_or(Offset::ZERO, |it| stored(it.id))
    }

    /// Raises the committed start, so that the leaders of all later epochs apply it. False if `epoch` has ended, or
    /// another change of the start came first.
    ///
    /// With a start of zero, it only fences the pending commits of earlier epochs.
    #[boxed]
    pub async fn commit_start(
        &self,
        key: PartitionKey,
        epoch: LeaderEpoch,
        start: Offset,
    ) -> Result<bool, ApplyError> {
        let mut controllers = self.store().leader();
        let first = *controllers.borrow_and_update();
        let replaced = async {
            let other = controllers.wait_for(|now| now.is_some() && *now != first);
            drop(other.await);
        };
        tokio::select! {
            biased;
            committed = self.propose_start(key, epoch, start) => return committed,
            () = replaced => {}
        }
        // A controller that hangs never responds, and the edit is idempotent. The first attempt may still apply.
        let retried = self.propose_start(key, epoch, start).await;
        retried.map_err(|error| ApplyError::Unknown(error.to_string()))
    }

    async fn propose_start(
        &self,
        key: PartitionKey,
        epoch: LeaderEpoch,
        start: Offset,
    ) -> Result<bool, ApplyError> {
        let PartitionKey { topic, partition } = key;
        let is_current = |view: &View| {
            let record = view.partition(topic, partition);
            record.is_some_and(|record| record.leader_epoch == epoch)
        };
        // The epoch and the expected entry must come from one view, or a fence could be missed.
        let view = self.view();
        let stored = StartEntry::read(&view.catalog, topic, partition);
        if !is_current(&view) || (start <= stored.start && stored.epoch == epoch) {
            return Ok(is_current(&view));
        }
        let (name, start) = (StartEntry::key(topic, partition), start.max(stored.start));
        let edit = CatalogEdit {
            expected: (name.clone(), view.catalog.get(&name).cloned()),
            writes: vec![entry(name, &StartEntry { start, epoch })],
        };
        Ok(self.store().edit_catalog(edit).await? && is_current(&self.view()))
    }
}
