//! The requests with which a subscription delivers finished messages again, and waiting ones sooner (PROTOCOL Q24).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::exits::check_copied;
use super::{Queues, find, store_whole};
use crate::coordinators::coordinator_request;
use crate::coordinators::error::Denial;
use crate::{From, GroupError};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, InvalidSettings, Offset, Partition, TopicName};
use pilgrimage_engine::queue::{Extent, Position, Refusal, ReplayReport, Token};
use pilgrimage_node::coordinator::Context;

fn check_rewind(
    context: &mut Context<'_>,
    queue: &GroupName,
    positions: &[Position],
) -> Result<(), Denial> {
    let rest = |at: &Position| Extent::Offsets(at.topic, at.partition, at.offset.0..u64::MAX);
    if find(context, queue)?.check_reset(positions).is_err() {
        let setting = "since".into();
        let why = "must be later, because the subscription no longer knows which earlier messages were cancelled".into();
        return Err(Refusal::from(InvalidSettings { setting, why }).into());
    }
    check_copied(context, queue, &Vec::from_iter(positions.iter().map(rest)))
}

/// Each position comes with the end of its log.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Replay(GroupName, Vec<(Position, Offset)>);

coordinator_request!(Replay, "/queue/replay", (), |asked, context| {
    let (now, wall) = (context.now, context.wall);
    let positions = Vec::from_iter(asked.1.iter().map(|(at, _)| *at));
    check_rewind(context, &asked.0, &positions)?;
    find(context, &asked.0)?.replay(&asked.1, now, wall);
    store_whole(context, &asked.0)
});

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReportReplays(GroupName, Vec<Position>);

coordinator_request!(
    ReportReplays,
    "/queue/replays",
    ReplayReport,
    |asked, context| Ok(find(context, &asked.0)?.replay_report(&asked.1))
);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct EndPauses(GroupName);

coordinator_request!(EndPauses, "/queue/end-pauses", (), |asked, context| {
    let (now, wall) = (context.now, context.wall);
    if find(context, &asked.0)?.end_pauses(now, wall) {
        store_whole(context, &asked.0)?;
    }
    Ok(())
});

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FindFinishedToken(GroupName, Position);

coordinator_request!(
    FindFinishedToken,
    "/queue/finished-token",
    Option<Token>,
    |asked, context| Ok(find(context, &asked.0)?.finished_token(asked.1))
);

impl Queues {
    /// Lets the queue deliver the messages of these topics again, beginning at `from`.
    #[boxed]
    pub async fn rewind(
        &self,
        queue: &GroupName,
        topics: &BTreeSet<TopicName>,
        from: From,
    ) -> Result<(), GroupError> {
        let spans = self.spans_from(queue, topics, from).await?;
        self.after_letters(queue, Replay(queue.clone(), spans))
            .await
    }

    /// How many records [`rewind`](Self::rewind) would go back over.
    #[boxed]
    pub async fn count_rewind(
        &self,
        queue: &GroupName,
        topics: &BTreeSet<TopicName>,
        from: From,
    ) -> Result<u64, GroupError> {
        let spans = self.spans_from(queue, topics, from).await?.into_iter();
        Ok(spans
            .map(|(at, end)| end.0.saturating_sub(at.offset.0))
            .sum())
    }

    /// The position of `from` in each partition, with the end of its log.
    async fn spans_from(
        &self,
        queue: &GroupName,
        topics: &BTreeSet<TopicName>,
        from: From,
    ) -> Result<Vec<(Position, Offset)>, GroupError> {
        let (mut positions, mut ends) = (Vec::new(), Vec::new());
        for name in topics {
            let Some(topic) = self.node.known_topic(name).await? else {
                continue;
            };
            for partition in (0..topic.entry.settings.partitions).map(Partition) {
                positions.push(Position {
                    topic: topic.entry.id,
                    partition,
                    offset: self.reader.resolve(name, partition, from).await?,
                });
                ends.push(self.reader.acknowledged_end(name, partition).await?);
            }
            self.check_reminder_reset(queue, name, &positions).await?;
        }
        Ok(positions.into_iter().zip(ends).collect())
    }

    /// Tells which of these messages were replayed.
    #[boxed]
    pub async fn replay_report(
        &self,
        queue: &GroupName,
        positions: Vec<Position>,
    ) -> Result<ReplayReport, GroupError> {
        let request = ReportReplays(queue.clone(), positions);
        self.coordinators.request(queue, request).await
    }

    /// Makes the messages due that were released with a delay.
    pub async fn end_pauses(&self, queue: &GroupName) -> Result<(), GroupError> {
        let request = EndPauses(queue.clone());
        self.coordinators.request(queue, request).await
    }

    /// A token of the message at this position, if that is finished and was not cancelled.
    pub async fn finished_token(
        &self,
        queue: &GroupName,
        at: Position,
    ) -> Result<Option<Token>, GroupError> {
        let request = FindFinishedToken(queue.clone(), at);
        self.coordinators.request(queue, request).await
    }
}
