//! The transactions of Kafka producers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// How far a Kafka transaction is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum KafkaTransactionState {
    /// Its producer may still write, commit or abort.
    Open,
    /// It is committed, but not visible in all its partitions yet.
    Committing,
    /// It is aborted, but not all its partitions know yet.
    Aborting,
}

/// A Kafka transaction that is not complete. In each partition, readers wait in front of its first record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KafkaTransaction {
    /// The producer's `transactional.id`.
    pub id: String,
    /// How far it is.
    pub state: KafkaTransactionState,
    /// Milliseconds since it began.
    pub age_ms: u64,
    /// The producer's `transaction.timeout.ms`.
    pub timeout_ms: u64,
    /// Its partitions, by topic.
    pub partitions: BTreeMap<String, Vec<u32>>,
    /// The Kafka ids of the groups whose offsets it commits.
    pub groups: Vec<String>,
}

/// The Kafka transactions that are not complete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KafkaTransactionList {
    /// The oldest comes first.
    pub transactions: Vec<KafkaTransaction>,
    /// Some may be missing: a coordinator did not respond, or listed only its oldest 100.
    pub incomplete: bool,
}

/// The body of `POST /v1/kafka/transactions/abort`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AbortKafkaTransaction {
    /// The producer's `transactional.id`.
    pub id: String,
}
