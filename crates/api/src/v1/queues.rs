//! Queues: topics consumed message by message.

use std::marker::PhantomData;

use serde::de::{self, Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;

use super::Record;
use super::records::{Beside, beside_record};
use super::setting_tables::{QUEUE, check_name};
use crate::fields::{Fields, macro_rules_derive};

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
    /// Whether retention keeps unacknowledged messages, as long as a consumer acquires at least once a
    /// week or the queue is paused; on by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_unfinished: Option<bool>,
}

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
    /// By topic and partition.
    pub partitions: Vec<QueuePartition>,
}

/// A queue in a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QueueSummary {
    /// The queue's name.
    pub queue: String,
    /// Message counts by state.
    #[serde(flatten)]
    pub counts: QueueCounts,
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

/// A [`QueueSummary`] with the field that it cannot gain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[macro_rules_derive(Fields!)]
#[non_exhaustive]
pub struct QueueItem {
    /// Its name and counts.
    #[serde(flatten)]
    pub summary: QueueSummary,
    /// Present and true if the queue is paused.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
}

/// A [`QueueList`] of such items.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[macro_rules_derive(Fields!)]
#[non_exhaustive]
pub struct QueueItems {
    /// The queues, by name.
    pub queues: Vec<QueueItem>,
    /// Send this as `page_token` to get the next page; absent on the last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
    /// Why the list may be incomplete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing: Option<String>,
}

/// A request to acquire messages. A missing queue is created, consuming the given topics or the topic with
/// its name.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct AcquireRequest {
    /// Maximum messages, 1 to 10,000; absent = 1.
    #[serde(skip_serializing_if = "Option::is_none")]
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
}

/// A message whose lock is renewed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Renew {
    /// The message's token.
    pub token: String,
    /// The new lock duration, from now.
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
#[doc(hidden)]
pub fn tokens_or<'de, D, T>(from: D) -> Result<Vec<T>, D::Error>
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
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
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
}

/// The result of an acknowledgement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Acknowledged {
    /// Number of acknowledgements that were committed, including duplicates of earlier ones.
    pub acknowledged: usize,
    /// Tokens that are no longer valid: the message was redelivered or already settled.
    pub lost: Vec<String>,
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
    /// Maximum dead letters; absent = 1,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max: Option<usize>,
}

/// The result of a redrive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Redriven {
    /// Number of dead letters that were sent back.
    pub redriven: usize,
}

/// All settings of a queue: those of [`QueuePatch`], which cannot gain fields, and the later ones.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, ToSchema)]
#[non_exhaustive]
pub struct QueueConfigPatch {
    /// The other settings.
    #[serde(flatten)]
    pub settings: QueuePatch,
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

impl QueueConfigPatch {
    /// Removes and parses the fields that [`QueuePatch`] lacks. The error names the invalid one.
    #[doc(hidden)]
    pub fn take_from(fields: &mut Map<String, Value>) -> Result<Self, String> {
        fn take<T: de::DeserializeOwned>(
            fields: &mut Map<String, Value>,
            name: &str,
            expected: &str,
        ) -> Result<Option<T>, String> {
            let parsed = serde_json::from_value(fields.remove(name).unwrap_or_default());
            parsed.map_err(|_| format!("{name} must be {expected}"))
        }

        Ok(Self {
            settings: QueuePatch::default(),
            latest_per_key: take(fields, "latest_per_key", "true or false")?,
            fair: take(fields, "fair", "true or false")?,
            key_concurrency: take(
                fields,
                "key_concurrency",
                "a whole number from 0 to 4294967295",
            )?,
            key_rate: take(fields, "key_rate", "a text such as 100/1m, or none")?,
            concurrency: take(fields, "concurrency", "a whole number from 0 to 4294967295")?,
            rate: take(fields, "rate", "a text such as 100/1m, or none")?,
            urgent: take(fields, "urgent", "a list of topics")?,
        })
    }
}

// A derived implementation would ignore unknown fields, because `settings` is flattened.
impl<'de> Deserialize<'de> for QueueConfigPatch {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let mut fields = Map::deserialize(from)?;
        for name in fields.keys() {
            check_name::<D::Error>(QUEUE, name)?;
        }
        let mut patch = Self::take_from(&mut fields).map_err(D::Error::custom)?;
        patch.settings = serde_json::from_value(fields.into()).map_err(D::Error::custom)?;
        Ok(patch)
    }
}

/// A queue with the fields that [`Queue`] cannot gain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[macro_rules_derive(Fields!)]
#[non_exhaustive]
pub struct QueueDetails {
    /// The other fields.
    #[serde(flatten)]
    pub queue: Queue,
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
    /// Why newer messages are not delivered: the queue is full.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// The messages in flight that are dead and being copied to the dead-letter topic.
    #[serde(default)]
    pub dying: u64,
    /// Why they cannot be copied at present.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dead_letter_error: Option<String>,
    /// Absent below cluster level 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub exits: Option<QueueExits>,
    /// How long a consumer has had the oldest lock, across renewals. Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest_lock_ms: Option<u64>,
}

/// The messages that left a queue without being accepted, including those of its former topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[macro_rules_derive(Fields!)]
#[non_exhaustive]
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

/// A [`Release`] that can say why. Build it from the token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ReleaseWithReason {
    /// The message's token.
    pub token: String,
    /// Delay before the next delivery, at most 7 days; absent = the retry backoff.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay: Option<String>,
    /// Why the delivery failed. It is the job's `last_error`, and after the last delivery the reason of its dead letter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The stack trace of that failure, of which 8 KiB are kept. It needs a reason, and cluster level 9.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stack: Option<String>,
}

impl From<String> for ReleaseWithReason {
    fn from(token: String) -> Self {
        Self {
            token,
            delay: None,
            reason: None,
            stack: None,
        }
    }
}
