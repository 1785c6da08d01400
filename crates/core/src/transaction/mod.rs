//! The rules of Kafka transactions (PROTOCOL 2.24). Pure.
//!
//! Records are appended at once, with a [tag](crate::record::TransactionTag). The coordinator's [`TransactionalId`]
//! decides, and a marker then carries the decision to each partition. Until then [`OpenTransactions`] holds readers
//! back. A [`Filter`] shows a tagged batch only if the first marker after it commits.

#![allow(missing_docs, reason = "exported only to our other crates")]

mod coordinator;
mod filter;
mod partition;
#[cfg(test)]
mod tests;

pub use coordinator::{
    Init, Participants, Phase, ProducerEpoch, Refusal, Rollback, TransactionalId, hash_id,
};
pub use filter::{Filter, last_tag, without_markers};
pub use partition::{OpenTransaction, OpenTransactions};

/// Most bytes of a transactional id.
pub const ID_BYTES: usize = 1024;
/// Most partitions and groups of one transaction.
pub const PARTITIONS: usize = 10_000;
pub const GROUPS: usize = 100;
/// Most open transactions in one partition, in one group, and at one coordinator.
pub const OPEN: usize = 5_000;
/// How long an unused id is kept.
pub const IDLE_MS: u64 = 7 * 24 * 3_600_000;
/// How long it is kept however many other ids are started.
pub const MIN_IDLE_MS: u64 = 15 * 60_000;
