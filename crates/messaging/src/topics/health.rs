//! Counts the unhealthy partitions of each topic, from the metadata alone.

use std::collections::BTreeMap;

use super::Topics;
use pilgrimage_api::v1::TopicHealth;
use pilgrimage_core::types::TopicName;

impl Topics {
    /// The topics that have an offline or under-replicated partition.
    pub fn unhealthy_topics(&self) -> BTreeMap<TopicName, TopicHealth> {
        let view = self.node.view();
        let mut topics = BTreeMap::new();
        for (topic, _, record) in view.partitions() {
            let Some(entry) = view.topic_by_id(topic) else {
                continue;
            };
            let min_insync = record.min_insync(entry.settings.min_insync_replicas);
            let without_leader = record.leader.is_none();
            let under_replicated = record.isr.len() < record.replicas.len();
            let under_min_in_sync = record.isr.len() < min_insync as usize;
            if !(without_leader || under_replicated || under_min_in_sync) {
                continue;
            }
            let health = topics.entry(entry.name.clone()).or_insert_with(|| {
                let mut health = TopicHealth::default();
                health.name = entry.name.to_string();
                health
            });
            health.without_leader += u32::from(without_leader);
            health.under_replicated += u32::from(under_replicated);
            health.under_min_in_sync += u32::from(under_min_in_sync);
        }
        topics
    }
}
