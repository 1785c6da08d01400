//! The public part of the crates below this one. `pilgrimage` has the same modules.

/// The requests and responses of the HTTP API.
pub mod api {
    pub use pilgrimage_api::v1;
}

/// Records and batches: the bytes on the wire, on disk and between replicas.
pub mod record {
    pub use pilgrimage_core::record::{
        Assignment, Batch, BatchBuilder, BatchError, Codec, DELIVER_AFTER, DELIVER_AT, Extension,
        Fingerprint, Format, HEADER_LEN, Header, HeaderError, InvalidRecord, Key, MAGIC,
        MAX_TIMESTAMP, Mark, PartOf, Producer, Record, RecordRef, Records, Sent, StoredRecord,
        assign, flags, hash_key, is_marked, murmur2, partition_for_key, split_batches,
        well_formed_json,
    };

    /// Encryption of values in the producer with AES-256-GCM, so that nodes see only ciphertext.
    pub mod seal {
        pub use pilgrimage_core::record::seal::{SealError, SealingKey};
    }
}

/// Names, positions, settings, limits and error codes.
pub mod types {
    pub use pilgrimage_core::types::{
        Acks, AddressRange, BrokerId, COPIES, CleanupPatch, CleanupPolicy, CleanupSettings, Clock,
        Code, Compression, Durability, FetchPosition, GroupName, HostPattern, Incarnation,
        InvalidAddressRange, InvalidHostPattern, InvalidName, InvalidSettings, LeaderEpoch, NodeId,
        Offset, Outcome, Partition, PartitionEpoch, PartitionRecord, ReadReplica, Replica,
        RoundTrip, Secret, Shape, SystemClock, TierPatch, TierSettings, Timestamp, TimestampType,
        TopicConfig, TopicConfigPatch, TopicId, TopicName, TopicPartition, TopicPatch,
        TopicSettings, UncleanElection, duration_hint, kafka_group_id, kafka_group_name,
        majority_above_two, parse_size, parse_span,
    };

    /// The wall clock, which tests replace.
    pub mod clock {
        pub use pilgrimage_core::types::clock::{Clock, SystemClock};
    }

    /// The closed list of error codes. Retired codes are never reused.
    pub mod code {
        pub use pilgrimage_core::types::code::{Code, Outcome};
    }

    /// The limits of the product.
    pub mod limits {
        pub use pilgrimage_core::types::limits::{
            ACK_WAIT, ADDRESS_BYTES, ADMIN_BODY_BYTES, BATCH_BYTES, BATCH_RECORDS, BROKER_ID_BYTES,
            COMPACTION_TIMEOUT, CONNECTIONS, COORDINATOR_WAITING, COPYING_KIB, GROUP_COMMIT_BYTES,
            GROUP_MEMBERS, GROUP_NAME_BYTES, GROUPS_PARTITIONS, HEADER_BYTES, HEADERS,
            IDEMPOTENCY_KEY_BYTES, INFLIGHT_PRODUCE_BYTES, JSON_BODY_BYTES, JSON_DEPTH,
            JSON_RECORDS, KEY_BYTES, KEYS_PER_PARTITION, LOCAL_NODES, NODES, PAGE_DEFAULT,
            PAGE_MAX, PARTITION_QUEUE_BYTES, PARTITIONS_PER_NODE, PARTITIONS_PER_TOPIC,
            POSITIONS_PER_NODE, PRODUCERS_PER_PARTITION, QUEUE_ACQUIRE_MAX, QUEUE_DELAY_MS_MAX,
            QUEUE_DELIVERIES_MAX, QUEUE_DELIVERIES_UNLIMITED, QUEUE_ENDS, QUEUE_ENDS_PER_PARTITION,
            QUEUE_LOCK_MS_MAX, QUEUE_MESSAGES, QUEUE_REASON_BYTES, QUEUE_RESERVATIONS,
            QUEUE_TOPICS, READ_BYTES_DEFAULT, READ_BYTES_MAX, READ_RECORDS_DEFAULT,
            READ_RECORDS_MAX, READ_WAIT_MS_MAX, RECORD_BYTES_DEFAULT, RECORD_BYTES_MAX,
            REPLICATION_FACTOR, SUBSCRIPTION_TOPICS, TOPIC_NAME_BYTES, TOPICS_PER_NODE,
            TRANSACTION_BYTES, TRANSACTION_PARTITIONS, UNPACKED_BYTES, UNREAD_ANSWER_BYTES,
            YOUNG_KEYS_PER_PARTITION, ZSTD_WINDOW_LOG,
        };
    }
}
