//! Topics as this node knows them, for a protocol whose clients go to each partition's leader themselves.

mod follower;
mod read;
mod write;

pub use write::{OrderedAppend, OrderedBatch};

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::sync::watch;
use uuid::Uuid;

use crate::enforcement::Enforcement;
use crate::read::Reader;
use crate::topics::{Topics, tier_to_propose};
use crate::write::Writer;
use pilgrimage_core::record::Producer;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{
    Capability, CleanupSettings, Compression, LeaderEpoch, Offset, Partition, PartitionRecord,
    TierPatch, TierSettings, Timestamp, TopicConfig, TopicId, TopicName, TopicPartition,
    TopicPatch,
};
use pilgrimage_metadata::{Catalog, TopicEntry};
use pilgrimage_node::node::{
    CatalogError, Node, RouteError, Site, Topic, TopicError, UnknownPartition,
};
use pilgrimage_node::partition::{MaintainError, PartitionHandle};
use pilgrimage_node::replica::Replicas;
use pilgrimage_storage::LogReader;

/// This node's topic table without the internal topics, and the partitions that it leads.
pub struct LocalTopics {
    node: Arc<Node>,
    replicas: Arc<Replicas>,
    topics: Arc<Topics>,
    reader: Arc<Reader>,
    enforcement: Arc<Enforcement>,
    writer: Arc<Writer>,
}

impl LocalTopics {
    /// The catalog entry of a topic with the configs that Kafka clients have set.
    pub const KAFKA_CONFIGS: &str = "kafka-configs";

    pub(crate) fn new(
        node: &Arc<Node>,
        replicas: &Arc<Replicas>,
        topics: &Arc<Topics>,
        reader: &Arc<Reader>,
        enforcement: &Arc<Enforcement>,
        writer: &Arc<Writer>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            replicas: replicas.clone(),
            topics: topics.clone(),
            reader: reader.clone(),
            enforcement: enforcement.clone(),
            writer: writer.clone(),
        })
    }

    /// All topics, by name.
    pub fn all(&self) -> Vec<LocalTopic> {
        let topics = self.node.topics();
        let public = topics.values().filter(|it| !it.entry.name.is_internal());
        public.cloned().map(LocalTopic).collect()
    }

    /// The topic with this name, even if another node has only just created it.
    pub async fn by_name(&self, name: &TopicName) -> Result<LocalTopic, TopicError> {
        if name.is_internal() {
            return Err(TopicError::Reserved(name.clone()));
        }
        self.node.existing_topic(name).await.map(LocalTopic)
    }

    /// The same, with all changes that any node has acknowledged, if there is a controller to ask.
    pub async fn latest(&self, name: &TopicName) -> Result<LocalTopic, TopicError> {
        self.node.serve_catch_up().await;
        self.by_name(name).await
    }

    /// The topic with this id.
    pub fn by_id(&self, id: TopicId) -> Option<LocalTopic> {
        let topic = self.node.topic_by_id(id);
        topic
            .filter(|it| !it.entry.name.is_internal())
            .map(LocalTopic)
    }

    /// Catches up with the metadata if one of these ids is unknown: another node may have only just created its topic.
    pub async fn learn_of(&self, mut ids: impl Iterator<Item = TopicId>) {
        if ids.any(|id| self.node.topic_by_id(id).is_none())
            && self.reader.catch_up_metadata().await
        {
            Box::pin(self.node.settle()).await;
        }
    }

    /// The settings of a topic that is created now without any.
    pub fn defaults(&self) -> TopicConfig {
        self.topics.defaults().into()
    }

    /// A topic's object storage settings. Without a store, it is not tiered.
    pub fn tier(&self, id: TopicId) -> TierSettings {
        self.node.store().catalog().tier_of(id)
    }

    /// See [`Catalog::was_founded_with`].
    pub fn was_founded_with(&self, capability: Capability) -> bool {
        self.node.store().catalog().was_founded_with(capability)
    }

    /// The configs that Kafka clients have set on a topic, as the listener has encoded them.
    pub fn kafka_configs(&self, id: TopicId) -> Option<Arc<str>> {
        let catalog = self.node.store().catalog();
        catalog
            .get(&Catalog::topic_key(id, Self::KAFKA_CONFIGS))
            .cloned()
    }

    /// Replaces them by what `edit` makes of the latest ones.
    async fn edit_kafka_configs(
        &self,
        id: TopicId,
        edit: impl Fn(Option<Arc<str>>) -> Option<Arc<str>>,
    ) -> Result<(), CatalogError> {
        let key = Catalog::topic_key(id, Self::KAFKA_CONFIGS);
        let decide = |catalog: Arc<Catalog>| {
            let write = (key.clone(), edit(catalog.get(&key).cloned()));
            std::future::ready(Ok((vec![write], ())))
        };
        self.node.edit_catalog(&key, decide).await
    }

    /// Forgets the configs that Kafka clients have set, where `patch` replaces them. They would otherwise return when a
    /// compacted topic deletes again, or a topic compresses again.
    #[boxed]
    pub async fn forget_kafka_configs(
        &self,
        id: TopicId,
        patch: &TopicPatch,
    ) -> Result<(), CatalogError> {
        let is_replaced = |name: &str, value: &str| match name {
            "retention.ms" => patch.retention_ms.is_some(),
            "retention.bytes" => patch.retention_bytes.is_some(),
            "compression.type" => {
                value == "zstd" && patch.compression == Some(Compression::Producer)
            }
            _ => false,
        };
        let without = |stored: Option<Arc<str>>| {
            let mut configs: BTreeMap<String, String> = serde_json::from_str(&stored?).ok()?;
            configs.retain(|name, value| !is_replaced(name, value));
            serde_json::to_string(&configs).ok().map(Arc::from)
        };
        let stored = self.kafka_configs(id);
        match without(stored.clone()) == stored {
            true => Ok(()),
            false => self.edit_kafka_configs(id, without).await,
        }
    }

    /// Validates the object storage settings of a new or altered topic that is to have `cleanup`, and changes nothing.
    pub fn check_tier(
        &self,
        name: &TopicName,
        tier: &TierPatch,
        cleanup: &CleanupSettings,
    ) -> Result<(), TopicError> {
        let (node, tier) = (&self.node, tier_to_propose(name, tier)?);
        let id = node.find_topic(name).map(|it| it.entry.id);
        let id = id.unwrap_or(TopicId(Uuid::nil()));
        node.store().catalog().tier_after(id, &tier, cleanup)?;
        Ok(())
    }

    /// The bytes on this node's disk of each of its replicas of the topic.
    pub fn replica_sizes(&self, topic: &LocalTopic) -> impl Iterator<Item = (Partition, u64)> {
        let places = topic.0.partitions.iter().zip(0..);
        places.filter_map(|(place, index)| {
            let stats = place.hosted.as_ref()?.reader().stats();
            Some((Partition(index), stats.bytes))
        })
    }

    /// This node's storage directory, and the total and the free bytes of its disk.
    pub fn disk(&self) -> (String, u64, u64) {
        let node = &self.node;
        let (total, free) = (&node.space().total, &node.space().free);
        let (total, free) = (total.load(Ordering::Relaxed), free.load(Ordering::Relaxed));
        (node.options().storage.display().to_string(), total, free)
    }

    /// A partition that this node leads; [`RouteError::NoLeader`] if it does not.
    pub async fn led(
        self: &Arc<Self>,
        LocalTopic(topic): &LocalTopic,
        partition: Partition,
    ) -> Result<LedPartition, RouteError> {
        let node = &self.node;
        let is_elected = topic.place(partition)?.record.leader == Some(node.id());
        let site = match topic.leading(partition)? {
            Some(handle) => Some(Site::Here(handle.clone())),
            // Its task is about to hear of it.
            None if is_elected => Some(Box::pin(node.site(topic, partition)).await?),
            None => None,
        };
        let Some(Site::Here(handle)) = site else {
            let partition = topic.name_of(partition);
            return Err(RouteError::NoLeader { partition });
        };
        Ok(LedPartition {
            local: self.clone(),
            topic: LocalTopic(topic.clone()),
            handle,
            reads_uncommitted: false,
            follows: false,
        })
    }
}

/// A topic's metadata at the time of its lookup. It does not give away the tasks of its partitions.
#[derive(Clone)]
pub struct LocalTopic(Arc<Topic>);

impl LocalTopic {
    /// Its name, id and settings.
    pub fn entry(&self) -> &TopicEntry {
        &self.0.entry
    }

    /// Whether and how it is compacted.
    pub fn cleanup(&self) -> CleanupSettings {
        self.0.cleanup
    }

    /// Refuses a write to a mirror.
    pub fn check_writable(&self) -> Result<(), TopicError> {
        self.0.check_writable()
    }

    /// The leader and the replicas of each partition, in order.
    pub fn records(&self) -> impl Iterator<Item = &PartitionRecord> {
        self.0.partitions.iter().map(|place| &*place.record)
    }

    /// The leader and the replicas of one partition.
    pub fn record(&self, partition: Partition) -> Result<&PartitionRecord, UnknownPartition> {
        Ok(&self.0.place(partition)?.record)
    }

    /// This node's replica of a partition, whether it leads or follows.
    pub fn replica(&self, partition: Partition) -> Result<LocalReplica, RouteError> {
        let hosted = self.0.place(partition)?.hosted.clone();
        hosted
            .map(LocalReplica)
            .ok_or_else(|| RouteError::NoLeader {
                partition: self.0.name_of(partition),
            })
    }

    /// The partition, if the topic has it.
    pub fn check_partition(&self, partition: Partition) -> Result<Partition, UnknownPartition> {
        self.0.check_partition(partition)
    }
}

/// A replica on this node, for inspecting it.
pub struct LocalReplica(PartitionHandle);

impl LocalReplica {
    /// Its log.
    pub fn log(&self) -> &LogReader {
        self.0.reader()
    }

    /// The last sequence number of each producer, and when it was appended.
    pub async fn latest_sequences(&self) -> Result<Vec<(Producer, Timestamp)>, MaintainError> {
        self.0.latest_sequences().await
    }
}

/// A partition that this node led when it was looked up. Its reads and appends are never forwarded: they fail with
/// `no_leader` once the leadership has moved. One from [`LocalTopics::followed`] is a follower's, and only for reads.
#[derive(Clone)]
pub struct LedPartition {
    local: Arc<LocalTopics>,
    topic: LocalTopic,
    handle: PartitionHandle,
    reads_uncommitted: bool,
    follows: bool,
}

impl LedPartition {
    /// Its topic at the time of the lookup.
    pub fn topic(&self) -> &LocalTopic {
        &self.topic
    }

    /// See [`LocalTopics::kafka_configs`].
    pub fn kafka_configs(&self) -> Option<Arc<str>> {
        self.local.kafka_configs(self.topic.entry().id)
    }

    /// Whether a gap in its log may be the marker of a transaction. Compaction removes markers, and a mirror copies none.
    pub fn may_lack_markers(&self) -> bool {
        let catalog = || self.local.node.store().catalog();
        self.log().may_have_purged_markers() || catalog().has_copied_records(self.topic.entry().id)
    }

    /// Its topic's name and its number.
    pub fn name(&self) -> &TopicPartition {
        self.handle.name()
    }

    /// The leader epoch of this node's replica now.
    pub fn epoch(&self) -> LeaderEpoch {
        self.handle.role().epoch
    }

    /// The epoch of the record at `offset`, if that is on the disk and a position must not name an earlier one (B5).
    pub async fn true_epoch_at(
        &self,
        record: &PartitionRecord,
        offset: Offset,
    ) -> Option<LeaderEpoch> {
        let (catalog, log) = (self.local.node.store().catalog(), self.log().clone());
        if offset < log.log_start() || !catalog.needs_true_epochs(record) {
            return None;
        }
        let found = tokio::task::spawn_blocking(move || log.epoch_at(offset).ok()?);
        Some(found.await.ok().flatten().unwrap_or(record.leader_epoch))
    }

    /// Where the log continues in a later epoch than a position with `epoch` allows, if that is below `end` (B5).
    pub async fn end_of_epoch(
        &self,
        record: &PartitionRecord,
        epoch: LeaderEpoch,
        end: Offset,
    ) -> Option<Offset> {
        let bound = self
            .local
            .node
            .store()
            .catalog()
            .epoch_bound(record, epoch)?;
        self.handle.later_epoch_below(bound, end).await
    }

    /// This node's log of it, for reading.
    pub fn log(&self) -> &LogReader {
        self.handle.reader()
    }

    /// The last stable offset, less the redriven copies just before it. Compaction never lowers it.
    pub async fn end_before_copies(&self) -> Offset {
        let turn = |bytes| self.local.reader.decompression().take(bytes);
        self.handle.end_before_copies(turn).await
    }

    /// Changes whenever readers may see more of a partition of the topic on this node, or its leaders change.
    pub fn progress(&self) -> watch::Receiver<u64> {
        self.topic.0.led.subscribe()
    }
}

impl std::fmt::Debug for LedPartition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "LedPartition({})", self.handle.name())
    }
}
