//! What commands do to topics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Change, State};
use crate::catalog::Catalog;
use crate::command::{Applied, Rejected};
use crate::topic_change::kept_replicas_prefix;
use crate::view::{DeletedTopic, TopicEntry};
use pilgrimage_core::types::{
    CleanupPatch, CleanupSettings, NodeId, TierPatch, Timestamp, TopicConfig, TopicId, TopicName,
    TopicPatch, TopicSettings, limits,
};

impl State {
    pub(super) fn create_topic(
        &mut self,
        name: &TopicName,
        id: TopicId,
        settings: &TopicSettings,
        (cleanup, tier): (CleanupPatch, TierPatch),
        at: Timestamp,
        changes: &mut Vec<Change>,
    ) -> Result<Applied, Rejected> {
        let cleanup = CleanupSettings::default().with(&cleanup)?;
        let settings = settings.with(&cleanup.restrict(&TopicPatch::default())?)?;
        let tier = self.view.catalog.tier_after(id, &tier, &cleanup)?;
        let (topics, catalog) = (&self.view.topics, &self.view.catalog);
        if let Some(existing) = topics.by_name.get(name) {
            return Err(Rejected::TopicExists {
                same_settings: existing.settings.satisfies(&settings)
                    && self.view.cleanup_of(existing.id) == cleanup
                    && (catalog.stored_tier_of(existing.id) == tier || !catalog.has_object_store()),
            });
        }
        if topics.by_id.contains_key(&id) || topics.deleted.contains_key(&id) {
            return Err(Rejected::TopicIdInUse { id });
        }
        if limits::TOPICS_PER_NODE <= topics.by_id.len() + topics.deleted.len() {
            return Err(Rejected::LimitReached {
                what: "topics".into(),
                max: limits::TOPICS_PER_NODE as u64,
            });
        }
        self.admit_partitions(settings.partitions)?;
        let places = self.places(&settings, settings.partitions)?;

        let topic = Arc::new(TopicEntry {
            name: name.clone(),
            id,
            settings,
            created_at: at,
            changed_at: at,
        });
        self.add_topic(topic.clone());
        changes.push(Change::PutTopic(topic.clone()));
        self.put_cleanup(id, &cleanup, changes);
        self.put_tier(id, &tier, changes);
        self.add_partitions(id, 0, places, None, changes);
        Ok(Applied::TopicCreated(topic))
    }

    pub(super) fn alter_topic(
        &mut self,
        name: &TopicName,
        patch: &TopicPatch,
        (cleanup, tier): (CleanupPatch, TierPatch),
        at: Timestamp,
        changes: &mut Vec<Change>,
    ) -> Result<Applied, Rejected> {
        let topic = self
            .view
            .topic(name)
            .ok_or(Rejected::TopicNotFound)?
            .clone();
        let (current, asked) = (
            topic.settings.partitions,
            patch.partitions.unwrap_or(topic.settings.partitions),
        );
        if asked < current {
            return Err(Rejected::FewerPartitions { current, asked });
        }
        let mut config =
            TopicConfig::from((topic.settings.clone(), self.view.cleanup_of(topic.id)));
        // A mirror grows with its origin, also if it is compacted.
        if self.view.catalog.is_mirror(topic.id) {
            config.settings.partitions = asked;
        }
        let whole = TopicPatch {
            cleanup: cleanup.cleanup,
            tombstone_retention_ms: cleanup.tombstone_retention_ms,
            min_compaction_lag_ms: cleanup.min_compaction_lag_ms,
            ..patch.clone()
        };
        let TopicConfig {
            settings, cleanup, ..
        } = config.with(&whole)?;
        let (tier_patch, tier) = (
            tier,
            self.view.catalog.tier_after(topic.id, &tier, &cleanup)?,
        );
        self.admit_partitions(asked - current)?;
        let places = self.places(&settings, asked - current)?;
        let min_before = topic.settings.min_insync_replicas;
        let min_changed = settings.min_insync_replicas != min_before;

        let topic = Arc::new(TopicEntry {
            settings,
            changed_at: at,
            ..TopicEntry::clone(&topic)
        });
        let topics = Arc::make_mut(&mut self.view.topics);
        topics.partitions += u64::from(asked - current);
        topics.by_name.insert(name.clone(), topic.clone());
        topics.by_id.insert(topic.id, topic.clone());
        changes.push(Change::PutTopic(topic.clone()));
        self.put_cleanup(topic.id, &cleanup, changes);
        self.put_tier(topic.id, &tier, changes);
        if patch.replication_factor.is_some() {
            self.delete_entries_under(kept_replicas_prefix(topic.id), changes);
        }
        if min_changed {
            self.min_insync_changed(&topic, min_before, changes);
        }
        self.add_partitions(topic.id, current, places, Some(at), changes);
        // Each topic grows by itself, because that depends on its own backlog.
        let shared = TopicPatch {
            partitions: None,
            ..patch.clone()
        };
        for name in self.view.priority_topics(name.as_str()) {
            // It refuses the change only if it was given settings of its own that contradict it.
            let further = (CleanupPatch::default(), tier_patch);
            let _ = self.alter_topic(&name, &shared, further, at, changes);
        }
        Ok(Applied::TopicAltered(topic))
    }

    fn put_cleanup(
        &mut self,
        topic: TopicId,
        cleanup: &CleanupSettings,
        changes: &mut Vec<Change>,
    ) {
        if self.view.cleanup_of(topic) != *cleanup {
            let entry = crate::cleanup::entry(topic, cleanup);
            self.put_entry(entry.clone());
            changes.push(Change::Catalog(entry));
        }
    }

    pub(super) fn delete_topic(
        &mut self,
        name: &TopicName,
        id: TopicId,
        at: Timestamp,
        changes: &mut Vec<Change>,
    ) -> Result<Applied, Rejected> {
        let partitions = match self.view.topic(name) {
            Some(topic) if topic.id == id => topic.settings.partitions,
            _ => return Err(Rejected::TopicNotFound),
        };
        for name in self.view.priority_topics(name.as_str()) {
            if let Some(id) = self.view.topic(&name).map(|it| it.id) {
                self.delete_topic(&name, id, at, changes)?;
            }
        }
        let topics = Arc::make_mut(&mut self.view.topics);
        topics.by_name.remove(name);
        topics.by_id.remove(&id);
        topics.partitions -= u64::from(partitions);
        let groups = self.positions.remove(&id).unwrap_or_default();
        self.position_count -= groups.values().map(BTreeMap::len).sum::<usize>();

        self.delete_entries_under(Catalog::topic_key(id, ""), changes);
        let holders = self.remove_partitions(id);
        let deleted = Arc::new(DeletedTopic {
            id,
            name: name.clone(),
            partitions,
            deleted_at: at,
            holders,
        });
        self.add_deleted(deleted.clone());
        changes.push(Change::DeleteTopic(deleted.clone()));
        Ok(Applied::TopicDeleted(deleted))
    }

    pub(super) fn finish_delete(
        &mut self,
        id: TopicId,
        node: NodeId,
        changes: &mut Vec<Change>,
    ) -> Result<Applied, Rejected> {
        let deleted = self.view.topics.deleted.get(&id);
        let deleted = deleted.ok_or(Rejected::TopicNotFound)?.clone();
        self.release_deleted(&deleted, node, changes);
        Ok(Applied::DeleteFinished)
    }

    /// A node holds no files of a deleted topic any more. With the last holder the topic is
    /// forgotten.
    pub(super) fn release_deleted(
        &mut self,
        deleted: &DeletedTopic,
        node: NodeId,
        changes: &mut Vec<Change>,
    ) {
        let mut holders = deleted.holders.clone();
        if !holders.remove(&node) {
            return;
        }
        let topics = Arc::make_mut(&mut self.view.topics);
        if holders.is_empty() {
            topics.deleted.remove(&deleted.id);
            topics.deleted_partitions -= u64::from(deleted.partitions);
            changes.push(Change::ForgetDeleted(deleted.id));
        } else {
            self.put_deleted(deleted, holders, changes);
        }
    }

    /// Sets who holds files of a deleted topic.
    pub(super) fn put_deleted(
        &mut self,
        deleted: &DeletedTopic,
        holders: BTreeSet<NodeId>,
        changes: &mut Vec<Change>,
    ) {
        let deleted = Arc::new(DeletedTopic {
            holders,
            ..deleted.clone()
        });
        let topics = Arc::make_mut(&mut self.view.topics);
        topics.deleted.insert(deleted.id, deleted.clone());
        changes.push(Change::PutDeleted(deleted));
    }

    fn admit_partitions(&self, more: u32) -> Result<(), Rejected> {
        let max = u64::from(limits::PARTITIONS_PER_NODE);
        let topics = &self.view.topics;
        if max < topics.partitions + topics.deleted_partitions + u64::from(more) {
            return Err(Rejected::LimitReached {
                what: "partitions".into(),
                max,
            });
        }
        Ok(())
    }

    /// Adds a topic, unless its name or id is taken: then returns false.
    pub(crate) fn add_topic(&mut self, topic: Arc<TopicEntry>) -> bool {
        let topics = Arc::make_mut(&mut self.view.topics);
        if topics.by_name.contains_key(&topic.name) || topics.by_id.contains_key(&topic.id) {
            return false;
        }
        topics.partitions += u64::from(topic.settings.partitions);
        topics.by_name.insert(topic.name.clone(), topic.clone());
        topics.by_id.insert(topic.id, topic);
        true
    }

    /// Lists a topic as deleted, unless it is live: then returns false.
    pub(crate) fn add_deleted(&mut self, deleted: Arc<DeletedTopic>) -> bool {
        let topics = Arc::make_mut(&mut self.view.topics);
        if topics.by_id.contains_key(&deleted.id) {
            return false;
        }
        topics.deleted_partitions += u64::from(deleted.partitions);
        topics.deleted.insert(deleted.id, deleted);
        true
    }
}
