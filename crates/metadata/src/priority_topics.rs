//! The mark of each priority's topic: a catalog entry that is created and deleted with it. From cluster level 10.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::collections::BTreeSet;

use super::catalog::{Catalog, CatalogEdit};
use super::view::View;
use pilgrimage_core::types::{Priority, PriorityTopic, TopicId, TopicName};

const ENTRY: &str = "priority";
/// An entry of the base. It cannot be written once that is deleted, so no priority's topic is left without one.
const BASE_ENTRY: &str = "has-priorities";

impl Catalog {
    /// The entry that the creation of such a topic replaces. Its deletion does not.
    pub const PRIORITY_TOPICS: &str = "priority-topics/revision";

    pub fn is_priority_topic(&self, topic: TopicId) -> bool {
        self.topic_entry(topic, ENTRY).is_some()
    }

    pub fn priority_topic(&self, topic: TopicId) -> Option<PriorityTopic> {
        serde_json::from_str(self.topic_entry(topic, ENTRY)?).ok()
    }

    pub fn all_priority_topics(&self) -> impl Iterator<Item = PriorityTopic> {
        let entries = self.of_all_topics(ENTRY);
        entries.filter_map(|json| serde_json::from_str(json).ok())
    }

    /// The edit that marks a topic in the change that creates it.
    pub fn mark_priority_topic(mark: &PriorityTopic) -> CatalogEdit {
        let key = Self::topic_key(mark.id, ENTRY);
        let json = serde_json::to_string(mark).unwrap_or_default();
        let writes = [
            (key.clone(), json),
            (Self::topic_key(mark.base, BASE_ENTRY), "true".into()),
            (Self::PRIORITY_TOPICS.into(), mark.id.to_string()),
        ];
        CatalogEdit {
            expected: (key, None),
            writes: Vec::from(writes.map(|(key, value)| (key, Some(value.into())))),
        }
    }
}

impl View {
    /// The base and the priority of a topic that is marked.
    pub fn priority_of<'a>(&self, topic: &'a TopicName) -> Option<(&'a str, Priority)> {
        let is_marked =
            || (self.topic(topic)).is_some_and(|it| self.catalog.is_priority_topic(it.id));
        Priority::split(topic.as_str()).filter(|_| is_marked())
    }

    /// The marked topics of this base.
    pub fn priority_topics(&self, base: &str) -> BTreeSet<TopicName> {
        let names = Priority::WITH_TOPIC.into_iter();
        let names = names.filter_map(|it| it.topic(base).ok());
        names.filter(|it| self.priority_of(it).is_some()).collect()
    }
}
