//! Samples a queue for the health monitor.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Consumers, ListedQueue};
use crate::GroupError;
use crate::coordinators::coordinator_request;
use crate::queues::{QueuePartition, find};
use pilgrimage_core::health::{HealthState, Holdup, Lane, QueueMetrics, Sample};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, Priority};
use pilgrimage_engine::queue::{Counts, Settings};

/// Returns the messages that keep failing, and how many wait behind delayed ones.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FindObstacles(GroupName);

coordinator_request!(
    FindObstacles,
    "/queue/obstacles",
    (Vec<String>, u64),
    |asked, context| {
        let wall = context.wall;
        let queue = find(context, &asked.0)?;
        Ok((queue.retried(), queue.behind_delays(wall)))
    }
);

/// Returns when retention stops sparing the unfinished messages, which it never does. Only versions up to 0.8.0 send it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReadKeptFor(GroupName);

coordinator_request!(
    ReadKeptFor,
    "/queue/kept-for",
    Option<u64>,
    |asked, context| {
        find(context, &asked.0)?;
        Ok(None)
    }
);

/// Returns the age of the oldest lock in milliseconds.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReadOldestLock(GroupName);

coordinator_request!(
    ReadOldestLock,
    "/queue/oldest-lock",
    Option<u64>,
    |asked, context| {
        let now = context.now;
        Ok(find(context, &asked.0)?.oldest_lock(now))
    }
);

impl Consumers {
    /// The age in milliseconds of the oldest lock in a queue with these partitions.
    #[boxed]
    pub async fn oldest_lock(
        &self,
        queue: &GroupName,
        partitions: &[QueuePartition],
    ) -> Result<Option<u64>, GroupError> {
        let has_locks = partitions
            .iter()
            .any(|at| at.standing.counts.in_flight != 0);
        if !has_locks {
            return Ok(None);
        }
        let request = ReadOldestLock(queue.clone());
        self.coordinators.request(queue, request).await
    }

    /// Marks the queues without a worker that consume only dead-letter topics. One listing serves them all.
    pub(super) async fn mark_letter_queues(&self, sampled: &mut [(ListedQueue, Sample)]) {
        let mut unserved = Vec::from_iter(sampled.iter_mut().filter_map(|(queue, sample)| {
            let metrics = sample.queue.as_mut()?;
            let cause = metrics.report.as_ref()?.held_by;
            (cause == Some(Holdup::NoWorker)).then_some((&queue.partitions, metrics))
        }));
        if unserved.is_empty() {
            return;
        }
        let topics = BTreeSet::from_iter(self.queues.letter_topics().await.0.into_values());
        for (partitions, metrics) in &mut unserved {
            Arc::make_mut(metrics).has_only_letters =
                partitions.iter().all(|at| topics.contains(&at.topic));
        }
    }

    /// With its `settings`, an empty queue costs no request.
    #[boxed]
    pub async fn sample_queue(
        &self,
        queue: &GroupName,
        partitions: &[QueuePartition],
        settings: Option<Settings>,
    ) -> Sample {
        let (mut sample, mut lane, mut counts) =
            (Sample::default(), Lane::default(), Counts::default());
        for at in partitions {
            counts += at.standing.counts;
            lane.finished += at.standing.done.0;
            lane.backlog += at.unseen();
            let standing = &at.standing;
            let priority = self.queues.priority_in(queue, &at.topic);
            let load = (sample
                .priorities
                .entry(priority.unwrap_or(Priority::Normal)))
            .or_default();
            load.finished += standing.done.0 + standing.counts.finished_ahead;
            load.ready += at.unseen() + standing.counts.waiting;
            load.in_flight += standing.counts.in_flight;
            sample
                .positions
                .push((standing.topic, standing.partition, standing.done));
        }
        // Retention also advances `done`, but is no progress.
        lane.finished = (lane.finished + counts.finished_ahead).saturating_sub(counts.expired);
        lane.backlog += counts.in_flight + counts.waiting;

        (sample.lost, sample.dead_letters) = (counts.expired, counts.dying);
        let (mut is_full, mut metrics) = (self.queues.full.warning(queue).is_some(), None);
        let is_partial = partitions.iter().any(|at| at.end.is_none());
        let counted = async {
            if self.coordinators.has_groups()
                && counts.in_flight + counts.waiting + counts.delayed != 0
            {
                let (retried, blocked) = self
                    .coordinators
                    .request(queue, FindObstacles(queue.clone()))
                    .await?;
                (sample.retried, lane.backlog) = (retried, lane.backlog.saturating_sub(blocked));
            }
            let is_waiting = counts.in_flight == 0 && counts.waiting != 0;
            if queue.subscription().is_none() {
                let (mut due, totals) = self.queues.demand(queue, partitions).await?;
                lane.has_consumer = due.demand.has_worker;
                // The metric of a missing worker pages, and some workers poll rarely.
                due.demand.has_worker |= due.demand.expects_worker;
                let report = self.queues.report(queue, &due).await;
                match report.held_by {
                    Some(Holdup::Paused) => sample.states.push(HealthState::Paused),
                    Some(Holdup::Full) => is_full = true,
                    Some(Holdup::Rate | Holdup::KeyRate | Holdup::KeySnooze) => {
                        sample.is_limited = is_waiting
                    }
                    // The next sample knows if the unread messages only wait for their keys.
                    Some(Holdup::NoWorker | Holdup::TooFewWorkers)
                        if partitions.iter().any(|at| at.unseen() != 0) =>
                    {
                        Box::pin(self.queues.learn_held_keys(queue)).await
                    }
                    _ => {}
                }
                let report = (!is_partial).then_some(report);
                metrics = Some(QueueMetrics {
                    report,
                    pending_dead_letters: None,
                    totals,
                    has_only_letters: false,
                });
                // Not for a subscription, which also renews the locks of records that it cannot send.
                sample.oldest_lock_ms = self.oldest_lock(queue, partitions).await?;
            } else if is_waiting {
                sample.is_limited = self.queues.message_reader.state(queue).await?.is_limited;
            }
            let settings = match settings {
                Some(settings) => settings,
                None => self.queues.queue_settings(queue).await?,
            };
            // A consumer that polls and gets none of the backlog is stuck, and has no message to take its time with.
            let is_starved =
                lane.has_consumer && lane.backlog != 0 && counts.in_flight + counts.waiting == 0;
            sample.processing_ms = if is_starved {
                0
            } else {
                settings.lock_ms.into()
            };
            match &settings.dead_letter {
                Some(topic) => {
                    sample.dead_letters += self
                        .dead_letters
                        .count_pending(queue, topic, counts.dead)
                        .await?
                }
                None => sample.lost += counts.dead,
            }
            if let Some(metrics) = &mut metrics {
                metrics.pending_dead_letters = Some(sample.dead_letters);
            }
            Ok::<_, GroupError>(())
        };
        if counted.await.is_err() || is_partial {
            sample.states.push(HealthState::Unknown);
        }
        sample.states.extend(is_full.then_some(HealthState::Full));
        sample.queue = metrics.map(Into::into);
        sample.lanes.push(lane);
        sample
    }
}
