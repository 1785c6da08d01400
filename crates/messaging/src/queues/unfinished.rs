//! Collects from all coordinators what their queues have not finished (PROTOCOL Q7).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Queues;
use super::report::ListLetterTopics;
use crate::coordinators::coordinator_request;
use crate::{From, GroupError, Listed};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{
    Capability, GroupName, Offset, Timestamp, TopicId, TopicName, TopicPartition,
};
use pilgrimage_engine::queue::Position;
use pilgrimage_node::node::Holder;

const CLOCK_SKEW_MS: i64 = 1_000;

/// What one queue keeps.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Unfinished {
    /// The offsets from which retention must keep the records.
    pub(crate) retention: Vec<Position>,
    /// The same for compaction.
    pub(crate) compaction: Vec<Position>,
    /// The topic in which its pending dead letters must be kept.
    pub(crate) letters: Option<TopicName>,
    /// The time from which its results must be kept for the jobs that follow children.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) results_since: Option<Timestamp>,
}

/// Lists what the queues keep of one topic, or of all. Other nodes send it from cluster level 10.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FindUnfinished(Option<(TopicId, TopicName)>);

coordinator_request!(
    FindUnfinished,
    "/queue/unfinished",
    Vec<(GroupName, Unfinished)>,
    |asked, context| {
        let found = context.queues().filter_map(|(name, queue)| {
            let settings = queue.settings();
            let letters = settings.dead_letter.as_ref();
            let letters = letters.filter(|_| settings.keep_unfinished);
            if let Some((id, topic)) = &asked.0
                && letters != Some(topic)
                && queue.followed().all(|(followed, _)| followed != *id)
            {
                return None;
            }
            let unfinished = Unfinished {
                retention: queue.needed(),
                compaction: queue.needed_by_compaction(),
                letters: letters.cloned(),
                results_since: queue.results_needed_since(),
            };
            Some((name.clone(), unfinished))
        });
        Ok(found.collect())
    },
    confirmed
);

/// Lists what retention must keep. Nodes send it below cluster level 10.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Needs;

coordinator_request!(
    Needs,
    "/queue/needs",
    Vec<(GroupName, Vec<Position>)>,
    |_asked, context| {
        let needs = context
            .queues()
            .map(|(name, it)| (name.clone(), it.needed()));
        Ok(needs.collect())
    }
);

impl Queues {
    /// What the queues keep. With a `topic`, those that keep nothing of it may be left out.
    #[boxed]
    pub(crate) async fn unfinished(
        &self,
        topic: Option<(TopicId, TopicName)>,
    ) -> Listed<(GroupName, Unfinished)> {
        if self.node.allows(Capability::UnfinishedWork) || self.node.view().nodes().len() == 1 {
            return self.coordinators.request_all(FindUnfinished(topic)).await;
        }
        // Older nodes tell less, so compaction waits for all that retention does, and all letters are kept.
        let Listed { all, missing, more } = self.coordinators.request_all(Needs).await;
        let listed = self.coordinators.request_all(ListLetterTopics {}).await;
        let (mut letters, missing) = (BTreeMap::from_iter(listed.all), missing.or(listed.missing));
        let all = all.into_iter().map(|(name, retention)| {
            let unfinished = Unfinished {
                compaction: retention.clone(),
                retention,
                letters: letters.remove(&name),
                results_since: None,
            };
            (name, unfinished)
        });
        let all = all.collect();
        Listed { all, missing, more }
    }

    /// The first result in a partition that is not older than `since`, even if the nodes' clocks differ. In doubt, all are.
    pub(crate) async fn first_result_since(
        &self,
        log: &TopicPartition,
        since: Timestamp,
    ) -> Offset {
        let from = From::Timestamp(Timestamp(since.0.saturating_sub(CLOCK_SKEW_MS).max(0)));
        let resolving = self.reader.resolve(&log.topic, log.partition, from);
        let first = self.reader.while_led(&log.topic, log.partition, resolving);
        first.await.unwrap_or(Offset::ZERO)
    }

    /// A queue whose messages keep compaction from the end of the topic. It fails if a coordinator does not respond,
    /// in which case compaction has removed nothing.
    #[boxed]
    pub async fn compaction_holder(&self, name: &TopicName) -> Result<Option<Holder>, GroupError> {
        let id = self.node.existing_topic(name).await?.entry.id;
        let ends = self.topics.partitions(name).await?;
        let listed = self.unfinished(Some((id, name.clone()))).await;
        if let Some(error) = listed.missing {
            return Err(error);
        }
        let is_before_end = |at: &Position| {
            let status = ends.get(at.partition.0 as usize);
            at.topic == id && status.is_some_and(|it| at.offset < it.high_watermark)
        };
        let mut queues = listed.all.into_iter();
        let found = queues.find(|(_, it)| it.compaction.iter().any(is_before_end));
        Ok(found.map(|(queue, _)| Holder::Messages(queue)))
    }
}
