//! Transactions of one request.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::queues::tokens_or;
use super::{Ack, GroupPosition, NewRecord, Position, Reject, Release};

/// Offsets of a consumer group that are committed with a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TransactionGroup {
    /// The group.
    pub group: String,
    /// The member id; absent = a standalone consumer of a group without members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// The generation of the member's last response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
    /// Offsets to commit.
    pub commit: Vec<GroupPosition>,
}

/// Queue messages that are acknowledged with a transaction. If the lock on one of them is lost, the
/// transaction is aborted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TransactionQueue {
    /// The queue.
    pub queue: String,
    /// Tokens of processed messages.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accept: Vec<String>,
    /// Messages to release for redelivery.
    #[serde(
        default,
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "tokens_or"
    )]
    pub release: Vec<Release>,
    /// Messages to reject.
    #[serde(
        default,
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "tokens_or"
    )]
    pub reject: Vec<Reject>,
}

/// An atomic transaction: records for any topics, with offsets of a consumer group and acknowledgements for
/// a queue.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct TransactionRequest {
    /// Records by topic.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub records: BTreeMap<String, Vec<NewRecord>>,
    /// Offsets to commit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<TransactionGroup>,
    /// Messages to acknowledge.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<TransactionQueue>,
}

/// The result of a committed transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Transacted {
    /// The positions of the records, by topic, in the order of the request.
    pub records: BTreeMap<String, Vec<Position>>,
    /// What this response guarantees for them.
    pub durability: Ack,
}
