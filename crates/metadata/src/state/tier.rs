//! What changes the object storage settings and pointers of topics (PROTOCOL 2.22).

use super::{Change, State};
use crate::catalog::CatalogEntry;
use crate::tier::{pointer_entry, settings_entry};
use pilgrimage_core::tier::Commit;
use pilgrimage_core::types::{TierSettings, TopicId};

impl State {
    /// O1: applies a leader's commit unless it is stale, and says whether it did.
    pub(crate) fn commit_pointer(&mut self, commit: &Commit, changes: &mut Vec<Change>) -> bool {
        let (topic, partition, view) = (commit.topic, commit.partition, &self.view);
        let record = view.partition(topic, partition);
        let record = record.filter(|_| view.catalog.tier_of(topic).tiered);
        let before = view.catalog.pointer(topic, partition);
        let Some(after) = record.and_then(|record| before.after(commit, record.leader_epoch))
        else {
            return false;
        };
        if after.has_cold_records() && view.cleanup_of(topic).compacts() {
            return false;
        }
        self.write_entry(pointer_entry(topic, partition, &after), changes);
        self.view.applied += 1;
        true
    }

    pub(super) fn put_tier(
        &mut self,
        topic: TopicId,
        settings: &TierSettings,
        changes: &mut Vec<Change>,
    ) {
        let catalog = self.view.catalog.clone();
        if catalog.stored_tier_of(topic) == *settings {
            return;
        }
        self.write_entry(settings_entry(topic, settings), changes);
        for (partition, pointer) in catalog.pointers(topic).filter(|_| !settings.tiered) {
            self.write_entry(pointer_entry(topic, partition, &pointer.emptied()), changes);
        }
    }

    pub(super) fn write_entry(&mut self, entry: CatalogEntry, changes: &mut Vec<Change>) {
        self.put_entry(entry.clone());
        changes.push(Change::Catalog(entry));
    }
}
