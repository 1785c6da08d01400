//! Applies the retention period of an SQS queue to its messages, unless the queue has `keep_unfinished`.

use std::sync::Arc;

use super::exits::ExpireBelow;
use super::{Message, Queues};
use crate::coordinators::error::Denial;
use crate::topics::sqs::{ExpireBacklog, Expiry};
use crate::{FetchError, GroupError};
use pilgrimage_core::record::Header;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, Offset, Partition, Timestamp, TopicId, TopicName};
use pilgrimage_engine::queue::{Position, Token};
use pilgrimage_node::node::{RouteError, TopicError};

impl Queues {
    /// Those of the messages that are from the queue's own topic and have expired. The caller must finish them.
    /// Nothing expires while the queue's settings or a message's age cannot be read.
    #[boxed]
    pub async fn expired_among(
        &self,
        queue: &GroupName,
        topic: TopicId,
        messages: &[Message],
    ) -> Vec<Token> {
        let mut own = Vec::from_iter(messages);
        own.retain(|it| it.topic.as_str() == queue.as_str());
        let Some(oldest) = own.iter().copied().min_by_key(|it| it.record.timestamp) else {
            return Vec::new();
        };
        let expiry = self.confirmed_expiry(queue, topic, oldest.record.timestamp);
        let Some(expiry) = expiry.await else {
            return Vec::new();
        };
        let mut expired = Vec::new();
        for it in own {
            let at = (it.partition, it.record.offset);
            if it.record.timestamp < expiry.before
                && (!expiry.is_of_queue
                    || matches!(self.has_expired(&it.topic, at, expiry).await, Ok(true)))
            {
                expired.push(it.token);
            }
        }
        // The topic may keep years of them, which receives would skip ten at a time.
        if expiry.is_of_queue
            && expired.len() == messages.len()
            && let Err(error) = self.expire_older(queue, &oldest.topic, expiry).await
        {
            tracing::debug!(%queue, %error, "cannot skip all expired messages at once");
        }
        expired
    }

    /// The expiry of the queue's own topic, if it includes a message from `oldest`.
    async fn confirmed_expiry(
        &self,
        queue: &GroupName,
        topic: TopicId,
        oldest: Timestamp,
    ) -> Option<Expiry> {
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
        Box::new(move |topic, expiry| {
            let queues = queues.upgrade();
            Box::pin(async move {
                let queues = queues.ok_or(TopicError::Closing)?;
                let queue = topic.as_str().parse()?;
                match queues.expire_older(&queue, &topic, expiry).await {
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

    /// Finishes the expired messages of a topic.
    async fn expire_older(
        &self,
        queue: &GroupName,
        topic: &TopicName,
        expiry: Expiry,
    ) -> Result<(), GroupError> {
        if self.queue_settings(queue).await?.keep_unfinished {
            return Ok(());
        }
        let (found, mut positions) = (self.node.existing_topic(topic).await?, Vec::new());
        for partition in (0..found.entry.settings.partitions).map(Partition) {
            positions.push(Position {
                topic: found.entry.id,
                partition,
                offset: self.end_of_expired(topic, partition, expiry).await?,
            });
        }
        let request = ExpireBelow(queue.clone(), positions);
        self.coordinators.request(queue, request).await
    }

    /// The offset below which all records have expired. Append times have no index unless they are the timestamps.
    async fn end_of_expired(
        &self,
        topic: &TopicName,
        partition: Partition,
        expiry: Expiry,
    ) -> Result<Offset, FetchError> {
        if !expiry.is_of_queue {
            let from = crate::From::Timestamp(expiry.before);
            return self.reader.resolve(topic, partition, from).await;
        }
        let (mut low, mut high) = self.reader.bounds(topic, partition).await?;
        while low < high {
            let middle = Offset(low.0.midpoint(high.0));
            match self.has_expired(topic, (partition, middle), expiry).await? {
                true => low = Offset(middle.0 + 1),
                false => high = middle,
            }
        }
        Ok(low)
    }

    /// Goes by the record's append time. It is false if the record is gone, or a rewrite has lost that time.
    async fn has_expired(
        &self,
        topic: &TopicName,
        (partition, offset): (Partition, Offset),
        expiry: Expiry,
    ) -> Result<bool, FetchError> {
        match self.reader.fetch(topic, partition, offset, 1).await {
            Ok(fetched) => Ok(Header::parse(&fetched.batches)
                .is_ok_and(|it| 0 < it.append_time.0 && it.append_time < expiry.before)),
            Err(error) => error.goes_on().map(|_| false).ok_or(error),
        }
    }
}
