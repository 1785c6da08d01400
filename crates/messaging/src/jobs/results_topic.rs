//! Creates a queue's topic of results, and keeps the jobs of untiered topics from reaching the object store through it.

use std::sync::Arc;

use super::{Jobs, results_topic};
use crate::GroupError;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, TopicId, TopicName, TopicPatch};
use pilgrimage_node::node::{Topic, TopicError};

impl Jobs {
    /// Fails if the topic `results` is missing, and the first result would not create it.
    pub async fn check_results_topic(&self, results: &TopicName) -> Result<(), GroupError> {
        if !self.node.options().auto_create_topics {
            self.node.existing_topic(results).await?;
        }
        Ok(())
    }

    /// Creates the topic `results` for a job of `source`, if the node creates topics on first use.
    #[boxed]
    pub(super) async fn create_results_topic(
        &self,
        queue: &GroupName,
        source: &TopicName,
        results: &TopicName,
    ) -> Result<Arc<Topic>, GroupError> {
        if self.node.options().auto_create_topics {
            let mut patch = TopicPatch::default();
            if self.queues.has_untiered(queue, source).await {
                patch.tiered = Some(false);
            }
            match self.topics.put_queue_topic(results, &patch).await {
                // Another request was faster, with settings of its own.
                Ok(()) | Err(TopicError::Exists(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(self.node.existing_topic(results).await?)
    }

    /// The same, unless the queue has such a topic.
    pub(super) async fn ensure_results_topic(
        &self,
        queue: &GroupName,
        source: &TopicName,
    ) -> Result<(), GroupError> {
        let results = results_topic(queue)?;
        if self.node.known_topic(&results).await?.is_none() {
            self.create_results_topic(queue, source, &results).await?;
        }
        Ok(())
    }

    /// Whether the results of the jobs of `source` may have their keys.
    pub(super) fn may_hold_keys(&self, results: &Topic, source: TopicId) -> bool {
        !self.topics.is_untiered(source) || self.topics.is_untiered(results.entry.id)
    }
}
