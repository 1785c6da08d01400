//! Cleanup settings and key compaction.

use serde::{Deserialize, Serialize};

use super::Topic;
pub use crate::types::{CleanupPatch, CleanupPolicy, CleanupSettings};

/// A topic with all its settings, as `GET /v1/topics/{topic}` returns it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TopicDetails {
    /// The topic and its other settings.
    #[serde(flatten)]
    pub topic: Topic,
    /// Its cleanup settings.
    #[serde(flatten)]
    pub cleanup: CleanupSettings,
}
