//! Topics as this node knows them, for a protocol whose clients go to each partition's leader themselves.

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
use crate::topics::Topics;
use crate::write::Writer;
use pilgrimage_core::types::{
    Capability, CleanupSettings, Partition, TierPatch, TopicConfig, TopicId, TopicName, TopicPatch,
};
use pilgrimage_metadata::Catalog;
use pilgrimage_node::node::{CatalogError, Node, RouteError, Site, Topic, TopicError};
use pilgrimage_node::partition::PartitionHandle;
use pilgrimage_node::replica::Replicas;

/// The catalog entry of a topic with the configs that Kafka clients have set. From cluster level 4.
const KAFKA_CONFIGS: &str = "kafka-configs";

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
    pub fn all(&self) -> Vec<Arc<Topic>> {
        let topics = self.node.topics();
        let public = topics.values().filter(|it| !it.entry.name.is_internal());
        public.cloned().collect()
    }

    /// The topic with this name, even if another node has only just created it.
    pub async fn by_name(&self, name: &TopicName) -> Result<Arc<Topic>, TopicError> {
        if name.is_internal() {
            return Err(TopicError::Reserved(name.clone()));
        }
        self.node.existing_topic(name).await
    }

    /// The same, with all changes that any node has acknowledged, if there is a controller to ask.
    pub async fn latest(&self, name: &TopicName) -> Result<Arc<Topic>, TopicError> {
        self.node.serve_catch_up().await;
        self.by_name(name).await
    }

    /// The topic with this id.
    pub fn by_id(&self, id: TopicId) -> Option<Arc<Topic>> {
        let topic = self.node.topic_by_id(id);
        topic.filter(|it| !it.entry.name.is_internal())
    }

    /// The settings of a topic that is created now without any.
    pub fn defaults(&self) -> TopicConfig {
        self.topics.defaults().into()
    }

    /// Whether the cluster level allows it.
    pub fn allows(&self, capability: Capability) -> bool {
        self.node.allows(capability)
    }

    /// The configs that Kafka clients have set on a topic, as the listener has encoded them.
    pub fn kafka_configs(&self, id: TopicId) -> Option<Arc<str>> {
        let catalog = self.node.store().catalog();
        catalog.get(&Catalog::topic_key(id, KAFKA_CONFIGS)).cloned()
    }

    /// Replaces them by what `edit` makes of the latest ones.
    pub async fn edit_kafka_configs(
        &self,
        id: TopicId,
        edit: impl Fn(Option<Arc<str>>) -> Option<Arc<str>>,
    ) -> Result<(), CatalogError> {
        let key = Catalog::topic_key(id, KAFKA_CONFIGS);
        let decide = |catalog: Arc<Catalog>| {
            let write = (key.clone(), edit(catalog.get(&key).cloned()));
            std::future::ready(Ok((vec![write], ())))
        };
        self.node.edit_catalog(&key, decide).await
    }

    /// Forgets the retention that Kafka clients have set, where `patch` replaces it. It would otherwise return when a
    /// compacted topic deletes again.
    pub async fn forget_kafka_retention(
        &self,
        id: TopicId,
        patch: &TopicPatch,
    ) -> Result<(), CatalogError> {
        let is_replaced = |name: &str| match name {
            "retention.ms" => patch.retention_ms.is_some(),
            "retention.bytes" => patch.retention_bytes.is_some(),
            _ => false,
        };
        let without = |stored: Option<Arc<str>>| {
            let mut configs: BTreeMap<String, String> = serde_json::from_str(&stored?).ok()?;
            configs.retain(|name, _| !is_replaced(name));
            serde_json::to_string(&configs).ok().map(Arc::from)
        };
        let stored = self.kafka_configs(id);
        match without(stored.clone()) == stored {
            true => Ok(()),
            false => self.edit_kafka_configs(id, without).await,
        }
    }

    /// Validates the object storage settings of a new or altered topic that is to have `cleanup`, and changes nothing.
    pub async fn check_tier(
        &self,
        name: &TopicName,
        tier: &TierPatch,
        cleanup: &CleanupSettings,
    ) -> Result<(), TopicError> {
        let (node, tier) = (&self.node, self.topics.tier_to_propose(name, tier).await?);
        let id = node.find_topic(name).map(|it| it.entry.id);
        let id = id.unwrap_or(TopicId(Uuid::nil()));
        node.store().catalog().tier_after(id, &tier, cleanup)?;
        Ok(())
    }

    /// The bytes on this node's disk of each of its replicas of the topic.
    pub fn replica_sizes(&self, topic: &Topic) -> impl Iterator<Item = (Partition, u64)> {
        let places = topic.partitions.iter().zip(0..);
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
        topic: &Arc<Topic>,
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
            topic: topic.clone(),
            handle,
        })
    }
}

/// A partition that this node led when it was looked up. Its reads and appends are never forwarded: they fail with
/// `no_leader` once the leadership has moved.
#[derive(Clone)]
pub struct LedPartition {
    local: Arc<LocalTopics>,
    topic: Arc<Topic>,
    handle: PartitionHandle,
}

impl LedPartition {
    /// Its topic at the time of the lookup.
    pub fn topic(&self) -> &Topic {
        &self.topic
    }

    /// This node's replica.
    pub fn replica(&self) -> &PartitionHandle {
        &self.handle
    }

    /// Changes whenever readers may see more of a partition of the topic that is led here, or its leaders change.
    pub fn progress(&self) -> watch::Receiver<u64> {
        self.topic.led.subscribe()
    }
}

impl std::fmt::Debug for LedPartition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "LedPartition({})", self.handle.name())
    }
}
