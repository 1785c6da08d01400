//! What queues with `latest_per_key` record about their topics, and require of them (PROTOCOL Q16).

use std::sync::Arc;

use quick_cache::sync::Cache;

use super::Queues;
use crate::coordinators::error::Denial;
use crate::read::Reader;
use crate::topics::Topics;
use crate::topics::reminders::{has_one_key_form, mark_writes, misplaced_at, reminders_entry};
use crate::{From, GroupError};
use pilgrimage_core::auth::directory;
use pilgrimage_core::record::{StoredRecord, partition_for_key};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Code, GroupName, Offset, Partition, Timestamp, TopicId, TopicName};
use pilgrimage_engine::queue::{Position, Settings};
use pilgrimage_metadata::Catalog;
use pilgrimage_node::node::{CatalogError, Node, Topic, TopicError};

/// How often the time of a topic's misplaced keys is stored, in milliseconds.
const REPORT_INTERVAL_MS: i64 = 300_000;
/// How long health reports them.
const FINDING_MS: i64 = 3_600_000;
/// For how long after a topic has grown the node's own writes may still use its former partitions, in milliseconds.
const GROWTH_RACE_MS: i64 = 1_000;
/// The most topics whose misplaced keys wait to be stored.
const UNREPORTED: usize = 1_024;

/// Marks the topics with reminders in the catalog, and checks where their consumers start.
pub struct ReminderTopics {
    node: Arc<Node>,
    topics: Arc<Topics>,
    reader: Arc<Reader>,
    unreported: Cache<TopicId, ()>,
}

impl ReminderTopics {
    pub(super) fn new(node: &Arc<Node>, topics: &Arc<Topics>, reader: &Arc<Reader>) -> Self {
        Self {
            node: node.clone(),
            topics: topics.clone(),
            reader: reader.clone(),
            unreported: Cache::new(UNREPORTED),
        }
    }

    /// Marks a topic that has no mark yet. After a failure, the background scans try again.
    pub(super) async fn mark(&self, topic: TopicId) {
        if misplaced_at(&self.node.store().catalog(), topic).is_none() {
            self.store(topic, Timestamp(0)).await;
        }
    }

    /// Notes whether one of these records has a key that this node would have written to another partition.
    pub(super) fn note_misplaced<'a>(
        &self,
        (topic, partition): (TopicId, Partition),
        records: impl Iterator<Item = &'a StoredRecord>,
    ) {
        let Some(topic) = self.node.topic_by_id(topic) else {
            return;
        };
        let count = topic.entry.settings.partitions;
        let since = grown_at(&topic).map_or(i64::MIN, |it| it.0 + GROWTH_RACE_MS);
        let records = records.filter(|it| since <= it.timestamp.0);
        let mut keys = records.filter_map(|it| it.record.key.as_deref());
        if 1 < count && keys.any(|key| partition_for_key(key, count) != partition.0) {
            self.unreported.insert(topic.entry.id, ());
        }
    }

    /// Stores those notes, where the health report of every node finds them.
    pub(super) async fn report_misplaced(&self) {
        let (now, topics) = (self.node.now(), Vec::from_iter(self.unreported.drain()));
        for (topic, ()) in topics {
            let last = misplaced_at(&self.node.store().catalog(), topic).unwrap_or_default();
            if last.0 + REPORT_INTERVAL_MS < now.0 {
                self.store(topic, now).await;
            }
        }
    }

    /// Gives the keys of a topic with reminders one form, for a caller with `alter` on it.
    #[boxed]
    pub async fn require_one_key_form(&self, topic: &TopicName) -> Result<(), TopicError> {
        let Some(id) = self.node.known_topic(topic).await?.map(|it| it.entry.id) else {
            return Ok(());
        };
        if has_one_key_form(&self.node.store().catalog(), id) {
            return Ok(());
        }
        let decide = |catalog: Arc<Catalog>| {
            let writes = mark_writes(&catalog, id, true, Timestamp(0));
            std::future::ready(Ok::<_, CatalogError>((writes, ())))
        };
        match self.node.edit_catalog(&reminders_entry(id), decide).await {
            Ok(()) => Ok(()),
            Err(CatalogError::Apply(error)) => Err(TopicError::Apply(error)),
            Err(error) => Err(TopicError::Metadata(error.to_string())),
        }
    }

    /// The topics in which a queue with `latest_per_key` has found a key in the wrong partition within the last hour.
    pub fn topics_with_misplaced_keys(&self) -> Vec<TopicName> {
        let (view, since) = (self.node.view(), self.node.now().0 - FINDING_MS);
        let marked = view.catalog.topics().into_iter();
        let recent = marked.filter(|id| misplaced_at(&view.catalog, *id) > Some(Timestamp(since)));
        let topics = recent.filter_map(|id| view.topic_by_id(id));
        topics.map(|topic| topic.name.clone()).collect()
    }

    /// Refuses to deliver reminders from a topic in which SQS and other producers put a key into different partitions.
    fn check_not_split_by_sqs(&self, topic: &Topic) -> Result<(), GroupError> {
        if !self.is_split_by_sqs(topic) {
            return Ok(());
        }
        let why = format!(
            "cannot apply to topic {}, which is a FIFO queue of SQS with several partitions: SQS sends all messages \
             to partition 0, where other producers could not cancel them; use a topic with one partition",
            topic.entry.name
        );
        Err(GroupError::Denied(Denial::LatestPerKey(why)))
    }

    fn is_split_by_sqs(&self, topic: &Topic) -> bool {
        1 < topic.partitions.len() && self.topics.sqs().is_fifo(&topic.entry.name)
    }

    /// Refuses to deliver reminders from before the topic grew, because their tombstones may be in other partitions.
    async fn check_not_before_growth(
        &self,
        topic: &Topic,
        start: impl Fn(Partition) -> From,
    ) -> Result<(), GroupError> {
        let (name, Some(grown)) = (&topic.entry.name, grown_at(topic)) else {
            return Ok(());
        };
        let older = topic
            .partitions
            .iter()
            .filter(|it| it.record.added_at != Some(grown));
        for partition in (0..older.count() as u32).map(Partition) {
            let resolve = |from| self.reader.resolve(name, partition, from);
            let mut first_safe = resolve(From::Timestamp(Timestamp(grown.0 + 1))).await?;
            // A search by time stops at an open transaction, which may be older too.
            if resolve(From::Latest).await? == first_safe {
                first_safe = self.reader.acknowledged_end(name, partition).await?;
            }
            let first = match start(partition) {
                From::Offset(offset) => offset.max(resolve(From::Earliest).await?),
                from => resolve(from).await?,
            };
            if first < first_safe {
                let why = format!(
                    "cannot apply to the records that topic {name} had before it got more partitions, because their \
                     keys have moved; start at `latest` or after the time {}, once older transactions have ended",
                    grown.0
                );
                return Err(GroupError::Denied(Denial::LatestPerKey(why)));
            }
        }
        Ok(())
    }

    /// Refuses a start at which a new consumer with `latest_per_key` could miss cancellations.
    #[boxed]
    pub async fn check_start(&self, topic: &TopicName, start: From) -> Result<(), GroupError> {
        let topic = self.node.existing_topic(topic).await?;
        self.check_not_split_by_sqs(&topic)?;
        self.check_not_before_growth(&topic, |_| start).await
    }

    async fn store(&self, topic: TopicId, misplaced: Timestamp) {
        let key = reminders_entry(topic);
        let decide = |catalog: Arc<Catalog>| {
            let one_form = match misplaced_at(&catalog, topic) {
                Some(_) => has_one_key_form(&catalog, topic),
                // In a cluster with users, the queue may be that of a mere reader.
                None => catalog.get(directory::REVISION).is_none(),
            };
            let writes = mark_writes(&catalog, topic, one_form, misplaced);
            std::future::ready(Ok::<_, CatalogError>((writes, ())))
        };
        if self.node.edit_catalog(&key, decide).await.is_err() {
            tracing::debug!(%topic, "cannot mark a topic with reminders");
        }
    }
}

/// When the topic last got more partitions.
pub(super) fn grown_at(topic: &Topic) -> Option<Timestamp> {
    topic.partitions.last()?.record.added_at
}

impl Queues {
    /// Refuses settings under which a topic that comes under `latest_per_key` could miss cancellations.
    #[boxed]
    pub(super) async fn check_reminder_settings(
        &self,
        queue: &GroupName,
        settings: &Settings,
        start: From,
        latest_per_key: Option<bool>,
    ) -> Result<(), GroupError> {
        let topics = settings
            .topics
            .iter()
            .filter_map(|it| self.node.find_topic(it));
        let topics =
            topics.filter(|it| grown_at(it).is_some() || self.reminder_topics.is_split_by_sqs(it));
        let doubtful = Vec::from_iter(topics);
        if doubtful.is_empty() {
            return Ok(());
        }
        let (standings, was_on) = match self.coordinated_state(queue).await {
            Ok((_, standings)) => (standings, self.queue_details(queue).await?.0),
            Err(error) if error.code() == Code::GroupNotFound => (Vec::new(), false),
            Err(error) => return Err(error),
        };
        for topic in doubtful {
            let known = Vec::from_iter(standings.iter().filter(|it| it.topic == topic.entry.id));
            if latest_per_key.unwrap_or(was_on) && (known.is_empty() || !was_on) {
                let start = |at: Partition| {
                    known
                        .get(at.0 as usize)
                        .map_or(start, |it| From::Offset(it.done))
                };
                self.reminder_topics.check_not_split_by_sqs(&topic)?;
                self.reminder_topics
                    .check_not_before_growth(&topic, start)
                    .await?;
            }
        }
        Ok(())
    }

    /// The same for a reset.
    #[boxed]
    pub(super) async fn check_reminder_reset(
        &self,
        queue: &GroupName,
        topic: &TopicName,
        positions: &[Position],
    ) -> Result<(), GroupError> {
        let topic = self.node.existing_topic(topic).await?;
        if grown_at(&topic).is_none() || !self.queue_details(queue).await?.0 {
            return Ok(());
        }
        let start = |partition| {
            let mut all = positions.iter();
            let moved = all.find(|at| (at.topic, at.partition) == (topic.entry.id, partition));
            From::Offset(moved.map_or(Offset(u64::MAX), |at| at.offset))
        };
        self.reminder_topics
            .check_not_before_growth(&topic, start)
            .await
    }
}
