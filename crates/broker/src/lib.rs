//! Wires the features into a broker, and offers it in two ways: as the embedded API, and to protocols through
//! [`Admission`]. A program that embeds a [`Broker`] can do everything that the HTTP API can, without a listener.
//!
//! This crate is internal to `pilgrimage`, which re-exports the part of it that is public API.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

mod admission;
mod brokers;
mod embedded;
mod features;
pub mod impact;
mod lifecycle;
pub mod losses;
mod peer_server;
mod protocol_features;
pub mod runners;
#[cfg(test)]
mod tests;

pub use admission::{Admission, Admitted, Forwarded};
pub use brokers::{BrokerError, Brokers, StartOptions};
pub use embedded::{Consumer, ConsumerError, GroupRecord, Subscription, UserBroker, Worker};
pub use features::Features;
pub use pilgrimage_admin::{
    Asked, ClusterError, ClusterStatus, Copying, Finding, HeldPartition, KafkaAddress,
    KafkaBrokers, KafkaCluster, Load, MetadataReport, NodeDescription, NodeReport, ObjectStorage,
    ObjectStoreStatus, PartitionCounts, PartitionProgress, PartitionStorage, Process, Quorum,
    Recovered, ReplicaCounts, ReplicaMove, Severity, ShownUsers, Status, Timekeeping, TopicCounts,
    TopicStorage, autoscaler, restore_backup,
};
pub use pilgrimage_core::auth::{AuthError, OidcOptions};
pub use pilgrimage_core::record::{DELIVER_AFTER, DELIVER_AT};
pub use pilgrimage_core::tasks::Verdict;
pub use pilgrimage_core::types::Acks;
pub use pilgrimage_messaging::coordinators::error::Denial;
pub use pilgrimage_messaging::queues::{FairnessPatch, QueueChange, QueueControls, overdue_after};
pub use pilgrimage_messaging::topics::Alongside;
pub use pilgrimage_messaging::{
    AbortTransactionError, Access, AccessError, Acquire, AuditEvent, AuthOptions, Authenticated,
    ByTopic, ClaimedKey, ConsumeError, DEAD_LETTER_HEADERS, DecodedRecord, Decoder, DelayedMessage,
    DelayedPage, Elsewhere, Fate, FetchError, Fetched, FinishedMessages, FinishedOffsets, From,
    GroupDescription, GroupError, KafkaGroupError, KafkaGroups, KafkaTransactionError,
    KafkaTransactions, KeyWait, LEADER_SKEW_MS, Lags, LedPartition, Listed, ListedGroup,
    ListedQueue, LocalReplica, LocalTopic, LocalTopics, Logins, LookupError, Message, MessageError,
    MirrorError, MoveStatus, MoveTask, MoveTasks, NextRead, OffsetReset, Once, OrderedAppend,
    OrderedBatch, Page, PartitionOffset, PartitionStatus, Passed, PassedAnswer, PassedRequest,
    Place, Placed, Poll, Polled, Portion, Produce, ProduceError, Produced, QueueDescription,
    QueueMessages, QueuePartition, Receiver, RecordList, RecordRefusal, ResetOffsets, SESSION,
    Schemas, ScramLogin, Settled, SingleSignOn, Skipped, Source, SqsEntry, SqsStore, Staged,
    TopicDescription, TopicSchemaError, Transacted, TransactionRequest, budget, connections, gate,
    kafka_group_id, kafka_group_name,
};
pub use pilgrimage_messaging::{RecordCursor, report_corrupt};
pub use pilgrimage_metadata::{EncryptionError, MasterKeys, ReplicaChange};
pub use pilgrimage_node::node::{
    CatalogError, ClusterOptions, ExtraOptions, Fatal, OpenError, Options, RouteError, Scrub,
    TopicError, UnknownPartition,
};
pub use pilgrimage_node::partition::{Appended, State as PartitionState};
pub use pilgrimage_node::replica::{DamageState, DamagedRange};
pub use pilgrimage_node::shutdown;
pub use pilgrimage_node::tier::{Backup, RestoredBackup};
pub use pilgrimage_tier::{ObjectStoreError, ObjectStoreOptions, ObjectStoreUrl};
pub use protocol_features::{HttpFeatures, KafkaFeatures, SqsFeatures};

/// What protocols name of push subscriptions.
pub mod subscriptions {
    pub use pilgrimage_messaging::consumers::trace::{TraceRequest, TraceTarget};
    pub use pilgrimage_push::{
        AttemptSearch, PutSubscription, SubscriptionError, SubscriptionStatus,
    };
}

/// What protocols name of dead letters.
pub mod dead_letters {
    pub use pilgrimage_messaging::dead_letters::{Portion, RedrivenPortion};
}

/// What protocols name of the positions of `/consume`.
pub mod positions {
    pub use pilgrimage_messaging::{Consumption, Delivery, Receipt};
}

/// What protocols name of jobs.
pub mod jobs {
    pub use pilgrimage_messaging::jobs::{
        Completed, Completion, Ending, Failure, FailureQuery, FollowedJob, JobEndings, JobError,
        JobEvent, JobEvents, JobLabels, JobQuery, JobTerms, results_topic,
    };
}

/// What protocols name of sources.
pub mod sources {
    pub use pilgrimage_sources::{BodyOutline, HOOKS, Hook, Received, SourceError};
}

/// What protocols name of schedules.
pub mod schedules {
    pub use pilgrimage_schedules::ScheduleError;
}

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
