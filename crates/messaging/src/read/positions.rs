//! Durable positions for `/consume`, whose callers keep no state of their own.
//!
//! The requests of a group take turns, and wait for no other group. The position moves either before the message is
//! returned, or when the caller confirms it.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot, watch};
use tokio::time::Instant;

use super::{Amount, Reader, Receipt, RecordCursor, report_corrupt};
use crate::FetchError;
use crate::budget::{Share, record_memory};
use pilgrimage_core::record::{Header, RedrivenCopy, StoredRecord, without_redriven};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{
    BrokerId, Code, FetchPosition, Offset, Partition, TopicId, TopicName,
};
use pilgrimage_metadata::{Applied, ApplyError, Command};
use pilgrimage_node::node::Topic;
use pilgrimage_node::partition;

/// Positions that are read or written in the metadata at once.
const CONCURRENT_POSITIONS: usize = 16;
/// How long an unconfirmed message is kept from the other callers of this node, so that they do not all get it.
const HOLD: Duration = Duration::from_secs(5);
/// How often a caller that waits for that looks whether another node has received the confirmation.
const HOLD_CHECK: Duration = Duration::from_millis(100);
/// The size of a read that passes over redriven copies.
const SKIP_BYTES: usize = 1024 * 1024;

/// Whose position is meant.
#[derive(Debug)]
pub struct Consumption<'a> {
    /// It may be another node of the cluster.
    pub broker: &'a BrokerId,
    /// The topic.
    pub topic: &'a TopicName,
    /// The name of the position.
    pub group: &'a str,
}

impl Consumption<'_> {
    fn refused(&self, code: Code, reason: String) -> ConsumeError {
        ConsumeError::Position {
            group: self.group.to_owned(),
            topic: self.topic.clone(),
            reason,
            code,
        }
    }

    fn failed(&self, code: Code, error: &dyn std::error::Error) -> ConsumeError {
        self.refused(code, partition::chain(error))
    }

    /// The command that moves it, unless it has left `from`.
    fn command(
        &self,
        reader: &Reader,
        (topic_id, partition): (TopicId, Partition),
        from: Offset,
        to: Offset,
    ) -> Command {
        Command::SetPosition {
            broker: self.broker.clone(),
            group: self.group.to_owned(),
            topic_id,
            partition,
            offset: to,
            before: Some(from),
            at: reader.node.now(),
        }
    }
}

/// When the position moves past a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Delivery {
    /// Before the message is returned.
    AtMostOnce,
    /// With [`Reader::confirm`].
    UntilConfirmed,
}

/// What the requests for one topic and group share.
struct Turn {
    permit: Arc<Semaphore>,
    /// The message that waits for its confirmation, and until when.
    held: watch::Sender<Option<(Receipt, Instant)>>,
}

impl Turn {
    fn held(&self) -> Option<Receipt> {
        let held = self.held.borrow().filter(|it| Instant::now() < it.1);
        held.map(|it| it.0)
    }
}

/// The permits of the requests to `/consume`.
pub(super) struct Positions {
    /// One for each topic and group that has a request or holds a message.
    turns: Mutex<HashMap<(TopicName, String), Arc<Turn>>>,
    metadata: Arc<Semaphore>,
}

impl Default for Positions {
    fn default() -> Self {
        Self {
            turns: Mutex::default(),
            metadata: Arc::new(Semaphore::new(CONCURRENT_POSITIONS)),
        }
    }
}

impl Positions {
    fn turn_of(&self, request: &Consumption<'_>) -> Arc<Turn> {
        let mut turns = self.turns.lock().unwrap_or_else(PoisonError::into_inner);
        if turns.len() == turns.capacity() {
            turns.retain(|_, turn| {
                let has_request = 1 < Arc::strong_count(turn).max(Arc::strong_count(&turn.permit));
                has_request || turn.held().is_some()
            });
        }
        let turn = turns.entry((request.topic.clone(), request.group.to_owned()));
        let turn = turn.or_insert_with(|| {
            Arc::new(Turn {
                permit: Semaphore::new(1).into(),
                held: watch::Sender::new(None),
            })
        });
        turn.clone()
    }
}

type Consumed = (Receipt, StoredRecord);

/// Why the next message could not be handed out.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ConsumeError {
    /// It could not be read.
    #[error(transparent)]
    Fetch(#[from] FetchError),
    /// The position could not be kept; the message was not handed out.
    #[error("the position of {group:?} in {topic} could not be stored: {reason}")]
    Position {
        /// Whose position.
        group: String,
        /// Where.
        topic: TopicName,
        /// What the metadata said.
        reason: String,
        /// Which of the codes that is.
        code: Code,
    },
    /// The broker is closing.
    #[error("the broker is shutting down")]
    Closing,
}

impl Reader {
    /// The next message, for which it waits up to `wait`.
    #[boxed]
    pub async fn consume(
        self: &Arc<Self>,
        request: &Consumption<'_>,
        delivery: Delivery,
        wait: Duration,
    ) -> Result<Option<(Receipt, StoredRecord)>, ConsumeError> {
        let deadline = Instant::now() + wait;
        loop {
            // Subscribed before the look, so that a message that comes in between is not missed.
            let progress = self.progress(request.topic).await;
            if let Some(consumed) = take_next(self, request, delivery).await? {
                return Ok(Some(consumed));
            }
            let waited = match progress {
                Ok(mut progress) => {
                    let changed = async move { progress.changed().await.is_ok() };
                    tokio::time::timeout_at(deadline, changed).await
                }
                Err(_) => Ok(false),
            };
            if waited != Ok(true) {
                return Ok(None);
            }
        }
    }

    /// Moves the position past a message, unless it has moved since that was returned.
    #[boxed]
    pub async fn confirm(
        &self,
        request: &Consumption<'_>,
        receipt: Receipt,
    ) -> Result<(), ConsumeError> {
        if self.fetch_topic(request.topic).await?.entry.id != receipt.topic {
            let reason = "the receipt is for another topic, or for a deleted one of this name";
            return Err(request.refused(Code::InvalidRequest, reason.into()));
        }
        // An unclean election may have put other records in the place of the message.
        let kept = self.check_position(request.topic, receipt.partition, receipt.after);
        match kept.await {
            Ok(()) | Err(FetchError::Trimmed { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        let place = (receipt.topic, receipt.partition);
        let command = request.command(self, place, receipt.before, receipt.after.offset);
        let _permit = self.positions.metadata.acquire().await;
        let applied = self.node.store().apply(command).await;
        applied.map_err(|error| request.failed(error.code(), &error))?;
        let turn = self.positions.turn_of(request);
        turn.held
            .send_if_modified(|held| held.take_if(|it| it.0 == receipt).is_some());
        Ok(())
    }
}

/// The next move of a group.
struct Next {
    receipt: Receipt,
    /// None if it only passes over redriven copies.
    message: Option<StoredRecord>,
}

async fn take_next(
    reader: &Arc<Reader>,
    request: &Consumption<'_>,
    delivery: Delivery,
) -> Result<Option<Consumed>, ConsumeError> {
    let (positions, turn) = (&reader.positions, reader.positions.turn_of(request));
    let mut own_turn = None;
    loop {
        if own_turn.is_none() {
            own_turn = turn.permit.clone().acquire_owned().await.ok();
        }
        if reader.node.tasks().stopping().is_cancelled() {
            return Err(ConsumeError::Closing);
        }
        let mut confirmations = turn.held.subscribe();
        let Some((Next { receipt, message }, share)) = find_next(reader, request).await? else {
            return Ok(None);
        };
        if turn.held() == Some(receipt) {
            drop((message, share));
            let _ = tokio::time::timeout(HOLD_CHECK, confirmations.changed()).await;
            continue;
        }
        // Storing the same position shows that it is current and can be stored, before the caller acts on the message.
        let holds = delivery == Delivery::UntilConfirmed && message.is_some();
        let (from, place) = (receipt.before, (receipt.topic, receipt.partition));
        let to = if holds { from } else { receipt.after.offset };
        let commands =
            [(from, to), (to, from)].map(|it| request.command(reader, place, it.0, it.1));
        let permit = positions.metadata.clone().acquire_owned().await.ok();
        let applied = advance(reader, commands, [own_turn.take_if(|_| !holds), permit]).await;
        match (applied, message) {
            // Another node got a request at the same time, and has handed the message out.
            (Ok(Ok(Applied::PositionMoved)), _) | (Ok(Ok(_)), None) => {}
            (Ok(Ok(_)), Some(message)) => {
                if holds {
                    turn.held
                        .send_replace(Some((receipt, Instant::now() + HOLD)));
                }
                return Ok(Some((receipt, message)));
            }
            (Ok(Err(error)), _) => return Err(request.failed(error.code(), &error)),
            (Err(_), _) => return Err(ConsumeError::Closing),
        }
    }
}

/// Stores the new position in a task of its own, which puts the group back if the caller has left meanwhile.
fn advance(
    reader: &Reader,
    [forward, back]: [Command; 2],
    permits: [Option<OwnedSemaphorePermit>; 2],
) -> oneshot::Receiver<Result<Applied, ApplyError>> {
    let ((reply, outcome), node) = (oneshot::channel(), reader.node.clone());
    reader.node.tasks().spawn("positions", async move {
        let _permits = permits;
        let unheard = reply.send(node.store().apply(forward).await);
        if matches!(unheard, Err(Ok(applied)) if !matches!(applied, Applied::PositionMoved)) {
            // If this fails, the message counts as handed out, as after a crash.
            let _ = node.store().apply(back).await;
        }
    });
    outcome
}

async fn find_next(
    reader: &Arc<Reader>,
    request: &Consumption<'_>,
) -> Result<Option<(Next, Share)>, ConsumeError> {
    let Some(topic) = reader.node.find_topic(request.topic) else {
        return Ok(None);
    };
    let permit = reader.positions.metadata.acquire().await;
    let positions = reader
        .node
        .store()
        .position(request.broker, request.group, topic.entry.id)
        .await;
    drop(permit);
    let positions = positions.map_err(|error| request.failed(Code::NotReady, &error))?;
    let at = |partition| {
        let mut positions = positions.iter();
        let known = positions.find(|(known, _)| *known == partition);
        known.map_or(Offset::ZERO, |(_, at)| *at)
    };
    let mut oldest: Option<Consumed> = None;
    let mut unled = None;
    let mut memory = reader.budget.reserve(0).await;
    for (index, place) in topic.partitions.iter().enumerate() {
        let partition = Partition(index as u32);
        // What the others have need not wait for it.
        if place.record.leader.is_none() {
            unled = Some(topic.name_of(partition));
            continue;
        }
        memory.filled = oldest
            .as_ref()
            .map_or(0, |(_, it)| record_memory(&it.record));
        let reading = next_in(reader, &topic, partition, at(partition));
        let Some(next) = memory.run(reading).await? else {
            continue;
        };
        let Some(record) = next.message else {
            return Ok(Some((next, Share::default())));
        };
        if oldest
            .as_ref()
            .is_none_or(|(_, other)| record.timestamp < other.timestamp)
        {
            oldest = Some((next.receipt, record));
        }
    }
    let Some((receipt, record)) = oldest else {
        return match unled {
            Some(partition) => Err(FetchError::from(reader.node.unled(partition)).into()),
            None => Ok(None),
        };
    };
    memory.read.shrink(record_memory(&record.record));
    let message = Some(record);
    Ok(Some((Next { receipt, message }, memory.read)))
}

/// What follows `before` in a partition; what was deleted, or is damaged on every copy, is passed over.
async fn next_in(
    reader: &Arc<Reader>,
    topic: &Topic,
    partition: Partition,
    before: Offset,
) -> Result<Option<Next>, FetchError> {
    let name = &topic.entry.name;
    let (start, end) = reader.bounds(name, partition).await?;
    let mut at = before.max(start);
    let fetched = loop {
        if end <= at {
            return Ok(None);
        }
        match reader
            .fetch_records(name, partition, at.into(), Amount::part(1, 1))
            .await
        {
            Err(error) => match error.goes_on() {
                Some(next) if at < next => at = next,
                _ => return Err(error),
            },
            Ok(fetched) if fetched.batches.is_empty() => return Ok(None),
            Ok(fetched) => break fetched,
        }
    };
    let epoch = Header::parse(&fetched.batches).map(|it| it.leader_epoch);
    let cursor = RecordCursor::open(reader.decompression(), fetched.batches).await;
    let first = cursor.first_from(at);
    let Some(record) = first.map_err(|cause| report_corrupt(name, partition, at, cause))? else {
        return Ok(None);
    };
    let mut after = FetchPosition {
        offset: Offset(record.offset.0 + 1),
        epoch: epoch.ok(),
    };
    let copy = RedrivenCopy::of_record(topic.entry.id, &record.record);
    let is_skipped = copy.is_some_and(RedrivenCopy::is_skipped);
    if is_skipped {
        after = past_copies(reader, name, partition, after.offset)
            .await
            .into();
    }
    let receipt = Receipt {
        topic: topic.entry.id,
        partition,
        before,
        after,
    };
    let message = (!is_skipped).then_some(record);
    Ok(Some(Next { receipt, message }))
}

/// The end of the redriven copies that one read finds at `at`. The next read meets any error.
async fn past_copies(
    reader: &Arc<Reader>,
    topic: &TopicName,
    partition: Partition,
    at: Offset,
) -> Offset {
    let fetching = reader.fetch_records(topic, partition, at.into(), SKIP_BYTES);
    let Ok(fetched) = fetching.await else {
        return at;
    };
    let _turn = reader.decompression().for_sparse(&fetched.batches).await;
    let first = Header::parse(&without_redriven(&fetched.batches));
    at.max(first.map_or(fetched.next.offset, |it| it.base_offset))
}

impl ConsumeError {
    /// The code on the wire.
    pub fn code(&self) -> Code {
        match self {
            Self::Fetch(error) => error.code(),
            Self::Position { code, .. } => *code,
            Self::Closing => Code::NotReady,
        }
    }
}
