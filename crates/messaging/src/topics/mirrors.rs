//! Creates and alters a topic in one step with the catalog entry that makes it a mirror.

use super::Topics;
use super::changes::failure;
use crate::objects::Purpose;
use pilgrimage_core::types::{InvalidSettings, TopicId, TopicName, TopicPatch};
use pilgrimage_metadata::{ApplyError, CatalogEdit, Command, Rejected, TopicChange, TopicEntry};
use pilgrimage_node::node::{CatalogError, Topic, TopicError};

impl Topics {
    /// Returns false, and changes nothing, if there is a topic of that name.
    pub(crate) async fn create_mirror(
        &self,
        name: &TopicName,
        patch: &TopicPatch,
        edit: impl FnOnce(TopicId) -> CatalogEdit,
    ) -> Result<bool, TopicError> {
        super::changes::check_name(name)?;
        let mut change = self.creation(name, patch).await?;
        change.edit = Some(edit(change.topic));
        let reserved = self.reserve(name, &change, Purpose::New).await?;
        match self.propose(change, None, reserved).await {
            Ok(()) => Ok(true),
            Err(CatalogError::Apply(ApplyError::Rejected(Rejected::TopicExists { .. }))) => {
                Ok(false)
            }
            Err(error) => Err(failure(name, error)),
        }
    }

    /// Applies `patch` as the origin demands it, without the guards of a user's change. Even an empty one replaces the
    /// topic in every node's table, which is how nodes learn that it has moved.
    pub(crate) async fn alter_mirror(
        &self,
        topic: &TopicEntry,
        patch: TopicPatch,
        edit: CatalogEdit,
    ) -> Result<(), TopicError> {
        let (name, at) = (topic.name.clone(), self.node.now());
        let alter = Command::AlterTopic { name, patch, at };
        let change = TopicChange {
            topic: topic.id,
            settings: Some((alter, Default::default(), Default::default())),
            moves: Vec::new(),
            edit: Some(edit),
        };
        let reserved = self.reserve(&topic.name, &change, Purpose::New).await?;
        let changed = self.propose(change, None, reserved).await;
        changed.map_err(|error| failure(&topic.name, error))
    }
}

/// Refuses a user's change that would give the records of a mirror other partitions or times than they have at Kafka.
pub(super) fn check_change(topic: &Topic, patch: &TopicPatch) -> Result<(), InvalidSettings> {
    let settings = &topic.entry.settings;
    let setting = if !topic.is_mirror {
        return Ok(());
    } else if patch.partitions.is_some_and(|it| it != settings.partitions) {
        "partitions"
    } else if (patch.timestamp_type).is_some_and(|it| it != settings.timestamp_type) {
        "timestamp_type"
    } else {
        return Ok(());
    };
    Err(InvalidSettings {
        setting: setting.into(),
        why: "of a mirror follows Kafka: change it there, or after `pilgrimage mirror move`".into(),
    })
}
