//! The keys that wait in a queue or a subscription.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The keys with the most waiting messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KeyBacklogs {
    /// Up to 100 keys, the longest backlog first.
    pub keys: Vec<KeyBacklog>,
    /// What the list leaves out, and what holds up all keys.
    pub warnings: Vec<String>,
}

/// The unfinished messages of one key, or those without a known key. Delayed messages are not counted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KeyBacklog {
    /// The key as text, if it is valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The key as base64, if it is not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
    /// The messages that no consumer has.
    pub waiting: u64,
    /// The messages that a consumer or a transaction has.
    pub in_flight: u64,
    /// The limit that holds the waiting messages back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<KeyLimit>,
}

/// What keeps a key from its next delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum KeyLimit {
    /// The key has as many messages in flight as it may.
    KeyConcurrency,
    /// The key's last delivery is too recent.
    KeyRate,
    /// One of the key's jobs was snoozed for the whole key.
    Snooze,
    /// The queue has as many messages in flight as it may.
    Concurrency,
    /// The queue's last delivery is too recent.
    Rate,
}

/// The rates in the descriptions of an older node.
pub(super) fn no_key_rate() -> String {
    "none".into()
}
