//! What the SQS protocol stores with a queue's topic, and the cluster state that it reads.

use std::future::ready;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::Topics;
use super::reminders::has_one_key_form;
use crate::objects::EntryCost;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Timestamp, TimestampType, TopicId, TopicName};
use pilgrimage_metadata::{Catalog, CatalogEntry, TopicEntry, data_keys};
use pilgrimage_node::node::{CatalogError, Node, TopicError};

/// Finishes the expired messages of a topic's SQS queue.
pub(crate) type ExpireBacklog =
    Box<dyn Fn(TopicName, Expiry) -> BoxFuture<'static, Result<(), TopicError>> + Send + Sync>;

/// Which messages of an SQS queue have outlived its retention period.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Expiry {
    /// Those that were appended before this time.
    pub(crate) before: Timestamp,
    /// The period is the queue's alone. Its topic keeps the records, and their timestamps may be their producers'.
    pub(crate) is_of_queue: bool,
}

/// What this crate reads of [`SqsEntry::Profile`].
#[derive(Deserialize)]
struct Profile {
    owns_topic: bool,
    period_ms: Option<u64>,
    dead_letter_arn: Option<String>,
}

/// A catalog entry that is deleted with its topic or its queue.
#[derive(Debug, Clone, Copy)]
pub enum SqsEntry {
    /// The attributes that are not among our settings.
    Profile,
    /// The tags.
    Tags,
    /// The latest tasks that move messages out of the queue.
    MoveTasks,
    /// Marks a topic that was created for the dead letters of an SQS queue, so that `CreateQueue` may own it. If
    /// `DeleteQueue` has left the topic to other readers, the value is the time of that, in milliseconds.
    Unclaimed,
}

impl SqsEntry {
    pub(crate) const TAGS_COST: EntryCost =
        EntryCost::new("tags", |key| key.ends_with("/sqs-tags"));

    const ALL: [Self; 4] = [Self::Profile, Self::Tags, Self::MoveTasks, Self::Unclaimed];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Profile => "sqs",
            Self::Tags => "sqs-tags",
            Self::MoveTasks => "sqs-moves",
            Self::Unclaimed => "sqs-unclaimed",
        }
    }

    fn key(self, topic: TopicId) -> String {
        Catalog::topic_key(topic, self.name())
    }
}

/// Where a move task is in its life, with the names that SQS has for that.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
#[expect(missing_docs, reason = "their names describe them")]
pub enum MoveStatus {
    Running,
    Cancelling,
    Cancelled,
    Completed,
    Failed,
}

impl MoveStatus {
    /// Whether the task may still move messages.
    pub fn is_active(self) -> bool {
        matches!(self, Self::Running | Self::Cancelling)
    }
}

/// The metadata of SQS queues.
#[derive(Clone, Copy)]
pub struct SqsStore<'a>(&'a Node);

impl Topics {
    pub(crate) fn expire_backlogs_with(&self, expire: ExpireBacklog) {
        let _ = self.expire_backlog.set(expire);
    }

    /// An SQS message expires only when a receive reaches it, so a longer retention would bring it back. If this fails,
    /// the change must be refused.
    #[boxed]
    pub(super) async fn expire_before_extension(
        &self,
        topic: TopicId,
        wanted_ms: Option<u64>,
    ) -> Result<(), TopicError> {
        let Some(entry) = self.node.view().topic_by_id(topic).cloned() else {
            return Ok(());
        };
        let present_ms = entry.settings.retention_ms;
        let has_period = (self.sqs().profile(topic)).is_some_and(|it| it.period_ms.is_some());
        if !has_period && wanted_ms.is_none_or(|ms| present_ms < Some(ms)) {
            self.expire_sqs_backlog(&entry.name, topic).await?;
        }
        Ok(())
    }

    /// Finishes the messages of a topic's SQS queue that have outlived its retention period, before that grows.
    #[boxed]
    pub async fn expire_sqs_backlog(
        &self,
        name: &TopicName,
        topic: TopicId,
    ) -> Result<(), TopicError> {
        if let Some(expiry) = self.sqs().expiry(topic, Timestamp(0))
            && let Some(expire) = self.expire_backlog.get()
        {
            expire(name.clone(), expiry).await?;
        }
        Ok(())
    }

    /// The metadata of SQS queues.
    pub fn sqs(&self) -> SqsStore<'_> {
        SqsStore(&self.node)
    }
}

impl SqsStore<'_> {
    /// Whether the cluster encrypts records at rest.
    pub fn is_encrypted(self) -> bool {
        self.0.store().catalog().get(data_keys::STATE).is_some()
    }

    /// Whether SQS has created or configured the queue that has this topic's name.
    pub fn has_profile(self, topic: &TopicName) -> bool {
        self.topic(topic)
            .is_some_and(|it| self.get(it.id, SqsEntry::Profile).is_some())
    }

    /// Whether SQS has made this topic a FIFO queue.
    pub(crate) fn is_fifo(self, topic: &TopicName) -> bool {
        topic.as_str().ends_with(".fifo") && self.has_profile(topic)
    }

    /// Whether the topic's owner has set it up for `latest_per_key`.
    pub fn has_reminders(self, topic: TopicId) -> bool {
        has_one_key_form(&self.0.store().catalog(), topic)
    }

    /// Whether a task is moving messages out of the queue with this topic, as far as this node knows.
    pub(crate) fn has_active_move(self, topic: TopicId) -> bool {
        #[derive(Deserialize)]
        struct Task {
            status: MoveStatus,
        }

        self.get(topic, SqsEntry::MoveTasks)
            .and_then(|it| serde_json::from_str::<Vec<Task>>(&it).ok())
            .is_some_and(|tasks| tasks.iter().any(|it| it.status.is_active()))
    }

    /// Cluster time.
    pub fn now(self) -> Timestamp {
        self.0.now()
    }

    /// The time before which records have outlived this retention; none while deletion by age is on hold.
    fn expired_before(self, retention_ms: u64) -> Option<Timestamp> {
        Some(self.0.clock().cutoff()?.ago(retention_ms))
    }

    /// The earliest cluster time of the last `ms`, however that has jumped meanwhile.
    pub fn ago(self, ms: i64) -> Timestamp {
        let now = self.now();
        self.0.clock().jumps().ago(now, ms)
    }

    fn profile(self, topic: TopicId) -> Option<Profile> {
        self.0.view().catalog.parsed(&SqsEntry::Profile.key(topic))
    }

    /// The expiry of this topic's queue, if it includes a message from `oldest`.
    pub(crate) fn expiry(self, topic: TopicId, oldest: Timestamp) -> Option<Expiry> {
        let (view, profile) = (self.0.view(), self.profile(topic)?);
        let settings = &view.topic_by_id(topic)?.settings;
        let is_own = profile.owns_topic && settings.timestamp_type == TimestampType::Append;
        let period_ms = profile
            .period_ms
            .or(settings.retention_ms.filter(|_| is_own))?;
        let expiry = Expiry {
            before: self.expired_before(period_ms)?,
            is_of_queue: profile.period_ms.is_some(),
        };
        (oldest < expiry.before).then_some(expiry)
    }

    /// Catches up with changes through other nodes. Fails if the topic does not exist.
    pub async fn refresh(self, topic: &TopicName) -> Result<(), TopicError> {
        self.0.latest_catalog().await;
        self.0.existing_topic(topic).await.map(drop)
    }

    /// A topic, as this node knows it.
    pub fn topic(self, name: &TopicName) -> Option<Arc<TopicEntry>> {
        self.0.view().topic(name).cloned()
    }

    /// Whether newer records replace those of their key.
    pub fn is_compacted(self, topic: TopicId) -> bool {
        self.0.view().cleanup_of(topic).compacts()
    }

    /// An entry, as this node knows it.
    pub fn get(self, topic: TopicId, entry: SqsEntry) -> Option<Arc<str>> {
        self.0.store().catalog().get(&entry.key(topic)).cloned()
    }

    /// Stores what `change` makes of the latest entry.
    pub async fn edit<E: From<CatalogError>>(
        self,
        topic: TopicId,
        entry: SqsEntry,
        change: impl Fn(Option<&str>) -> Result<Option<String>, E>,
    ) -> Result<(), E> {
        self.edit_with(topic, entry, None, change).await
    }

    /// As [`edit`](Self::edit), and a change also writes `other`.
    pub(crate) async fn edit_with<E: From<CatalogError>>(
        self,
        topic: TopicId,
        entry: SqsEntry,
        other: Option<CatalogEntry>,
        change: impl Fn(Option<&str>) -> Result<Option<String>, E>,
    ) -> Result<(), E> {
        let key = entry.key(topic);
        let decide = |catalog: Arc<Catalog>| {
            let before = catalog.get(&key).map(|it| &**it);
            ready(change(before).map(|after| {
                let write =
                    (after.as_deref() != before).then(|| (key.clone(), after.map(Into::into)));
                let other = other.clone().filter(|_| write.is_some());
                (Vec::from_iter(write.into_iter().chain(other)), ())
            }))
        };
        self.0.edit_catalog(&key, decide).await
    }

    /// Marks a topic that a dead letter of `source` has created as [`SqsEntry::Unclaimed`], if a redrive policy names it.
    pub(crate) async fn note_letter_topic(self, source: &TopicName, created: &TopicName) {
        let profile = self.topic(source).and_then(|it| self.profile(it.id));
        let target = profile.and_then(|it| it.dead_letter_arn);
        let is_target = target.is_some_and(|it| it.rsplit(':').next() == Some(created.as_str()));
        if let Some(topic) = self.topic(created).filter(|_| is_target) {
            let mark = |_: Option<&str>| Ok(Some("true".to_owned()));
            if let Err(error) = self
                .edit::<CatalogError>(topic.id, SqsEntry::Unclaimed, mark)
                .await
            {
                tracing::warn!(topic = %created, %error, "a dead-letter topic will outlive its SQS queue");
            }
        }
    }

    /// Deletes the entries of a queue that no longer consumes the topic of its name.
    pub(crate) async fn clear(self, queue: &str) -> Result<(), TopicError> {
        let Some(topic) = queue.parse().ok().and_then(|name| self.topic(&name)) else {
            return Ok(());
        };
        for entry in SqsEntry::ALL {
            if self.get(topic.id, entry).is_some() {
                let cleared = self
                    .edit::<CatalogError>(topic.id, entry, |_| Ok(None))
                    .await;
                cleared.map_err(|error| TopicError::Metadata(error.to_string()))?;
            }
        }
        Ok(())
    }
}
