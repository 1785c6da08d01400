//! What a recovery or a restore does to the state of the node that goes on (PROTOCOL 2.20).

use std::sync::Arc;

use super::State;
use crate::restore::{RESTORED_AT, Restore};
use pilgrimage_core::replication::restore;
use pilgrimage_core::types::{LeaderEpoch, NodeId, PartitionRecord, Replica};

/// Command numbers that are skipped for each leader epoch. Producer ids and incarnations are such numbers.
const COMMANDS_PER_EPOCH: u64 = 1 << 16;

impl State {
    /// Not a command: other nodes get the result as a snapshot.
    pub(crate) fn restore(&mut self, restore: &Restore) {
        if let Some(export) = restore.backup.as_ref().and_then(|it| it.export.as_ref()) {
            *self = export.0.clone();
            self.move_all_to(restore.survivor);
        }
        for entry in &restore.entries {
            self.put_entry(entry.clone());
        }
        self.view.applied += u64::from(restore.skip) * COMMANDS_PER_EPOCH;
        let Some(backup) = &restore.backup else {
            return self.edit_all(|record| restore::keep_only(record, restore.survivor));
        };
        self.fence_all(&mut Vec::new());
        self.past_epoch = LeaderEpoch(self.past_epoch.0.saturating_add(restore.skip));
        self.edit_all(|record| restore::restore(record, restore.skip, &backup.present));
        self.put_entry((RESTORED_AT.into(), Some(backup.at.0.to_string().into())));
    }

    /// The id of the producer that the present command registers. It skips with the epochs (B5).
    pub(super) fn producer_id(&self) -> u64 {
        self.number() + u64::from(self.view.catalog.epoch_floor().0) * COMMANDS_PER_EPOCH
    }

    /// O8: forgets all nodes, and gives every partition to one that is about to register.
    fn move_all_to(&mut self, node: NodeId) {
        let generation = self.number();
        let partitions = self.view.partitions.clone();
        for (key, record) in partitions.entries() {
            let mut record = PartitionRecord::clone(record);
            restore::move_to(&mut record, Replica { node, generation });
            // A minimum that the cluster chose must not wait for nodes that may never come.
            let chosen = self.view.topic_by_id(key.0).filter(|topic| {
                1 < topic.settings.min_insync_replicas
                    && (topic.settings.auto_replication || topic.name.is_internal())
            });
            record.interim_min = chosen.map(|_| 1);
            self.insert_partition(*key, Arc::new(record));
        }
        self.view.nodes = Arc::default();
        let topics = Arc::make_mut(&mut self.view.topics);
        topics.deleted.clear();
        topics.deleted_partitions = 0;
    }

    fn edit_all(&mut self, edit: impl Fn(&mut PartitionRecord)) {
        let partitions = self.view.partitions.clone();
        for (key, record) in partitions.entries() {
            let mut record = PartitionRecord::clone(record);
            edit(&mut record);
            self.insert_partition(*key, Arc::new(record));
        }
    }
}
