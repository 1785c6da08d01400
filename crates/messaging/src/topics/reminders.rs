//! Keeps each key of a topic with reminders in one partition and one form (PROTOCOL Q16).

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{TopicDescription, Topics};
use crate::coordinators::coordinator_request;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{
    Capability, GroupName, InvalidSettings, Offset, Partition, Timestamp, TopicConfigPatch,
    TopicId, TopicName,
};
use pilgrimage_metadata::{ApplyError, Catalog, CatalogEntry, Command, Rejected};
use pilgrimage_node::node::TopicError;

/// The catalog entry that gives a topic's keys one form for `latest_per_key`. It restricts what the topic accepts, so
/// it takes `alter` on the topic. Its value is the time at which a key was last found in the wrong partition, or 0.
pub(crate) fn reminders_entry(topic: TopicId) -> String {
    Catalog::topic_key(topic, "reminders")
}

/// Takes the place of that entry in a topic whose keys stay as they are written. From cluster level 6.
pub(crate) fn readers_entry(topic: TopicId) -> String {
    Catalog::topic_key(topic, "reminder-readers")
}

pub(crate) fn has_one_key_form(catalog: &Catalog, topic: TopicId) -> bool {
    catalog.get(&reminders_entry(topic)).is_some()
}

/// The value of the entry that the topic has.
pub(crate) fn misplaced_at(catalog: &Catalog, topic: TopicId) -> Option<Timestamp> {
    let value = catalog.get(&reminders_entry(topic));
    let value = value.or_else(|| catalog.get(&readers_entry(topic)))?;
    value.parse().ok().map(Timestamp)
}

/// The writes that give the topic one of the two entries.
pub(crate) fn mark_writes(
    catalog: &Catalog,
    topic: TopicId,
    one_form: bool,
    misplaced: Timestamp,
) -> Vec<CatalogEntry> {
    let latest = misplaced_at(catalog, topic).map_or(misplaced, |it| it.max(misplaced));
    let value: Arc<str> = latest.0.to_string().into();
    let has_readers = !one_form && catalog.allows(Capability::TopicOwners);
    let mut writes = vec![
        (reminders_entry(topic), one_form.then(|| value.clone())),
        (readers_entry(topic), has_readers.then_some(value)),
    ];
    writes.retain(|(key, value)| catalog.get(key) != value.as_ref());
    writes
}

/// Lists the queues with `latest_per_key` that have unfinished messages below these ends. From cluster level 5.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FindPending(TopicId, Vec<(Partition, Offset)>);

coordinator_request!(
    FindPending,
    "/queue/pending-reminders",
    Vec<(GroupName, ())>,
    |asked, context| {
        let pending = context.queues().filter(|(_, queue)| {
            queue.is_latest_per_key() && queue.has_unfinished(asked.0, &asked.1)
        });
        Ok(pending.map(|(name, _)| (name.clone(), ())).collect())
    }
);

impl Topics {
    /// Adds partitions, whatever queues consume the topic. `patch` may change nothing else.
    #[boxed]
    pub async fn force_growth(
        &self,
        name: &TopicName,
        patch: &TopicConfigPatch,
    ) -> Result<TopicDescription, TopicError> {
        let mut growth = TopicConfigPatch::default();
        growth.settings.partitions = patch.settings.partitions;
        let topic = self.node.existing_topic(name).await?;
        super::mirrors::check_change(&topic, &patch.settings)?;
        let present = topic.entry.settings.partitions;
        if growth != *patch || growth.settings.partitions < Some(present) {
            let why = "applies only to a change that adds partitions, and names no other setting";
            let (setting, why) = ("force".into(), why.into());
            return Err(InvalidSettings { setting, why }.into());
        }
        let alter = Command::AlterTopic {
            name: name.clone(),
            patch: growth.settings,
            at: self.node.now(),
        };
        match self.node.change(alter).await {
            Ok(_) => {}
            Err(ApplyError::Rejected(Rejected::InvalidSettings(error))) => return Err(error.into()),
            Err(error) => return Err(TopicError::from_apply(name, &error)),
        }
        // Writes place keys by the local topic table.
        let _ = self.node.catch_up_all().await;
        self.topic(name).await
    }

    /// Refuses more partitions while the topic has pending reminders or is a FIFO queue. Tombstones would miss their keys.
    #[boxed]
    pub(super) async fn check_growth(
        &self,
        name: &TopicName,
        partitions: u32,
    ) -> Result<(), TopicError> {
        let topic = self.node.known_topic(name).await?;
        let Some(topic) = topic.filter(|it| it.entry.settings.partitions < partitions) else {
            return Ok(());
        };
        if self.sqs().is_fifo(name) {
            let why = "cannot grow, because SQS sends all messages of a FIFO queue to partition 0: other producers \
                       would write their keys elsewhere, and could neither follow nor cancel them; force accepts that";
            let (setting, why) = ("partitions".into(), why.into());
            return Err(InvalidSettings { setting, why }.into());
        }
        let mut ends = Vec::new();
        for at in self.partitions(name).await? {
            let end = at
                .record
                .leader
                .map_or(Offset(u64::MAX), |_| at.high_watermark);
            ends.push((at.partition, end));
        }
        let only_here = !self.node.allows(Capability::FinalCancellations);
        let request = FindPending(topic.entry.id, ends);
        let found = self.coordinators.request_each(request, only_here).await;
        let why = match (found.all.first(), found.missing) {
            (Some((queue, ())), _) => {
                let (kind, name) = queue
                    .subscription()
                    .map_or(("queue", queue.as_str()), |name| ("subscription", name));
                format!(
                    "cannot grow while {kind} {name}, which has latest_per_key, has unfinished messages here: their \
                     keys would move to other partitions. With force it grows, and a tombstone cancels such a message only \
                     if it is still in the topic when the message is due"
                )
            }
            (None, Some(error)) => {
                format!("cannot grow until it is known whether reminders are pending: {error}")
            }
            (None, None) => return Ok(()),
        };
        let setting = "partitions".into();
        Err(InvalidSettings { setting, why }.into())
    }
}
