//! Creates the topics of a queue's priorities (PROTOCOL Q33).

use std::collections::BTreeSet;

use uuid::Uuid;

use super::Topics;
use super::changes::failure;
use crate::objects::Purpose;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{
    CleanupPatch, Priority, PriorityTopic, TopicId, TopicName, TopicPatch,
};
use pilgrimage_metadata::{ApplyError, Catalog, Command, Rejected, TopicChange};
use pilgrimage_node::node::{CatalogError, Topic, TopicError};

impl Topics {
    /// The base and the priority of a topic, if a node has created it for that.
    pub fn priority_of<'a>(&self, topic: &'a TopicName) -> Option<(&'a str, Priority)> {
        // Most names tell without the metadata.
        Priority::split(topic.as_str())?;
        self.node.view().priority_of(topic)
    }

    /// The topics that exist for the priorities of this base.
    pub fn priority_topics(&self, base: &str) -> BTreeSet<TopicName> {
        self.node.view().priority_topics(base)
    }

    /// Creates the topic of a priority with the settings of its base, unless the name is taken. From cluster level 10.
    #[boxed]
    pub(crate) async fn create_priority_topic(
        &self,
        base: &Topic,
        name: &TopicName,
    ) -> Result<(), TopicError> {
        let (id, view) = (TopicId(Uuid::now_v7()), self.node.view());
        // The view is as new as the tiering that is read from it.
        let base = view.topic_by_id(base.entry.id).unwrap_or(&base.entry);
        let stored = view.catalog.stored_tier_of(base.id);
        let tier = TopicPatch {
            tiered: (!stored.tiered).then_some(false),
            local_retention_ms: stored.local_retention_ms.map(Some),
            local_retention_bytes: stored.local_retention_bytes.map(Some),
            ..TopicPatch::default()
        };
        let create = Command::CreateTopic {
            name: name.clone(),
            id,
            settings: base.settings.clone(),
            at: self.node.now(),
        };
        let change = TopicChange {
            topic: id,
            settings: Some((create, CleanupPatch::default(), tier.tier_patch())),
            moves: Vec::new(),
            edit: Some(Catalog::mark_priority_topic(&PriorityTopic {
                id,
                topic: name.clone(),
                base: base.id,
            })),
        };
        let reserved = Box::pin(self.reserve(name, &change, Purpose::New)).await?;
        match Box::pin(self.propose(change, None, reserved)).await {
            Ok(())
            | Err(CatalogError::Apply(ApplyError::Rejected(Rejected::TopicExists { .. }))) => {
                Ok(())
            }
            Err(error) => Err(failure(name, error)),
        }
    }
}
