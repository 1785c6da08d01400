//! Keeps a topic from growing while queues rely on each key staying in its partition (PROTOCOL Q16).

use serde::{Deserialize, Serialize};

use super::{TopicDescription, Topics};
use crate::coordinators::coordinator_request;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{
    Capability, GroupName, InvalidSettings, Offset, Partition, TopicId, TopicName, TopicPatch,
};
use pilgrimage_node::node::TopicError;
use pilgrimage_node::partition::State;

/// Lists the queues with `latest_per_key` that have unfinished messages below these ends.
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

/// The same for the queues with `key_ordered`. From cluster level 10.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FindOrdered(TopicId, Vec<(Partition, Offset)>);

coordinator_request!(
    FindOrdered,
    "/queue/ordered-backlogs",
    Vec<(GroupName, ())>,
    |asked, context| {
        let ordered = context.queues().filter(|(_, queue)| {
            queue.settings().key_ordered && queue.has_unfinished(asked.0, &asked.1)
        });
        Ok(ordered.map(|(name, _)| (name.clone(), ())).collect())
    }
);

fn refusal(why: impl Into<String>) -> InvalidSettings {
    let (setting, why) = ("partitions".into(), why.into());
    InvalidSettings { setting, why }
}

/// A queue as its users know it.
fn label(queue: &GroupName) -> String {
    match queue.subscription() {
        Some(name) => format!("subscription {name}"),
        None => format!("queue {queue}"),
    }
}

impl Topics {
    /// As [`alter_topic`](Self::alter_topic), and adds partitions whatever queues consume the topic.
    #[boxed]
    pub async fn force_growth(
        &self,
        name: &TopicName,
        patch: &TopicPatch,
    ) -> Result<TopicDescription, TopicError> {
        let change = self.forced_alteration(name, patch).await?;
        self.alter(name, patch, change, None).await?;
        self.topic(name).await
    }

    /// Refuses more partitions while the topic is a FIFO queue, or has pending reminders or a backlog in key order.
    #[boxed]
    pub async fn check_growth(
        &self,
        name: &TopicName,
        patch: &TopicPatch,
    ) -> Result<(), TopicError> {
        let Some(partitions) = patch.partitions else {
            return Ok(());
        };
        let topic = self.node.known_topic(name).await?;
        let Some(topic) = topic.filter(|it| it.entry.settings.partitions < partitions) else {
            return Ok(());
        };
        if self.sqs().is_fifo(name) {
            let why = "cannot grow, because SQS sends all messages of a FIFO queue to partition 0: other producers \
                       would write their keys elsewhere, and could neither follow nor cancel them; force accepts that";
            return Err(refusal(why).into());
        }
        let mut ends = Vec::new();
        for at in self.partitions(name).await? {
            let end = match at.state {
                State::Online => at.high_watermark,
                State::Offline(_) => Offset(u64::MAX),
            };
            ends.push((at.partition, end));
        }
        let request = FindPending(topic.entry.id, ends.clone());
        let reminders = self.coordinators.request_each(request, false).await;
        if let Some((queue, ())) = reminders.all.first() {
            let why = format!(
                "cannot grow while {}, which has latest_per_key, has unfinished messages here: their keys would move \
                 to other partitions. With force it grows, and a tombstone cancels such a message only if it is still \
                 in the topic when the message is due",
                label(queue)
            );
            return Err(refusal(why).into());
        }
        let only_here = !self.node.allows_by_now(Capability::OrderedGrowth).await;
        let request = FindOrdered(topic.entry.id, ends);
        let ordered = self.coordinators.request_each(request, only_here).await;
        if let Some((queue, ())) = ordered.all.first() {
            return Err(TopicError::NeedsForce(refusal(format!(
                "cannot grow while {}, which has key_ordered, has unfinished messages here: later messages of their \
                 keys would overtake them. Stop the producers until they are finished",
                label(queue)
            ))));
        }
        match reminders.missing.or(ordered.missing) {
            Some(error) => Err(refusal(format!(
                "cannot grow until it is known whether reminders or ordered messages are pending: {error}"
            ))
            .into()),
            None => Ok(()),
        }
    }
}
