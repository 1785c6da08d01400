//! Released names: records, basic types, tasks and metrics.

mod record {
    use pilgrimage::record::{
        Assignment, Batch, BatchBuilder, BatchError, Codec, DELIVER_AFTER, DELIVER_AT, Extension,
        Fingerprint, Format, HEADER_LEN, Header, HeaderError, InvalidRecord, Key, MAGIC,
        MAX_TIMESTAMP, Mark, PartOf, Producer, Record, RecordRef, Records, Sent, StoredRecord,
        assign, flags, hash_key, is_marked, murmur2, partition_for_key, seal, split_batches,
    };

    constants! {
        &str: DELIVER_AFTER DELIVER_AT;
        [u8; 4]: MAGIC;
        i64: MAX_TIMESTAMP;
        usize: HEADER_LEN;
    }

    fields! {
        Assignment: topic_id partition leader_epoch base_offset durable_at_append append_time
            use_append_time prev_crc;
        Extension: sent key part;
        Header: batch_len header_crc prev_crc topic_id partition leader_epoch base_offset
            durable_at_append append_time log_flags body_crc codec record_count last_offset_delta
            unpacked_len base_timestamp max_timestamp producer_id producer_epoch base_sequence
            key_id extension_len;
        Key: hash fingerprint arrived;
        Mark: producer fingerprint key part_of arrived count;
        PartOf: coordinator transaction;
        Producer: id epoch base_sequence;
        Record: key value format headers timestamp;
        Sent: fingerprint arrived;
        StoredRecord: offset timestamp record;
    }

    some_fields! {
        Batch: header;
        RecordRef: offset timestamp key value format;
    }

    variants! {
        BatchError: Header(_) Truncated{have want} TooLarge Checksum Unpack(_) Malformed
            Record{index source};
        Codec: None Zstd;
        Format: Binary Text Json;
        HeaderError: Short Magic Checksum Field(_);
        InvalidRecord: TooLarge{size max} KeyTooLarge Timestamp HeaderName TooManyHeaders
            Due{header} DueTooLate{header} NotText TooDeep HalfSurrogate NotJson;
    }

    methods! {
        Batch: bytes check compressed may_merge merged part_of rechained take unpack verify
            with_key;
        BatchBuilder: batch_len build is_empty len marked push with_capacity;
        Fingerprint: add add_bytes finish;
        Header: end_offset is_marked is_rewritten parse parse_assigned write;
        Key: is_of_same_request;
        Mark: of;
        Record: check size;
        RecordRef: header_count headers size to_stored;
    }

    impls! {
        Assignment, Batch, Header, StoredRecord: Auto, Value;
        BatchError, InvalidRecord: Auto, Value, Error;
        HeaderError: Auto, Value, Error, Copy;
        Codec, Mark, RecordRef: Auto, Value, Copy;
        PartOf: Auto, Value, Copy, Ord, Serde;
        Extension, Format, Producer: Auto, Value, Copy, Default, Serde;
        Key, Sent: Auto, Value, Copy, Serde;
        Record: Auto, Value, Default;
        Records: Auto, Debug, Clone;
        Fingerprint: Auto, Debug, Clone, Default;
        BatchBuilder: Auto, Debug, Default;
        bytes::Bytes: From<Batch>;
        BatchError: From<HeaderError>;
        Record: From<&'static str>, From<String>;
        Records: Iterator;
    }

    fn generic_methods() {
        use crate::any;
        _ = Record::binary("");
        _ = Record::json(&());
        _ = Record::text("");
        _ = Record::tombstone("");
        _ = Record::with_header(any(), "", "");
        _ = Record::with_key(any(), "");
    }
}

mod record_flags {
    use pilgrimage::record::flags::{APPEND_TIME, KNOWN_LOG};

    constants! {
        u32: APPEND_TIME KNOWN_LOG;
    }
}

mod record_seal {
    use pilgrimage::record::seal::{SealError, SealingKey};

    variants! {
        SealError: NotSealed Rejected;
    }

    methods! {
        SealingKey: from_bytes generate open seal;
    }

    impls! {
        SealError: Auto, Value, Error, Copy;
        SealingKey: Auto, Debug;
    }
}

mod tasks {
    use pilgrimage::tasks::{Tasks, Unfinished, Verdict};

    fields! {
        Unfinished: panicked late;
    }

    variants! {
        Verdict: Accept Release(_) Reject(_);
    }

    methods! {
        Tasks: new running shutdown stop stopping;
    }

    impls! {
        Verdict: Auto, Value;
        Unfinished: Auto, Value, Error, Default;
        Tasks: Auto, Debug, Clone, Default;
    }

    fn generic_methods() {
        use crate::any;
        Tasks::spawn(any(), any(), async {});
    }
}

mod telemetry {
    use pilgrimage::telemetry::{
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

    constants! {
        &str: AUDIT_DROPPED AUTOSCALER_DECISIONS AUTOSCALER_DESIRED_NODES AUTOSCALER_ENABLED
            AUTOSCALER_FAILED_ATTEMPTS AUTOSCALER_LOAD AUTOSCALER_NODES AUTOSCALER_TARGET AWAY_NODES
            BROKER_STARTS BROKER_STOPS BYTES_IN BYTES_OUT COMPACTION_LAST_RUN
            COMPACTION_LAST_RUN_SECONDS COMPACTION_REMOVED_RECORDS COMPACTION_SAVED_BYTES
            COMPRESSION_SAVED_BYTES CONNECTIONS CONTROLLER COORDINATORS_ASTRAY COORDINATOR_AUDITS
            CORRUPT_READS DAMAGED_RANGES DISK_FREE DISK_TOTAL DUPLICATES FSYNCS FSYNC_SECONDS
            GROUP_LAG INVARIANT_VIOLATIONS NODES_FENCED OBJECT_STORE_BYTES OBJECT_STORE_CACHE_BYTES
            OBJECT_STORE_CORRUPT OBJECT_STORE_REQUESTS OFFLINE_PARTITIONS PEER_REFUSED
            QUEUE_CANCELLED QUEUE_DIED QUEUE_DISCARDED QUEUE_MESSAGES QUEUE_REDRIVEN RECORDS_IN
            RECORDS_OUT RECOVERY_TRUNCATED_BYTES REPAIRED_RANGES REPLICATED_BYTES REQUESTS
            REQUEST_SECONDS RESTORE_POINT_AGE RETENTION_DELETED_BYTES RETENTION_PAUSED
            SCHEDULES_FAILING SCHEDULE_RECORDS SCHEDULE_SKIPPED SCRUBBED_BYTES SOURCE_REQUESTS
            SUBSCRIPTION_BACKLOG SUBSCRIPTION_DEAD_LETTERS SUBSCRIPTION_DELIVERED
            SUBSCRIPTION_FAILED SUBSCRIPTION_STATE TLS_CERTIFICATE_EXPIRY TOPIC_BYTES TOPIC_RECORDS
            TOPIC_REMOTE_BYTES UNCLEAN_ELECTIONS UNDER_MIN_IN_SYNC UNDER_REPLICATED;
    }

    fields! {
        Stats: records_in bytes_in records_out bytes_out fsyncs_begun fsyncs late_fsyncs fsync_nanos
            duplicates recovery_truncated_bytes corrupt_reads unmended_reads compression_saved_bytes
            retention_deleted_bytes replicated_bytes scrubbed_bytes damaged_ranges repaired_ranges;
    }

    methods! {
        Stats: counters fsynced;
    }

    impls! {
        Stats: Auto, Debug, Default;
    }
}

mod types {
    use pilgrimage::types::{
        Acks, AddressRange, BrokerId, COPIES, CleanupPatch, CleanupPolicy, CleanupSettings, Clock,
        Code, Compression, Durability, FetchPosition, GroupName, HostPattern, Incarnation,
        InvalidAddressRange, InvalidHostPattern, InvalidName, InvalidSettings, LeaderEpoch, NodeId,
        Offset, Outcome, Partition, PartitionEpoch, PartitionRecord, ReadReplica, Replica,
        RoundTrip, Secret, Shape, SystemClock, TierPatch, TierSettings, Timestamp, TimestampType,
        TopicConfig, TopicConfigPatch, TopicId, TopicName, TopicPartition, TopicPatch,
        TopicSettings, UncleanElection, clock, code, duration_hint, kafka_group_id,
        kafka_group_name, limits, majority_above_two, parse_size, parse_span,
    };

    constants! {
        u32: COPIES;
    }

    fields! {
        FetchPosition: offset epoch;
        InvalidName: what name why;
        InvalidSettings: setting why;
        PartitionRecord: replicas leader leader_epoch partition_epoch isr elr last_known_elr adding
            removing unclean_epochs unclean_ends pinned interim_min added_at first_epoch;
        Replica: node generation;
        Shape: id partitions;
        TopicPartition: topic partition;
        TopicPatch: partitions replication_factor min_insync_replicas retention_ms retention_bytes
            segment_bytes segment_ms compression timestamp_type max_record_bytes durability
            unclean_election auto_replication;
        TopicSettings: partitions replication_factor min_insync_replicas retention_ms
            retention_bytes segment_bytes segment_ms compression timestamp_type max_record_bytes
            durability unclean_election auto_replication;
    }

    some_fields! {
        CleanupPatch: cleanup tombstone_retention_ms min_compaction_lag_ms;
        CleanupSettings: cleanup tombstone_retention_ms min_compaction_lag_ms;
        TierPatch: tiered local_retention_ms local_retention_bytes;
        TierSettings: tiered local_retention_ms local_retention_bytes;
        TopicConfig: settings cleanup tier;
        TopicConfigPatch: settings cleanup tier;
    }

    tuples! {
        Incarnation(_) LeaderEpoch(_) NodeId(_) Offset(_) Partition(_) PartitionEpoch(_) SystemClock
            Timestamp(_) TopicId(_)
    }

    variants! {
        Acks: All Leader None;
        Code: InvalidRequest InvalidBody InvalidName InvalidRecord InvalidSettings Forbidden
            HostNotAllowed OriginNotAllowed RouteNotFound TopicNotFound PartitionNotFound
            RecordNotFound BrokerNotFound GroupNotFound NodeNotFound MethodNotAllowed NotAcceptable
            RequestTimeout TopicExists Conflict ProducerFenced OutOfOrder UnknownProducer
            UnknownMember MemberFenced StaleMember NotOwner LockLost GroupNotEmpty LogTruncated
            DuplicateUnknownOffset OffsetTrimmed RecordCorrupt OffsetMismatch TooLarge
            UnsupportedMediaType OffsetOutOfRange LimitReached SequenceReuse IdempotencyKeyReuse
            Overloaded HeadersTooLarge Internal NoLeader DataLost LeadershipLost NodeUnreachable
            ConnectionLost AckTimeout NotEnoughReplicas NotReady StorageFailed WriteFailed
            PartitionOffline Corrupt InsufficientStorage;
        Compression: Producer Zstd;
        Durability: Fsync Replicated;
        Outcome: Refused Unknown Applied;
        ReadReplica: Leader Local;
        TimestampType: Create Append;
        UncleanElection: Manual Balanced Aggressive;
    }

    some_variants! {
        CleanupPolicy: Delete Compact CompactDelete;
    }

    methods! {
        Acks: as_str;
        AddressRange: LOOPBACK contains;
        BrokerId: as_str;
        CleanupPolicy: as_str compacts;
        CleanupSettings: compacts with;
        HostPattern: matches;
        TierPatch: is_empty;
        TierSettings: limits_disk with;
        TopicConfig: of_new_topic;
        dyn Clock: now;
        Code: ALL as_str meaning outcome retryable status;
        FetchPosition: parse;
        GroupName: as_str;
        NodeId: of_disk;
        Offset: ZERO;
        PartitionRecord: lost_from min_insync replica;
        RoundTrip: MILLIS from_millis get;
        Secret: expose;
        TopicName: as_str is_internal;
        TopicSettings: kept_ms of_new_topic satisfies with;
    }

    impls! {
        InvalidAddressRange, InvalidHostPattern, InvalidName: Auto, Value, Error;
        InvalidSettings: Auto, Value, Error, Serde;
        Incarnation, LeaderEpoch, NodeId, Offset, Partition, PartitionEpoch, Timestamp:
            Auto, Value, Copy, Ord, Hash, Default, Display, Serde;
        TopicId: Auto, Value, Copy, Ord, Hash, Display, Serde;
        Replica: Auto, Value, Copy, Ord, Hash, Serde;
        Code: Auto, Value, Copy, Hash, Display, Serde, ToSchema;
        Outcome: Auto, Value, Copy, Hash, Serde, ToSchema;
        RoundTrip: Auto, Value, Copy, Default;
        FetchPosition: Auto, Value, Copy, Default, Display;
        CleanupPolicy: Auto, Value, Copy, Default, Display, FromStr, Serde, ToSchema;
        Acks, CleanupPatch, CleanupSettings, Compression, Durability, ReadReplica, TierPatch,
            TierSettings, TimestampType, UncleanElection: Auto, Value, Copy, Default, Serde,
            ToSchema;
        AddressRange: Auto, Value, Copy, Display, FromStr;
        Shape: Auto, Value, Copy, Serde;
        BrokerId, GroupName, TopicName: Auto, Value, Ord, Hash, Display, FromStr, Serde;
        TopicPartition: Auto, Value, Ord, Hash, Display, Serde;
        PartitionRecord, TopicConfigPatch, TopicSettings: Auto, Value, Default, Serde;
        TopicPatch: Auto, Value, Default, Serde, ToSchema;
        Secret: Auto, Value, Serde, ToSchema;
        SystemClock: Auto, Debug, Clone, Copy, Default;
        HostPattern: Auto, Value, Display, FromStr;
        TopicConfig: Auto, Value, Default;
        String: From<BrokerId>;
        BrokerId: TryFrom<&'static str>, TryFrom<String>, std::borrow::Borrow<str>;
        CleanupPatch: From<CleanupPolicy>;
        FetchPosition: From<Offset>;
        String: From<GroupName>;
        GroupName: TryFrom<&'static str>, TryFrom<String>, std::borrow::Borrow<str>;
        Secret: From<&'static str>, From<String>;
        SystemClock: Clock;
        String: From<TopicName>;
        TopicConfig: From<(TopicSettings, CleanupSettings)>, From<TopicSettings>;
        TopicConfigPatch: From<(TopicPatch, CleanupPatch)>, From<CleanupPolicy>, From<TopicPatch>;
        TopicName: TryFrom<&'static str>, TryFrom<String>, std::borrow::Borrow<str>;
    }
}

mod types_clock {
    use pilgrimage::types::clock::{Clock, SystemClock};

    same! {
        dyn Clock = dyn pilgrimage::types::Clock;
        SystemClock = pilgrimage::types::SystemClock;
    }
}

mod types_code {
    use pilgrimage::types::code::{Code, Outcome};

    same! {
        Code = pilgrimage::types::Code;
        Outcome = pilgrimage::types::Outcome;
    }
}

mod types_limits {
    use pilgrimage::types::limits::{
        ACK_WAIT, ADDRESS_BYTES, ADMIN_BODY_BYTES, BATCH_BYTES, BATCH_RECORDS, BROKER_ID_BYTES,
        COMPACTION_TIMEOUT, CONNECTIONS, COORDINATOR_WAITING, COPYING_KIB, GROUP_COMMIT_BYTES,
        GROUP_MEMBERS, GROUP_NAME_BYTES, GROUPS_PARTITIONS, HEADER_BYTES, HEADERS,
        IDEMPOTENCY_KEY_BYTES, INFLIGHT_PRODUCE_BYTES, JSON_BODY_BYTES, JSON_DEPTH, JSON_RECORDS,
        KEY_BYTES, KEYS_PER_PARTITION, LOCAL_NODES, NODES, PAGE_DEFAULT, PAGE_MAX,
        PARTITION_QUEUE_BYTES, PARTITIONS_PER_NODE, PARTITIONS_PER_TOPIC, POSITIONS_PER_NODE,
        PRODUCERS_PER_PARTITION, QUEUE_ACQUIRE_MAX, QUEUE_DELAY_MS_MAX, QUEUE_DELIVERIES_MAX,
        QUEUE_DELIVERIES_UNLIMITED, QUEUE_ENDS, QUEUE_ENDS_PER_PARTITION, QUEUE_LOCK_MS_MAX,
        QUEUE_MESSAGES, QUEUE_REASON_BYTES, QUEUE_RESERVATIONS, QUEUE_TOPICS, READ_BYTES_DEFAULT,
        READ_BYTES_MAX, READ_RECORDS_DEFAULT, READ_RECORDS_MAX, READ_WAIT_MS_MAX,
        RECORD_BYTES_DEFAULT, RECORD_BYTES_MAX, REPLICATION_FACTOR, SUBSCRIPTION_TOPICS,
        TOPIC_NAME_BYTES, TOPICS_PER_NODE, TRANSACTION_BYTES, TRANSACTION_PARTITIONS,
        UNPACKED_BYTES, UNREAD_ANSWER_BYTES, YOUNG_KEYS_PER_PARTITION, ZSTD_WINDOW_LOG,
    };

    constants! {
        std::time::Duration: ACK_WAIT COMPACTION_TIMEOUT;
        u32: GROUPS_PARTITIONS LOCAL_NODES PARTITIONS_PER_NODE PARTITIONS_PER_TOPIC
            QUEUE_DELIVERIES_MAX QUEUE_DELIVERIES_UNLIMITED QUEUE_LOCK_MS_MAX RECORD_BYTES_DEFAULT
            RECORD_BYTES_MAX REPLICATION_FACTOR ZSTD_WINDOW_LOG;
        u64: QUEUE_DELAY_MS_MAX READ_WAIT_MS_MAX;
        usize: ADDRESS_BYTES ADMIN_BODY_BYTES BATCH_BYTES BATCH_RECORDS BROKER_ID_BYTES CONNECTIONS
            COORDINATOR_WAITING COPYING_KIB GROUP_COMMIT_BYTES GROUP_MEMBERS GROUP_NAME_BYTES
            HEADERS HEADER_BYTES IDEMPOTENCY_KEY_BYTES INFLIGHT_PRODUCE_BYTES JSON_BODY_BYTES
            JSON_DEPTH JSON_RECORDS KEYS_PER_PARTITION KEY_BYTES NODES PAGE_DEFAULT PAGE_MAX
            PARTITION_QUEUE_BYTES POSITIONS_PER_NODE PRODUCERS_PER_PARTITION QUEUE_ACQUIRE_MAX
            QUEUE_ENDS QUEUE_ENDS_PER_PARTITION QUEUE_MESSAGES QUEUE_REASON_BYTES QUEUE_RESERVATIONS
            QUEUE_TOPICS READ_BYTES_DEFAULT READ_BYTES_MAX READ_RECORDS_DEFAULT READ_RECORDS_MAX
            SUBSCRIPTION_TOPICS TOPICS_PER_NODE TOPIC_NAME_BYTES TRANSACTION_BYTES
            TRANSACTION_PARTITIONS UNPACKED_BYTES UNREAD_ANSWER_BYTES YOUNG_KEYS_PER_PARTITION;
    }
}
