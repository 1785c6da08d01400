//! Counts the pending letters for the descriptions of queues and subscriptions.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio::time::{Instant, timeout_at};

use super::DeadLetters;
use crate::groups::offsets::AT_ONCE;
use crate::queues::QueuePartition;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{GroupName, TopicName};

/// How long an unavailable dead-letter topic may delay a description.
const COUNT_TIMEOUT: Duration = Duration::from_secs(2);

impl DeadLetters {
    /// The pending letters of each of these queues, given with its dead-letter topic and its partitions.
    /// None for those that cannot be counted in time.
    #[boxed]
    pub async fn pending_counts(
        &self,
        queues: Vec<(&GroupName, Option<TopicName>, &[QueuePartition])>,
    ) -> Vec<Option<u64>> {
        let deadline = Instant::now() + tuning::deadline(COUNT_TIMEOUT);
        let counts = Vec::from_iter(
            queues
                .into_iter()
                .map(|it| self.pending_until(deadline, it)),
        );
        stream::iter(counts).buffered(AT_ONCE).collect().await
    }

    async fn pending_until(
        &self,
        deadline: Instant,
        (queue, topic, partitions): (&GroupName, Option<TopicName>, &[QueuePartition]),
    ) -> Option<u64> {
        let Some(topic) = topic else { return Some(0) };
        let dead = partitions.iter().map(|at| at.standing.counts.dead).sum();
        let counting = self.count_pending(queue, &topic, dead);
        timeout_at(deadline, counting).await.ok()?.ok()
    }
}
