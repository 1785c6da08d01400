//! Creates and alters a topic in one step with the catalog entry that makes it a mirror, and guards it against users.

use super::Topics;
use super::changes::failure;
use super::mirror_reports::StoredReport;
use crate::objects::Purpose;
use pilgrimage_core::types::{InvalidSettings, TopicId, TopicName, TopicPatch};
use pilgrimage_metadata::{ApplyError, CatalogEdit, Command, Rejected, TopicChange, TopicEntry};
use pilgrimage_node::node::{CatalogError, Topic, TopicError};

/// The most group names in one message.
const NAMED_GROUPS: usize = 10;

impl Topics {
    /// Refuses to delete a mirror, unless it has stopped and no group has moved to it: then a new copy is the remedy.
    pub fn check_mirror_deletion(&self, name: &TopicName) -> Result<(), TopicError> {
        let catalog = self.node.store().catalog();
        let mirror = self.node.find_topic(name).filter(|it| it.is_mirror);
        let Some((id, entry)) =
            mirror.and_then(|it| Some((it.entry.id, catalog.mirror_of(it.entry.id)?)))
        else {
            return Ok(());
        };
        let effect = if !entry.groups.is_empty() {
            let groups = Vec::from_iter(entry.groups.into_iter().take(NAMED_GROUPS)).join(", ");
            format!(
                "the groups that have moved here would lose their offsets with it: {groups}. Stop them, and note \
                 `pilgrimage group describe`"
            )
        } else if StoredReport::of(&catalog, id).is_some_and(|it| it.has_stopped()) {
            return Ok(());
        } else {
            "a new copy would lack the records that Kafka has deleted since".into()
        };
        Err(TopicError::KeptMirror(name.clone(), effect))
    }

    /// Refuses to make a mirror the target of something that writes later, such as a source or dead letters.
    pub async fn check_target(&self, name: &TopicName) -> Result<(), TopicError> {
        let topic = self.node.known_topic(name).await?;
        topic.map_or(Ok(()), |it| it.check_writable())
    }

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
