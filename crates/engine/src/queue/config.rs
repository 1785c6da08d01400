//! The whole configuration of a queue, and whether anyone has chosen it (PROTOCOL Q39).

use std::collections::BTreeSet;

use pilgrimage_core::types::TopicName;
use serde::{Deserialize, Serialize};

use super::{Fairness, Queue, Settings};

/// Every setting of a queue.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueueConfig {
    /// Those that the embedded API takes.
    pub settings: Settings,
    /// Whether a newer record replaces the undelivered message of its key.
    pub latest_per_key: bool,
    /// The turns of keys, and the limits.
    pub fairness: Fairness,
    /// The topics whose messages go first.
    pub urgent: BTreeSet<TopicName>,
}

impl From<Settings> for QueueConfig {
    fn from(settings: Settings) -> Self {
        Self {
            settings,
            ..Self::default()
        }
    }
}

impl Queue {
    /// Its configuration.
    pub fn config(&self) -> QueueConfig {
        QueueConfig {
            settings: self.settings.clone(),
            latest_per_key: self.latest_per_key,
            // Nobody has configured the topics of priorities.
            fairness: Fairness {
                has_urgent: !self.urgent.is_empty(),
                ..self.fairness
            },
            urgent: self.urgent.clone(),
        }
    }

    /// Whether a submission has created it, and only scans have changed it since. It then stores nothing that would be lost
    /// if its first worker or a `PUT` replaced it.
    pub fn is_provisional(&self) -> bool {
        self.is_provisional
    }

    /// Marks a new queue. From cluster level 10.
    pub fn mark_provisional(&mut self) {
        self.is_provisional = true;
    }
}
