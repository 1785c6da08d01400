//! Topics, and the ways to write and consume their records, with the rights of users.
//!
//! This crate is internal to `pilgrimage`, which re-exports the part of it that is public API.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

pub mod auth;
pub mod budget;
pub mod connections;
pub mod consumers;
mod coordinator_host;
pub mod coordinators;
pub mod dead_letters;
mod deduplication;
pub mod definitions;
pub mod enforcement;
mod error;
mod features;
pub mod groups;
pub mod jobs;
mod kafka_groups;
pub mod kafka_transactions;
mod local;
mod memory;
mod mirrors;
mod move_tasks;
pub mod objects;
pub mod peer_server;
pub mod queues;
mod read;
mod retention_floor;
pub mod schemas;
pub mod topics;
pub mod transactions;
pub mod write;

pub use auth::AuditEvent;
pub use auth::{Access, AccessError, AuthOptions, Authenticated, ClaimedKey, Logins, gate};
pub use auth::{ScramLogin, SingleSignOn};
pub use consumers::messages::{DelayedMessage, DelayedPage, QueueMessages};
pub use consumers::{Lags, ListedGroup, ListedQueue, OffsetReset, Page, ResetOffsets};
pub use coordinators::{GroupError, Listed};
pub use dead_letters::DEAD_LETTER_HEADERS;
pub use enforcement::Decoder;
pub use enforcement::{DecodedRecord, TopicSchemaError};
pub use error::{FetchError, ProduceError, RecordRefusal};
pub use features::{Background, Messaging};
pub use groups::{
    FinishedOffsets, GroupDescription, PartitionOffset, Place, Poll, Polled, Portion, SESSION,
    Skipped,
};
pub use kafka_groups::{ByTopic, KafkaGroupError, KafkaGroups, kafka_group_id, kafka_group_name};
pub use kafka_transactions::{AbortTransactionError, KafkaTransactionError, KafkaTransactions};
pub use local::{LedPartition, LocalReplica, LocalTopic, LocalTopics, OrderedAppend, OrderedBatch};
pub use mirrors::{MirrorError, Mirrors};
pub use move_tasks::{MoveTask, MoveTasks};
pub use queues::message_error::MessageError;
pub use queues::{Acquire, Message, QueueDescription, QueuePartition, Receiver};
pub use read::{
    ConsumeError, Consumption, Delivery, Fetched, From, KeyWait, LEADER_SKEW_MS, LentBatch,
    LookupError, NextRead, Reader, Receipt, RecordCursor, Source, report_corrupt,
};
pub use schemas::Schemas;
pub use topics::{MoveStatus, PartitionStatus, SqsEntry, SqsStore, TopicDescription};
pub use transactions::{FinishedMessages, Transacted, TransactionRequest};
pub use write::{
    Elsewhere, Fate, Once, Passed, PassedAnswer, PassedRequest, Placed, Produce, Produced,
    RecordList, Settled, Staged,
};

use pilgrimage_node::node::TopicError;
