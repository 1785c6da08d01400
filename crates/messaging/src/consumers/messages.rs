//! Single messages of a queue: cancelling one, and listing those that are delayed.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Consumers;
use crate::GroupError;
use crate::coordinators::coordinator_request;
use crate::queues::message_error::MessageError;
use crate::queues::{find, keep};
use pilgrimage_core::record::StoredRecord;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::telemetry::QUEUE_CANCELLED;
use pilgrimage_core::tuning::threshold;
use pilgrimage_core::types::{GroupName, Offset, Partition, Timestamp, TopicId, TopicName};
use pilgrimage_engine::queue::{Cancellation, Outlook, Position};
use pilgrimage_node::shutdown::KeepOpen;

/// Bytes of records that one page of delayed messages reads, and of one read.
const PAGE_BYTES: usize = 8 * 1024 * 1024;
const READ_BYTES: usize = 256 * 1024;
/// Most requests of one page to the coordinator.
const PAGE_STEPS: usize = 256;
/// Most delayed messages, and most unseen ranges, in one of its responses.
const STRETCH: usize = 1_000;

/// A message that is due later.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DelayedMessage {
    /// The topic.
    pub topic: TopicName,
    /// The partition.
    pub partition: Partition,
    /// The message.
    pub record: StoredRecord,
    /// When it is due.
    pub due: Timestamp,
    /// Its deliveries so far.
    pub attempts: u32,
}

/// Delayed messages by topic, partition and offset. A page may be short or empty although there are more.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DelayedPage {
    /// The messages.
    pub messages: Vec<DelayedMessage>,
    /// Where the next page begins; none after the last.
    pub next: Option<(TopicName, Partition, Offset)>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Cancel(GroupName, Position);

coordinator_request!(
    Cancel,
    "/queue/cancel",
    Cancellation,
    |asked, context| {
        let now = context.now;
        let queue = find(context, &asked.0)?;
        let (outcome, changes) = queue.cancel_permanently(asked.1, now)?;
        // The next message of its key may be free now.
        let notifies = queue.settings().key_ordered && !changes.is_empty();
        keep(context, asked.0, changes, notifies);
        Ok(outcome)
    },
    confirmed
);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FindDelayed(GroupName, Position);

coordinator_request!(
    FindDelayed,
    "/queue/delayed",
    Option<Outlook>,
    |asked, context| {
        let (now, wall) = (context.now, context.wall);
        Ok(find(context, &asked.0)?.outlook(
            asked.1,
            threshold("page_stretch", 1, STRETCH),
            now,
            wall,
        ))
    }
);

/// Says whether a consumer's filter admits a record of a partition.
pub trait Admits: std::fmt::Debug + Send + Sync {
    /// Whether the consumer will get the record.
    fn admits(&self, topic: TopicId, partition: Partition, record: &StoredRecord) -> bool;
}

/// The single messages and dead letters of one queue.
#[derive(Debug, Clone)]
pub struct QueueMessages {
    _open: KeepOpen,
    consumers: Arc<Consumers>,
    queue: GroupName,
    filter: Option<Arc<dyn Admits>>,
}

impl Consumers {
    /// The operations on single messages of a queue.
    pub fn queue_messages(self: &Arc<Self>, queue: GroupName) -> QueueMessages {
        QueueMessages {
            consumers: self.clone(),
            _open: None,
            queue,
            filter: None,
        }
    }
}

impl QueueMessages {
    #[doc(hidden)]
    pub fn keep_open(&mut self, broker: KeepOpen) {
        self._open = broker;
    }

    /// Lists only the delayed messages that `filter` admits.
    pub fn filtered(mut self, filter: Arc<dyn Admits>) -> Self {
        self.filter = Some(filter);
        self
    }

    /// The partitions that the queue consumes, with the ids of their topics.
    async fn partitions(&self) -> Result<BTreeMap<(TopicName, Partition), TopicId>, MessageError> {
        let mut partitions = BTreeMap::new();
        for name in self
            .consumers
            .queues
            .queue_settings(&self.queue)
            .await?
            .topics
        {
            let topic = self.consumers.node.known_topic(&name).await;
            if let Some(topic) = topic.map_err(GroupError::from)? {
                let all = (0..topic.entry.settings.partitions).map(Partition);
                partitions.extend(all.map(|at| ((name.clone(), at), topic.entry.id)));
            }
        }
        Ok(partitions)
    }

    async fn apply_replacements(&self) -> Result<(), GroupError> {
        let reader = &self.consumers.queues.message_reader;
        reader
            .apply_replacements(&self.queue, false)
            .await
            .map(drop)
    }

    /// Cancels a waiting or delayed message, so that this queue never delivers it. The record stays in its topic.
    ///
    /// # Errors
    /// [`MessageError::InFlight`]; [`MessageError::NotFound`], also if it was cancelled before.
    #[boxed]
    pub async fn cancel(
        &self,
        topic: &TopicName,
        partition: Partition,
        offset: Offset,
    ) -> Result<(), MessageError> {
        let name = format!("{topic}/{partition}:{offset}");
        let missing = |why| MessageError::NotFound(format!("cannot cancel message {name}: {why}"));
        let id = self.partitions().await?.remove(&(topic.clone(), partition));
        let id = id.ok_or_else(|| missing("no such partition is consumed"))?;
        // Otherwise a later record would be cancelled before it is written.
        let end = self
            .consumers
            .reader
            .acknowledged_end(topic, partition)
            .await?;
        let (start, _) = self.consumers.reader.bounds(topic, partition).await?;
        if !(start..end).contains(&offset) {
            return Err(missing("the partition has no such offset"));
        }
        let position = Position {
            topic: id,
            partition,
            offset,
        };
        // Scans skip a cancelled record, so the message that it replaces would stay.
        self.apply_replacements().await?;
        let cancel = Cancel(self.queue.clone(), position);
        match self
            .consumers
            .coordinators
            .request(&self.queue, cancel)
            .await?
        {
            Cancellation::Cancelled => {
                metrics::counter!(QUEUE_CANCELLED).increment(1);
                Ok(())
            }
            Cancellation::InFlight => Err(MessageError::InFlight(name)),
            Cancellation::Finished => Err(missing("it is already accepted, dead or cancelled")),
            Cancellation::TooScattered => Err(MessageError::Full(format!(
                "cannot cancel message {name}: too many in its partition are cancelled ahead of the consumers"
            ))),
        }
    }

    /// Up to `limit` messages that are scheduled for later or were released with a delay, from the start or from the
    /// [`next`](DelayedPage::next) of a page.
    ///
    /// # Errors
    /// See [`MessageError`].
    #[boxed]
    pub async fn delayed(
        &self,
        from: Option<(TopicName, Partition, Offset)>,
        limit: usize,
    ) -> Result<DelayedPage, MessageError> {
        let (mut partitions, mut first) = (self.partitions().await?, Offset::ZERO);
        self.apply_replacements().await?;
        if let Some((topic, partition, offset)) = from {
            let key = (topic, partition);
            partitions = partitions.split_off(&key);
            if partitions.contains_key(&key) {
                first = offset;
            }
        }
        let (mut page, mut steps, mut bytes) = (DelayedPage::default(), 0, 0);
        for ((topic, partition), id) in partitions {
            let mut at = std::mem::replace(&mut first, Offset::ZERO);
            // A new leader may not know yet that the last records are committed.
            let (start, end) = self
                .consumers
                .reader
                .confirmed_bounds(&topic, partition)
                .await?;
            loop {
                at = at.max(start);
                if limit.max(1) <= page.messages.len()
                    || threshold("page_steps", 2, PAGE_STEPS) <= steps
                    || self
                        .consumers
                        .reader
                        .budget
                        .bound(threshold("page_bytes", 512, PAGE_BYTES))
                        <= bytes
                {
                    page.next = Some((topic, partition, at));
                    return Ok(page);
                }
                steps += 1;
                let position = Position {
                    topic: id,
                    partition,
                    offset: at,
                };
                let room = limit.max(1) - page.messages.len();
                let step = self.read_delayed(&topic, position, end, room, &mut page);
                let (next, read) = step.await?;
                bytes += read;
                if end <= next || next <= at {
                    break;
                }
                at = next;
            }
        }
        Ok(page)
    }

    /// Sends chosen dead letters back to their topics, for this queue only. Each is named by its partition and
    /// offset in the dead-letter topic. Returns how many were sent: none is sent twice, or after it was discarded.
    ///
    /// # Errors
    /// [`MessageError::NotFound`] if one is no dead letter of this queue; then none was sent. After another error
    /// some may have been, and a retry is safe.
    pub async fn redrive(&self, letters: &[(Partition, Offset)]) -> Result<usize, MessageError> {
        self.redrive_where(letters, &|_, _| true).await
    }

    /// As [`redrive`](Self::redrive). A letter can name any topic; one that fails `may_write` counts as missing.
    pub async fn redrive_where(
        &self,
        letters: &[(Partition, Offset)],
        may_write: &(dyn Fn(&TopicName, usize) -> bool + Sync),
    ) -> Result<usize, MessageError> {
        let dead_letters = &self.consumers.dead_letters;
        dead_letters
            .redrive_chosen(&self.queue, letters, may_write)
            .await
    }

    /// Discards chosen dead letters: they are no longer listed or redriven, and stay in their topic until retention
    /// deletes them. Returns how many were neither discarded nor redriven before.
    ///
    /// # Errors
    /// [`MessageError::NotFound`] if one is no dead letter of this queue; then none was discarded.
    pub async fn discard(&self, letters: &[(Partition, Offset)]) -> Result<usize, MessageError> {
        self.consumers
            .dead_letters
            .discard(&self.queue, letters)
            .await
    }

    /// Adds up to `room` messages of one read to the page. Returns where to go on, and the bytes that were read.
    async fn read_delayed(
        &self,
        topic: &TopicName,
        from: Position,
        end: Offset,
        mut room: usize,
        page: &mut DelayedPage,
    ) -> Result<(Offset, usize), MessageError> {
        let (consumers, request) = (&self.consumers, FindDelayed(self.queue.clone(), from));
        let outlook = consumers.coordinators.request(&self.queue, request).await?;
        let first = outlook.as_ref().and_then(Outlook::first);
        let Some((outlook, first)) = outlook.zip(first.filter(|first| *first < end)) else {
            return Ok((end, 0));
        };
        let read = consumers
            .reader
            .records_from(topic, from.partition, first.into(), READ_BYTES);
        let (records, next) = match read.await {
            Ok(read) => read,
            Err(error) => return Ok((error.goes_on().ok_or(error)?, 0)),
        };
        let bytes = records.iter().map(|it| it.record.size() + 64).sum();
        let (now, next) = (consumers.node.now(), next.offset.min(outlook.until));
        for record in records.into_iter().take_while(|it| it.offset < next) {
            let due = record.record.due_time(record.timestamp);
            let Some((due, attempts)) = outlook.delay(record.offset, due, now) else {
                continue;
            };
            let filter = self.filter.as_ref();
            if filter.is_some_and(|it| !it.admits(from.topic, from.partition, &record)) {
                continue;
            }
            if room == 0 {
                return Ok((record.offset, bytes));
            }
            room -= 1;
            page.messages.push(DelayedMessage {
                topic: topic.clone(),
                partition: from.partition,
                record,
                due,
                attempts,
            });
        }
        Ok((next, bytes))
    }
}
