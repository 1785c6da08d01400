//! Samples a queue for the health monitor.
#![allow(missing_docs, reason = "exported only to our other crates")]

use serde::{Deserialize, Serialize};

use super::Consumers;
use crate::GroupError;
use crate::coordinators::coordinator_request;
use crate::queues::{QueuePartition, find};
use pilgrimage_core::health::{HealthState, Lane, Sample};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Capability, GroupName};
use pilgrimage_engine::queue::{Counts, Settings};

/// Returns the messages that keep failing, and how many wait behind delayed ones. From cluster level 4.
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

/// Returns how many milliseconds longer retention spares the unfinished messages.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReadKeptFor(GroupName);

coordinator_request!(
    ReadKeptFor,
    "/queue/kept-for",
    Option<u64>,
    |asked, context| {
        let now = context.now;
        Ok(find(context, &asked.0)?.kept_for(now))
    }
);

/// Returns the age of the oldest lock in milliseconds. From cluster level 5.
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

/// Returns whether a consumer has asked for messages lately. From cluster level 6.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct IsPolled(GroupName);

coordinator_request!(IsPolled, "/queue/is-polled", bool, |asked, context| {
    let now = context.now;
    Ok(find(context, &asked.0)?.is_polled(now))
});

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
        if !has_locks || !self.node.allows(Capability::ConsumerWaits) {
            return Ok(None);
        }
        let request = ReadOldestLock(queue.clone());
        self.coordinators.request(queue, request).await
    }

    /// None if retention threatens none of the queue's messages, or the queue does not protect them.
    async fn kept_for(
        &self,
        queue: &GroupName,
        partitions: &[QueuePartition],
    ) -> Result<Option<u64>, GroupError> {
        let is_at_risk = |at: &QueuePartition| {
            let counts = &at.standing.counts;
            at.unseen() + counts.waiting + counts.delayed != 0
                && self.node.find_topic(&at.topic).is_some_and(|topic| {
                    let settings = &topic.entry.settings;
                    settings.retention_ms.is_some() || settings.retention_bytes.is_some()
                })
        };
        if !self.node.allows(Capability::QueueRetention) || !partitions.iter().any(is_at_risk) {
            return Ok(None);
        }
        self.coordinators
            .request(queue, ReadKeptFor(queue.clone()))
            .await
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
            sample
                .positions
                .push((standing.topic, standing.partition, standing.done));
        }
        // Retention also advances `done`, but is no progress.
        lane.finished = (lane.finished + counts.finished_ahead).saturating_sub(counts.expired);
        lane.backlog += counts.in_flight + counts.waiting;
        lane.has_consumer = counts.in_flight + counts.waiting != 0;

        (sample.lost, sample.dead_letters) = (counts.expired, counts.dying);
        sample
            .states
            .extend(self.queues.full.warning(queue).map(|_| HealthState::Full));
        let counted = async {
            if self.queues.message_reader.has_scans()
                && counts.in_flight + counts.waiting + counts.delayed != 0
            {
                let (retried, blocked) = self
                    .coordinators
                    .request(queue, FindObstacles(queue.clone()))
                    .await?;
                (sample.retried, lane.backlog) = (retried, lane.backlog.saturating_sub(blocked));
            }
            // A subscription's pause is in its definition.
            if queue.subscription().is_none() || counts.waiting != 0 {
                let state = self.queues.message_reader.state(queue).await?;
                sample
                    .states
                    .extend(state.is_paused.then_some(HealthState::Paused));
                if !state.fairness.is_off() && counts.in_flight == 0 && counts.waiting != 0 {
                    sample.is_limited = state.is_limited;
                    // A fair queue reads ahead, so its waiting messages do not show that it has a consumer.
                    let request = IsPolled(queue.clone());
                    lane.has_consumer = self.coordinators.request(queue, request).await?;
                }
            }
            // A subscription also renews the locks of records that it cannot send.
            if queue.subscription().is_none() {
                sample.oldest_lock_ms = self.oldest_lock(queue, partitions).await?;
            }
            sample.kept_for_ms = self.kept_for(queue, partitions).await?;
            let settings = match settings {
                Some(settings) => settings,
                None => self.queues.queue_settings(queue).await?,
            };
            // A consumer that polls and gets none of the backlog is stuck, and has no message to take its time with.
            let may_starve =
                !lane.has_consumer && lane.backlog != 0 && queue.subscription().is_none();
            let is_starved = may_starve
                && self.node.allows(Capability::PolledQueues)
                && self
                    .coordinators
                    .request(queue, IsPolled(queue.clone()))
                    .await?;
            match is_starved {
                true => lane.has_consumer = true,
                false => sample.processing_ms = settings.lock_ms.into(),
            }
            match &settings.dead_letter {
                Some(topic) => {
                    sample.dead_letters += self
                        .dead_letters
                        .count_pending(queue, topic, counts.dead)
                        .await?
                }
                None => sample.lost += counts.dead,
            }
            Ok::<_, GroupError>(())
        };
        if counted.await.is_err() || partitions.iter().any(|at| at.end.is_none()) {
            sample.states.push(HealthState::Unknown);
        }
        sample.lanes.push(lane);
        sample
    }
}
