//! What the catalog stores of a topic that is, or was, the mirror of a Kafka topic.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::catalog::{Catalog, CatalogEntry};
use pilgrimage_core::types::TopicId;

/// The entry has one name before the move and another after it, so that the state is known without parsing.
const MIRRORED: &str = "mirror";
const MOVED: &str = "moved-mirror";

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MirrorEntry {
    /// Kafka's id of its cluster.
    pub cluster: String,
    /// Kafka's id of the topic; empty if it has none.
    pub topic: String,
    /// Whether the topic gets append times at its move. Until then they would replace Kafka's.
    pub has_append_time: bool,
    /// The Kafka ids of the groups whose offsets were copied.
    pub groups: BTreeSet<String>,
    /// Where each partition ended at the move; none before it.
    pub ends: Option<Vec<u64>>,
}

impl MirrorEntry {
    /// The key under which it is stored for this topic.
    pub fn key(&self, topic: TopicId) -> String {
        Catalog::topic_key(topic, self.ends.as_ref().map_or(MIRRORED, |_| MOVED))
    }

    /// The write that stores it.
    pub fn write(&self, topic: TopicId) -> CatalogEntry {
        let json = serde_json::to_string(self).ok();
        (self.key(topic), json.map(Into::into))
    }
}

impl Catalog {
    /// Whether the topic takes only the records of its origin.
    pub fn is_mirror(&self, topic: TopicId) -> bool {
        self.topic_entry(topic, MIRRORED).is_some()
    }

    /// Whether it is or was a mirror.
    pub fn has_copied_records(&self, topic: TopicId) -> bool {
        self.is_mirror(topic) || self.topic_entry(topic, MOVED).is_some()
    }

    /// None for a topic that never was a mirror.
    pub fn mirror_of(&self, topic: TopicId) -> Option<MirrorEntry> {
        let stored = [MIRRORED, MOVED].map(|name| self.topic_entry(topic, name));
        serde_json::from_str(stored.into_iter().flatten().next()?).ok()
    }
}
