//! The public part of the crates below this one. `pilgrimage` has the same modules.

/// The requests and responses of the HTTP API.
pub mod api {
    pub use pilgrimage_api::v1;
}

/// Records and batches: the bytes on the wire, on disk and between replicas.
pub mod record {
    pub use pilgrimage_core::record::{
        Assignment, Batch, BatchBuilder, BatchError, Codec, DELIVER_AFTER, DELIVER_AT, Extension,
        Fingerprint, Format, HEADER_LEN, Header, HeaderError, InvalidRecord, JOB_EXPIRES,
        JOB_MAX_DELAY, JOB_PARENT, JOB_UNIQUE, Key, MAGIC, MAX_TIMESTAMP, Mark, PartOf, Producer,
        Record, RecordRef, Records, Sent, StoredRecord, assign, flags, hash_key, is_marked,
        murmur2, partition_for_key, split_batches, well_formed_json,
    };

    /// Encryption of values in the producer with AES-256-GCM, so that nodes see only ciphertext.
    pub mod seal {
        pub use pilgrimage_core::record::seal::{SealError, SealingKey};
    }
}

/// Names, positions, settings and error codes.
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
}
