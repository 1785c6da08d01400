//! Guards what is cancelled or finished in the topics that are removed from a queue (PROTOCOL Q9, Q36).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Queues, find};
use crate::coordinators::coordinator_request;
use crate::coordinators::error::Denial;
use crate::{From, GroupError};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Code, GroupName, InvalidSettings, TopicName};
use pilgrimage_engine::group::Offsets;
use pilgrimage_engine::queue::Position;

/// Tells a coordinator's queues that logs were truncated to these ends, and returns those that have forgotten
/// something of a removed topic.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct CutDetached(Offsets);

coordinator_request!(
    CutDetached,
    "/queue/cut-detached",
    Vec<(GroupName, ())>,
    |asked, context| {
        let cut = context.edit_all_queues(|queue| queue.cut_detached(&asked.0));
        Ok(cut.into_iter().map(|name| (name, ())).collect())
    }
);

/// Returns where the queue has forgotten cancellations in removed topics.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FindForgotten(GroupName);

coordinator_request!(
    FindForgotten,
    "/queue/forgotten-cancellations",
    Vec<Position>,
    |asked, context| Ok(find(context, &asked.0)?.forgotten_cancellations())
);

impl Queues {
    /// After logs were truncated to `ends`, new records take the offsets of lost ones, and must not count as finished.
    pub(crate) async fn cut_detached(&self, ends: &Offsets) -> Result<(), GroupError> {
        let cut = self.coordinators.request_all(CutDetached(ends.clone()));
        cut.await.missing.map_or(Ok(()), Err)
    }

    /// Refuses to give a queue these topics if a cancelled message could then be delivered. New ones begin at `start`.
    #[boxed]
    pub async fn check_topic_change(
        &self,
        queue: &GroupName,
        topics: &BTreeSet<TopicName>,
        start: From,
    ) -> Result<(), GroupError> {
        let current = match self.queue_settings(queue).await {
            Ok(current) if current.topics == *topics => return Ok(()),
            Ok(current) => current.topics,
            Err(error) if error.code() == Code::GroupNotFound => return Ok(()),
            Err(error) => return Err(error),
        };
        let added = self.with_priorities(queue, topics - &current);
        self.check_return(queue, &added, start).await
    }

    async fn check_return(
        &self,
        queue: &GroupName,
        added: &BTreeSet<TopicName>,
        start: From,
    ) -> Result<(), GroupError> {
        let request = FindForgotten(queue.clone());
        let forgotten = self.coordinators.request(queue, request).await?;
        let names = self.node.names(forgotten.iter().map(|at| at.topic));
        for at in forgotten {
            if let Some(topic) = names.get(&at.topic).filter(|it| added.contains(*it))
                && self.reader.resolve(topic, at.partition, start).await? < at.offset
            {
                let why = format!(
                    "must be `latest`, or a time from offset {} on in {topic}/{}, because the queue no longer knows \
                     which earlier messages were cancelled or finished",
                    at.offset, at.partition
                );
                return Err(refuse("start", why));
            }
        }
        Ok(())
    }
}

fn refuse(setting: &'static str, why: String) -> GroupError {
    let setting = setting.into();
    GroupError::Denied(Denial::EndangersCancellations(InvalidSettings {
        setting,
        why,
    }))
}
