//! Queues: topics consumed message by message.

use std::collections::BTreeMap;
use std::marker::PhantomData;

use serde::de::{self, Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

use super::records::{Beside, beside_record};
use super::{JobCompletion, Record, RefusedResult, Snooze};

/// Queue settings. An absent field keeps its current or default value. Durations are strings such as
/// `500ms` or `10s`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct QueuePatch {
    /// The topics that the queue consumes; missing ones are created. Default: the topic with the queue's
    /// name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topics: Option<Vec<String>>,
    /// Start position of a new queue: `earliest` (the default), `latest`, or `timestamp:T`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<String>,
    /// Lock duration (visibility timeout) of a delivered message, at most 12 h; by default 30 s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lock: Option<String>,
    /// Maximum deliveries before a message becomes a dead letter; by default 5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_deliveries: Option<u32>,
    /// Retry backoff after the first failed delivery; doubles with each further one. By default 1 s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backoff: Option<String>,
    /// Maximum retry backoff; by default 60 s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_backoff: Option<String>,
    /// Deliver messages with the same key one at a time, in partition order. Off by default. It can be turned
    /// on while no message is unfinished, and never off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_ordered: Option<bool>,
    /// Dead-letter topic; by default `QUEUE.dead-letters`. An empty string means none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead_letter: Option<String>,
    /// Maximum in-flight messages per partition; by default 10,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_in_flight: Option<u32>,
    /// Whether retention and compaction keep unacknowledged messages and pending dead letters; on by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_unfinished: Option<bool>,
    /// A newer record replaces its key's undelivered message, and a tombstone only cancels it. Off by default.
    /// It can be turned on while no message is unfinished, and never off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub latest_per_key: Option<bool>,
    /// Whether keys take turns, so that the backlog of one delays no other. Off by default; either limit implies it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fair: Option<bool>,
    /// Maximum messages of one key in flight; 0, the default, means no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_concurrency: Option<u32>,
    /// Maximum deliveries of one key in a period of up to an hour, such as `100/1m`; by default `none`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_rate: Option<String>,
    /// Maximum messages in flight, across all partitions and workers; 0, the default, means no limit. It implies `fair`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u32>,
    /// Maximum deliveries of the whole queue in a period of up to an hour, such as `100/1m`; by default `none`. It
    /// implies `fair`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<String>,
    /// Those of the queue's topics whose messages go before all others, within the limits. It implies `fair`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub urgent: Option<Vec<String>>,
}

/// Another name of [`QueuePatch`].
pub type QueueConfigPatch = QueuePatch;

/// The settings of a queue. Durations are in milliseconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QueueSettings {
    /// The topics that the queue consumes.
    pub topics: Vec<String>,
    /// Lock duration (visibility timeout) of a delivered message.
    pub lock_ms: u32,
    /// Maximum deliveries before a message becomes a dead letter.
    pub max_deliveries: u32,
    /// Retry backoff after the first failed delivery.
    pub backoff_ms: u32,
    /// Maximum retry backoff.
    pub max_backoff_ms: u32,
    /// Whether messages with the same key are delivered one at a time.
    pub key_ordered: bool,
    /// Dead-letter topic; absent = none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dead_letter: Option<String>,
    /// Maximum in-flight messages per partition.
    pub max_in_flight: u32,
    /// Whether retention keeps unacknowledged messages.
    #[serde(default)]
    pub keep_unfinished: bool,
}

/// Message counts by state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct QueueCounts {
    /// Still in the log, and not acknowledged, in flight or delayed.
    pub ready: u64,
    /// In flight: locked by a consumer, or being copied to the dead-letter topic.
    pub in_flight: u64,
    /// Scheduled for a later time.
    pub delayed: u64,
    /// Dead messages since the queue was created.
    pub dead: u64,
    /// Deleted by retention before they were acknowledged.
    pub expired: u64,
}

/// A queue's state in one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QueuePartition {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: u32,
    /// Every message before this offset is acknowledged or dead.
    pub done: u64,
    /// Message counts by state.
    #[serde(flatten)]
    pub counts: QueueCounts,
}

/// A number of jobs for each priority.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PriorityCounts {
    /// Those in `QUEUE.critical`.
    pub critical: u64,
    /// Those in `QUEUE.high`, and in the urgent topics.
    pub high: u64,
    /// Those in its other topics.
    pub normal: u64,
    /// Those in `QUEUE.low`.
    pub low: u64,
}

/// A queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Queue {
    /// The queue's name.
    pub queue: String,
    /// Its settings.
    #[serde(flatten)]
    pub settings: QueueSettings,
    /// Totals over all partitions.
    pub counts: QueueCounts,
    /// The dead letters that are neither redriven nor discarded; absent if they cannot be counted at present.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending_dead_letters: Option<u64>,
    /// The messages that are `ready`, by priority. Absent until a job has had another one than `normal`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub ready_by_priority: Option<PriorityCounts>,
    /// By topic and partition, with the topics of its priorities.
    pub partitions: Vec<QueuePartition>,
    /// Whether a newer record replaces its key's undelivered message.
    #[serde(default)]
    pub latest_per_key: bool,
    /// Whether keys take turns even without a limit.
    #[serde(default)]
    pub fair: bool,
    /// Maximum messages of one key in flight; 0 means no limit.
    #[serde(default)]
    pub key_concurrency: u32,
    /// Maximum deliveries of one key in a period, such as `100/1m`, or `none`.
    #[serde(default = "super::fairness::no_key_rate")]
    pub key_rate: String,
    /// Maximum messages in flight, across all partitions and workers; 0 means no limit.
    #[serde(default)]
    pub concurrency: u32,
    /// Maximum deliveries of the whole queue in a period, such as `100/1m`, or `none`.
    #[serde(default = "super::fairness::no_key_rate")]
    pub rate: String,
    /// The topics whose messages go first.
    #[serde(default)]
    pub urgent: Vec<String>,
    /// Whether the queue is paused, and looks empty to its consumers.
    #[serde(default)]
    pub paused: bool,
    /// Whether only submissions have used it, so that its first worker or `PUT` still chooses the settings.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub provisional: bool,
    /// Why newer messages are not delivered: the queue is full.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// The messages in flight that are dead and being copied to the dead-letter topic.
    #[serde(default)]
    pub dying: u64,
    /// Why they cannot be copied at present.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dead_letter_error: Option<String>,
    /// How messages have left the queue without being accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub exits: Option<QueueExits>,
    /// How long a consumer has had the oldest lock, across renewals. Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest_lock_ms: Option<u64>,
}

/// A queue in a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QueueSummary {
    /// The queue's name.
    pub queue: String,
    /// Message counts by state.
    #[serde(flatten)]
    pub counts: QueueCounts,
    /// The dead letters that are neither redriven nor discarded; absent if they cannot be counted at present.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending_dead_letters: Option<u64>,
    /// Present and true if the queue is paused.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
    /// With `details=true`: its whole description. Absent if that has failed, as for a queue that was just deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub details: Option<Box<Queue>>,
}

/// The queues, by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QueueList {
    /// The queues.
    pub queues: Vec<QueueSummary>,
    /// Send this as `page_token` to get the next page; absent on the last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
    /// Why the list may be incomplete: a coordinator did not respond. Absent if it is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing: Option<String>,
}

/// A request to acquire messages. A missing queue is created, consuming the given topics or the topic with
/// its name.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct AcquireRequest {
    /// Maximum messages, 1 to 10,000; absent = 1. It is also accepted as `limit`.
    #[serde(alias = "limit", skip_serializing_if = "Option::is_none")]
    pub max: Option<usize>,
    /// Lock duration; absent = the queue's setting.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lock: Option<String>,
    /// How long to wait for the first message, at most 60 s; absent = no wait.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait: Option<String>,
    /// The topics of a queue that does not exist yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topics: Option<Vec<String>>,
    /// Earlier messages to settle first, even if the request then waits.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub acknowledge: Option<AcknowledgeRequest>,
    /// Each delivery ends this long after it began, at most 7 days, whatever its `lock_ms` and its renewals are.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<String>,
    /// Asks for the list of this name, and for `failures` and `alone`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub last_attempts: bool,
}

/// A delivered message, locked for one consumer.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct Message {
    /// The lock token (receipt handle), used to acknowledge the message. A later delivery of the same
    /// message has a greater token.
    pub token: String,
    /// The delivery count: 1, 2, ...
    pub attempt: u32,
    /// Milliseconds until the lock expires.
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
    /// With `acknowledge`, the number of acknowledgements that were committed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub acknowledged: Option<usize>,
    /// With `acknowledge`, the tokens that are no longer valid. If there are any, the request does not wait.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<String>,
    /// The results of `complete` that are not stored, apart from those whose tokens are `lost`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused: Vec<RefusedResult>,
    /// The lost tokens of `renew` whose jobs were cancelled.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cancelled: Vec<String>,
    /// The lost tokens of `renew` whose deliveries have reached their `timeout`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub timed_out: Vec<String>,
    /// With `last_attempts` or `timeout`, the tokens of the deliveries after whose failure their messages are dead.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub last_attempts: Vec<String>,
    /// With either, the number of earlier deliveries that workers have released, by token, unless it is 0. From cluster level 10.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub failures: BTreeMap<String, u32>,
    /// With either, the tokens of the jobs that may be what kills their workers, and so should each run alone. Their last
    /// lock has expired, and so has an earlier one, or they have no further delivery. From cluster level 10.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub alone: Vec<String>,
    /// Why no messages could be acquired, although the acknowledgements were committed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub acquire_error: Option<String>,
}

/// A message to release for redelivery.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Release {
    /// The message's token.
    pub token: String,
    /// Delay before the next delivery, at most 7 days; absent = the retry backoff.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay: Option<String>,
    /// Why the delivery failed. It is the job's `last_error`, and after the last delivery the reason of its dead letter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The stack trace of that failure, of which 8 KiB are kept. It needs a reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stack: Option<String>,
}

/// A message to reject: it is not delivered again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Reject {
    /// The message's token.
    pub token: String,
    /// The reason, which is stored in the dead letter.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The stack trace of the failure, of which 8 KiB are kept. It needs a reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stack: Option<String>,
}

/// A message whose lock is renewed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Renew {
    /// The message's token.
    pub token: String,
    /// The new lock duration, from now.
    pub lock: String,
    /// Moves the delivery's deadline to this long from now, at most 7 days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<String>,
}

impl From<String> for Release {
    fn from(token: String) -> Self {
        Self {
            token,
            delay: None,
            reason: None,
            stack: None,
        }
    }
}

impl From<String> for Reject {
    fn from(token: String) -> Self {
        Self {
            token,
            reason: String::new(),
            stack: None,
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

/// Acknowledgements for acquired messages.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct AcknowledgeRequest {
    /// Tokens of processed messages.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub accept: Vec<String>,
    /// Messages to release for redelivery; a bare token is accepted.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "tokens_or")]
    pub release: Vec<Release>,
    /// Messages to reject, which become dead letters; a bare token is accepted.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "tokens_or")]
    pub reject: Vec<Reject>,
    /// Messages whose locks are renewed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub renew: Vec<Renew>,
    /// Messages to put off without spending a delivery; a bare token is accepted.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "tokens_or")]
    pub snooze: Vec<Snooze>,
    /// Jobs to accept with their results.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub complete: Vec<JobCompletion>,
}

impl AcknowledgeRequest {
    /// The number of acknowledgements of all kinds.
    pub fn len(&self) -> usize {
        self.accept.len()
            + self.release.len()
            + self.reject.len()
            + self.renew.len()
            + self.snooze.len()
            + self.complete.len()
    }

    /// Whether it has no acknowledgement.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// The result of an acknowledgement.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct Acknowledged {
    /// Number of acknowledgements that were committed, including duplicates of earlier ones.
    pub acknowledged: usize,
    /// Tokens that are no longer valid: the message was redelivered or already settled.
    pub lost: Vec<String>,
    /// The results of `complete` that are not stored, apart from those whose tokens are `lost`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused: Vec<RefusedResult>,
    /// The lost tokens of `renew` whose jobs were cancelled.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cancelled: Vec<String>,
    /// The lost tokens of `renew` whose deliveries have reached their `timeout`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub timed_out: Vec<String>,
}

/// Dead letters of a queue.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct DeadLetters {
    /// The dead-letter topic; null if the queue has none.
    pub topic: Option<String>,
    /// The dead letters, oldest first.
    pub records: Vec<Record>,
}

/// A request to send dead letters back to their source topics.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct RedriveRequest {
    /// Maximum dead letters; absent = 1,000. It is also accepted as `limit`.
    #[serde(alias = "limit", skip_serializing_if = "Option::is_none")]
    pub max: Option<usize>,
}

/// The result of a redrive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Redriven {
    /// Number of dead letters that were sent back.
    pub redriven: usize,
    /// True if dead letters remain, because of `max` or because they cannot be sent now. Absent if none remain, and
    /// after a redrive of chosen letters.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub more: bool,
    /// Only if the request had the header `Pilgrimage-Until`, and its time has run out. Send it as that of the next.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
}

/// The messages that left a queue without being accepted, including those of its former topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct QueueExits {
    /// Stored in the dead-letter topic.
    pub dead_lettered: u64,
    /// Dead without a letter: the queue had no dead-letter topic, or their topic was deleted by force.
    pub dropped: u64,
    /// Cancelled by offset.
    pub cancelled: u64,
    /// Replaced by a newer record or a tombstone, with `latest_per_key`.
    pub replaced: u64,
    /// Removed by compaction, and other offsets that held no message for this queue.
    pub skipped: u64,
    /// Deleted by retention, a trim or a truncation.
    pub expired: u64,
    /// Passed over by a reset or a purge.
    pub purged: u64,
    /// Unfinished when their topic was deleted or removed from the queue.
    pub detached: u64,
}
