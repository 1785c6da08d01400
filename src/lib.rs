//! # Pilgrimage
//!
#![cfg_attr(any(doc, doctest), doc = include_str!("docs/crate.md"))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

#[cfg(feature = "server")]
pub mod config;
pub mod docs;

#[cfg(feature = "server")]
pub mod server;

// Items are listed by name: the crates also export what only other crates of ours may use.

pub use broker::Broker;
#[doc(inline)]
pub use pilgrimage_client::{api, record, types};

/// Users, tokens, roles and ACLs, and the rules for callers without credentials.
pub mod auth {
    pub use pilgrimage_core::auth::{
        AclOperation, AclResource, AclRule, AnonymousAccess, AuthError, AuthMethod, Credentials,
        Decision, Denied, Effect, OidcOptions, Operation, Policy, Principal, Quota, Resource,
        decide,
    };
}

/// The autoscaler: on the controller it samples the load, decides, and has a [`Provider`](autoscale::Provider) start
/// and stop nodes. [`autoscaling`](crate::docs::autoscaling) is the manual.
#[cfg(feature = "server")]
pub mod autoscale {
    pub use pilgrimage_broker::autoscaler::{KubernetesOptions, Provider, Resize, Scaler};
}

/// The embedded API. A program that embeds a [`Broker`] can do everything that the HTTP API can, without a listener.
pub mod broker {
    pub use pilgrimage_broker::{
        AbortTransactionError, AccessError, Acks, Acquire, Asked, AuthError, AuthOptions, Backup,
        Broker, BrokerError, Brokers, ClusterError, ClusterOptions, ClusterStatus, ConsumeError,
        Consumer, ConsumerError, Copying, DEAD_LETTER_HEADERS, DELIVER_AFTER, DELIVER_AT,
        DamageState, DamagedRange, DecodedRecord, DelayedMessage, DelayedPage, Denial, Elsewhere,
        EncryptionError, ExtraOptions, FairnessPatch, Fatal, FetchError, Fetched, Finding,
        FinishedMessages, FinishedOffsets, From, GroupDescription, GroupError, GroupRecord,
        HeldPartition, Lags, Listed, ListedGroup, ListedQueue, Load, LookupError, MasterKeys,
        Message, MessageError, MetadataReport, NodeDescription, NodeReport, ObjectStorage,
        ObjectStoreError, ObjectStoreOptions, ObjectStoreStatus, ObjectStoreUrl, OffsetReset,
        OidcOptions, Once, OpenError, Options, Page, PartitionCounts, PartitionOffset,
        PartitionProgress, PartitionStatus, PartitionStorage, Passed, PassedAnswer, PassedRequest,
        Place, Placed, Poll, Polled, Portion, Process, Produce, ProduceError, Produced,
        QueueControls, QueueDescription, QueueMessages, QueuePartition, RecordList, RecordRefusal,
        Recovered, ReplicaMove, ResetOffsets, RestoredBackup, RouteError, SESSION, Scrub, Severity,
        Skipped, Source, StartOptions, Status, Subscription, Timekeeping, TopicDescription,
        TopicError, TopicSchemaError, TopicStorage, Transacted, TransactionRequest,
        UnknownPartition, UserBroker, Verdict, Worker, restore_backup,
    };
    pub use pilgrimage_cluster::{ClusterSecret, SecretError};
    pub use pilgrimage_core::telemetry::Stats;
    pub use pilgrimage_engine::group::{
        Description as GroupState, MemberDescription, MemberId, Phase as GroupPhase, Start,
        Subscription as GroupTopics,
    };
}

/// The HTTP client. It is also a crate of its own, `pilgrimage-client`.
pub mod client {
    pub use pilgrimage_client::{
        Acks, BackupDownload, Batches, Client, ClientError, ClientOptions, ClientSecurity,
        Consumer, ConsumerError, Creation, Credentials, FailureFilter, Follow, HandledCount,
        Idempotency, InvalidPosition, JobEvent, JobEvents, JobOutcome, JobWorker, Jobs,
        LatestValue, ListJobs, ListTopics, Messages, NO_MESSAGES, Next, PolledBatches,
        ProduceOptions, Producer, Publish, RawRecord, Read, ReadBatches, ReceivedMessage,
        RegistryClientError, RunningJob, Start, StopReason, TraceOptions, Verdict, Worker,
    };
}

/// The settings of a queue, and what a worker does with its messages.
pub mod queue {
    pub use pilgrimage_engine::queue::{
        Action, Counts, InvalidToken, LockLost, Refusal, Settings, Standing, Token,
    };
}
