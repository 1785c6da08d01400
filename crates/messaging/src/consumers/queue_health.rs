//! Samples a queue for the health monitor.
#![allow(missing_docs, reason = "exported only to our other crates")]

use serde::{Deserialize, Serialize};

use crate::GroupError;
use crate::coordinators::question;
use crate::dead_letters::chosen::FindRemoved;
use crate::dead_letters::headers::is_letter_of;
use crate::dead_letters::letter_queue::LetterQueue;
use crate::queues::{QueuePartition, Queues, find};
use pilgrimage_core::health::{HealthState, Lane, Sample};
use pilgrimage_core::types::{Capability, GroupName, Partition, TopicName};
use pilgrimage_engine::group::REDRIVE;
use pilgrimage_engine::queue::{Counts, Settings};

/// Bytes that are read of a shared dead-letter topic's partition to tell whose letters it holds.
const SCAN_BYTES: usize = 256 * 1024;

/// Returns the messages that keep failing, and how many wait behind delayed ones. From cluster level 4.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FindObstacles(GroupName);

question!(
    FindObstacles,
    "/queue/obstacles",
    (Vec<String>, u64),
    |asked, desk| {
        let wall = desk.wall;
        let queue = find(desk, &asked.0)?;
        Ok((queue.retried(), queue.behind_delays(wall)))
    }
);

/// Returns how many milliseconds longer retention spares the unfinished messages.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReadKeptFor(GroupName);

question!(
    ReadKeptFor,
    "/queue/kept-for",
    Option<u64>,
    |asked, desk| {
        let now = desk.now;
        Ok(find(desk, &asked.0)?.kept_for(now))
    }
);

/// Returns the age of the oldest lock in milliseconds. From cluster level 5.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReadOldestLock(GroupName);

question!(
    ReadOldestLock,
    "/queue/oldest-lock",
    Option<u64>,
    |asked, desk| {
        let now = desk.now;
        Ok(find(desk, &asked.0)?.oldest_lock(now))
    }
);

impl Queues {
    /// The age in milliseconds of the oldest lock in a queue with these partitions.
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
        self.coordinators.consult(queue, request).await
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
            .consult(queue, ReadKeptFor(queue.clone()))
            .await
    }

    /// With its `settings`, an empty queue costs no request.
    pub async fn sample(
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
            .extend(self.warning(queue).map(|_| HealthState::Full));
        let counted = async {
            if self.has_scans() && counts.in_flight + counts.waiting + counts.delayed != 0 {
                let (retried, blocked) = self
                    .coordinators
                    .consult(queue, FindObstacles(queue.clone()))
                    .await?;
                (sample.retried, lane.backlog) = (retried, lane.backlog.saturating_sub(blocked));
            }
            // A subscription also renews the locks of records that it cannot send.
            if queue.subscription().is_none() {
                sample.oldest_lock_ms = self.oldest_lock(queue, partitions).await?;
            }
            sample.kept_for_ms = self.kept_for(queue, partitions).await?;
            let settings = match settings {
                Some(settings) => settings,
                None => self.queue_settings(queue).await?,
            };
            sample.processing_ms = settings.lock_ms.into();
            match &settings.dead_letter {
                Some(topic) => {
                    sample.dead_letters += self.pending_letters(queue, topic, counts.dead).await?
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

    /// Counts the letters that were neither redriven nor discarded. Up to `dead` unread ones count as this queue's.
    async fn pending_letters(
        &self,
        queue: &GroupName,
        topic: &TopicName,
        dead: u64,
    ) -> Result<u64, GroupError> {
        let Some(id) = self.node.view().topic(topic).map(|it| it.id) else {
            return Ok(0);
        };
        let (mut removed, redriven) = match format!("{queue}{REDRIVE}").parse::<GroupName>() {
            Ok(group) => {
                self.coordinators
                    .consult(&group, FindRemoved(group.clone(), id))
                    .await?
            }
            Err(_) => Default::default(),
        };
        let (mut own, mut unread) = (0, 0);
        for partition in (0..self.reader.partition_count(topic)?).map(Partition) {
            let bounds = self.reader.bounds(topic, partition);
            let (start, end) = self.reader.while_led(topic, partition, bounds).await?;
            let mut from = redriven.get(&partition).map_or(start, |at| start.max(*at));
            if let Some(queue) = LetterQueue::of(self, topic) {
                removed.add(
                    partition,
                    &queue.finished(partition, from.0..end.0).await?.0,
                );
            }
            // The usual topic holds exactly this queue's letters, and need not be read.
            if end.0 != dead && removed.remaining(partition, from, end) != 0 {
                let (mut letters, next) = self
                    .reader
                    .records_from(topic, partition, from.into(), SCAN_BYTES)
                    .await?;
                letters.retain(|it| {
                    is_letter_of(queue, it) && !removed.contains(partition, it.offset)
                });
                own += letters.len() as u64;
                from = next.offset;
            }
            unread += removed.remaining(partition, from, end);
        }
        Ok(own + unread.min(dead.saturating_sub(own)))
    }
}
