//! Creating, altering and deleting topics.

use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

use super::{TopicDescription, Topics};
use pilgrimage_core::tasks::boxed;

use crate::ProduceError;
use crate::objects::{Purpose, Reserved};
use pilgrimage_core::types::{
    CleanupPatch, CleanupSettings, InvalidSettings, Partition, TierPatch, TopicConfig, TopicId,
    TopicName, TopicPatch, TopicSettings,
};
use pilgrimage_metadata::{ApplyError, Command, Rejected, ReplicaChange, TopicChange};
use pilgrimage_node::controller;
use pilgrimage_node::node::{CatalogError, EntryEdit, Topic, TopicError};

/// How long a deletion waits for this node's files to go.
const REMOVE: Duration = Duration::from_secs(5);
const INTERNAL: &str = "cannot be set on an internal topic";

/// What changes together with a topic's settings, or not at all.
#[derive(Clone, Copy, Default)]
pub struct Alongside<'a> {
    /// Moves of replicas, also of the partitions that the settings add.
    pub moves: &'a [(Partition, ReplicaChange)],
    /// A catalog entry of the topic.
    pub entry: Option<EntryEdit<'a>>,
}

/// Why the metadata did not take a change of this topic.
pub(super) fn refusal(name: &TopicName, error: ApplyError) -> TopicError {
    match error {
        ApplyError::Rejected(Rejected::InvalidSettings(error)) => error.into(),
        ApplyError::Rejected(Rejected::FewerPartitions { current, asked }) => {
            let why = format!("can grow, never shrink: there are {current}, not {asked}");
            let setting = "partitions".into();
            InvalidSettings { setting, why }.into()
        }
        error => TopicError::from_apply(name, &error),
    }
}

pub(super) fn failure(name: &TopicName, error: CatalogError) -> TopicError {
    match error {
        CatalogError::Apply(error) => refusal(name, error),
        CatalogError::Contended => TopicError::Metadata(error.to_string()),
        CatalogError::NoRoom(error) => error,
    }
}

/// The part of `cleanup` to propose. An internal topic accepts only the defaults, and stores nothing for them.
fn cleanup_to_propose(
    name: &TopicName,
    cleanup: &CleanupPatch,
) -> Result<CleanupPatch, TopicError> {
    let is_default = CleanupSettings::default().with(cleanup)? == CleanupSettings::default();
    match (name.is_internal(), is_default) {
        (false, _) => Ok(*cleanup),
        (true, true) => Ok(CleanupPatch::default()),
        (true, false) => {
            let (setting, why) = ("cleanup".into(), INTERNAL.into());
            Err(InvalidSettings { setting, why }.into())
        }
    }
}

/// The part of `tier` to propose.
pub(crate) fn tier_to_propose(name: &TopicName, tier: &TierPatch) -> Result<TierPatch, TopicError> {
    let (setting, why) = match tier {
        _ if !name.is_internal() => return Ok(*tier),
        TierPatch {
            tiered: Some(false),
            ..
        } => ("tiered", "is always true for an internal topic"),
        TierPatch {
            local_retention_ms: Some(Some(_)),
            ..
        } => ("local_retention_ms", INTERNAL),
        TierPatch {
            local_retention_bytes: Some(Some(_)),
            ..
        } => ("local_retention_bytes", INTERNAL),
        _ => return Ok(TierPatch::default()),
    };
    let (setting, why) = (setting.into(), why.into());
    Err(InvalidSettings { setting, why }.into())
}

/// Refuses the names that users may not give a topic.
pub(super) fn check_name(name: &TopicName) -> Result<(), TopicError> {
    match name.is_internal() {
        true => Err(TopicError::Reserved(name.clone())),
        false => Ok(()),
    }
}

impl Topics {
    /// Whether the topic was given `tiered: false`, which keeps it out of a present or future object store.
    pub fn is_untiered(&self, id: TopicId) -> bool {
        !self.node.store().catalog().stored_tier_of(id).tiered
    }

    /// Whether the cluster has an object store.
    pub fn has_object_store(&self) -> bool {
        self.node.store().catalog().has_object_store()
    }

    /// Whether writing to this topic would create it.
    pub(crate) async fn would_create(&self, name: &TopicName) -> Result<bool, TopicError> {
        let may_be_new =
            self.node.options().auto_create_topics && self.node.find_topic(name).is_none();
        Ok(may_be_new && self.node.known_topic(name).await?.is_none())
    }

    /// Creates the topic if it is missing and a write would create it.
    pub async fn ensure_topic(&self, name: &TopicName) -> Result<(), ProduceError> {
        self.topic_for_produce(name).await.map(drop)
    }

    /// The topic, created if need be and allowed. Never one that the broker keeps its own state in, whoever
    /// asks: a record that is not its own would be the end of that state.
    #[boxed]
    pub(crate) async fn topic_for_produce(
        &self,
        name: &TopicName,
    ) -> Result<Arc<Topic>, ProduceError> {
        if name.is_internal() {
            return Err(TopicError::Reserved(name.clone()).into());
        }
        if let Some(topic) = self.node.find_topic(name) {
            return Ok(topic);
        }
        if !self.node.options().auto_create_topics {
            return Ok(self.node.existing_topic(name).await?);
        }
        match Box::pin(self.put_topic(name, &TopicPatch::default())).await {
            // Somebody else was faster, with settings of their own.
            Ok(_) | Err(TopicError::Exists(_)) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(self.node.existing_topic(name).await?)
    }

    /// Sets `tiered: false` on a topic.
    pub(crate) async fn untier(&self, name: &TopicName) -> Result<TopicDescription, TopicError> {
        let patch = TopicPatch {
            tiered: Some(false),
            ..TopicPatch::default()
        };
        Box::pin(self.alter_topic(name, &patch)).await
    }

    /// Settings of a topic that is made now and says nothing else.
    pub(crate) fn defaults(&self) -> TopicSettings {
        let options = self.node.options();
        let mut defaults = options.defaults.clone();
        if options.spread {
            let view = self.node.view();
            controller::spread(&mut defaults, &view, options.keeps_min_insync);
        }
        defaults
    }

    /// Makes a topic with the broker's defaults and `patch` laid over them.
    pub async fn put_topic(
        &self,
        name: &TopicName,
        patch: &TopicPatch,
    ) -> Result<(bool, TopicDescription), TopicError> {
        self.put_topic_and(name, patch, Alongside::default()).await
    }

    /// As [`put_topic`](Self::put_topic). `alongside` applies only if the topic is created.
    pub async fn put_topic_and(
        &self,
        name: &TopicName,
        patch: &TopicPatch,
        alongside: Alongside<'_>,
    ) -> Result<(bool, TopicDescription), TopicError> {
        check_name(name)?;
        self.create(name, patch, alongside, Purpose::New).await
    }

    /// Creates a queue's topic of dead letters or results. It may overdraw the memory for objects, because the queue's
    /// messages wait for it.
    pub(crate) async fn put_queue_topic(
        &self,
        name: &TopicName,
        patch: &TopicPatch,
    ) -> Result<(), TopicError> {
        check_name(name)?;
        let created = self.create(name, patch, Alongside::default(), Purpose::Upkeep);
        created.await.map(drop)
    }

    /// As [`put_topic`](Self::put_topic), for internal topics too.
    #[boxed]
    pub(crate) async fn put_any_topic(
        &self,
        name: &TopicName,
        patch: &TopicPatch,
    ) -> Result<(bool, TopicDescription), TopicError> {
        self.create(name, patch, Alongside::default(), Purpose::New)
            .await
    }

    /// The change that creates a topic.
    pub(super) async fn creation(
        &self,
        name: &TopicName,
        patch: &TopicPatch,
    ) -> Result<TopicChange, TopicError> {
        let config = TopicConfig::from(self.defaults()).of_new_topic(patch)?;
        let cleanup = cleanup_to_propose(name, &patch.cleanup_patch())?;
        let tier = tier_to_propose(name, &patch.tier_patch())?;
        let topic = TopicId(Uuid::now_v7());
        let create = Command::CreateTopic {
            name: name.clone(),
            id: topic,
            settings: config.settings,
            at: self.node.now(),
        };
        Ok(TopicChange {
            topic,
            settings: Some((create, cleanup, tier)),
            moves: Vec::new(),
            edit: None,
        })
    }

    async fn create(
        &self,
        name: &TopicName,
        patch: &TopicPatch,
        alongside: Alongside<'_>,
        purpose: Purpose,
    ) -> Result<(bool, TopicDescription), TopicError> {
        let mut change = self.creation(name, patch).await?;
        change.moves = alongside.moves.to_vec();
        let reserved = Box::pin(self.reserve(name, &change, purpose)).await?;
        let created = match Box::pin(self.propose(change, alongside.entry, reserved)).await {
            Ok(()) => true,
            Err(CatalogError::Apply(ApplyError::Rejected(Rejected::TopicExists {
                same_settings: true,
            }))) => false,
            Err(error) => return Err(failure(name, error)),
        };
        let topic = self.topic(name).await?;
        // Without a store every topic reads as untiered, so it matches whether or not the setting is stored.
        if patch.tiered == Some(false) && !self.is_untiered(topic.id) {
            return Ok((created, self.untier(name).await?));
        }
        Ok((created, topic))
    }

    /// Reserves the memory that the change needs. One that the metadata refuses needs none.
    pub(super) async fn reserve(
        &self,
        name: &TopicName,
        change: &TopicChange,
        purpose: Purpose,
    ) -> Result<Reserved, TopicError> {
        let (objects, before) = (&self.coordinators.objects, self.node.view());
        let rehearsed = objects.may_refuse().then(|| change.rehearse(&before));
        let Some(Ok(after)) = rehearsed else {
            return Ok(Reserved::default());
        };
        Ok((objects.reserve_topic(name, (&before, &after.view), purpose)).await?)
    }

    pub(super) async fn propose(
        &self,
        change: TopicChange,
        entry: Option<EntryEdit<'_>>,
        reserved: Reserved,
    ) -> Result<(), CatalogError> {
        let changed = self.node.change_topic(change, entry).await;
        // After any other error, the change may still be applied.
        if let Err(CatalogError::Apply(ApplyError::Rejected(_))) = changed {
            self.coordinators.objects.release(reserved).await;
        }
        changed
    }

    /// Changes a topic's settings.
    pub async fn alter_topic(
        &self,
        name: &TopicName,
        patch: &TopicPatch,
    ) -> Result<TopicDescription, TopicError> {
        self.apply_patch(name, patch).await?;
        self.topic(name).await
    }

    /// The same without a description, which waits for the partitions' leaders.
    pub async fn apply_patch(
        &self,
        name: &TopicName,
        patch: &TopicPatch,
    ) -> Result<(), TopicError> {
        let change = self.alteration(name, patch).await?;
        self.alter(name, patch, change, None).await
    }

    /// As [`apply_patch`](Self::apply_patch), with `alongside`. An empty patch is not proposed.
    #[boxed]
    pub async fn apply_patch_and(
        &self,
        name: &TopicName,
        patch: &TopicPatch,
        alongside: Alongside<'_>,
    ) -> Result<(), TopicError> {
        let mut change = self.alteration(name, patch).await?;
        change.moves = alongside.moves.to_vec();
        if *patch == TopicPatch::default() {
            change.settings = None;
        }
        self.alter(name, patch, change, alongside.entry).await
    }

    /// The change that alters a topic.
    pub(super) async fn alteration(
        &self,
        name: &TopicName,
        patch: &TopicPatch,
    ) -> Result<TopicChange, TopicError> {
        let change = self.forced_alteration(name, patch).await?;
        self.check_growth(name, patch).await?;
        Ok(change)
    }

    /// The same, whatever queues consume the topic.
    pub(super) async fn forced_alteration(
        &self,
        name: &TopicName,
        patch: &TopicPatch,
    ) -> Result<TopicChange, TopicError> {
        let cleanup = cleanup_to_propose(name, &patch.cleanup_patch())?;
        let tier = tier_to_propose(name, &patch.tier_patch())?;
        let topic = self.node.existing_topic(name).await?;
        super::mirrors::check_change(&topic, patch)?;
        let alter = Command::AlterTopic {
            name: name.clone(),
            patch: patch.basic(),
            at: self.node.now(),
        };
        Ok(TopicChange {
            topic: topic.entry.id,
            settings: Some((alter, cleanup, tier)),
            moves: Vec::new(),
            edit: None,
        })
    }

    pub(super) async fn alter(
        &self,
        name: &TopicName,
        patch: &TopicPatch,
        change: TopicChange,
        entry: Option<EntryEdit<'_>>,
    ) -> Result<(), TopicError> {
        let reserved = Box::pin(self.reserve(name, &change, Purpose::New)).await?;
        if let Some(retention_ms) = patch.retention_ms {
            self.expire_before_extension(change.topic, retention_ms)
                .await?;
        }
        let changed = Box::pin(self.propose(change, entry, reserved)).await;
        changed.map_err(|error| failure(name, error))?;
        if patch.cleanup.is_some() || patch.partitions.is_some() {
            // Writes check and place keys by the local topic table. A node that lags accepts records
            // without a key for a moment longer, which compaction keeps.
            let _ = self.node.catch_up_all().await;
        }
        Ok(())
    }

    /// Deletes a topic and all its records, once its queues have copied their dead letters.
    pub async fn delete_topic(&self, name: &TopicName) -> Result<(), TopicError> {
        self.delete_topic_with(name, false).await
    }

    /// As [`delete_topic`](Self::delete_topic). With `force`, it does not wait for letters, and deletes a mirror too.
    #[boxed]
    pub async fn delete_topic_with(&self, name: &TopicName, force: bool) -> Result<(), TopicError> {
        let topic = self.node.existing_topic(name).await?;
        if !force {
            self.check_mirror_deletion(name)?;
        }
        self.release_queues(name, topic.entry.id, force).await?;
        // The metadata deletes them with it.
        for name in self.priority_topics(name.as_str()) {
            if let Some(topic) = self.node.find_topic(&name) {
                self.release_queues(&name, topic.entry.id, force).await?;
            }
        }
        let delete = Command::DeleteTopic {
            name: name.clone(),
            id: topic.entry.id,
            at: self.node.now(),
        };
        if let Err(error) = self.node.change(delete).await {
            return Err(TopicError::from_apply(name, &error));
        }
        // The disk has the room again when this returns; if it refuses, it is tried until it does.
        let (id, node) = (topic.entry.id, self.node.id());
        drop(topic);
        let mut views = self.node.store().view();
        let gone = views.wait_for(|view| {
            let mut deleted = view.deleted();
            !deleted.any(|deleted| deleted.id == id && deleted.holders.contains(&node))
        });
        let _ = tokio::time::timeout(REMOVE, gone).await;
        Ok(())
    }
}
