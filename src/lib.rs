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

    /// The check that keeps web pages away from a node that trusts its own machine.
    pub mod guard {
        pub use pilgrimage_core::auth::guard::{
            AllowedHosts, InvalidEntry, Provenance, Refusal, check,
        };
    }
}

/// The autoscaler: on the controller it samples the load, decides, and has a [`Provider`](autoscale::Provider) start
/// and stop nodes. [`autoscaling`](crate::docs::autoscaling) is the manual.
#[cfg(feature = "server")]
pub mod autoscale {
    pub use pilgrimage_broker::autoscaler::{KubernetesOptions, Provider, Resize, Scaler};
}

/// The embedded API. A program that embeds a [`Broker`] can do everything that the HTTP API can, without a listener.
pub mod broker {
    pub use pilgrimage_broker::released::{GroupError, ProduceError, TopicError};
    pub use pilgrimage_broker::{
        AbortTransactionError, AccessError, Acks, Acquire, Asked, AuthError, AuthOptions, Backup,
        Broker, BrokerError, Brokers, ClusterError, ClusterOptions, ClusterStatus, ConsumeError,
        Consumer, ConsumerError, Copying, DEAD_LETTER_HEADERS, DELIVER_AFTER, DELIVER_AT,
        DamageState, DamagedRange, DecodedRecord, DelayedMessage, DelayedPage, Elsewhere,
        EncryptionError, ExtraOptions, FairnessPatch, Fatal, FetchError, Fetched, Finding,
        FinishedMessages, FinishedOffsets, From, GroupDescription, GroupRecord, HeldPartition,
        Lags, Listed, ListedGroup, ListedQueue, Load, LookupError, MasterKeys, Message,
        MessageError, MetadataReport, NodeDescription, NodeReport, ObjectStorage, ObjectStoreError,
        ObjectStoreOptions, ObjectStoreStatus, ObjectStoreUrl, OffsetReset, OidcOptions, Once,
        OpenError, Options, Page, PartitionCounts, PartitionOffset, PartitionProgress,
        PartitionStatus, PartitionStorage, Passed, PassedAnswer, PassedRequest, Place, Placed,
        Poll, Polled, Portion, Process, Produce, Produced, QueueControls, QueueDescription,
        QueueMessages, QueuePartition, RecordList, Recovered, ReplicaMove, ResetOffsets,
        RestoredBackup, RouteError, SESSION, Scrub, Severity, Skipped, Source, StartOptions,
        Status, Subscription, Timekeeping, TopicDescription, TopicSchemaError, TopicStorage,
        Transacted, TransactionRequest, UnknownPartition, UserBroker, Verdict, Worker,
        restore_backup,
    };
}

/// The HTTP client. It is also a crate of its own, `pilgrimage-client`.
pub mod client {
    pub use pilgrimage_client::{
        Acks, BackupDownload, Batches, Client, ClientError, ClientOptions, ClientSecurity,
        Consumer, ConsumerError, Creation, Credentials, Follow, Idempotency, InvalidPosition,
        JobEvent, JobEvents, JobOutcome, JobWorker, Jobs, LatestValue, ListJobs, ListTopics,
        Messages, NO_MESSAGES, Next, PolledBatches, ProduceOptions, Producer, Publish, RawRecord,
        Read, ReadBatches, RegistryClientError, RunningJob, Start, StopReason, TraceOptions,
        Verdict, Worker,
    };
}

/// The cluster secret, encrypted connections between nodes, and gossip.
pub mod cluster {
    pub use pilgrimage_cluster::{
        Body, BodyError, Caller, ClusterSecret, ConnectError, GOSSIP_INTERVAL, Gossip, GossipEntry,
        GossipError, GossipOptions, Handler, HandshakeError, Hello, Lane, Link, Live, Peer,
        PeerError, Peers, Probe, Refusal, Refused, SECRET_FILE_NAME, SecretError, ServeOptions,
        WireError, body_of, collect, decode, encode, encode_to, full, reachable, serve,
    };
}

/// The tasks that own consumer groups, queues and transactions.
pub mod coordinator {
    pub use pilgrimage_node::coordinator::{
        Context as Desk, Coordinator, DeletesBy, Entry, Lost, PendingCommit as Keeping, Subject,
        SubjectState as Held, TOPIC, Table, Transaction, TransactionAppend, spawn,
    };
}

/// The state machine of a consumer group.
pub mod group {
    pub use pilgrimage_engine::group::{
        Answer, Assigned, Change, Description, Group, MemberDescription, MemberId, Offsets, Phase,
        Poll, REDRIVE, RETENTION_MS, Refusal, Start, Subscription, Topics,
    };
}

/// The REST API over the embedded broker.
#[cfg(feature = "server")]
pub mod http {
    pub use pilgrimage_http::{Options, document};
    pub use pilgrimage_tls::{TlsError, TlsFiles};

    /// The listener.
    pub mod serve {
        pub use pilgrimage_http::serve::bind;
    }
}

/// How the `pilgrimage` command finds the impact of a plan if the node is too old to do so.
#[doc(hidden)]
pub mod impact {
    pub use pilgrimage_broker::impact::{Inventory, Needs};
}

/// Nodes, topics and partition leaders, replicated with Raft and stored in SQLite.
pub mod metadata {
    pub use pilgrimage_metadata::{
        Applied, ApplyError, BarrierError, Closed, Command, DataKeys, DeletedTopic,
        EncryptionError, HandleError, Heirs, Identity, Loss, MasterKeys, MembershipError,
        NoTransport, NodeEntry, NodeStatus, OpenError, RaftRpc, RaftStatus, RaftTransport,
        Registration, Rejected, Remains, Store, StoreOptions, Successor, Survivor, SurvivorError,
        TopicEntry, Unreachable, View, make_room_to_start,
    };
}

/// The task of a hosted partition, which is the only writer of its log.
pub mod partition {
    pub use pilgrimage_node::partition::released::{AppendError, MaintainError};
    pub use pilgrimage_node::partition::{
        ALLOWS, ASKS, AppendRequest, Appended, Assignment, FORBIDS, Hosted, PartitionHandle,
        Proposal, Ready, ReplicaProgress, Request, Role, SequenceError, State, Upstream, spawn,
    };
}

/// The placement of replicas and leaders.
pub mod placement {
    pub use pilgrimage_core::placement::{
        Move, Node, NodeLoad, Placed, Role, Transfer, assign, leaders, rebalance,
    };
}

/// The producer state with which a partition detects duplicates.
pub mod producer {
    pub use pilgrimage_core::producer::{
        Draft, EXPIRE_KEYS_MS, EXPIRE_PRODUCERS_MS, Original, Producers, Verdict, WINDOW,
    };
}

/// The state machine of a work queue.
pub mod queue {
    pub use pilgrimage_engine::queue::released::{
        Candidate, Change, Found, Queue, Read, Reservation, Step,
    };
    pub use pilgrimage_engine::queue::{
        Action, Cause, Counts, DeadLetter, InvalidToken, Lease, LockLost, Position, Prepared,
        Ranges, Refusal, Settings, Slot, Standing, Token, Undecided,
    };
}

/// The state machines of leaders and followers.
pub mod replication {
    pub use pilgrimage_core::replication::{
        AlterAnswer, AlterPartition, Effect, EpochCache, Fetch, FetchAnswer, Follower, Leader,
        LogPosition, PartitionView, Standing, Step, Timing, TruncationRefused, heir,
    };

    /// The controller's changes to the state of a partition.
    pub mod control {
        pub use pilgrimage_core::replication::control::{
            AlterAnswer, AlterPartition, Change, Extent, ReassignRefused, Standing, UNCLEAN_EPOCHS,
            alter, begin_anew, begin_reassign, cancel_reassign, candidate, check, create,
            drop_eligibility, elect, elect_unclean, fence, finish_reassign, min_changed,
            move_leader, pin, unclean_candidate, unfence,
        };
    }
}

/// The partition log on disk.
pub mod storage {
    pub use pilgrimage_storage::{
        AppendError, Damage, Deleted, Digest, Disk, DiskDir, DiskFile, FileCache, Gap,
        HighWatermark, KnownKeys, LogOptions, LogReader, LogStats, Mended, OpenError, OpenMode,
        PartitionLog, ReadError, Recompressed, Recompression, Recovery, ReplicaBatches,
        ReplicateError, SegmentHeader, StdDisk, StorageError, Survey, destroy, loss_is_known,
    };

    /// Reading log files without opening the log.
    pub mod inspect {
        pub use pilgrimage_storage::inspect::{
            Fault, Finding, JournalView, Seen, SegmentReport, scan, verify,
        };
    }
}

/// How the `pilgrimage` command reads the files that a node reads too.
#[doc(hidden)]
pub mod text_file {
    pub use pilgrimage_core::text_file::{decode, encode_like, read, read_pem};
}

/// Named tasks, joined on shutdown.
pub mod tasks {
    pub use pilgrimage_core::tasks::{Tasks, Unfinished, Verdict};
}

/// The counters of a node, and the names of its metrics.
pub mod telemetry {
    pub use pilgrimage_core::telemetry::{
        AUDIT_DROPPED, AUTOSCALER_DECISIONS, AUTOSCALER_DESIRED_NODES, AUTOSCALER_ENABLED,
        AUTOSCALER_FAILED_ATTEMPTS, AUTOSCALER_LOAD, AUTOSCALER_NODES, AUTOSCALER_TARGET,
        AWAY_NODES, BROKER_STARTS, BROKER_STOPS, BYTES_IN, BYTES_OUT, COMPACTION_LAST_RUN,
        COMPACTION_LAST_RUN_SECONDS, COMPACTION_REMOVED_RECORDS, COMPACTION_SAVED_BYTES,
        COMPRESSION_SAVED_BYTES, CONNECTIONS, CONTROLLER, COORDINATOR_AUDITS, COORDINATORS_ASTRAY,
        CORRUPT_READS, DAMAGED_RANGES, DISK_FREE, DISK_TOTAL, DUPLICATES, FSYNC_SECONDS, FSYNCS,
        GROUP_LAG, INVARIANT_VIOLATIONS, NODES_FENCED, OBJECT_STORE_BYTES,
        OBJECT_STORE_CACHE_BYTES, OBJECT_STORE_CORRUPT, OBJECT_STORE_REQUESTS, OFFLINE_PARTITIONS,
        PEER_REFUSED, QUEUE_CANCELLED, QUEUE_DIED, QUEUE_DISCARDED, QUEUE_MESSAGES, QUEUE_REDRIVEN,
        RECORDS_IN, RECORDS_OUT, RECOVERY_TRUNCATED_BYTES, REPAIRED_RANGES, REPLICATED_BYTES,
        REQUEST_SECONDS, REQUESTS, RESTORE_POINT_AGE, RETENTION_DELETED_BYTES, RETENTION_PAUSED,
        SCHEDULE_RECORDS, SCHEDULE_SKIPPED, SCHEDULES_FAILING, SCRUBBED_BYTES, SOURCE_REQUESTS,
        SUBSCRIPTION_BACKLOG, SUBSCRIPTION_DEAD_LETTERS, SUBSCRIPTION_DELIVERED,
        SUBSCRIPTION_FAILED, SUBSCRIPTION_STATE, Stats, TLS_CERTIFICATE_EXPIRY, TOPIC_BYTES,
        TOPIC_RECORDS, TOPIC_REMOTE_BYTES, UNCLEAN_ELECTIONS, UNDER_MIN_IN_SYNC, UNDER_REPLICATED,
    };
}

/// For the command line: copies Kafka's topics and groups.
#[cfg(feature = "server")]
#[doc(hidden)]
pub mod mirror {
    pub use pilgrimage_mirror::{
        Check, Copier, Error, Event, Handover, Mode, Moved, Patterns, Progress, Sides, Status,
    };
}
