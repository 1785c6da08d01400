//! Creates a queue's dead-letter topic, and keeps the messages of untiered topics from reaching the object store
//! through it.

use super::DeadLetters;
use crate::GroupError;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Code, GroupName, TopicName, TopicPatch};
use pilgrimage_node::node::Topic;

/// The end of the default names of dead-letter topics, of queues and of subscriptions.
const SUFFIX: &str = "dead-letters";

impl DeadLetters {
    /// Makes `to` ready for a dead message of `source`. False if the letter must not hold the message's contents.
    #[boxed]
    pub(super) async fn prepare_topic(
        &self,
        queue: &GroupName,
        source: &TopicName,
        to: &TopicName,
    ) -> Result<bool, GroupError> {
        let (node, topics) = (&self.node, &self.topics);
        let source = node.existing_topic(source).await?;
        let Some(existing) = node.known_topic(to).await? else {
            let settings = self.topic_settings(queue, &source).await;
            self.topics.put_queue_topic(to, &settings).await?;
            topics.sqs().note_letter_topic(&source.entry.name, to).await;
            return Ok(true);
        };
        if !topics.is_untiered(source.entry.id) || topics.is_untiered(existing.entry.id) {
            return Ok(true);
        }
        // A queue may name any topic, and must not take an ordinary one's records out of the store.
        if topics.has_object_store() && !to.as_str().ends_with(SUFFIX) {
            return Ok(false);
        }
        match self.topics.untier(to).await {
            Ok(_) => {
                tracing::warn!(topic = %to, source = %source.entry.name, "a dead-letter topic is now untiered, like its source");
                Ok(true)
            }
            // Some of its records exist only in the store.
            Err(error) if error.code() == Code::InvalidSettings => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// The settings of a new dead-letter topic, whose first letter is from `source`.
    async fn topic_settings(&self, queue: &GroupName, source: &Topic) -> TopicPatch {
        let (node, like) = (&self.node, &source.entry.settings);
        let mut patch = TopicPatch {
            max_record_bytes: Some(like.max_record_bytes),
            ..TopicPatch::default()
        };
        // At least as long as the messages themselves: nobody may look sooner.
        let retentions = like.retention_ms.zip(node.options().defaults.retention_ms);
        patch.retention_ms = Some(retentions.map(|(source, default)| source.max(default)));

        if self.queues.has_untiered(queue, &source.entry.name).await {
            patch.tiered = Some(false);
        }
        patch
    }
}
