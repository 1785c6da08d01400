//! Reads what a [`FilterHistory`] is made from and pruned by: the ends of logs, and what a queue has finished.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};

use super::history::{End, FilterHistory, LogEnds, Span};
use crate::GroupError;
use crate::coordinators::coordinator_request;
use crate::queues::message_reader::AT_ONCE;
use crate::queues::{Queues, find};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, Partition, TopicName};

/// Returns the spans in which the queue has no message left to deliver.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FindFinishedSpans(GroupName, Vec<Span>);

coordinator_request!(
    FindFinishedSpans,
    "/queue/finished-spans",
    BTreeSet<Span>,
    |asked, context| {
        let (queue, spans) = (find(context, &asked.0)?, asked.1.into_iter());
        let finished =
            spans.filter(|it| queue.has_finished(it.key.topic, it.key.partition, it.offsets()));
        Ok(finished.collect())
    }
);

impl Queues {
    /// The ends of all writes to these topics that were acknowledged before the call.
    #[boxed]
    pub async fn log_ends(&self, topics: &BTreeSet<TopicName>) -> Result<LogEnds, GroupError> {
        let (view, mut each) = (self.node.view(), Vec::new());
        for topic in topics.iter().filter_map(|name| view.topic(name)) {
            for partition in (0..topic.settings.partitions).map(Partition) {
                let Some(record) = view.partition(topic.id, partition) else {
                    continue;
                };
                let (id, name, epoch) = (topic.id, topic.name.clone(), record.leader_epoch);
                each.push(async move {
                    let end = self.reader.acknowledged_end(&name, partition).await?;
                    Ok::<_, GroupError>((id, partition.0, End(end, epoch)))
                });
            }
        }
        let (mut found, mut ends) = (stream::iter(each).buffered(AT_ONCE), LogEnds::default());
        while let Some((topic, partition, end)) = found.try_next().await? {
            ends.0.entry(topic).or_default().insert(partition, end);
        }
        Ok(ends)
    }

    /// The spans of `history` that the queue has finished.
    pub async fn finished_spans<F>(
        &self,
        queue: &GroupName,
        history: &FilterHistory<F>,
    ) -> Result<BTreeSet<Span>, GroupError> {
        let request = FindFinishedSpans(queue.clone(), history.spans(&self.node.view()));
        self.coordinators.request(queue, request).await
    }
}
