//! Single messages and dead letters of queues and subscriptions.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{DeliveryAttempt, Record};

/// A message that is due later.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct DelayedMessage {
    /// The topic.
    pub topic: String,
    /// When it is due, in milliseconds since the epoch.
    pub due: i64,
    /// Its deliveries so far.
    pub attempts: u32,
    /// For a subscription, the last failed request with this message, if that is still kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_error: Option<DeliveryAttempt>,
    /// The message.
    pub record: Record,
}

/// A page of delayed messages, by topic, partition and offset.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct DelayedMessages {
    /// The messages. A page may be short or empty although there are more.
    pub messages: Vec<DelayedMessage>,
    /// Send this as `page_token` to get the next page; absent on the last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}

/// Where a dead letter is in the dead-letter topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct DeadLetterId {
    /// The letter's own partition, not that of its source.
    pub partition: u32,
    /// The letter's own offset.
    pub offset: u64,
}

impl DeadLetterId {
    /// The letter with this `partition` and `offset` in a list of dead letters.
    pub fn new(partition: u32, offset: u64) -> Self {
        Self { partition, offset }
    }
}

/// The dead letters to redrive or discard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ChosenLetters {
    /// 1 to 1,000 dead letters.
    pub letters: Vec<DeadLetterId>,
}

/// The result of discarding dead letters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Discarded {
    /// Number of dead letters that were neither discarded nor redriven before.
    pub discarded: usize,
}
