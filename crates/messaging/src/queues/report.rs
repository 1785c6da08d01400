//! Gathers the one report from which a queue's health, its description and its metrics derive.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::message_reader::AT_ONCE;
use super::{QueuePartition, Queues, find};
use crate::GroupError;
use crate::coordinators::coordinator_request;
use pilgrimage_core::health::{QueueReport, QueueTotals};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Capability, GroupName, Partition, TopicId};
use pilgrimage_engine::queue::DueMessages;

/// How long a report reads the logs, for ages and for keys each. KEDA waits for three seconds.
const READ_TIMEOUT: Duration = Duration::from_millis(500);

/// With the due messages of each partition that the queue has not read. Other nodes send it from cluster level 9.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReadDemand(GroupName, Vec<((TopicId, Partition), u64)>);

coordinator_request!(
    ReadDemand,
    "/queue/demand",
    (DueMessages, QueueTotals),
    |request, context| {
        let (now, wall) = (context.now, context.wall);
        let queue = find(context, &request.0)?;
        Ok((
            queue.due_messages(&request.1.into_iter().collect(), now, wall),
            queue.totals(),
        ))
    }
);

impl Queues {
    /// Lets a queue with limits for each key read the keys of its backlog for a moment, as its workers would.
    #[boxed]
    pub async fn learn_keys(&self, queue: &GroupName) {
        let reading = async {
            let limits = self.message_reader.state(queue).await?.fairness;
            match limits.key_concurrency.is_some() || limits.key_rate.is_some() {
                true => self.message_reader.read_ahead(queue).await,
                false => Ok(()),
            }
        };
        if self.coordinators.has_groups() && self.node.allows(Capability::QueueReports) {
            // The messages that it has not read count as runnable.
            let _ = timeout(READ_TIMEOUT, reading).await;
        }
    }

    /// Whether this node can ask the queue's coordinator for its demand.
    pub fn knows_demand(&self, queue: &GroupName) -> bool {
        self.node.allows(Capability::QueueReports) || self.coordinators.is_here(queue)
    }

    /// The due messages and the counters of a queue that was just described with these partitions.
    #[boxed]
    pub async fn demand(
        &self,
        queue: &GroupName,
        partitions: &[QueuePartition],
    ) -> Result<(DueMessages, QueueTotals), GroupError> {
        if !self.knows_demand(queue) {
            self.node
                .require(Capability::QueueReports, "the report of a queue")
                .await?;
        }
        let unseen = partitions
            .iter()
            .map(|at| ((at.standing.topic, at.standing.partition), at.unseen()));
        let request = ReadDemand(queue.clone(), unseen.filter(|it| it.1 != 0).collect());
        self.coordinators.request(queue, request).await
    }

    /// Adds the age of the oldest due message, and decides what holds the queue back.
    #[boxed]
    pub async fn report(&self, queue: &GroupName, due: &DueMessages) -> QueueReport {
        if due.demand.due == 0 {
            return due.demand.report(queue.as_str(), Some(0));
        }
        let reads = Vec::from_iter(due.oldest.iter().map(|it| self.oldest_due(queue, it)));
        let reads = stream::iter(reads)
            .buffer_unordered(AT_ONCE)
            .collect::<Vec<_>>();
        let (times, now) = (timeout(READ_TIMEOUT, reads).await, self.node.now());
        // A partition has no time if workers have emptied it since the description.
        let oldest_ms = times.ok().and_then(|times| {
            let first = times.into_iter().flatten().min();
            first
                .map(|it| now.0.saturating_sub(it.0).try_into().unwrap_or(0))
                .max(due.oldest_retry_ms)
        });
        due.demand.report(queue.as_str(), oldest_ms)
    }
}
