//! The topic table: every topic with its partitions and this node's replicas of them.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::sync::watch;

use super::Node;
use super::error::{TopicError, UnknownPartition};
use super::rpc::{NotLeader, PartitionKey};
use crate::partition::PartitionHandle;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{
    CleanupPatch, CleanupSettings, Partition, PartitionRecord, TierPatch, TopicId, TopicName,
    TopicPartition,
};
use pilgrimage_metadata::{Applied, ApplyError, ChunkedMap, Command, TopicEntry, View};

/// All topics by name. A change publishes a clone that shares the unchanged entries.
pub(crate) type TopicMap = ChunkedMap<TopicName, Arc<Topic>>;

/// A topic at work: its metadata, and what this node has of its partitions.
pub struct Topic {
    pub entry: Arc<TopicEntry>,
    /// From the same view as `entry`, which is replaced whenever these change.
    pub cleanup: CleanupSettings,
    /// Whether it takes only the records of its origin at Kafka. Also from the same view.
    pub is_mirror: bool,
    /// Index = partition.
    pub partitions: Vec<Place>,
    /// Changes whenever readers may see more, here or elsewhere.
    pub progress: watch::Sender<u64>,
    /// Changes whenever readers may see more of what this node leads.
    pub led: watch::Sender<u64>,
    pub sticky: Arc<Sticky>,
    /// Somebody has had the idempotency keys read that are in the logs here.
    pub keys_read: Arc<AtomicBool>,
}

impl Topic {
    /// A topic of a rehearsed view, against which to validate records.
    pub fn planned(view: &View, name: &TopicName) -> Option<Self> {
        let entry = view.topic(name)?.clone();
        let places = view.partitions_of(entry.id).map(|(_, record)| Place {
            record: record.clone(),
            hosted: None,
            failed: None,
        });
        Some(Self {
            cleanup: view.cleanup_of(entry.id),
            is_mirror: view.catalog.is_mirror(entry.id),
            partitions: places.collect(),
            entry,
            progress: watch::Sender::new(0),
            led: watch::Sender::new(0),
            sticky: Arc::default(),
            keys_read: Arc::default(),
        })
    }

    /// The partition's handle, if this node leads it now.
    pub fn leading(
        &self,
        partition: Partition,
    ) -> Result<Option<&PartitionHandle>, UnknownPartition> {
        let hosted = self.place(partition)?.hosted.as_ref();
        Ok(hosted.filter(|handle| handle.role().leads))
    }

    pub fn place(&self, partition: Partition) -> Result<&Place, UnknownPartition> {
        self.partitions
            .get(partition.0 as usize)
            .ok_or_else(|| self.unknown(partition))
    }

    pub fn check_partition(&self, partition: Partition) -> Result<Partition, UnknownPartition> {
        self.place(partition).map(|_| partition)
    }

    /// Refuses a write to a mirror, which would take the offset of a record at Kafka.
    #[inline]
    pub fn check_writable(&self) -> Result<(), TopicError> {
        match self.is_mirror {
            true => Err(TopicError::Mirror(self.entry.name.clone())),
            false => Ok(()),
        }
    }

    /// The partition's name for people.
    pub fn name_of(&self, partition: Partition) -> TopicPartition {
        TopicPartition {
            topic: self.entry.name.clone(),
            partition,
        }
    }

    /// The partitions that this node has a copy of.
    pub fn hosted(&self) -> impl Iterator<Item = &PartitionHandle> {
        self.partitions
            .iter()
            .filter_map(|place| place.hosted.as_ref())
    }

    fn unknown(&self, partition: Partition) -> UnknownPartition {
        let partitions = self.partitions.len() as u32;
        UnknownPartition {
            topic: self.entry.name.clone(),
            partition,
            partitions,
        }
    }

    /// The topic with other partitions; readers and writers stay with it.
    pub(crate) fn with(&self, partitions: Vec<Place>) -> Self {
        Self {
            entry: self.entry.clone(),
            cleanup: self.cleanup,
            is_mirror: self.is_mirror,
            partitions,
            progress: self.progress.clone(),
            led: self.led.clone(),
            sticky: self.sticky.clone(),
            keys_read: self.keys_read.clone(),
        }
    }

    /// Wakes readers: there are other partitions, other leaders, or the topic is gone.
    pub(crate) fn wake(&self) {
        for word in [&self.progress, &self.led] {
            word.send_modify(|version| *version = version.wrapping_add(1));
        }
    }
}

/// One partition, as the cluster agrees, and this node's copy of it.
#[derive(Clone)]
pub struct Place {
    pub record: Arc<PartitionRecord>,
    pub hosted: Option<PartitionHandle>,
    /// Why this node cannot open its copy.
    pub failed: Option<Arc<str>>,
}

impl Node {
    /// A snapshot of the table.
    pub fn topics(&self) -> Arc<TopicMap> {
        self.topics.load_full()
    }

    /// The table itself, for the `replica` layer, which is its only writer.
    pub fn topic_table(&self) -> &Arc<ArcSwap<TopicMap>> {
        &self.topics
    }

    pub fn find_topic(&self, name: &TopicName) -> Option<Arc<Topic>> {
        self.topics.load().get(name).cloned()
    }

    pub fn topic_by_id(&self, id: TopicId) -> Option<Arc<Topic>> {
        let view = self.store().view();
        let name = view
            .borrow()
            .topic_by_id(id)
            .map(|entry| entry.name.clone())?;
        self.find_topic(&name).filter(|topic| topic.entry.id == id)
    }

    /// This node's copy of the partition.
    pub fn hosted(&self, key: PartitionKey) -> Option<PartitionHandle> {
        let topic = self.topic_by_id(key.topic)?;
        let place = topic.partitions.get(key.partition.0 as usize)?;
        place.hosted.clone()
    }

    /// Changes the metadata, and waits until this node works by it.
    #[boxed]
    pub async fn change(&self, command: Command) -> Result<Applied, ApplyError> {
        self.change_with(command, Default::default()).await
    }

    /// As [`change`](Self::change), for a command that creates or alters a topic together with its further settings.
    #[boxed]
    pub async fn change_with(
        &self,
        command: Command,
        extra: (CleanupPatch, TierPatch),
    ) -> Result<Applied, ApplyError> {
        let applied = match extra == Default::default() {
            true => self.apply_planned(command).await,
            false => self.store().apply_with(command, extra).await,
        };
        // Who is refused is told of what others have changed, and acts on it.
        if applied
            .as_ref()
            .is_err_and(|error| !matches!(error, ApplyError::Rejected(_)))
        {
            return applied;
        }
        self.settle().await;
        applied
    }

    /// Waits until this node works by what it knows.
    #[boxed]
    pub async fn settle(&self) {
        let now = self.view();
        let mut settled = self.settled();
        let reached = settled.wait_for(|settled| {
            now.applied <= settled.applied
                || (now.same_topics(settled) && now.same_partitions(settled))
        });
        // A broker that closes settles nothing any more; the change is made all the same.
        let _ = tokio::time::timeout(tuning::deadline(SETTLE), reached).await;
    }

    /// The names of these topics, as far as they exist.
    pub fn names(&self, ids: impl Iterator<Item = TopicId>) -> BTreeMap<TopicId, TopicName> {
        let view = self.view();
        let named = |id| Some((id, view.topic_by_id(id)?.name.clone()));
        ids.filter_map(named).collect()
    }

    /// Whether there certainly is no topic of this name: not only that this node has not heard of it.
    pub async fn is_deleted(&self, name: &TopicName) -> bool {
        let is_known = || self.store().view().borrow().topic(name).is_some();
        !is_known() && self.store().read_barrier().await.is_ok() && !is_known()
    }

    /// The partition, if it is led here.
    pub fn led_partition(
        &self,
        key: PartitionKey,
    ) -> Result<(Arc<Topic>, PartitionHandle), NotLeader> {
        let topic = self.topic_by_id(key.topic);
        let place = topic
            .as_ref()
            .and_then(|topic| topic.partitions.get(key.partition.0 as usize));
        let hosted = place.and_then(|place| place.hosted.as_ref());
        match (&topic, hosted) {
            (Some(topic), Some(handle)) if handle.role().leads => {
                Ok((topic.clone(), handle.clone()))
            }
            _ => Err(NotLeader {
                leader: place.and_then(|place| place.record.leader),
                epoch: place
                    .map(|place| place.record.leader_epoch)
                    .unwrap_or_default(),
            }),
        }
    }
}

/// How long a change that is made may take to show on this node.
const SETTLE: Duration = Duration::from_secs(10);

/// Chooses a partition for records without a key: the same one for a while, so that small requests
/// share a write and an fdatasync, then the next (KIP-480).
#[derive(Debug, Default)]
pub struct Sticky(AtomicU64);

impl Sticky {
    pub fn choose(&self, bytes: usize, partitions: u32) -> u32 {
        // Who has more than a turn's bytes has one turn: in steps of several, some partitions are never due.
        let bytes = (bytes as u64).min(STICKY_BYTES);
        let before = self.0.fetch_add(bytes, Ordering::Relaxed);
        ((before / STICKY_BYTES) % u64::from(partitions.max(1))) as u32
    }
}

/// Bytes after which keyless records move on to the next partition.
pub const STICKY_BYTES: u64 = 64 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_without_a_key_go_to_all_partitions_in_turn_however_long_they_are() {
        for bytes in [STICKY_BYTES, 4 * STICKY_BYTES, 16 * STICKY_BYTES + 64] {
            let sticky = Sticky::default();
            let chosen = (0..8).map(|_| sticky.choose(bytes as usize, 4));
            assert_eq!(chosen.collect::<Vec<_>>(), [0, 1, 2, 3, 0, 1, 2, 3]);
        }
        let sticky = Sticky::default();
        let chosen = (0..4).map(|_| sticky.choose(STICKY_BYTES as usize / 2, 4));
        assert_eq!(chosen.collect::<Vec<_>>(), [0, 0, 1, 1]);
    }
}
