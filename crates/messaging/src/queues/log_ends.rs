//! The ends of a queue's partitions, which its coordinator learns from consumers.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::MessageReader;
use crate::read::any_changed;
use pilgrimage_core::types::{Offset, Partition, TopicId};

/// Older ends are read again, because a broken connection may hide that a topic has grown.
const MAX_AGE: Duration = Duration::from_secs(1);

pub(super) struct LogEnds {
    /// The topics, each with its number of partitions.
    pub(super) followed: Vec<(TopicId, u32)>,
    pub(super) offsets: Vec<(TopicId, Partition, Offset)>,
    progress: Vec<watch::Receiver<u64>>,
    read_at: Instant,
}

impl LogEnds {
    pub(super) async fn read(reader: &MessageReader, followed: Vec<(TopicId, u32)>) -> Self {
        let names = reader.node.names(followed.iter().map(|(topic, _)| *topic));
        // Subscribed before the ends are read, so that no record in between is missed.
        let mut progress = Vec::new();
        for name in names.values() {
            if let Some(topic) = reader.node.find_topic(name) {
                progress.push(reader.reader.progress_of(&topic));
            }
        }
        let offsets = reader.ends(&followed, &names).await;
        Self {
            followed,
            offsets,
            progress,
            read_at: Instant::now(),
        }
    }

    /// Whether this node knows all the topics, and all their partitions have responded.
    pub(super) fn is_complete(&self) -> bool {
        let partitions: usize = self.followed.iter().map(|it| it.1 as usize).sum();
        self.progress.len() == self.followed.len() && self.offsets.len() == partitions
    }

    /// Whether they serve a consumer that then waits until they have [`changed`](Self::changed).
    pub(super) fn is_current(&self) -> bool {
        let has_changed = |topic: &watch::Receiver<u64>| topic.has_changed().unwrap_or(true);
        self.is_complete()
            && self.read_at.elapsed() < MAX_AGE
            && !self.progress.iter().any(has_changed)
    }

    /// Returns when a topic may have grown since they were read.
    pub(super) async fn changed(&self) {
        let mut progress = self.progress.clone();
        any_changed(&mut progress).await;
    }
}
