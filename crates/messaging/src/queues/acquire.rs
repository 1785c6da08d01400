//! Acquires the messages of a queue.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use super::combining::Start;
use super::exchange::Acknowledgements;
use super::log_ends::LogEnds;
use super::waiters::{Line, POLL_INTERVAL, Waiters};
use super::{IfEmpty, JobTerms, Queues, Reserve, Take};
use crate::budget::Share;
use crate::coordinators::Coordinators;
use crate::coordinators::error::Denial;
use crate::read::sparse::Wanted;
use crate::read::{Reader, RecordCursor, report_corrupt};
use crate::{FetchError, From, GroupError};
use pilgrimage_core::record::StoredRecord;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, NodeId, Offset, Partition, TopicId, TopicName};
use pilgrimage_engine::queue::{Settings, Token};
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

/// How long it is waited for what others leave who are just taking messages, and how long until it is asked
/// again.
const OTHERS: Duration = Duration::from_millis(250);
const LEFT: Duration = Duration::from_millis(10);
/// How long it is looked for a message among what is none any more.
const SEARCH: Duration = Duration::from_secs(5);

/// How long a round that has begun may take after a stop.
const STOP_GRACE: Duration = Duration::from_secs(2);

/// Returns when an acquire that was told to `stop` is given up. Before that it may be committing locks, which would use
/// up deliveries that nobody gets.
pub async fn overdue_after(stop: &CancellationToken) {
    stop.cancelled().await;
    sleep(STOP_GRACE).await;
}

/// Hands the messages of queues to consumers, and takes their acknowledgements.
pub struct Deliveries {
    pub(super) this: Weak<Self>,
    pub(super) node: Arc<Node>,
    pub(super) coordinators: Arc<Coordinators>,
    reader: Arc<Reader>,
    pub(super) queues: Arc<Queues>,
    waiters: Waiters,
}

impl Deliveries {
    pub(crate) fn new(
        node: &Arc<Node>,
        coordinators: &Arc<Coordinators>,
        reader: &Arc<Reader>,
        queues: &Arc<Queues>,
    ) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            this: this.clone(),
            node: node.clone(),
            coordinators: coordinators.clone(),
            reader: reader.clone(),
            queues: queues.clone(),
            waiters: Waiters::new(node, coordinators),
        })
    }

    /// What a reservation tells the coordinator of the workers that wait here.
    pub(super) fn idle_workers(&self, line: &Line) -> (NodeId, usize) {
        (self.node.id(), line.wanted())
    }

    /// The record at this position, unless it is gone or cannot be read yet.
    #[boxed]
    pub async fn record_at(
        &self,
        topic: &TopicName,
        partition: Partition,
        offset: Offset,
    ) -> Result<Option<StoredRecord>, FetchError> {
        // No log reaches the last offset, so the one before it fails in the same way.
        let from = offset.min(Offset(u64::MAX - 1));
        let wanted = Wanted::range(from..Offset(from.0 + 1));
        let batches = match self.reader.fetch_sparse(topic, partition, &wanted, 1).await {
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
        let cursor = RecordCursor::open(self.reader.decompression(), batches).await;
        let first = cursor
            .first_from(offset)
            .map_err(|cause| report_corrupt(topic, partition, offset, cause))?;
        Ok(first.filter(|it| it.offset == offset))
    }

    /// Messages for one consumer, which has them to itself until their lock ends: it accepts, releases, rejects or
    /// renews each with [`acknowledge`](Self::acknowledge). They come with their share of the read budget.
    pub async fn acquire(
        &self,
        queue: &GroupName,
        acquire: &Acquire,
    ) -> Result<(Vec<Message>, Share), GroupError> {
        let stop = self.node.tasks().stopping();
        self.acquire_with(queue, acquire, Receiver::Consumer, &stop)
            .await
    }

    /// As [`acquire`](Self::acquire), for any receiver. After `stop` it does not wait, and begins no further round.
    #[boxed]
    pub async fn acquire_with(
        &self,
        queue: &GroupName,
        acquire: &Acquire,
        receiver: Receiver,
        stop: &CancellationToken,
    ) -> Result<(Vec<Message>, Share), GroupError> {
        let mut none = Acknowledgements::new(Vec::new());
        self.acquire_after(queue, acquire, receiver, &mut none, None, stop)
            .await
    }

    /// Applies the acknowledgements first. They are committed before it waits or succeeds.
    #[boxed]
    pub(super) async fn acquire_after(
        &self,
        queue: &GroupName,
        acquire: &Acquire,
        receiver: Receiver,
        acks: &mut Acknowledgements,
        mut terms: Option<&mut JobTerms>,
        stop: &CancellationToken,
    ) -> Result<(Vec<Message>, Share), GroupError> {
        let until = Instant::now() + acquire.wait;
        let line = self.waiters.line(queue);
        let mut first_round = None;
        if receiver == Receiver::Consumer && terms.is_none() {
            match self.start(queue, &line, acquire, acks).await {
                Start::Served(acquired) => return Ok(acquired),
                Start::Alone(permit) => first_round = permit,
            }
        }
        let reader = &self.queues.message_reader;
        let is_over = |grace: Duration| stop.is_cancelled() || until + grace <= Instant::now();
        let make = acquire.make.as_ref().filter(|_| acks.is_empty());
        let mut woken = line.woken.subscribe();
        let (mut turn, mut has_existed) = (None::<SemaphorePermit<'_>>, false);
        // The topics whose ends the next round reads first.
        let mut to_read: Option<Vec<(TopicId, u32)>> = None;
        loop {
            if has_existed && stop.is_cancelled() {
                return Ok(Default::default());
            }
            let mut ends = None;
            if let Some(followed) = to_read.take() {
                ends = Some(Arc::new(LogEnds::read(reader, followed).await));
                line.ends.store(ends.clone());
            }
            // An empty response needs ends of its own, because news of a write on another node may be on the way.
            let is_last = is_over(Duration::ZERO);
            if ends.is_none() && !is_last {
                ends = line.ends.load_full().filter(|it| it.is_current());
            }
            let reserve = Reserve {
                queue: queue.clone(),
                max: acquire.max,
                ends: ends.as_ref().map_or_else(Vec::new, |it| it.offsets.clone()),
                runs: receiver != Receiver::Consumer,
                uncounted: receiver == Receiver::MoveTask,
                idle: Some(self.idle_workers(&line)),
                if_empty: Some(match ends {
                    None => IfEmpty::Retries,
                    Some(_) if is_last => IfEmpty::Returns,
                    Some(_) => IfEmpty::Waits,
                }),
            };
            woken.mark_unchanged();
            let reserving = self.reserve_after(queue, reserve, acks).await;
            let reserving = match (reserving, make) {
                // The caller was authorised to use the queue, and not to create it again.
                (Err(GroupError::Denied(Denial::NoQueue(_))), Some(_)) if has_existed => {
                    return Ok(Default::default());
                }
                (Err(GroupError::Denied(Denial::NoQueue(_))), Some((settings, start))) => {
                    let created = self
                        .queues
                        .create_for_worker(queue, settings.clone(), *start);
                    created.await?;
                    continue;
                }
                (Err(error @ GroupError::Denied(Denial::NoQueue(_))), None) if acks.is_empty() => {
                    match self.queues.settle_provisional(queue).await? {
                        true => continue,
                        false => return Err(error),
                    }
                }
                (reserved, _) => reserved?,
            };
            has_existed = true;
            let nothing = match reserving.response {
                Ok(reservation) => {
                    turn = None;
                    let mut take = Take::new(queue, reservation);
                    take.lock_ms = acquire.lock.map(|lock| lock.as_millis() as u32);
                    take.state_id = acks.applied_in();
                    let found = reader.read(&mut take, None).await;
                    let (messages, share) = reader
                        .lock(take, found, false, terms.as_deref_mut())
                        .await?;
                    reserving.give_back.dismiss();
                    if !messages.is_empty() {
                        acks.on_commit();
                        return Ok((messages, share));
                    }
                    drop((share, first_round.take()));
                    self.commit(queue, acks).await?;
                    if acks.has_lost() || is_over(SEARCH) {
                        return Ok(Default::default());
                    }
                    continue;
                }
                Err(nothing) => nothing,
            };
            self.queues.full.note(queue, &nothing);
            let Some(ends) = ends.filter(|it| it.followed == nothing.followed) else {
                to_read = Some(nothing.followed);
                continue;
            };
            drop(first_round.take());
            let _idle = line.sleep(acquire.max);
            let mut nap = nothing
                .due_in_ms
                .map_or(POLL_INTERVAL, Duration::from_millis);
            if !ends.is_complete() {
                nap = nap.min(POLL_INTERVAL);
            }
            let due = until.min(Instant::now() + nap.max(LEFT));
            self.commit(queue, acks).await?;
            // A consumer that asks for what is there now also gets what others are just leaving.
            let awaits_others = nothing.is_looked_at && !is_over(OTHERS);
            if acks.has_lost() || (is_last && !awaits_others) {
                return Ok(Default::default());
            }
            if is_last {
                sleep(LEFT).await;
                continue;
            }
            // One that takes no message would never pass the turn on.
            if turn.is_none() && acquire.max != 0 {
                turn = line.turn.try_acquire().ok();
                if turn.is_none() {
                    drop(ends);
                    turn = tokio::select! {
                        permit = line.turn.acquire() => permit.ok(),
                        () = stop.cancelled() => None,
                        () = sleep_until(until) => None,
                    };
                    continue;
                }
            }
            self.waiters.listen(queue).await?;
            tokio::select! {
                () = ends.changed() => to_read = Some(nothing.followed),
                _ = woken.changed() => {}
                () = stop.cancelled() => {}
                () = sleep_until(due) => {}
            }
        }
    }
}
