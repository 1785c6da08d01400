//! Runs one move task, a batch at a time.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::task::REFUSED;
use super::turns::Turns;
use super::{MoveTask, MoveTasks, movable};
use crate::budget::ReadMemory;
use crate::dead_letters::handled::HandledLetters;
use crate::dead_letters::headers::{header, is_cut, message_of};
use crate::gate::{Ending, Gate, Metering};
use crate::topics::MoveStatus;
use crate::{
    Acquire, DEAD_LETTER_HEADERS, FinishedMessages, GroupError, Message, ProduceError, Receiver,
    RecordRefusal, TransactionRequest,
};
use pilgrimage_core::auth::{AuthError, Operation};
use pilgrimage_core::record::{InvalidRecord, Record};
use pilgrimage_core::tuning::{self, RarePath, threshold};
use pilgrimage_core::types::{Code, GroupName, Partition, TopicName};
use pilgrimage_engine::queue::Action;

/// The most messages in a batch, and the bytes after which no further one joins its transaction.
const BATCH: u64 = 100;
const BATCH_BYTES: usize = 2 * 1024 * 1024;
/// How long a batch stays invisible after a crash.
const LOCK: Duration = Duration::from_secs(5);
/// How long a task waits for messages in flight. That outlasts an undecided transaction and the lock after it.
const IN_FLIGHT_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// How often a batch is retried before other tasks get its memory.
const BATCH_RETRIES: u32 = 10;

/// Reasons for a failure that programs know from SQS.
const NO_QUEUE: &str = "AWS.SimpleQueueService.NonExistentQueue";
const NO_SOURCE: &str = "CouldNotDetermineMessageSource";

/// Why a batch was not moved.
enum Setback {
    /// A retry may move it.
    Transient(String),
    /// Its messages have gone to another consumer, or were moved already.
    LocksLost,
    /// The task fails.
    Fatal(String),
}

impl Setback {
    fn of(code: Code, error: &dyn std::error::Error) -> Self {
        match code {
            Code::GroupNotFound | Code::TopicNotFound => Self::Fatal(NO_QUEUE.into()),
            Code::LockLost | Code::IdempotencyKeyReuse => Self::LocksLost,
            _ if matches!(code.status(), 400 | 403 | 409 | 413) => Self::Fatal(error.to_string()),
            _ => Self::Transient(error.to_string()),
        }
    }
}

impl From<GroupError> for Setback {
    fn from(error: GroupError) -> Self {
        let GroupError::Produce(ProduceError::Record { source, .. }) = &error else {
            return Self::of(error.code(), &error);
        };
        match source {
            RecordRefusal::Invalid(it)
                if !matches!(
                    it,
                    InvalidRecord::Due { .. } | InvalidRecord::DelayIsTime { .. }
                ) =>
            {
                Self::of(error.code(), &error)
            }
            _ => Self::Fatal(REFUSED.into()),
        }
    }
}

impl From<AuthError> for Setback {
    fn from(error: AuthError) -> Self {
        Self::of(error.code(), &error)
    }
}

/// What one batch has looked up about other queues.
#[derive(Default)]
struct Lookups {
    handled: BTreeMap<GroupName, HandledLetters>,
    destinations: BTreeMap<GroupName, TopicName>,
}

pub(super) struct Mover<'a> {
    tasks: &'a MoveTasks,
    /// Its counts are ahead of the stored ones.
    task: MoveTask,
    turns: Turns,
    /// Acquired, and not moved yet. A retry keeps them, so that it learns whether their transaction has happened.
    held: Vec<Message>,
    /// Their shares of the budget for reads, and of that for move tasks.
    memory: ReadMemory,
    /// Since when the queue has had only messages in flight.
    empty_since: Option<Instant>,
}

impl<'a> Mover<'a> {
    pub(super) fn new(tasks: &'a MoveTasks, task: MoveTask, turns: Turns) -> Self {
        Self {
            tasks,
            task,
            turns,
            held: Vec::new(),
            memory: ReadMemory::default(),
            empty_since: None,
        }
    }

    /// Returns the task's id once it has ended, or has gone to another node. It holds no memory between batches.
    pub(super) async fn run(mut self) -> Uuid {
        let (tasks, id, topic) = (self.tasks, self.task.id, self.task.topic);
        let is_own = |it: &MoveTask| it.id == id && tasks.is_assigned(it);
        let mut setbacks = 0;
        while let Some(stored) = tasks.list(topic).into_iter().find(is_own) {
            let (began, moved) = (Instant::now(), self.task.moved);
            let mut pause = RETRY_INTERVAL;
            if stored.status == MoveStatus::Cancelling {
                self.task.status = MoveStatus::Cancelled;
            } else if self.task.status.is_active() {
                let stepped = Box::pin(self.step()).await;
                setbacks = if stepped.is_ok() { 0 } else { setbacks + 1 };
                match stepped {
                    Ok(false) => {}
                    Ok(true) => pause = self.time_for(self.task.moved - moved),
                    Err(setback) => self.note(setback),
                }
            }
            if !self.task.status.is_active() || BATCH_RETRIES < setbacks {
                self.release().await;
            }
            if self.held.is_empty() {
                (self.memory, setbacks) = Default::default();
            }
            self.store().await;
            sleep_until(began + pause).await;
        }
        self.release().await;
        id
    }

    fn time_for(&self, messages: u64) -> Duration {
        let rate = self.task.rate;
        rate.map_or(Duration::ZERO, |it| {
            Duration::from_secs(messages) / it.max(1)
        })
    }

    fn note(&mut self, setback: Setback) {
        let queue = &self.task.source.0;
        self.empty_since = None;
        match setback {
            Setback::Transient(error) => tracing::debug!(%queue, %error, "a move task will retry"),
            Setback::LocksLost => self.held.clear(),
            Setback::Fatal(error) => {
                tracing::warn!(%queue, %error, "a move task has failed");
                (self.task.status, self.task.failure) = (MoveStatus::Failed, Some(error));
            }
        }
    }

    /// If this fails, the next round stores it.
    async fn store(&self) {
        let own = &self.task;
        let stored = self.tasks.update(own, |it| {
            (it.moved, it.to_move) = (it.moved.max(own.moved), it.to_move.min(own.to_move));
            if !own.status.is_active() {
                (it.status, it.failure) = (own.status, own.failure.clone());
            }
            // The others were deleted or received meanwhile, or a crash has left them uncounted.
            if own.status == MoveStatus::Completed {
                it.to_move = it.moved;
            }
        });
        if let Err(error) = stored.await {
            tracing::debug!(%error, "cannot store the progress of a move task");
        }
    }

    /// Makes the held messages visible. If this fails, their locks expire.
    async fn release(&mut self) {
        let visible = Action::Renew { lock_ms: 0 };
        let actions = Vec::from_iter(self.held.drain(..).map(|it| (it.token, visible.clone())));
        if !actions.is_empty() {
            let _ = self
                .tasks
                .deliveries
                .acknowledge(&self.task.source.0, actions)
                .await;
        }
    }

    /// Moves a batch, and returns whether there was one.
    async fn step(&mut self) -> Result<bool, Setback> {
        let (queues, source) = (&self.tasks.queues, &self.task.source.0);
        let (left, mut lookups) = (self.left(), Lookups::default());
        if !self.held.is_empty() {
            let topics = self.held.iter().map(|it| &it.topic);
            self.permit(Operation::Read, topics, Metering::Exempt, 0)?;
        } else if left != 0 {
            let topics = queues.queue_settings(source).await?.topics;
            self.permit(Operation::Read, &topics, Metering::Enforced, 0)?;
            if let Some((destination, _)) = &self.task.destination {
                self.destination(destination, &mut lookups).await?;
            }
            let batch = threshold("move_batch", 1, BATCH);
            let acquire = Acquire {
                max: left.min(batch).min(self.task.rate.map_or(BATCH, u64::from)) as usize,
                lock: Some(LOCK),
                wait: Duration::ZERO,
                make: None,
            };
            let mut memory = self.turns.take().await;
            // An empty result must mean that the queue is empty, also during a shutdown.
            let never = CancellationToken::new();
            let acquiring =
                self.tasks
                    .deliveries
                    .acquire_with(source, &acquire, Receiver::MoveTask, &never);
            self.held = memory.run(acquiring).await?.0;
            self.turns.fit(&mut memory, &self.held);
            self.memory = memory;
            tuning::report(RarePath::FullMoveBatch, || {
                batch < left && self.held.len() as u64 == batch
            });
        }
        let has_messages = !self.held.is_empty();
        if has_messages {
            self.empty_since = None;
            self.expire().await?;
            self.move_batch(&mut lookups).await?;
        }
        if self.left() == 0 || (!has_messages && self.is_drained().await?) {
            self.task.status = MoveStatus::Completed;
        }
        Ok(has_messages)
    }

    fn left(&self) -> u64 {
        self.task.to_move.saturating_sub(self.task.moved)
    }

    /// Whether no message is left to move. One that is delayed, or waits behind another of its group, is still to come.
    /// One in flight may be that of a crashed mover.
    async fn is_drained(&mut self) -> Result<bool, GroupError> {
        let queue = self
            .tasks
            .queues
            .describe_queue(&self.task.source.0)
            .await?;
        if queue
            .partitions
            .iter()
            .any(|at| at.end.is_none() || movable(at) != 0)
        {
            self.empty_since = None;
            return Ok(false);
        }
        let is_empty = queue
            .partitions
            .iter()
            .all(|at| at.standing.counts.in_flight == 0);
        let since = self.empty_since.get_or_insert_with(Instant::now);
        Ok(is_empty || IN_FLIGHT_TIMEOUT < since.elapsed())
    }

    /// Finishes the held messages that a receive would skip for their age.
    async fn expire(&mut self) -> Result<(), GroupError> {
        let (tasks, task) = (self.tasks, &mut self.task);
        let expired = (tasks.queues)
            .expired_among(&task.source.0, task.topic, &self.held)
            .await;
        if !expired.is_empty() {
            let count = expired.len() as u64;
            (tasks.deliveries)
                .expire(&task.source.0, expired.clone())
                .await?;
            self.held.retain(|it| !expired.contains(&it.token));
            task.to_move = task.to_move.saturating_sub(count);
        }
        Ok(())
    }

    /// Moves the first held messages, up to one that cannot be moved.
    async fn move_batch(&mut self, lookups: &mut Lookups) -> Result<(), Setback> {
        let (mut copies, mut fences) = (Vec::new(), Vec::new());
        let (mut actions, mut bytes) = (Vec::new(), 0);
        for message in &self.held {
            match self.copy_of(message, lookups).await {
                Ok(Some(copy)) => {
                    copies.push(copy);
                    fences.push(Box::pin(self.fence_redrive(message)));
                }
                Ok(None) => {}
                Err(setback) if actions.is_empty() => return Err(setback),
                Err(_) => break,
            }
            actions.push((message.token, Action::Accept));
            bytes += message.record.record.size();
            if threshold("move_batch_bytes", 512, BATCH_BYTES) <= bytes {
                break;
            }
        }
        let redriven = try_join_all(fences).await?;
        let (mut records, partition) = (Vec::new(), self.task.is_fifo.then_some(Partition(0)));
        for ((to, record), is_redriven) in copies.into_iter().zip(redriven) {
            if !is_redriven {
                records.push((to, partition, record));
            }
        }
        let Some((first, _)) = actions.first() else {
            return Ok(());
        };
        let (taken, copied) = (actions.len(), records.len());
        let topics = records.iter().map(|it| &it.0);
        self.permit(Operation::Write, topics, Metering::Exempt, bytes)?;
        let request = TransactionRequest {
            key: Some(format!("{}/{first}", self.task.id)),
            records,
            offsets: None,
            messages: Some(FinishedMessages {
                queue: self.task.source.0.clone(),
                actions,
            }),
        };
        self.tasks.transactions.transact_copies(&request).await?;
        self.held.drain(..taken);
        self.task.moved += copied as u64;
        self.task.to_move = self.task.to_move.saturating_sub((taken - copied) as u64);
        Ok(())
    }

    /// The queue that gave a message up.
    fn origin(&self, message: &Message) -> Option<GroupName> {
        let is_letter = message.topic.as_str() == self.task.source.0.as_str();
        let queue = header(&message.record.record, DEAD_LETTER_HEADERS[0]).filter(|_| is_letter)?;
        queue.parse().ok()
    }

    /// Whether an unfinished redrive has sent the message already. If not, it can no longer.
    async fn fence_redrive(&self, message: &Message) -> Result<bool, GroupError> {
        let Some(origin) = self.origin(message) else {
            return Ok(false);
        };
        let from = (&message.topic, self.task.topic);
        self.tasks
            .dead_letters
            .fence_redrive(&origin, from, message.partition, &message.record)
            .await
    }

    /// The copy of a message, and where it goes. None if the queue that gave it up has redriven or discarded it.
    async fn copy_of(
        &self,
        message: &Message,
        lookups: &mut Lookups,
    ) -> Result<Option<(TopicName, Record)>, Setback> {
        let [queue, topic, ..] = DEAD_LETTER_HEADERS.map(|it| header(&message.record.record, it));
        let origin = self.origin(message);
        if let Some(origin) = &origin {
            let handled = match lookups.handled.entry(origin.clone()) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(unknown) => unknown.insert(
                    self.tasks
                        .dead_letters
                        .handled(origin, self.task.topic)
                        .await?,
                ),
            };
            if handled.contains(message.partition, message.record.offset) {
                return Ok(None);
            }
        }
        let to = match (&self.task.destination, &origin) {
            (Some((named, _)), _) => named,
            (None, Some(origin)) if queue == topic => origin,
            (None, _) => return Err(Setback::Fatal(NO_SOURCE.into())),
        };
        let to = self.destination(to, lookups).await?;
        if is_cut(&message.record.record) {
            return Err(Setback::Fatal(format!(
                "dead letter {}:{} lacks its contents: run `pilgrimage queue redrive` on its source, or delete it",
                message.partition, message.record.offset
            )));
        }
        Ok(Some((to, message_of(message.record.record.clone()))))
    }

    /// The topic of a queue that may get the messages.
    async fn destination(
        &self,
        queue: &GroupName,
        lookups: &mut Lookups,
    ) -> Result<TopicName, Setback> {
        if let Some(topic) = lookups.destinations.get(queue) {
            return Ok(topic.clone());
        }
        let MoveTasks { node, queues, .. } = self.tasks;
        let settings = queues.queue_settings(queue).await?;
        // Any producer can write a letter's headers, so they choose only among the queue's own sources.
        let letters = settings.dead_letter.as_ref().map(TopicName::as_str);
        if self.task.destination.is_none() && letters != Some(self.task.source.0.as_str()) {
            return Err(Setback::Fatal(NO_SOURCE.into()));
        }
        let mut topics = settings.topics.into_iter();
        let topic = topics.find(|it| it.as_str() == queue.as_str());
        let topic = topic.ok_or_else(|| Setback::Fatal(NO_QUEUE.into()))?;
        self.permit(Operation::Write, [&topic], Metering::Exempt, 0)?;
        let found = node.existing_topic(&topic).await;
        if found.map_err(GroupError::from)?.cleanup.compacts()
            || queues.queue_details(queue).await?.0
        {
            return Err(Setback::Fatal(format!(
                "in queue {queue}, an old message would replace a newer one of its key: run `pilgrimage queue redrive`"
            )));
        }
        lookups.destinations.insert(queue.clone(), topic.clone());
        Ok(topic)
    }

    /// Checks the owner's present rights to the queue and to these topics, and counts `bytes` against its quota.
    fn permit<'t>(
        &self,
        operation: Operation,
        topics: impl IntoIterator<Item = &'t TopicName>,
        metering: Metering,
        bytes: usize,
    ) -> Result<(), AuthError> {
        let (owner, queue) = (self.task.owner.as_ref(), &self.task.source.0);
        let action = || format!("move task of queue {queue}");
        let Some(mut gate) = Gate::for_owner(&self.tasks.access, owner, queue, action) else {
            return Ok(());
        };
        let checked = gate.check_name(Operation::Alter);
        match checked.and_then(|()| gate.check(operation, topics, metering)) {
            Ok(current) if bytes != 0 => gate.count(&current, bytes),
            Ok(_) => {}
            Err(error) => {
                if error.code() == Code::Forbidden {
                    gate.finish(Ending::Denied, || Some(error.to_string()));
                }
                return Err(error);
            }
        }
        Ok(())
    }
}
