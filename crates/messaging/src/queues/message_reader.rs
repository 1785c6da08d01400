//! Reads the records that a queue's coordinator has reserved, and reports them to it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio::sync::OwnedSemaphorePermit;

use super::found_records::Records;
use super::job_terms::JobTerms;
use super::read_failures::ReadFailures;
use super::reminder_topics::ReminderTopics;
use super::wait_times::due_since;
use super::{Message, Take, TaskMetrics, UnreadableDelays, WaitTimes};
use crate::GroupError;
use crate::budget::{READ_COPIES, Share};
use crate::coordinators::Coordinators;
use crate::coordinators::error::Denial;
use crate::read::Reader;
use pilgrimage_core::record::{StoredRecord, task_of};
use pilgrimage_core::types::{Offset, Partition, TopicId, TopicName};
use pilgrimage_engine::queue::Refusal;
use pilgrimage_node::node::Node;

/// Partitions that are read at once.
pub(super) const AT_ONCE: usize = 16;
/// Bytes of messages for one consumer at a time, about.
pub(crate) const TAKE_BYTES: usize = 16 * 1024 * 1024;

/// Reads the logs for the coordinators of queues, which know only offsets.
pub struct MessageReader {
    pub(super) node: Arc<Node>,
    pub(super) coordinators: Arc<Coordinators>,
    pub(super) reader: Arc<Reader>,
    pub(super) reminder_topics: Arc<ReminderTopics>,
    pub(super) failures: ReadFailures,
    /// For health.
    pub unreadable_delays: UnreadableDelays,
    /// For metrics.
    pub wait_times: WaitTimes,
    /// For metrics.
    pub task_metrics: TaskMetrics,
}

impl MessageReader {
    /// Reads where the queue says, and takes what it hands out of that. With `early`, it does not wait until
    /// the locks are committed. There are no messages if the reservation has ended, so the caller reserves again.
    /// The `turn` ends once the records are read, or the read has to wait.
    pub(super) async fn take(
        &self,
        mut take: Take,
        early: bool,
        turn: Option<OwnedSemaphorePermit>,
    ) -> Result<(Vec<Message>, Share), GroupError> {
        let found = self.read(&mut take, turn).await;
        self.lock(take, found, early, None).await
    }

    /// The first half of [`take`](Self::take), which changes nothing in the queue.
    pub(super) async fn read(
        &self,
        take: &mut Take,
        turn: Option<OwnedSemaphorePermit>,
    ) -> (Records, Share) {
        let wanted = take
            .reservation
            .reads
            .iter()
            .map(|read| read.max_messages() as usize)
            .sum();
        let mut memory = self
            .reader
            .budget
            .reserve(self.expected_bytes(wanted))
            .await;
        memory.permit = turn;
        let records = memory.run(self.look(take)).await;
        let bytes = records.values().map(memory_of).sum::<usize>();
        (memory.permit, memory.filled) = (None, bytes);
        memory.read.shrink(READ_COPIES * bytes);
        if !take.reservation.needs_histories.is_empty() {
            let histories = memory.run(self.key_histories(take, &records)).await;
            take.histories = histories;
        }
        (records, memory.read)
    }

    /// The second half of [`take`](Self::take).
    pub(super) async fn lock(
        &self,
        mut take: Take,
        (mut records, share): (Records, Share),
        early: bool,
        terms: Option<&mut JobTerms>,
    ) -> Result<(Vec<Message>, Share), GroupError> {
        let queue = take.queue.clone();
        if take.reservation.may_replace {
            take.successors = self.successor_topic(&queue).await?;
        }
        let taken = match terms {
            None => self
                .coordinators
                .request_early(&queue, take, early)
                .await
                .map(|it| it.0),
            Some(terms) => self.lock_jobs(take, terms).await,
        };
        let leases = match taken {
            // Reservations are not stored, so a new coordinator does not know this one.
            Err(GroupError::Denied(Denial::Queue(Refusal::ReservationOver))) => Vec::new(),
            taken => taken?,
        };
        let (view, now) = (self.node.view(), self.node.now());
        let (is_measured, mut due_times) = (queue.subscription().is_none(), Vec::new());
        let messages = leases.into_iter().filter_map(|lease| {
            let place = (lease.topic, lease.partition, lease.offset);
            let topic = view.topic_by_id(lease.topic)?.name.clone();
            let record = records.remove(&place)?;
            let is_first = is_measured && lease.attempt == 1;
            let due = is_first.then(|| due_since(&record, records.append_time(&place)));
            due_times.extend(due);
            if let Some(task) = task_of(&record.record).filter(|_| is_measured) {
                (self.task_metrics).on_delivered((&queue, task), lease.token, due, now);
            }
            Some(Message {
                topic,
                partition: lease.partition,
                record,
                token: lease.token,
                attempt: lease.attempt,
                lock: Duration::from_millis(lease.until),
            })
        });
        let messages = Vec::from_iter(messages);
        if !messages.is_empty() && is_measured {
            self.wait_times.observe(queue, &due_times, now);
        }
        Ok((messages, share))
    }

    /// The most that so many messages are likely to take under a memory limit.
    fn expected_bytes(&self, messages: usize) -> usize {
        let budget = &self.reader.budget;
        let batch = budget.batch_bytes();
        (messages * batch).min(budget.bound(TAKE_BYTES)).max(batch)
    }

    /// Up to where these partitions can be read.
    pub(super) async fn ends(
        &self,
        followed: &[(TopicId, u32)],
        names: &BTreeMap<TopicId, TopicName>,
    ) -> Vec<(TopicId, Partition, Offset)> {
        let partitions = followed.iter().flat_map(|(topic, partitions)| {
            let name = names.get(topic);
            (0..*partitions)
                .filter_map(move |partition| Some((*topic, name?, Partition(partition))))
        });
        let ends = partitions.map(|(topic, name, partition)| async move {
            let bounds = self.reader.bounds(name, partition);
            let (_, end) = self.reader.while_led(name, partition, bounds).await.ok()?;
            Some((topic, partition, end))
        });
        let ends: Vec<_> = ends.collect();
        let ends: Vec<Option<_>> = stream::iter(ends).buffered(AT_ONCE).collect().await;
        ends.into_iter().flatten().collect()
    }
}

pub(super) fn memory_of(stored: &StoredRecord) -> usize {
    size_of::<Message>() + stored.record.size()
}
