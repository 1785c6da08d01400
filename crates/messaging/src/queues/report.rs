//! Gathers the one report from which a queue's health, its description and its metrics derive.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::latest::State;
use super::message_reader::AT_ONCE;
use super::{QueuePartition, Queues, find};
use crate::GroupError;
use crate::coordinators::coordinator_request;
use pilgrimage_core::health::{QueueReport, QueueTotals};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{GroupName, Partition, TopicId, TopicName};
use pilgrimage_engine::queue::DueMessages;

/// How long a report reads the logs, for ages and for keys each. KEDA waits for three seconds.
const READ_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a node that does not respond may delay the samples for health.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);

/// With the due messages of each partition that the queue has not read.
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

/// Lists the dead-letter topic of each queue that has one.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ListLetterTopics {}

coordinator_request!(
    ListLetterTopics,
    "/queue/letter-topics",
    Vec<(GroupName, TopicName)>,
    |_request, context| {
        let topics = context.queues().filter_map(|(name, queue)| {
            Some((name.clone(), queue.settings().dead_letter.clone()?))
        });
        Ok(topics.collect())
    }
);

impl Queues {
    /// Lets a queue whose keys may have to wait read the keys of its backlog for a moment, as its workers would.
    #[boxed]
    pub async fn learn_keys(&self, queue: &GroupName) {
        self.learn_keys_if(queue, |state| {
            let limits = state.fairness;
            state.has_held_keys || limits.key_concurrency.is_some() || limits.key_rate.is_some()
        })
        .await;
    }

    /// The same, but only while a key is snoozed or has an unfinished message in order.
    pub(crate) async fn learn_held_keys(&self, queue: &GroupName) {
        self.learn_keys_if(queue, |state| state.has_held_keys).await;
    }

    /// The same for any queue.
    pub(crate) async fn read_ahead(&self, queue: &GroupName) {
        self.learn_keys_if(queue, |_| true).await;
    }

    async fn learn_keys_if(&self, queue: &GroupName, is_needed: fn(&State) -> bool) {
        let reading = async {
            let state = self.message_reader.state(queue).await?;
            let is_fair = !state.fairness.is_off();
            match is_needed(&state) {
                true => self.message_reader.read_to_ends(queue, is_fair).await,
                false => Ok(()),
            }
        };
        if self.coordinators.has_groups() {
            // The messages that it has not read count as runnable.
            let _ = timeout(tuning::deadline(READ_TIMEOUT), reading).await;
        }
    }

    /// The dead-letter topic of each queue that has one, as far as the coordinators respond, and whether all have.
    #[boxed]
    pub async fn letter_topics(&self) -> (BTreeMap<GroupName, TopicName>, bool) {
        let listing = self.coordinators.request_all(ListLetterTopics {});
        match timeout(tuning::deadline(LIST_TIMEOUT), listing).await {
            Ok(listed) => (listed.all.into_iter().collect(), listed.missing.is_none()),
            Err(_) => (BTreeMap::new(), false),
        }
    }

    /// The due messages and the counters of a queue that was just described with these partitions.
    #[boxed]
    pub async fn demand(
        &self,
        queue: &GroupName,
        partitions: &[QueuePartition],
    ) -> Result<(DueMessages, QueueTotals), GroupError> {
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
        if due.has_unknown_age {
            return due.demand.report(queue.as_str(), None);
        }
        let reads = Vec::from_iter(due.oldest.iter().map(|it| self.oldest_due(queue, it)));
        let reads = stream::iter(reads)
            .buffer_unordered(AT_ONCE)
            .collect::<Vec<_>>();
        let (times, now) = (
            timeout(tuning::deadline(READ_TIMEOUT), reads).await,
            self.node.now(),
        );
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
