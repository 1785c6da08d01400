//! Durable positions for `/consume`, whose callers keep no state of their own.
//!
//! One task hands out a group's messages in order, so no two callers get the same one. Groups are
//! sharded over a few tasks, so one that waits for a partition does not block all others. The new
//! position is durable before the message is returned: after a crash the group continues behind it (at
//! most once).

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use super::Reader;
use crate::FetchError;
use crate::budget::Holder;
use pilgrimage_core::record::{Batch, StoredRecord};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{BrokerId, Code, Offset, Partition, TopicName};
use pilgrimage_metadata::{Applied, Command};
use pilgrimage_node::node::Topic;
use pilgrimage_node::partition;

pub(crate) struct Request {
    reader: BrokerId,
    topic: TopicName,
    group: String,
    holder: Holder,
    reply: oneshot::Sender<Result<Option<Consumed>, ConsumeError>>,
}

/// Where requests go: to one of a few tasks, always the same one for a group and topic.
pub(crate) struct Desks(Vec<mpsc::Sender<Request>>);

/// How many tasks hand out messages.
const DESKS: usize = 16;
/// Requests that wait for each.
const WAITING: usize = 128;

impl Desks {
    /// The ends to give to [`run`], one each.
    pub(crate) fn new() -> (Self, Vec<mpsc::Receiver<Request>>) {
        let (desks, requests) = (0..DESKS).map(|_| mpsc::channel(WAITING)).unzip();
        (Self(desks), requests)
    }

    fn of(&self, topic: &TopicName, group: &str) -> Option<&mpsc::Sender<Request>> {
        let mut hasher = DefaultHasher::new();
        (topic, group).hash(&mut hasher);
        self.0.get(hasher.finish() as usize % self.0.len().max(1))
    }
}

/// A message and where it stood.
type Consumed = (Partition, StoredRecord);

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
    /// The same for a group that reads on `broker`: it may be another node of the cluster.
    #[boxed]
    pub async fn consume_as(
        &self,
        reader: &BrokerId,
        topic: &TopicName,
        group: &str,
        wait: Duration,
    ) -> Result<Option<(Partition, StoredRecord)>, ConsumeError> {
        let deadline = tokio::time::Instant::now() + wait;
        loop {
            // Subscribed before the look, so that a message that comes in between is not missed.
            let progress = self.progress(topic).await;
            let (reply, answer) = oneshot::channel();
            let request = Request {
                reader: reader.clone(),
                topic: topic.clone(),
                group: group.to_owned(),
                holder: Holder::current(),
                reply,
            };
            let desk = self.positions.of(topic, group);
            let sent = desk.ok_or(ConsumeError::Closing)?.send(request).await;
            sent.map_err(|_| ConsumeError::Closing)?;
            if let Some(consumed) = answer.await.unwrap_or(Err(ConsumeError::Closing))? {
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
}

pub(crate) async fn run(reader: Weak<Reader>, mut requests: mpsc::Receiver<Request>) {
    let Some(stop) = reader.upgrade().map(|it| it.node.tasks().stopping()) else {
        return;
    };
    loop {
        let request = tokio::select! {
            () = stop.cancelled() => return,
            request = requests.recv() => request,
        };
        let (Some(request), Some(reader)) = (request, reader.upgrade()) else {
            return;
        };
        // Whoever asked may have given up while others had their turn.
        if request.reply.is_closed() {
            continue;
        }
        let next = loop {
            match request.holder.clone().scope(next(&reader, &request)).await {
                // Another node was asked at the same time, and has handed it out.
                Err(Next::Taken) => {}
                Err(Next::Failed(error)) => break Err(error),
                Ok(next) => break Ok(next),
            }
        };
        let (next, back) = match next {
            Ok(Some((consumed, back))) => (Ok(Some(consumed)), Some(back)),
            Ok(None) => (Ok(None), None),
            Err(error) => (Err(error), None),
        };
        if request.reply.send(next).is_err()
            && let Some(back) = back
        {
            // Nobody has it. If this fails it counts as handed out, as after a crash.
            let _ = reader.node.store().apply(back).await;
        }
    }
}

/// Why there is no next message.
enum Next {
    Taken,
    Failed(ConsumeError),
}

impl<E: Into<ConsumeError>> From<E> for Next {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

/// The next message, and what puts the group back before it.
async fn next(
    reader: &Arc<Reader>,
    request: &Request,
) -> Result<Option<(Consumed, Command)>, Next> {
    let (name, group, id) = (&request.topic, &request.group, &request.reader);
    let Some(topic) = reader.node.find_topic(name) else {
        return Ok(None);
    };
    let lost = |code: Code, error: &dyn std::error::Error| ConsumeError::Position {
        group: group.clone(),
        topic: name.clone(),
        reason: partition::chain(error),
        code,
    };
    let positions = reader
        .node
        .store()
        .position(id, group, topic.entry.id)
        .await;
    let positions = positions.map_err(|error| lost(Code::NotReady, &error))?;
    let at = |partition| {
        let mut positions = positions.iter();
        let known = positions.find(|(known, _)| *known == partition);
        known.map_or(Offset::ZERO, |(_, at)| *at)
    };
    let mut oldest: Option<Consumed> = None;
    let mut unled = None;
    for (index, place) in topic.partitions.iter().enumerate() {
        let partition = Partition(index as u32);
        // What the others have need not wait for it.
        if place.record.leader.is_none() {
            unled = Some(topic.name_of(partition));
            continue;
        }
        let Some(record) = record_at(reader, &topic, partition, at(partition)).await? else {
            continue;
        };
        if oldest
            .as_ref()
            .is_none_or(|(_, other)| record.timestamp < other.timestamp)
        {
            oldest = Some((partition, record));
        }
    }
    let Some((partition, record)) = oldest else {
        return match unled {
            Some(partition) => Err(FetchError::from(reader.node.unled(partition)).into()),
            None => Ok(None),
        };
    };
    let (before, after) = (at(partition), Offset(record.offset.0 + 1));
    let set = |offset, before| Command::SetPosition {
        broker: id.clone(),
        group: group.clone(),
        topic_id: topic.entry.id,
        partition,
        offset,
        before: Some(before),
        at: reader.node.now(),
    };
    match reader.node.store().apply(set(after, before)).await {
        Ok(Applied::PositionMoved) => Err(Next::Taken),
        kept => {
            kept.map_err(|error| lost(error.code(), &error))?;
            Ok(Some(((partition, record), set(before, after))))
        }
    }
}

/// The first record at `at` or later; what was deleted, or is damaged on every copy, is passed over.
async fn record_at(
    reader: &Arc<Reader>,
    topic: &Topic,
    partition: Partition,
    at: Offset,
) -> Result<Option<StoredRecord>, FetchError> {
    let name = &topic.entry.name;
    let (start, end) = reader.bounds(name, partition).await?;
    let mut at = at.max(start);
    let fetched = loop {
        if end <= at {
            return Ok(None);
        }
        match reader.fetch_records(name, partition, at.into(), 1).await {
            Err(error) => match error.goes_on() {
                Some(next) if at < next => at = next,
                _ => return Err(error),
            },
            Ok(fetched) if fetched.batches.is_empty() => return Ok(None),
            Ok(fetched) => break fetched,
        }
    };
    let corrupt = || FetchError::Corrupt {
        partition: topic.name_of(partition),
        offset: at,
        goes_on: None,
    };
    let batch = Batch::take(&mut fetched.batches.clone()).map_err(|_| corrupt())?;
    let _turn = reader.decompression().for_batches(batch.bytes()).await;
    let unpacked = batch.unpack().map_err(|_| corrupt())?;
    for record in unpacked.records() {
        let record = record.map_err(|_| corrupt())?;
        if at <= record.offset {
            return Ok(Some(record.to_stored()));
        }
    }
    Ok(None)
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
