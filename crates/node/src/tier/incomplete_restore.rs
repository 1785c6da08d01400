//! What a restore from the object store could not read. The catalog keeps it, so that every node can report it.

use serde::{Deserialize, Serialize};

use pilgrimage_core::types::{Timestamp, TopicName};
use pilgrimage_metadata::tier::entry;
use pilgrimage_metadata::{Catalog, CatalogEntry};

const KEY: &str = "tier/incomplete-restore";
/// Topics that are stored by name.
const NAMED: usize = 100;

/// A restore that met corrupt or missing objects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncompleteRestore {
    pub at: Timestamp,
    /// How many partitions lack records.
    pub partitions: usize,
    /// The first of their topics, by name.
    pub topics: Vec<TopicName>,
}

impl IncompleteRestore {
    /// `topics` has one name for each partition that lacks records. None if there are none.
    pub(super) fn new(at: Timestamp, mut topics: Vec<TopicName>) -> Option<Self> {
        let partitions = topics.len();
        topics.sort();
        topics.dedup();
        topics.truncate(NAMED);
        (partitions != 0).then_some(Self {
            at,
            partitions,
            topics,
        })
    }

    /// The last one of this cluster.
    pub fn stored(catalog: &Catalog) -> Option<Self> {
        catalog.parsed(KEY)
    }

    pub(super) fn entry(&self) -> CatalogEntry {
        entry(KEY, self)
    }
}
