//! The cleanup settings of topics: a catalog entry that is written in the same Raft entry as its topic.

use super::catalog::{Catalog, CatalogEntry};
use super::view::View;
use pilgrimage_core::types::{CleanupSettings, TopicId};

const ENTRY: &str = "cleanup";

impl View {
    /// A topic's cleanup settings. They change only together with its [`TopicEntry`](super::TopicEntry).
    pub fn cleanup_of(&self, topic: TopicId) -> CleanupSettings {
        let entry = self.catalog.get(&Catalog::topic_key(topic, ENTRY));
        let parsed = entry.and_then(|json| serde_json::from_str(json).ok());
        parsed.unwrap_or_default()
    }
}

/// The entry that stores `settings`. The defaults have none.
pub(super) fn entry(topic: TopicId, settings: &CleanupSettings) -> CatalogEntry {
    let json = serde_json::to_string(settings).ok();
    let stored = json.filter(|_| *settings != CleanupSettings::default());
    (Catalog::topic_key(topic, ENTRY), stored.map(Into::into))
}
