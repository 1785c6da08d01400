//! Acquires the messages of a queue.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::waiters::Looking;
use super::{Configure, Nothing, Queues, Reserve};
use crate::budget::Share;
use crate::coordinators::Coordinators;
use crate::coordinators::error::Denial;
use crate::read::{Reader, any_changed};
use crate::{FetchError, From, GroupError};
use pilgrimage_core::record::{Batch, StoredRecord};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, Offset, Partition, TopicName, TopicPartition};
use pilgrimage_engine::queue::{Settings, Token};
use pilgrimage_node::coordinator::Lost;
use pilgrimage_node::node::Node;

/// What a consumer asks a queue for.
#[derive(Debug, Clone)]
pub struct Acquire {
    /// Most messages.
    pub max: usize,
    /// How long the consumer has for them; none = as the queue is set.
    pub lock: Option<Duration>,
    /// How long to wait for the first message.
    pub wait: Duration,
    /// Makes the queue if there is none.
    pub make: Option<(Settings, From)>,
}

/// Who acquires messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Receiver {
    /// Gets one message of a key at a time if the queue has `key_ordered`.
    Consumer,
    /// Gets a message with the next ones of its key, as from a FIFO queue of SQS.
    FifoConsumer,
    /// Gets the same, and that counts as no delivery.
    MoveTask,
}

/// A message that a consumer has for a while.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// The topic.
    pub topic: TopicName,
    /// The partition.
    pub partition: Partition,
    /// The message, where it stands.
    pub record: StoredRecord,
    /// Shows that the consumer has it.
    pub token: Token,
    /// Which delivery of the message this is: 1, 2, ...
    pub attempt: u32,
    /// What is left of the lock.
    pub lock: Duration,
}

/// How often a consumer that waits asks a queue whose coordinator is on another node.
const AGAIN: Duration = Duration::from_millis(500);
/// How long it is waited for what others leave who are just taking messages, and how long until it is asked
/// again.
const OTHERS: Duration = Duration::from_millis(250);
const LEFT: Duration = Duration::from_millis(10);
/// How long it is looked for a message among what is none any more.
const SEARCH: Duration = Duration::from_secs(5);

/// Hands the messages of queues to consumers, and takes their acknowledgements.
pub struct Deliveries {
    pub(super) node: Arc<Node>,
    pub(super) coordinators: Arc<Coordinators>,
    reader: Arc<Reader>,
    pub(super) queues: Arc<Queues>,
    looking: Looking,
}

impl Deliveries {
    pub(crate) fn new(
        node: &Arc<Node>,
        coordinators: &Arc<Coordinators>,
        reader: &Arc<Reader>,
        queues: &Arc<Queues>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            coordinators: coordinators.clone(),
            reader: reader.clone(),
            queues: queues.clone(),
            looking: Looking::default(),
        })
    }

    /// The record at this position, unless it is gone.
    #[boxed]
    pub async fn record_at(
        &self,
        topic: &TopicName,
        partition: Partition,
        offset: Offset,
    ) -> Result<Option<StoredRecord>, FetchError> {
        let mut batches = match self.reader.fetch(topic, partition, offset, 1).await {
            // This node may have heard of it and not opened it yet.
            Err(error @ FetchError::TopicNotFound(_)) => {
                return match self.node.is_deleted(topic).await {
                    true => Ok(None),
                    false => Err(error),
                };
            }
            Err(error) if error.goes_on().is_some() => return Ok(None),
            fetched => fetched?.batches,
        };
        let corrupt = |_| FetchError::Corrupt {
            partition: TopicPartition {
                topic: topic.clone(),
                partition,
            },
            offset,
            goes_on: None,
        };
        let batch = Batch::take(&mut batches).map_err(corrupt)?;
        let _turn = self.reader.decompression().for_batches(batch.bytes()).await;
        let unpacked = batch.unpack().map_err(corrupt)?;
        for record in unpacked.records() {
            let record = record.map_err(corrupt)?;
            if record.offset == offset {
                return Ok(Some(record.to_stored()));
            }
        }
        Ok(None)
    }

    /// Messages for one consumer, which has them to itself until their lock ends: it accepts, releases, rejects or
    /// renews each with [`acknowledge`](Self::acknowledge). They come with their share of the read budget.
    pub async fn acquire(
        &self,
        queue: &GroupName,
        acquire: &Acquire,
    ) -> Result<(Vec<Message>, Share), GroupError> {
        self.acquire_with(queue, acquire, Receiver::Consumer).await
    }

    /// As [`acquire`](Self::acquire), for any receiver.
    #[boxed]
    pub async fn acquire_with(
        &self,
        queue: &GroupName,
        acquire: &Acquire,
        receiver: Receiver,
    ) -> Result<(Vec<Message>, Share), GroupError> {
        let until = Instant::now() + acquire.wait;
        let lock_ms = acquire.lock.map(|lock| lock.as_millis() as u32);
        let (mut ends, mut progress) = (Vec::new(), Vec::new());
        let (looking, mut turn) = (self.looking.of(queue), None);
        let (mut early, mut has_existed) = (true, false);
        loop {
            let reserve = Reserve {
                queue: queue.clone(),
                max: acquire.max,
                ends: std::mem::take(&mut ends),
                runs: receiver != Receiver::Consumer,
                uncounted: receiver == Receiver::MoveTask,
            };
            let stirred = self.coordinators.stirred(queue);
            // A reservation is not stored, so it need not wait for the flush of other requests' changes.
            // Taking its messages does wait, and so does an empty response.
            let reader = &self.queues.message_reader;
            let reserving = reader.reserve(queue, reserve, early, |it| it.as_ref().ok());
            let reserving = match (reserving.await, &acquire.make) {
                // The caller was authorised to use the queue, and not to create it again.
                (Err(GroupError::Denied(Denial::NoQueue(_))), Some(_)) if has_existed => {
                    return Ok(Default::default());
                }
                (Err(GroupError::Denied(Denial::NoQueue(_))), Some((settings, start))) => {
                    let request = Configure {
                        only_make: true,
                        ..Configure::new(queue, settings.clone(), None)
                    };
                    Box::pin(self.queues.configure(request, *start)).await?;
                    continue;
                }
                (reserved, _) => reserved?,
            };
            has_existed = true;
            // Somebody who asks for what is there now gets it, also if others are just at it.
            let is_over = |patience| until + patience <= Instant::now();
            let is_closing = self.node.is_closing();
            let Nothing {
                followed,
                is_looked_at,
                due_in_ms,
                is_full,
            } = match reserving.response {
                Ok(reservation) => {
                    turn = None;
                    let taking = reader.take(queue, reservation, lock_ms, false, None);
                    let (messages, share) = taking.await?;
                    reserving.give_back.dismiss();
                    if !messages.is_empty() || is_closing || is_over(SEARCH) {
                        return Ok((messages, share));
                    }
                    continue;
                }
                Err(nothing) => nothing,
            };
            self.queues.full.note(queue, is_full);
            let due = Instant::now()
                + due_in_ms
                    .map_or(AGAIN, Duration::from_millis)
                    .clamp(LEFT, AGAIN);
            if progress.is_empty() {
                // Subscribed before the look, so that what comes in between is not missed.
                let names = self.node.names(followed.iter().map(|(topic, _)| *topic));
                let topics = names.values().filter_map(|name| self.node.find_topic(name));
                progress.extend(topics.map(|topic| self.reader.progress_of(&topic)));
                ends = self.queues.message_reader.ends(&followed, &names).await;
                if !ends.is_empty() {
                    continue;
                }
            }
            let others = is_looked_at && !is_over(OTHERS);
            if is_closing || (is_over(Duration::ZERO) && !others) {
                match self.coordinators.stands(reserving.standing).await {
                    Ok(()) => return Ok(Default::default()),
                    Err(Lost::NotHere) => early = false,
                    Err(lost) => return Err(GroupError::Denied(lost.into())),
                }
                continue;
            }
            if turn.is_none() && !is_over(Duration::ZERO) {
                turn = looking.clone().try_acquire_owned().ok();
                if turn.is_none() {
                    let stop = self.node.tasks().stopping();
                    turn = tokio::select! {
                        permit = looking.clone().acquire_owned() => permit.ok(),
                        () = stop.cancelled() => None,
                        () = tokio::time::sleep_until(until) => None,
                    };
                    // What has come meanwhile is seen by a new look alone.
                    progress.clear();
                    continue;
                }
            }
            progress.extend(stirred);
            let again = match is_over(Duration::ZERO) {
                true => Instant::now() + LEFT,
                false => until.min(due),
            };
            let _ = tokio::time::timeout_at(again, any_changed(&mut progress)).await;
            progress.clear();
        }
    }
}
