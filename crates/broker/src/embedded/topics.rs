//! The embedded API for topics, their compaction and their encryption.

use crate::TopicError;
use crate::{Broker, PartitionStatus, TopicDescription};
use pilgrimage_api::v1::{
    Compacted, CompactionStatus, Encryption, RewrappedKeys, RotatedKeys, TopicEncryption,
};
use pilgrimage_core::types::{
    CleanupSettings, LeaderEpoch, Offset, Partition, TopicConfig, TopicName, TopicPatch,
};
use pilgrimage_metadata::EncryptionError;

impl Broker {
    /// A topic, its settings and its size.
    ///
    /// # Errors
    /// [`TopicError::NotFound`].
    pub async fn topic(&self, name: &TopicName) -> Result<TopicDescription, TopicError> {
        self.features.topics.topic(name).await
    }

    /// The cleanup settings of a topic that was described; the defaults if it has been deleted since.
    pub fn cleanup_settings(&self, topic: &TopicDescription) -> CleanupSettings {
        self.features.topics.cleanup_settings(topic)
    }

    /// All settings of a topic that was described.
    pub fn topic_config(&self, topic: &TopicDescription) -> TopicConfig {
        self.features.topics.topic_config(topic)
    }

    /// Up to `limit` topics by name, those after `after` whose names begin with `prefix`, and
    /// whether there are more.
    pub async fn topics(
        &self,
        after: Option<&TopicName>,
        prefix: &str,
        limit: usize,
    ) -> (Vec<TopicDescription>, bool) {
        self.features.topics.topics(after, prefix, limit).await
    }

    /// The partitions of a topic, in order.
    ///
    /// # Errors
    /// [`TopicError::NotFound`].
    pub async fn partitions(&self, name: &TopicName) -> Result<Vec<PartitionStatus>, TopicError> {
        self.features.topics.partitions(name).await
    }

    /// Deletes the records of a partition below `before`; returns the first offset that is left.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn trim(
        &self,
        topic: &TopicName,
        partition: Partition,
        before: Offset,
    ) -> Result<Offset, TopicError> {
        self.features.topics.trim(topic, partition, before).await
    }

    /// As [`trim`](Self::trim), without waiting for dead letters that are still being copied. They are lost.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn force_trim(
        &self,
        topic: &TopicName,
        partition: Partition,
        before: Offset,
    ) -> Result<Offset, TopicError> {
        self.features
            .topics
            .force_trim(topic, partition, before)
            .await
    }

    /// Base URL of the node that leads the partition, if that is another one that clients can reach; and its epoch.
    pub fn leader_elsewhere(
        &self,
        topic: &TopicName,
        partition: Partition,
    ) -> Option<(String, LeaderEpoch)> {
        self.features.topics.leader_elsewhere(topic, partition)
    }

    /// Makes a topic with the broker's defaults and `patch` laid over them. A topic that exists
    /// with the same settings is left as it is; the first value says whether it was made now.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn put_topic(
        &self,
        name: &TopicName,
        patch: &TopicPatch,
    ) -> Result<(bool, TopicDescription), TopicError> {
        self.features.topics.put_topic(name, patch).await
    }

    /// The same as [`put_topic`](Self::put_topic).
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn put_topic_with(
        &self,
        name: &TopicName,
        patch: &TopicPatch,
    ) -> Result<(bool, TopicDescription), TopicError> {
        self.features.topics.put_topic(name, patch).await
    }

    /// Changes a topic's settings.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn alter_topic(
        &self,
        name: &TopicName,
        patch: &TopicPatch,
    ) -> Result<TopicDescription, TopicError> {
        self.features.topics.alter_topic(name, patch).await
    }

    /// The same as [`alter_topic`](Self::alter_topic).
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn alter_topic_with(
        &self,
        name: &TopicName,
        patch: &TopicPatch,
    ) -> Result<TopicDescription, TopicError> {
        self.features.topics.alter_topic(name, patch).await
    }

    /// Deletes a topic and all its records. Other nodes delete their copies a moment later.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn delete_topic(&self, name: &TopicName) -> Result<(), TopicError> {
        self.features.topics.delete_topic(name).await
    }

    /// Seals the active segments of a compacted topic and compacts all its partitions, wherever they are led.
    ///
    /// # Errors
    /// [`TopicError::Settings`] if the topic is not compacted. Otherwise the first error of a partition: the
    /// others are compacted anyway, and a retry is harmless.
    pub async fn compact_topic(&self, name: &TopicName) -> Result<Compacted, TopicError> {
        self.features.compaction.compact_topic(name).await
    }

    /// What compaction has done to a topic; none if the topic is not compacted.
    ///
    /// # Errors
    /// [`TopicError::NotFound`].
    pub async fn compaction_status(
        &self,
        name: &TopicName,
    ) -> Result<Option<CompactionStatus>, TopicError> {
        self.features.compaction.compaction_status(name).await
    }

    /// Whether the cluster encrypts new records, and which master keys it and its nodes have.
    pub async fn encryption(&self) -> Encryption {
        self.features.encryption.encryption().await
    }

    /// The topic's data key, and the offset from which each of its partitions is encrypted.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn topic_encryption(&self, name: &TopicName) -> Result<TopicEncryption, TopicError> {
        self.features.encryption.topic_encryption(name).await
    }

    /// Starts a new data key for one topic, or for all. Stored records keep their keys.
    ///
    /// # Errors
    /// If encryption is off, the topic does not exist, or the metadata cannot be written. Some topics may have
    /// their new key by then, and a retry is harmless.
    pub async fn rotate_data_keys(
        &self,
        topic: Option<&TopicName>,
    ) -> Result<RotatedKeys, EncryptionError> {
        self.features.encryption.rotate_data_keys(topic).await
    }

    /// Replaces the master key: every node reads its key file again, and all data keys are wrapped with the
    /// newest key of this node. No log is rewritten.
    ///
    /// # Errors
    /// If encryption is off, a node is unreachable or lacks that key, or the metadata cannot be written. A retry
    /// continues where this call stopped.
    pub async fn rewrap_data_keys(&self) -> Result<RewrappedKeys, EncryptionError> {
        self.features.encryption.rewrap_data_keys().await
    }
}
