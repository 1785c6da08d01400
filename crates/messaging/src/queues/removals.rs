//! Counts the unfinished messages that a queue would give up with some of its topics, and refuses to drop them unasked.

use std::collections::BTreeSet;

use super::{QueuePartition, Queues};
use crate::GroupError;
use pilgrimage_api::v1::Loss;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Code, GroupName, InvalidSettings, TopicName};
use pilgrimage_node::node::TopicError;

impl QueuePartition {
    /// The messages that are still to be delivered or acknowledged. None if the leader does not say where they end.
    pub fn unfinished(&self) -> Option<u64> {
        let counts = &self.standing.counts;
        let seen = counts.in_flight + counts.waiting + counts.delayed;
        self.end.map(|_| self.unseen() + seen)
    }
}

impl Queues {
    /// What a queue gives up if it keeps only these topics. A missing queue gives up nothing.
    #[boxed]
    pub async fn losses_outside(
        &self,
        queue: &GroupName,
        kept: &BTreeSet<TopicName>,
    ) -> Result<Vec<Loss>, GroupError> {
        let removed = match self.consumed_topics(queue).await {
            Ok(current) => &current - &self.with_priorities(queue, kept.clone()),
            Err(error) if error.code() == Code::GroupNotFound => BTreeSet::new(),
            Err(error) => return Err(error),
        };
        if removed.is_empty() {
            return Ok(Vec::new());
        }
        let partitions = self.describe_queue(queue).await?.partitions;
        let losses = removed.iter().map(|topic| {
            let own = partitions.iter().filter(|at| at.topic == *topic);
            let loss = Loss::new(format!("gives up the unfinished messages of topic {topic}"));
            loss.by_field("topics")
                .counting(own.map(QueuePartition::unfinished).sum(), "messages")
        });
        Ok(losses.filter(|it| it.count != Some(0)).collect())
    }

    /// Refuses to leave a queue only these topics while it has unfinished messages in another.
    pub async fn check_removal(
        &self,
        queue: &GroupName,
        kept: &BTreeSet<TopicName>,
    ) -> Result<(), GroupError> {
        let losses = self.losses_outside(queue, kept).await?;
        let Some(first) = losses.first() else {
            return Ok(());
        };
        let why = format!(
            "replaces the whole list, so this change {first}. Name every topic that is to stay"
        );
        let setting = "topics".into();
        Err(TopicError::NeedsForce(InvalidSettings { setting, why }).into())
    }
}
