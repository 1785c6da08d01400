//! What this node's replicas have counted, for its metrics.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::collections::BTreeMap;

use super::Admin;
use pilgrimage_core::types::{Offset, Partition, TopicId, TopicName};
use pilgrimage_node::node::Topic;
use pilgrimage_storage::CompactionStats;

/// A topic with replicas on this node.
#[non_exhaustive]
pub struct TopicCounts {
    pub name: TopicName,
    pub id: TopicId,
    pub is_compacted: bool,
    /// Whether a replica on any node is younger than those that were created with it.
    pub has_moved: bool,
    pub replicas: Vec<ReplicaCounts>,
}

#[non_exhaustive]
pub struct ReplicaCounts {
    pub partition: Partition,
    pub generation: u64,
    pub bytes: u64,
    pub high_watermark: Offset,
    pub compaction: CompactionStats,
    /// Whether it knows what is committed.
    pub is_in_sync: bool,
    /// Whether the partition still has its first leader and replicas, so that this one has copied no past.
    pub is_original: bool,
}

impl Admin {
    pub fn topic_counts(&self) -> Vec<TopicCounts> {
        let topics = self.node.topics();
        let all = topics.values().map(|topic| TopicCounts {
            name: topic.entry.name.clone(),
            id: topic.entry.id,
            is_compacted: topic.cleanup.compacts(),
            has_moved: has_moved(topic),
            replicas: self.replica_counts(topic),
        });
        all.filter(|it| !it.replicas.is_empty()).collect()
    }

    fn replica_counts(&self, topic: &Topic) -> Vec<ReplicaCounts> {
        let own = self.node.id();
        let replicas = topic.partitions.iter().filter_map(|place| {
            let (handle, record) = (place.hosted.as_ref()?, &place.record);
            let (log, role) = (handle.reader(), handle.role());
            let generation = record.replica(own)?.generation;
            Some(ReplicaCounts {
                partition: handle.name().partition,
                generation,
                bytes: log.stats().bytes,
                high_watermark: log.high_watermark(),
                compaction: log.compaction_stats(),
                is_in_sync: record.isr.contains(&own) && (!role.leads || role.caught_up),
                is_original: record.leader_epoch == record.first_epoch
                    && record.replicas.iter().all(|it| it.generation == generation),
            })
        });
        replicas.collect()
    }
}

/// The replicas of partitions that were created together start with the same generation.
fn has_moved(topic: &Topic) -> bool {
    let mut first = BTreeMap::new();
    topic.partitions.iter().any(|place| {
        let mut generations = place.record.replicas.iter().map(|it| it.generation);
        generations.any(|it| *first.entry(place.record.added_at).or_insert(it) != it)
    })
}
