//! The keys of a compacted topic: every record has one, and is written and looked up where that key belongs.

use std::sync::Arc;

use bytes::Bytes;

use super::Enforcement;
use super::key_forms::TopicKeys;
use crate::{FetchError, LookupError, ProduceError, RecordRefusal};
use pilgrimage_api::v1::Addressed;
use pilgrimage_core::record::{Batch, StoredRecord, partition_for_key};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Partition, Timestamp, TopicName};
use pilgrimage_node::node::{Topic, TopicError};

/// The refusal of the first record without a key, if the topic is compacted.
pub(crate) fn missing_key(topic: &Topic, records: &[Addressed]) -> Option<ProduceError> {
    if !topic.cleanup.compacts() {
        return None;
    }
    let index = records.iter().position(|(_, it)| it.key.is_none())?;
    Some(key_refusal(topic, index))
}

pub(super) fn key_refusal(topic: &Topic, index: usize) -> ProduceError {
    RecordRefusal::MissingKey(topic.entry.name.clone()).at(index)
}

/// The partition of a request's batches, which are not split by key.
pub(super) struct BatchPartition {
    /// The one that the request names, or else that of its first key.
    pub(super) chosen: Option<Partition>,
    is_named: bool,
}

impl BatchPartition {
    pub(super) fn new(named: Option<Partition>) -> Self {
        Self {
            chosen: named,
            is_named: named.is_some(),
        }
    }

    /// Refuses a key of another partition, unless the client has built the batch and chosen its partition.
    pub(super) fn check(&mut self, topic: &Topic, batch: &Batch, key: &[u8]) -> Result<(), String> {
        let is_copy = batch.header.append_time != Timestamp(0);
        if self.is_named && !is_copy {
            return Ok(());
        }
        let own = Partition(partition_for_key(key, topic.entry.settings.partitions));
        let chosen = *self.chosen.get_or_insert(own);
        if own == chosen {
            return Ok(());
        }
        Err(format!(
            "topic {} is compacted and the key belongs in partition {own}, but the batches go to partition {chosen}; \
             send the records as JSON, or in batches by partition",
            topic.entry.name
        ))
    }
}

impl Enforcement {
    /// Whether the topic exists and is compacted.
    pub async fn is_compacted(&self, topic: &TopicName) -> Result<bool, TopicError> {
        let found = self.node.known_topic(topic).await?;
        Ok(found.is_some_and(|topic| topic.cleanup.compacts()))
    }

    /// The form in which a topic with a key subject stores the key, if it has one form for all.
    pub(crate) async fn converted_key(
        &self,
        topic: &Arc<Topic>,
        key: &[u8],
    ) -> Result<Option<Bytes>, FetchError> {
        let Some(keys) = TopicKeys::of(self, topic) else {
            return Ok(None);
        };
        Box::pin(keys.for_lookup(key))
            .await
            .map_err(|error| match error {
                TopicError::Route(error) => FetchError::Route(error),
                TopicError::Closing => FetchError::Closing,
                _ => FetchError::TopicUnknown(topic.entry.name.clone()),
            })
    }

    /// The latest committed record with this key in a compacted topic, and its partition.
    #[boxed]
    pub async fn latest_value(
        &self,
        topic: &TopicName,
        key: &[u8],
        partition: Option<Partition>,
    ) -> Result<Option<(Partition, StoredRecord)>, LookupError> {
        let found = self.reader.compacted_topic(topic).await?;
        let converted = self.converted_key(&found, key).await?;
        // The bytes as given find records from before the topic had one form for its keys.
        let converted = converted.as_deref().filter(|converted| *converted != key);
        for key in [converted, Some(key)].into_iter().flatten() {
            if let Some(last) = self.reader.last_of_key(&found, key, partition).await? {
                return Ok(Some(last).filter(|(_, stored)| stored.record.value.is_some()));
            }
        }
        Ok(None)
    }
}
