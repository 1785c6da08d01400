//! Queues: topics consumed message by message.

use std::marker::PhantomData;

use serde::de::{self, Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

use super::Record;
use super::records::{Beside, beside_record};

/// The settings of a queue; what is absent stays as it is, or as it is by default. Times are such as
/// `500ms` or `10s`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct QueuePatch {
    /// The topics whose messages it hands out; one that does not exist is made. Absent at first = the
    /// topic of the queue's own name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topics: Option<Vec<String>>,
    /// Where a new queue begins in its topics: `earliest` (the default), `latest`, or `timestamp:T`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<String>,
    /// How long a consumer has for a message, at most 12 h; by default 30 s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lock: Option<String>,
    /// Deliveries after which a message that was not accepted is dead; by default 5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_deliveries: Option<u32>,
    /// Pause after a first delivery that failed; each further one doubles it. By default 1 s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backoff: Option<String>,
    /// Longest such pause; by default 60 s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_backoff: Option<String>,
    /// Hand out messages with one key one after another, those of one partition in its order. Fixed once the
    /// queue is there; by default not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_ordered: Option<bool>,
    /// Where copies of dead messages go; by default to `QUEUE.dead-letters`, with an empty text
    /// nowhere.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead_letter: Option<String>,
    /// Most messages of one partition that consumers have at once; by default 10,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_in_flight: Option<u32>,
    /// Whether retention leaves messages alone that are not finished, for as long as somebody asks for
    /// messages at least once a week; by default it does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_unfinished: Option<bool>,
}

/// The settings of a queue. Times in milliseconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QueueSettings {
    /// The topics whose messages it hands out.
    pub topics: Vec<String>,
    /// How long a consumer has for a message.
    pub lock_ms: u32,
    /// Deliveries after which a message that was not accepted is dead.
    pub max_deliveries: u32,
    /// Pause after a first delivery that failed.
    pub backoff_ms: u32,
    /// Longest such pause.
    pub max_backoff_ms: u32,
    /// Whether messages with one key are handed out one after another.
    pub key_ordered: bool,
    /// Where copies of dead messages go; absent = nowhere.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dead_letter: Option<String>,
    /// Most messages of one partition that consumers have at once.
    pub max_in_flight: u32,
    /// Whether retention leaves messages alone that are not finished.
    #[serde(default)]
    pub keep_unfinished: bool,
}

/// Numbers of messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct QueueCounts {
    /// Still in the log, not finished, not with a consumer and not delayed.
    pub ready: u64,
    /// With a consumer.
    pub in_flight: u64,
    /// Scheduled for a later time.
    pub delayed: u64,
    /// Dead, since the queue began.
    pub dead: u64,
    /// Deleted by retention before they were finished.
    pub expired: u64,
}

/// Where a queue stands in one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QueuePartition {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: u32,
    /// Everything before this offset is finished.
    pub done: u64,
    /// How many messages are where.
    #[serde(flatten)]
    pub counts: QueueCounts,
}

/// A queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Queue {
    /// Its name.
    pub queue: String,
    /// Its settings.
    #[serde(flatten)]
    pub settings: QueueSettings,
    /// Over all partitions.
    pub counts: QueueCounts,
    /// By topic and partition.
    pub partitions: Vec<QueuePartition>,
}

/// A queue in a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QueueSummary {
    /// Its name.
    pub queue: String,
    /// How many messages are where.
    #[serde(flatten)]
    pub counts: QueueCounts,
}

/// The queues, by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QueueList {
    /// The queues.
    pub queues: Vec<QueueSummary>,
    /// Give this as `page_token` to get the next page; absent on the last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
    /// Why others may be missing: whoever knows of them does not answer. Absent when these are all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing: Option<String>,
}

/// Asks a queue for messages. A queue that does not exist is made, with the topic of its own name
/// or the given ones.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct AcquireRequest {
    /// Most messages, 1 to 10,000; absent = 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max: Option<usize>,
    /// How long the consumer has for them; absent = as the queue is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lock: Option<String>,
    /// How long to wait for the first message, at most 60 s; absent = not at all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait: Option<String>,
    /// The topics of a queue that does not exist yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topics: Option<Vec<String>>,
}

/// A message that a consumer has for a while.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct Message {
    /// Shows that the consumer has it: give this back with what becomes of the message. Of two
    /// deliveries of a message the later one has the greater token.
    pub token: String,
    /// Which delivery of the message this is: 1, 2, ...
    pub attempt: u32,
    /// Milliseconds until others get it.
    pub lock_ms: u64,
    /// The topic.
    pub topic: String,
    /// The message.
    #[serde(flatten)]
    pub record: Record,
}

#[derive(Default)]
struct BesideMessage {
    token: Option<String>,
    attempt: Option<u32>,
    lock_ms: Option<u64>,
    topic: Option<String>,
}

impl Beside for BesideMessage {
    fn take<'de, A: MapAccess<'de>>(
        &mut self,
        name: &str,
        fields: &mut A,
    ) -> Result<bool, A::Error> {
        match name {
            "token" => self.token = Some(fields.next_value()?),
            "attempt" => self.attempt = Some(fields.next_value()?),
            "lock_ms" => self.lock_ms = Some(fields.next_value()?),
            "topic" => self.topic = Some(fields.next_value()?),
            _ => return Ok(false),
        }
        Ok(true)
    }
}

impl<'de> Deserialize<'de> for Message {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let (beside, record): (BesideMessage, _) = beside_record(from)?;
        let lacks = D::Error::missing_field;
        Ok(Self {
            token: beside.token.ok_or_else(|| lacks("token"))?,
            attempt: beside.attempt.ok_or_else(|| lacks("attempt"))?,
            lock_ms: beside.lock_ms.ok_or_else(|| lacks("lock_ms"))?,
            topic: beside.topic.ok_or_else(|| lacks("topic"))?,
            record,
        })
    }
}

/// Messages for one consumer.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Acquired {
    /// The messages.
    pub messages: Vec<Message>,
}

/// A message that is given back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Release {
    /// Which one.
    pub token: String,
    /// Pause until its next delivery, at most 7 days; absent = as after a delivery that failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay: Option<String>,
}

/// A message that nobody is to get again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Reject {
    /// Which one.
    pub token: String,
    /// Why; the dead letter will tell.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
}

/// A message for which the consumer needs more time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Renew {
    /// Which one.
    pub token: String,
    /// How long from now.
    pub lock: String,
}

impl From<String> for Release {
    fn from(token: String) -> Self {
        Self { token, delay: None }
    }
}

impl From<String> for Reject {
    fn from(token: String) -> Self {
        Self {
            token,
            reason: String::new(),
        }
    }
}

/// Objects, or only their tokens.
pub(super) fn tokens_or<'de, D, T>(from: D) -> Result<Vec<T>, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + From<String>,
{
    struct One<T>(T);
    struct Either<T>(PhantomData<T>);

    impl<'de, T: Deserialize<'de> + From<String>> Deserialize<'de> for One<T> {
        fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
            from.deserialize_any(Either(PhantomData)).map(Self)
        }
    }

    impl<'de, T: Deserialize<'de> + From<String>> Visitor<'de> for Either<T> {
        type Value = T;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("a token, or an object with one")
        }

        fn visit_str<E: de::Error>(self, token: &str) -> Result<T, E> {
            Ok(T::from(token.to_owned()))
        }

        fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<T, A::Error> {
            T::deserialize(de::value::MapAccessDeserializer::new(map))
        }
    }

    let all = Vec::<One<T>>::deserialize(from)?;
    Ok(all.into_iter().map(|one| one.0).collect())
}

/// What became of messages that a consumer has.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct AcknowledgeRequest {
    /// Tokens of messages that are done.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub accept: Vec<String>,
    /// Messages that somebody else may have; a token alone will do.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "tokens_or")]
    pub release: Vec<Release>,
    /// Messages that nobody is to get again: they become dead letters. A token alone will do.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "tokens_or")]
    pub reject: Vec<Reject>,
    /// Messages for which the consumer needs more time.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub renew: Vec<Renew>,
}

/// What of an acknowledgement counts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Acknowledged {
    /// How many messages it was about that the consumer still had, or had said the same of before; that is kept.
    pub acknowledged: usize,
    /// Tokens that no longer count: the message was delivered again, or has ended otherwise.
    pub lost: Vec<String>,
}

/// Dead letters of a queue.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct DeadLetters {
    /// The topic that they are in; null if the queue keeps none.
    pub topic: Option<String>,
    /// The letters, the oldest first.
    pub records: Vec<Record>,
}

/// Sends dead letters back to the topics that they came from.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct RedriveRequest {
    /// Most letters; absent = 1,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max: Option<usize>,
}

/// How many dead letters were sent back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Redriven {
    /// The number.
    pub redriven: usize,
}
