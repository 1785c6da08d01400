//! The topics of its priorities, which a queue consumes although its settings do not name them (PROTOCOL Q33).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Queues, fair, find};
use crate::GroupError;
use crate::coordinators::coordinator_request;
use crate::coordinators::error::Denial;
use pilgrimage_core::types::{GroupName, Priority, TopicName};
use pilgrimage_node::coordinator::Context;

/// Asks about the topic of a priority. From cluster level 10.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct CheckPriority(pub(crate) GroupName, pub(crate) TopicName);

/// What a queue would do with a job in that topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Uptake {
    Consumed,
    /// The topic is missing or unrelated, or the coordinator has yet to hear of it.
    Unknown,
    /// The job would not replace the others of its key.
    LatestPerKey,
    /// The job would not keep its place among those of its key.
    KeyOrdered,
    /// The queue's dead letters go there.
    Letters,
}

coordinator_request!(
    CheckPriority,
    "/queue/check-priority",
    Uptake,
    |request, context| {
        let is_known = context.topics.contains_key(&request.1)
            && context.priority_topics(&request.0).contains(&request.1);
        let queue = find(context, &request.0)?;
        let uptake = match queue.is_latest_per_key() {
            true => Uptake::LatestPerKey,
            false if queue.settings().key_ordered => Uptake::KeyOrdered,
            false if queue.settings().dead_letter.as_ref() == Some(&request.1) => Uptake::Letters,
            false if is_known => Uptake::Consumed,
            false => Uptake::Unknown,
        };
        context.defer();
        Ok(uptake)
    }
);

/// Lets keys take turns from the first priority on. A provisional queue delivers nothing, and would lose its mark.
pub(super) fn adopt(context: &mut Context<'_>, name: &GroupName) -> Result<(), Denial> {
    let queue = find(context, name)?;
    if !queue.has_stale_fairness() || queue.is_provisional() {
        return Ok(());
    }
    let config = queue.config();
    fair::store(context, name, config.fairness, config.urgent)
}

impl Queues {
    /// The topics that a queue consumes if its settings name these.
    pub fn with_priorities(
        &self,
        queue: &GroupName,
        mut named: BTreeSet<TopicName>,
    ) -> BTreeSet<TopicName> {
        if named.contains(queue.as_str()) {
            named.extend(self.topics.priority_topics(queue.as_str()));
        }
        named
    }

    /// The priority for which a node has created this topic of the queue, if it has.
    pub fn priority_in(&self, queue: &GroupName, topic: &TopicName) -> Option<Priority> {
        let (base, priority) = self.topics.priority_of(topic)?;
        (base == queue.as_str()).then_some(priority)
    }

    /// The topics that a queue consumes.
    pub async fn consumed_topics(
        &self,
        queue: &GroupName,
    ) -> Result<BTreeSet<TopicName>, GroupError> {
        let named = self.queue_settings(queue).await?.topics;
        Ok(self.with_priorities(queue, named))
    }
}
