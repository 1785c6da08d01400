//! Use cases: the embedded API. A program that embeds a [`Broker`] can do everything that the
//! HTTP API can, without a listener.
//!
//! This crate is internal to `pilgrimage`, which re-exports the part of it that is public API.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

mod admin;
mod admission;
mod auth;
mod brokers;
pub mod budget;
mod compaction;
pub mod connections;
mod consumers;
mod coordinator_host;
mod coordinators;
mod embedded;
mod encryption;
mod enforcement;
mod error;
mod features;
mod groups;
mod kafka_groups;
mod kafka_transactions;
mod lifecycle;
mod local;
mod object_storage;
mod peer_server;
mod queues;
mod read;
pub mod runners;
pub mod schedules;
mod schemas;
pub mod shutdown;
pub mod subscriptions;
#[cfg(test)]
mod tests;
mod topics;
mod transactions;
mod write;

pub use admin::autoscaler;
pub use admin::{AnnounceError, KafkaAddress, KafkaBrokers};
pub use admin::{
    Asked, ClusterError, ClusterStatus, Copying, Finding, HeldPartition, Load, MetadataReport,
    NodeDescription, NodeReport, PartitionCounts, PartitionProgress, Process, Recovered,
    ReplicaMove, Severity, Status, Timekeeping,
};
pub use admission::{Admission, Admitted, Forwarded};
pub use auth::AuditEvent;
pub use auth::{Access, AccessError, AuthOptions, Authenticated, ClaimedKey, Logins, gate};
pub use auth::{ScramLogin, SingleSignOn};
pub use brokers::{BrokerError, Brokers, StartOptions};
pub use consumers::{Lags, ListedGroup, ListedQueue, OffsetReset, Page, ResetOffsets};
pub use coordinators::{GroupError, Listed};
pub use embedded::{Consumer, ConsumerError, GroupRecord, Subscription, UserBroker, Worker};
pub use enforcement::Decoder;
pub use enforcement::{DecodedRecord, TopicSchemaError};
pub use error::{FetchError, ProduceError};
pub use features::Features;
pub use groups::{
    FinishedOffsets, GroupDescription, PartitionOffset, Place, Poll, Polled, Portion, SESSION,
    Skipped,
};
pub use kafka_groups::{ByTopic, KafkaGroupError, KafkaGroups, kafka_group_id, kafka_group_name};
pub use kafka_transactions::{AbortTransactionError, KafkaTransactionError, KafkaTransactions};
pub use local::{LedPartition, LocalTopics, OrderedAppend, OrderedBatch};
pub use object_storage::{
    ObjectStorage, ObjectStoreStatus, PartitionStorage, TopicStorage, restore_backup,
};
pub use pilgrimage_core::auth::{AuthError, OidcOptions};
pub use pilgrimage_core::record::{DELIVER_AFTER, DELIVER_AT};
pub use pilgrimage_core::tasks::Verdict;
pub use pilgrimage_core::types::Acks;
pub use pilgrimage_metadata::{EncryptionError, MasterKeys};
pub use pilgrimage_node::node::{
    ClusterOptions, ExtraOptions, Fatal, OpenError, Options, RouteError, Scrub, TopicError,
    UnknownPartition,
};
pub use pilgrimage_node::replica::{DamageState, DamagedRange};
pub use pilgrimage_node::tier::{Backup, RestoredBackup};
pub use pilgrimage_tier::{ObjectStoreError, ObjectStoreOptions, ObjectStoreUrl};
pub use queues::messages::{DelayedMessage, DelayedPage, MessageError, QueueMessages};
pub use queues::{Acquire, DEAD_LETTER_HEADERS, Message, QueueDescription, QueuePartition};
pub use read::{ConsumeError, Fetched, From, LookupError, Source};
pub use schemas::Schemas;
pub use topics::{PartitionStatus, SqsEntry, SqsStore, TopicDescription};
pub use transactions::{FinishedMessages, Transacted, TransactionRequest};
pub use write::{
    Elsewhere, Once, Passed, PassedAnswer, PassedRequest, Placed, Produce, Produced, RecordList,
};

use std::sync::Arc;

use pilgrimage_core::telemetry::Stats;
use pilgrimage_core::types::BrokerId;
use pilgrimage_node::node::Node;

/// A broker: topics, their partitions and the positions of consumers, kept in one directory.
///
/// Cheap to clone; all clones are the same broker. [`close`](Broker::close) it to release its
/// directory; a broker that is only dropped loses nothing it acknowledged.
#[derive(Clone)]
pub struct Broker {
    features: Arc<Features>,
}

impl Broker {
    fn node(&self) -> &Arc<Node> {
        &self.features.node
    }

    /// The id by which people address it.
    pub fn id(&self) -> &BrokerId {
        &self.node().options().id
    }

    /// How it was opened.
    pub fn options(&self) -> &Options {
        self.node().options()
    }

    /// What it has done since it started.
    pub fn stats(&self) -> &Stats {
        self.node().stats()
    }
}

impl std::fmt::Debug for Broker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Options { id, storage, .. } = self.options();
        write!(f, "Broker({id} at {})", storage.display())
    }
}
