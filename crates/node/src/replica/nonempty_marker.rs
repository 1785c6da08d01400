//! Records which local replicas have had records (PROTOCOL N3, S3).
//!
//! A replica whose directory is gone looks like a complete, empty one. A file outside the log
//! directories tells them apart. It may lag by a second.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::node::{TopicMap, replace_file};
use pilgrimage_core::tasks::Tasks;
use pilgrimage_core::types::{Durability, NodeId, Offset, Partition, PartitionRecord, TopicId};

const FILE: &str = "copies.json";
/// How often it is looked whether further copies have records.
pub(super) const LOOK: Duration = Duration::from_secs(1);

/// A partition, and which of the copies that this node has had of it (G-1).
type Copy = (TopicId, Partition, u64);

/// What the file says, or is about to.
#[derive(Debug)]
pub(super) struct Witness {
    node: NodeId,
    filled: watch::Sender<Arc<BTreeSet<Copy>>>,
}

impl Witness {
    /// Reads the file, and keeps it up to date for as long as there is a witness.
    pub(super) fn open(storage: &Path, node: NodeId, tasks: &Tasks) -> Self {
        // What cannot be read proves nothing.
        let read = std::fs::read(storage.join(FILE)).unwrap_or_default();
        let known = serde_json::from_slice(&read).unwrap_or_default();
        let (filled, changes) = watch::channel(Arc::new(known));
        tasks.spawn("witness", write(storage.to_owned(), changes));
        Self { node, filled }
    }

    fn copy(&self, topic: TopicId, partition: Partition, record: &PartitionRecord) -> Option<Copy> {
        Some((topic, partition, record.replica(self.node)?.generation))
    }

    /// Whether this node's copy has had records.
    pub(super) fn has_seen(
        &self,
        topic: TopicId,
        partition: Partition,
        record: &PartitionRecord,
    ) -> bool {
        let copy = self.copy(topic, partition, record);
        copy.is_some_and(|copy| self.filled.borrow().contains(&copy))
    }

    /// Takes note of how the copies are now. One that is open and empty is known to the cluster as such. `ends`:
    /// the logs are about to be synced and closed.
    pub(super) fn look(&self, topics: &TopicMap, ends: bool) {
        let before = self.filled.borrow().clone();
        let mut now = BTreeSet::new();
        for topic in topics.values() {
            for (partition, place) in (0..).map(Partition).zip(&topic.partitions) {
                let copy = self.copy(topic.entry.id, partition, &place.record);
                // What it has acknowledged from memory may go with the power, and it leads on all the same.
                let may_vanish = !ends
                    && topic.entry.settings.durability == Durability::Replicated
                    && place.record.replicas.len() == 1;
                now.extend(copy.filter(|copy| match &place.hosted {
                    Some(log) if before.contains(copy) => log.reader().log_end() != Offset::ZERO,
                    Some(log) => !may_vanish && log.reader().high_watermark() != Offset::ZERO,
                    None => before.contains(copy),
                }));
            }
        }
        if now != *before {
            self.filled.send_replace(Arc::new(now));
        }
    }
}

async fn write(storage: PathBuf, mut changes: watch::Receiver<Arc<BTreeSet<Copy>>>) {
    while changes.changed().await.is_ok() {
        let (storage, filled) = (storage.clone(), changes.borrow_and_update().clone());
        let written = move || replace_file(&storage, FILE, &serde_json::to_vec(&*filled)?);
        if let Ok(Err(error)) = tokio::task::spawn_blocking(written).await {
            tracing::warn!(%error, "cannot record which replicas have records");
        }
    }
}
