//! The sources of each dead-letter topic: a catalog entry that is deleted with that topic. From cluster level 10.
#![allow(missing_docs, reason = "exported only to our other crates")]

use super::catalog::{Catalog, CatalogEntry};
use pilgrimage_core::auth::LetterSources;
use pilgrimage_core::types::TopicId;

const ENTRY: &str = "letter-sources";

impl Catalog {
    /// The entry that every change of such sources replaces. The deletion of a topic does not.
    pub const LETTER_SOURCES: &str = "letter-sources/revision";

    pub fn has_letter_sources(&self, topic: TopicId) -> bool {
        self.topic_entry(topic, ENTRY).is_some()
    }

    pub fn letter_sources(&self, topic: TopicId) -> Option<LetterSources> {
        serde_json::from_str(self.topic_entry(topic, ENTRY)?).ok()
    }

    pub fn all_letter_sources(&self) -> impl Iterator<Item = LetterSources> {
        let entries = self.of_all_topics(ENTRY);
        entries.filter_map(|json| serde_json::from_str(json).ok())
    }

    /// The writes that store `sources`, with a `revision` that was never used.
    pub fn letter_sources_writes(sources: &LetterSources, revision: String) -> Vec<CatalogEntry> {
        let json = serde_json::to_string(sources).unwrap_or_default();
        vec![
            (Self::topic_key(sources.id, ENTRY), Some(json.into())),
            (Self::LETTER_SOURCES.to_owned(), Some(revision.into())),
        ]
    }
}
