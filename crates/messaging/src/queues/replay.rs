//! The requests with which a subscription delivers finished messages again, and waiting ones sooner (PROTOCOL Q24).
//! From cluster level 6.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::exits::check_copied;
use super::{Queues, find, store_whole};
use crate::coordinators::question;
use crate::{From, GroupError};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, Partition, TopicName};
use pilgrimage_engine::queue::{Extent, Position, Token};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Rewind(GroupName, Vec<Position>);

question!(Rewind, "/queue/rewind", (), |asked, desk| {
    let rest = |at: &Position| Extent::Offsets(at.topic, at.partition, at.offset.0..u64::MAX);
    let (now, extents) = (desk.now, Vec::from_iter(asked.1.iter().map(rest)));
    find(desk, &asked.0)?.check_reset(&asked.1)?;
    check_copied(desk, &asked.0, &extents)?;
    find(desk, &asked.0)?.rewind(asked.1, now);
    store_whole(desk, &asked.0)
});

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct EndPauses(GroupName);

question!(EndPauses, "/queue/end-pauses", (), |asked, desk| {
    let (now, wall) = (desk.now, desk.wall);
    if find(desk, &asked.0)?.end_pauses(now, wall) {
        store_whole(desk, &asked.0)?;
    }
    Ok(())
});

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FindFinishedToken(GroupName, Position);

question!(
    FindFinishedToken,
    "/queue/finished-token",
    Option<Token>,
    |asked, desk| Ok(find(desk, &asked.0)?.finished_token(asked.1))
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
        let mut positions = Vec::new();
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
            }
            self.check_reminder_reset(queue, name, &positions).await?;
        }
        self.after_letters(queue, Rewind(queue.clone(), positions))
            .await
    }

    /// Makes the messages due that were released with a delay.
    pub async fn end_pauses(&self, queue: &GroupName) -> Result<(), GroupError> {
        let request = EndPauses(queue.clone());
        self.coordinators.consult(queue, request).await
    }

    /// A token of the message at this position, if that is finished and was not cancelled.
    pub async fn finished_token(
        &self,
        queue: &GroupName,
        at: Position,
    ) -> Result<Option<Token>, GroupError> {
        let request = FindFinishedToken(queue.clone(), at);
        self.coordinators.consult(queue, request).await
    }
}
