//! A dead-letter topic that is an SQS queue itself. A letter can leave through that queue or through a redrive of its
//! source, and must not leave twice.

use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::DeadLetters;
use crate::GroupError;
use crate::coordinators::{Coordinators, coordinator_request};
use crate::queues::{find, keep};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Code, GroupName, Offset, Partition, TopicId, TopicName};
use pilgrimage_engine::queue::{Position, Ranges};

/// How long an empty receive waits for the letters that it has caused.
const COPY_TIMEOUT: Duration = Duration::from_millis(250);

/// Lists the queues that consume the topic of their name, and have this dead-letter topic.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FindSources(TopicName);

coordinator_request!(
    FindSources,
    "/queue/letter-sources",
    Vec<(GroupName, ())>,
    |asked, context| {
        let sources = context.queues().filter(|(name, queue)| {
            let settings = queue.settings();
            settings.dead_letter.as_ref() == Some(&asked.0)
                && settings
                    .topics
                    .iter()
                    .any(|it| it.as_str() == name.as_str())
        });
        Ok(sources.map(|(name, _)| (name.clone(), ())).collect())
    }
);

/// Returns the finished messages among these offsets, and whether another is in flight.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FindFinished(GroupName, (TopicId, Partition), Range<u64>);

coordinator_request!(
    FindFinished,
    "/queue/finished",
    (Ranges, bool),
    |asked, context| {
        let now = context.now;
        Ok(find(context, &asked.0)?.finished_among(asked.1, asked.2, now))
    },
    confirmed
);

/// Finishes a message unless it is in flight.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Withdraw(GroupName, Position);

coordinator_request!(Withdraw, "/queue/withdraw", (), |asked, context| {
    let now = context.now;
    let (_, changes) = find(context, &asked.0)?.cancel(asked.1, now)?;
    keep(context, asked.0, changes, true);
    Ok(())
});

/// The SQS queue of a dead-letter topic.
pub(super) struct LetterQueue<'a> {
    coordinators: &'a Coordinators,
    pub(super) name: GroupName,
    topic: TopicId,
}

impl<'a> LetterQueue<'a> {
    /// Other queues on the topic only observe its letters.
    pub(super) fn of(letters: &'a DeadLetters, topic: &TopicName) -> Option<Self> {
        let store = letters.topics.sqs();
        if !store.has_profile(topic) {
            return None;
        }
        Some(Self {
            coordinators: &letters.coordinators,
            name: topic.as_str().parse().ok()?,
            topic: store.topic(topic)?.id,
        })
    }

    /// The letters among these that have left the queue, and whether another is in flight.
    pub(super) async fn finished(
        &self,
        partition: Partition,
        offsets: Range<u64>,
    ) -> Result<(Ranges, bool), GroupError> {
        let request = FindFinished(self.name.clone(), (self.topic, partition), offsets);
        or_default_if_deleted(self.coordinators.request(&self.name, request).await)
    }

    /// Takes a letter out of the queue.
    pub(super) async fn withdraw(
        &self,
        partition: Partition,
        offset: Offset,
    ) -> Result<(), GroupError> {
        let at = Position {
            topic: self.topic,
            partition,
            offset,
        };
        let request = Withdraw(self.name.clone(), at);
        or_default_if_deleted(self.coordinators.request(&self.name, request).await)
    }
}

fn or_default_if_deleted<T: Default>(result: Result<T, GroupError>) -> Result<T, GroupError> {
    match result {
        Err(error) if error.code() == Code::GroupNotFound => Ok(T::default()),
        result => result,
    }
}

impl DeadLetters {
    /// The queues whose letters go to this topic and that SQS can address, by name.
    pub async fn sources(&self, topic: &TopicName) -> Result<Vec<GroupName>, GroupError> {
        let request = FindSources(topic.clone());
        let listed = self.coordinators.request_all(request).await;
        let names = listed.all.into_iter().map(|it| it.0).collect();
        listed.missing.map_or(Ok(names), Err)
    }

    /// Waits briefly until the queue's dead messages are in its dead-letter topic.
    #[boxed]
    pub async fn await_copies(&self, queue: &GroupName) {
        // They are copied in any case.
        let _ = tokio::time::timeout(COPY_TIMEOUT, self.await_dead(queue)).await;
    }
}
