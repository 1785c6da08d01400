//! Counts what changes of topics and consumers would give up now. It also names objects that the caller may not
//! see.

use futures_util::{StreamExt, stream};
use serde_json::{Value, json};

use crate::{Features, From, GroupError, OffsetReset, PartitionState, PartitionStatus};
use crate::{QueuePartition, TopicError};
use pilgrimage_api::v1::{Loss, ObjectKind, ObjectName, loss_rules};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{
    CleanupPolicy, GroupName, Offset, Partition, Timestamp, TopicConfig, TopicId, TopicName,
    TopicPatch,
};

const LOOKUPS_AT_ONCE: usize = 16;

/// The records of a partition below an offset. None if its leader does not respond.
fn records_below(at: &PartitionStatus, before: Offset) -> Option<u64> {
    let end = before.min(at.high_watermark);
    matches!(at.state, PartitionState::Online).then(|| end.0.saturating_sub(at.log_start.0))
}

fn settings_of(config: &TopicConfig) -> Value {
    let mut all = json!(config.settings);
    all["cleanup"] = json!(config.cleanup.cleanup);
    all["tombstone_retention_ms"] = config.cleanup.tombstone_retention_ms.into();
    all["min_compaction_lag_ms"] = config.cleanup.min_compaction_lag_ms.into();
    all["tiered"] = config.tier.tiered.into();
    all
}

/// What moving a group or a queue skips and repeats. `names_target` binds the preview of a single partition to the new
/// offset, so that it skips the very records that it has shown.
pub fn of_reset(resets: &[OffsetReset], names_target: bool) -> Vec<Loss> {
    let (mut skipped, mut repeated) = (0, 0);
    for it in resets {
        let (before, after) = (it.before.unwrap_or(it.after.offset).0, it.after.offset.0);
        skipped += after.saturating_sub(before);
        repeated += before.saturating_sub(after);
    }
    let target = match resets {
        [only] if names_target => format!(", and continues at offset {}", only.after.offset),
        _ => String::new(),
    };
    let all = [("skips records", skipped), ("repeats records", repeated)].into_iter();
    all.filter(|(_, count)| *count != 0)
        .map(|(what, count)| Loss::new(format!("{what}{target}")).counting(Some(count), "records"))
        .collect()
}

impl Features {
    /// What these settings take from a topic. A missing topic loses nothing.
    #[boxed]
    pub async fn losses_of_alteration(
        &self,
        name: &TopicName,
        patch: &TopicPatch,
    ) -> Result<Vec<Loss>, TopicError> {
        let view = self.node.view();
        let Some(topic) = view.topic(name) else {
            return Ok(Vec::new());
        };
        let mut before = TopicConfig::from((topic.settings.clone(), view.cleanup_of(topic.id)));
        before.tier = view.catalog.tier_of(topic.id);
        let mut after = before.with(patch)?;
        after.tier.tiered = patch.tiered.unwrap_or(before.tier.tiered);
        let (old, new) = (settings_of(&before), settings_of(&after));
        let mut losses = Vec::new();
        for loss in loss_rules::of_changes(ObjectKind::Topic, &old, &new) {
            let (ms, bytes) = (after.settings.retention_ms, after.settings.retention_bytes);
            let limits = match loss.field.as_deref() {
                Some("retention_ms") => (ms, None),
                Some("retention_bytes") => (None, bytes),
                Some("cleanup") if before.cleanup.cleanup == CleanupPolicy::Compact => (ms, bytes),
                _ => {
                    losses.push(loss);
                    continue;
                }
            };
            let count = self.records_beyond(name, topic.id, limits).await?;
            losses.push(loss.counting(count, "records"));
        }
        Ok(losses)
    }

    /// How many records are older than the first limit, or exceed the second if all records have the same size.
    async fn records_beyond(
        &self,
        name: &TopicName,
        id: TopicId,
        (ms, bytes): (Option<u64>, Option<u64>),
    ) -> Result<Option<u64>, TopicError> {
        let (now, stored) = (self.node.now().0, self.object_storage.usage(id).partitions);
        let since = ms.map(|ms| Timestamp(now.saturating_sub_unsigned(ms).max(0)));
        let mut counts = Vec::new();
        for at in self.topics.partitions(name).await? {
            let remote = stored.get(at.partition.0 as usize);
            let size = at.stats.bytes.max(remote.map_or(0, |it| it.remote_bytes));
            counts.push(async move {
                let all = records_below(&at, Offset(u64::MAX))?;
                let excess = size.saturating_sub(bytes.unwrap_or(size));
                let by_size = u128::from(all) * u128::from(excess) / u128::from(size.max(1));
                let kept = match since.map(From::Timestamp) {
                    Some(from) => self.reader.resolve(name, at.partition, from).await.ok()?,
                    None => Offset::ZERO,
                };
                Some(records_below(&at, kept)?.max(by_size as u64))
            });
        }
        let counts = stream::iter(counts).buffer_unordered(LOOKUPS_AT_ONCE);
        let counts: Vec<Option<u64>> = counts.collect().await;
        Ok(counts.into_iter().sum())
    }

    /// What is lost with a topic, and with those of its priorities.
    #[boxed]
    pub async fn losses_of_topic(&self, name: &TopicName) -> Result<Vec<Loss>, TopicError> {
        let mut topics = vec![self.topics.topic(name).await?];
        for name in self.topics.priority_topics(name.as_str()) {
            topics.push(self.topics.topic(&name).await?);
        }
        let records = topics
            .iter()
            .map(|it| (it.unknown == 0).then_some(it.records))
            .sum();
        let own = loss_rules::of_deletion(ObjectKind::Topic).map(Loss::new);
        let mut losses = Vec::from_iter(own.map(|it| it.counting(records, "records")));
        for topic in topics {
            losses.extend(
                self.unfinished_in(topic.id, QueuePartition::unfinished)
                    .await,
            );
        }
        Ok(losses)
    }

    /// What is lost with the records of a partition below an offset.
    #[boxed]
    pub async fn losses_of_trim(
        &self,
        name: &TopicName,
        partition: Partition,
        before: Offset,
    ) -> Result<Vec<Loss>, TopicError> {
        let topic = self.node.existing_topic(name).await?;
        topic.check_partition(partition)?;
        let all = self.topics.partitions(name).await?;
        let at = all.iter().find(|it| it.partition == partition);
        let count = at.and_then(|it| records_below(it, before));
        let mut losses = vec![Loss::new("removes records").counting(count, "records")];
        let below = |at: &QueuePartition| match at.standing.partition == partition {
            true => Some(
                at.unfinished()?
                    .min(before.0.saturating_sub(at.standing.done.0)),
            ),
            false => Some(0),
        };
        losses.extend(self.unfinished_in(topic.entry.id, below).await);
        Ok(losses)
    }

    /// A loss for each queue and subscription of which `count` finds messages in the topic.
    async fn unfinished_in(
        &self,
        topic: TopicId,
        count: impl Fn(&QueuePartition) -> Option<u64> + Send,
    ) -> Vec<Loss> {
        let (listed, mut losses) = (self.consumers.queues_of(topic).await, Vec::new());
        for queue in &listed.all {
            let (kind, word, name) = match queue.name.subscription() {
                Some(name) => (ObjectKind::Subscription, "subscription", name),
                None => (ObjectKind::Queue, "queue", queue.name.as_str()),
            };
            let loss = Loss::new(format!("gives up unfinished messages of {word} {name}"));
            let loss = loss.of_object(ObjectName::new(kind, name));
            losses.push(loss.counting(queue.partitions.iter().map(&count).sum(), "messages"));
        }
        losses.retain(|it| it.count != Some(0));
        if listed.missing.is_some() {
            let detail = "may give up messages of queues whose coordinator does not respond";
            losses.push(Loss::new(detail));
        }
        losses
    }

    /// What is lost with a queue, or with the subscription whose progress it holds.
    #[boxed]
    pub async fn losses_of_queue(&self, queue: &GroupName) -> Result<Vec<Loss>, GroupError> {
        let partitions = self.queues.describe_queue(queue).await?.partitions;
        let count = partitions.iter().map(QueuePartition::unfinished).sum();
        let own = loss_rules::of_deletion(ObjectKind::Queue).map(Loss::new);
        let mut losses = Vec::from_iter(own.map(|it| it.counting(count, "messages")));
        let mut letters = self.dead_letters.loss_outside(queue, None).await?;
        if let Some(loss) = letters.as_mut().filter(|_| queue.subscription().is_none()) {
            loss.detail += ", unless a new queue of this name finds them there";
        }
        losses.extend(letters);
        Ok(losses)
    }

    /// What is lost with the offsets of a group, in one topic or in all.
    #[boxed]
    pub async fn losses_of_group(
        &self,
        group: &GroupName,
        topic: Option<&TopicName>,
    ) -> Result<Vec<Loss>, GroupError> {
        let mut partitions = self.groups.describe_group(group).await?.partitions;
        partitions.retain(|at| at.offset.is_some() && topic.is_none_or(|it| *it == at.topic));
        let count = Some(partitions.len() as u64);
        let loss = Loss::new("forgets how far it has read");
        Ok(vec![loss.counting(count, "partitions")])
    }

    /// What the recovery of a topic gives up.
    pub fn losses_of_recovery(&self, topic: TopicId) -> Vec<Loss> {
        let view = self.node.view();
        let all = view.partitions_of(topic);
        let count = all.filter(|(_, it)| view.has_lost(topic, it)).count() as u64;
        let loss = Loss::new("gives up the records that only lost replicas had");
        Vec::from_iter((count != 0).then(|| loss.counting(Some(count), "partitions")))
    }

    /// What retention deletes if the hold on deletion by age ends now.
    #[boxed]
    pub async fn losses_of_retention(&self) -> Result<Vec<Loss>, TopicError> {
        let (hold, view) = (self.admin.time().describe().await.hold, self.node.view());
        let mut losses = Vec::new();
        for expiring in hold.map(|it| it.expiring).unwrap_or_default() {
            let name = TopicName::try_from(expiring.topic.as_str())?;
            let Some(topic) = view.topic(&name) else {
                continue;
            };
            let limits = (topic.settings.retention_ms, None);
            let count = self.records_beyond(&name, topic.id, limits).await?;
            let loss = Loss::new(format!(
                "removes the records of topic {name} that are past their retention"
            ));
            let loss = loss.of_object(ObjectName::new(ObjectKind::Topic, name.as_str()));
            losses.push(loss.counting(count, "records"));
        }
        Ok(losses)
    }
}
