//! Applies the retention period of an SQS queue to its messages, unless the queue has `keep_unfinished`.

use std::sync::Arc;

use super::Queues;
use super::exits::ExpireBelow;
use crate::coordinators::error::Denial;
use crate::topics::sqs::ExpireBacklog;
use crate::{FetchError, GroupError};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Capability, GroupName, Partition, Timestamp, TopicId, TopicName};
use pilgrimage_engine::queue::Position;
use pilgrimage_node::node::{RouteError, TopicError};

impl Queues {
    /// The time before which the messages of the queue's own topic have expired, if that includes one from `oldest`.
    /// Nothing expires while the queue's settings cannot be read.
    #[boxed]
    pub async fn confirmed_expiry(
        &self,
        queue: &GroupName,
        topic: TopicId,
        oldest: Timestamp,
    ) -> Option<Timestamp> {
        let sqs = self.topics.sqs();
        sqs.expiry(topic, oldest)?;
        if self.queue_settings(queue).await.ok()?.keep_unfinished {
            return None;
        }
        // Another node may just have raised the retention.
        let (_, is_confirmed) = self.node.confirmed_catalog().await;
        sqs.expiry(topic, oldest).filter(|_| is_confirmed)
    }

    /// The call by which a topic's SQS queue finishes its expired messages before the retention grows.
    pub(crate) fn backlog_expiry(self: &Arc<Self>) -> ExpireBacklog {
        let queues = Arc::downgrade(self);
        Box::new(move |topic, time| {
            let queues = queues.upgrade();
            Box::pin(async move {
                let queues = queues.ok_or(TopicError::Closing)?;
                let queue = topic.as_str().parse()?;
                match queues.expire_older(&queue, &topic, time).await {
                    Ok(()) | Err(GroupError::Denied(Denial::NoQueue(_) | Denial::IsGroup(_))) => {
                        Ok(())
                    }
                    Err(error) => Err(queues.refusal_of_extension(&queue, error).await),
                }
            })
        })
    }

    /// The retryable error for a longer retention, if its queue could not finish the expired messages.
    async fn refusal_of_extension(&self, queue: &GroupName, error: GroupError) -> TopicError {
        let reason = match error {
            GroupError::Topic(error) => return error,
            GroupError::Route(error) | GroupError::Fetch(FetchError::Route(error)) => {
                return error.into();
            }
            error => format!(
                "queue {queue} must drop its expired messages before its retention grows: {error}"
            ),
        };
        let Ok((groups, at)) = self.coordinators.coordinator_of(queue).await else {
            return TopicError::Metadata(reason);
        };
        let partition = groups.name_of(at);
        TopicError::Route(
            match groups.place(at).ok().and_then(|it| it.record.leader) {
                Some(leader) => RouteError::Unreachable {
                    partition,
                    node: self.node.name_of(leader),
                    reason,
                },
                None => RouteError::NoLeader { partition },
            },
        )
    }

    /// Finishes the messages of a topic that are older than `time` as expired. Below level 6 it does nothing.
    async fn expire_older(
        &self,
        queue: &GroupName,
        topic: &TopicName,
        time: Timestamp,
    ) -> Result<(), GroupError> {
        if !self.node.allows(Capability::ExpiredBacklogs)
            || self.queue_settings(queue).await?.keep_unfinished
        {
            return Ok(());
        }
        let (found, mut positions) = (self.node.existing_topic(topic).await?, Vec::new());
        for partition in (0..found.entry.settings.partitions).map(Partition) {
            let from = crate::From::Timestamp(time);
            positions.push(Position {
                topic: found.entry.id,
                partition,
                offset: self.reader.resolve(topic, partition, from).await?,
            });
        }
        let request = ExpireBelow(queue.clone(), positions);
        self.coordinators.request(queue, request).await
    }
}
