//! Released names: the broker and its basic types.

mod root {
    use pilgrimage::{
        Broker, api, auth, broker, client, cluster, config, coordinator, docs, group, http,
        metadata, partition, placement, producer, queue, record, replication, server, storage,
        tasks, telemetry, types,
    };
}

mod broker {
    use pilgrimage::broker::{
        Acks, Acquire, Asked, Broker, BrokerError, Brokers, ClusterError, ClusterOptions,
        ClusterStatus, ConsumeError, Consumer, Copying, DEAD_LETTER_HEADERS, DELIVER_AFTER,
        DELIVER_AT, DamageState, DamagedRange, Elsewhere, Fatal, FetchError, Fetched, Finding,
        FinishedMessages, FinishedOffsets, From, GroupDescription, GroupError, GroupRecord,
        HeldPartition, Lags, ListedGroup, ListedQueue, Load, Message, MetadataReport,
        NodeDescription, NodeReport, OffsetReset, Once, OpenError, Options, Page, PartitionCounts,
        PartitionOffset, PartitionProgress, PartitionStatus, Passed, PassedAnswer, PassedRequest,
        Place, Placed, Poll, Polled, Portion, Process, Produce, ProduceError, Produced,
        QueueDescription, QueuePartition, RecordList, Recovered, ReplicaMove, ResetOffsets,
        RouteError, SESSION, Scrub, Severity, Skipped, Source, StartOptions, Status, Subscription,
        TopicDescription, TopicError, Transacted, TransactionRequest, UnknownPartition, Verdict,
        Worker,
    };

    type ConsumerError = pilgrimage::broker::ConsumerError<u32>;
    type Listed = pilgrimage::broker::Listed<u32>;

    fields! {
        Acquire: max lock wait make;
        Asked: after limit;
        ClusterOptions: listen advertise http join bootstrap secret rack round_trip;
        ClusterStatus: cluster_id node controller term applied nodes partitions moves findings;
        Copying: node in_sync records bytes;
        DamagedRange: partition offsets bytes found_at state unheard;
        Fetched: batches next high_watermark;
        Finding: severity text hint node topic;
        FinishedMessages: queue actions;
        FinishedOffsets: group member places;
        GroupDescription: group partitions;
        HeldPartition: partition record progress;
        Listed: all missing more;
        ListedGroup: name phase members lag;
        ListedQueue: name partitions;
        Load: records_in bytes_in records_out bytes_out copied_bytes fsyncs cpu;
        Message: topic partition record token attempt lock;
        MetadataReport: leader term last_log applied snapshot;
        NodeDescription: entry name voter heard silent_ms leads replicas in_sync under_replicated
            report;
        NodeReport: version uptime_ms load memory bytes disk_free disk_total can_write problems
            hears metadata damage silent;
        OffsetReset: before after;
        Options: id storage defaults spread keeps_min_insync auto_create_topics maintenance scrub
            cluster waits;
        Page: after limit;
        PartitionCounts: total without_leader under_replicated under_min_in_sync;
        PartitionOffset: topic partition offset bounds waits member;
        PartitionProgress: log_start log_end bytes replicas;
        PartitionStatus: partition record log_start high_watermark log_end stats state replicas;
        Passed: request body reply;
        PassedAnswer: status headers;
        PassedRequest: target chosen headers;
        Place: topic partition offset from;
        Placed: partition offset timestamp;
        Poll: member generation topics instance client session commit position start limit max_bytes
            unpacks wait;
        Polled: member generation assignment missing portions skipped read_from reads_on;
        Portion: topic partition offsets batches;
        Process: memory cpu_seconds;
        Produce: acks expected once;
        Produced: places replayed;
        QueueDescription: settings partitions;
        QueuePartition: topic standing end;
        Recovered: partition leader end;
        ReplicaMove: partition record copies;
        ResetOffsets: topic partition to shift dry_run;
        Scrub: every bytes_per_second;
        Skipped: topic partition offsets;
        StartOptions: id partitions replication storage;
        Status: started_at topics partitions bytes unpacked_bytes disk_free disk_total problems;
        TopicDescription: name id created_at settings records bytes unpacked_bytes unknown;
        Transacted: places replayed;
        TransactionRequest: key records offsets messages;
        UnknownPartition: topic partition partitions;
    }

    variants! {
        Acks: All Leader None;
        BrokerError: AlreadyRunning NotRunning Open TooMany Elsewhere Closing;
        ClusterError: NodeNotFound TopicNotFound Partition BetterCopy Refused Partly Apply;
        ConsumeError: Fetch Position Closing;
        ConsumerError: Poll Work;
        DamageState: Damaged Lost Repaired Differs CutOff;
        Fatal: Metadata Storage Replaced Older;
        FetchError: TopicNotFound TopicUnknown Partition OutOfRange Trimmed Truncated Corrupt
            Storage Route Closing;
        From: Earliest Latest Offset Timestamp;
        GroupError: Denied Stale NotOwner Moved Name Topic Fetch Produce NotItsTopic
            TransactionTooLarge NotAllThereYet Route;
        Once: No Key Sequence;
        OpenError: Name Settings NotADirectory Unusable Orphaned InUse Metadata Secret PeerListen
            Gossip Join Log;
        ProduceError: Topic Partition Record Batch TooLarge ExpectedSpansPartitions InvalidKey
            InvalidProducer SequenceSpansPartitions KeySpansBatches Grown DiskFull Append Partial
            Route;
        RouteError: Partition NoLeader DataLost Unreachable EndUnknown ConnectionLost;
        Severity: Critical Warning Notice;
        TopicError: NotFound Partition Exists InvalidName Reserved Settings LimitReached BeyondEnd
            Maintain Metadata Apply Route Closing;
        Verdict: Accept Release Reject;
    }

    methods! {
        Acks: as_str;
        Broker: acknowledge acquire alter_topic any_partition bounds can_write cancel_reassign
            check_position close cluster commit confirmed_bounds consume consume_as consumer damaged
            dead_letters delete_group delete_queue delete_topic describe_group describe_queue
            drain_node durability elect elsewhere failed groups has_majority has_node held_by id
            keep_alive lags leader_elsewhere leads_all leave_group name_of new_producer node_named
            open options partition_count partitions pass_on passed_requests peer_address poll
            process produce produce_batches produce_once progress put_queue put_topic queues
            queues_here reassign receive_message record_list recover_topic redrive remove_node
            replace_node reset_group reset_group_as_seen reset_queue resolve source stats status
            stop_node subscribe takes_records topic topics transact trim worker;
        Brokers: MOST close get ids new own own_stopped start stop;
        ClusterError: code;
        ConsumeError: code;
        Consumer: discard finished leave poll request skipped;
        FetchError: code goes_on leaves_end_open;
        GroupError: code;
        PartitionOffset: lag;
        PartitionProgress: copied lag;
        PartitionStatus: lag;
        Poll: go_on join;
        Polled: next records;
        ProduceError: code end_offset outcome;
        QueuePartition: unseen;
        RecordList: count finish held push;
        RouteError: code;
        Source: check_position fetch high_watermark partition reach resolve;
        Status: problems_for_all;
        Subscription: next;
        TopicError: code;
        Worker: request;
    }

    fn generic_methods() {
        use crate::any;
        _ = Broker::create_topic(any(), any(), 1);
        _ = Broker::fetch(
            any(),
            any(),
            any(),
            any::<pilgrimage::types::FetchPosition>(),
            any(),
        );
        _ = Broker::new(any(), any(), any(), "");
        _ = Broker::poll_into(any(), any(), any(), |_| ());
        _ = Broker::publish_with_ack(any(), any(), any::<pilgrimage::record::Record>());
        _ = Broker::send_message(any(), any(), any::<pilgrimage::record::Record>());
        _ = Consumer::each(any(), any(), any(), |_| async { Ok::<(), ()>(()) });
        _ = Consumer::page(any(), any(), |_| async { Ok::<(), ()>(()) });
        _ = Options::new(any(), "");
        _ = Portion::each(any(), |_| any());
        _ = Worker::each(any(), any(), any(), |_| async { any() });
    }
}

mod record {
    use pilgrimage::record::{
        Assignment, Batch, BatchBuilder, BatchError, Codec, DELIVER_AFTER, DELIVER_AT, Extension,
        Fingerprint, Format, HEADER_LEN, Header, HeaderError, InvalidRecord, Key, MAGIC,
        MAX_TIMESTAMP, Mark, PartOf, Producer, Record, RecordRef, Records, Sent, StoredRecord,
        assign, flags, hash_key, is_marked, murmur2, partition_for_key, seal, split_batches,
    };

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
        BatchError: Header Truncated TooLarge Checksum Unpack Malformed Record;
        Codec: None Zstd;
        Format: Binary Text Json;
        HeaderError: Short Magic Checksum Field;
        InvalidRecord: TooLarge KeyTooLarge Timestamp HeaderName TooManyHeaders Due DueTooLate
            NotText TooDeep HalfSurrogate NotJson;
    }

    methods! {
        Batch: bytes check compressed may_merge merged part_of rechained take unpack verify
            with_key;
        BatchBuilder: batch_len build is_empty len marked push with_capacity;
        Fingerprint: add add_bytes finish;
        Header: end_offset is_marked parse parse_assigned write;
        Key: is_of_same_request;
        Mark: of;
        Record: check size;
        RecordRef: header_count headers size to_stored;
    }

    fn generic_methods() {
        use crate::any;
        _ = Record::binary("");
        _ = Record::json(&());
        _ = Record::text(String::new());
        _ = Record::with_header(any(), String::new(), "");
        _ = Record::with_key(any(), "");
    }
}

mod record_flags {
    use pilgrimage::record::flags::{APPEND_TIME, KNOWN_LOG};
}

mod record_seal {
    use pilgrimage::record::seal::{SealError, SealingKey};

    variants! {
        SealError: NotSealed Rejected;
    }

    methods! {
        SealingKey: from_bytes generate open seal;
    }
}

mod tasks {
    use pilgrimage::tasks::{Tasks, Unfinished, Verdict};

    fields! {
        Unfinished: panicked late;
    }

    methods! {
        Tasks: new running shutdown stop stopping;
    }

    fn generic_methods() {
        use crate::any;
        Tasks::spawn(any(), any(), async {});
    }
}

mod telemetry {
    use pilgrimage::telemetry::{
        AWAY_NODES, BROKER_STARTS, BROKER_STOPS, BYTES_IN, BYTES_OUT, COMPRESSION_SAVED_BYTES,
        CONNECTIONS, CONTROLLER, COORDINATOR_AUDITS, COORDINATORS_ASTRAY, CORRUPT_READS,
        DAMAGED_RANGES, DISK_FREE, DISK_TOTAL, DUPLICATES, FSYNC_SECONDS, FSYNCS, GROUP_LAG,
        INVARIANT_VIOLATIONS, NODES_FENCED, OFFLINE_PARTITIONS, PEER_REFUSED, QUEUE_DIED,
        QUEUE_MESSAGES, RECORDS_IN, RECORDS_OUT, RECOVERY_TRUNCATED_BYTES, REPAIRED_RANGES,
        REPLICATED_BYTES, REQUEST_SECONDS, REQUESTS, RETENTION_DELETED_BYTES, RETENTION_PAUSED,
        SCRUBBED_BYTES, Stats, UNCLEAN_ELECTIONS, UNDER_MIN_IN_SYNC, UNDER_REPLICATED,
    };

    fields! {
        Stats: records_in bytes_in records_out bytes_out fsyncs_begun fsyncs late_fsyncs fsync_nanos
            duplicates recovery_truncated_bytes corrupt_reads unmended_reads compression_saved_bytes
            retention_deleted_bytes replicated_bytes scrubbed_bytes damaged_ranges repaired_ranges;
    }

    methods! {
        Stats: counters fsynced;
    }
}

mod types {
    use pilgrimage::types::{
        Acks, BrokerId, COPIES, Code, Compression, Durability, FetchPosition, GroupName,
        Incarnation, InvalidName, InvalidSettings, LeaderEpoch, NodeId, Offset, Outcome, Partition,
        PartitionEpoch, PartitionRecord, ReadReplica, Replica, RoundTrip, Shape, SystemClock,
        Timestamp, TimestampType, TopicId, TopicName, TopicPartition, TopicPatch, TopicSettings,
        UncleanElection, clock, code, limits, majority_above_two, parse_span,
    };

    type Clock = dyn pilgrimage::types::Clock;

    fields! {
        FetchPosition: offset epoch;
        InvalidName: what name why;
        InvalidSettings: setting why;
        PartitionRecord: replicas leader leader_epoch partition_epoch isr elr last_known_elr adding
            removing unclean_epochs unclean_ends pinned interim_min added_at first_epoch;
        Replica: node generation;
        Shape: id partitions;
        TopicPartition: topic partition;
        TopicSettings: partitions replication_factor min_insync_replicas retention_ms
            retention_bytes segment_bytes segment_ms compression timestamp_type max_record_bytes
            durability unclean_election auto_replication;
    }

    variants! {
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

    methods! {
        BrokerId: as_str;
        Clock: now;
        Code: ALL as_str meaning outcome retryable status;
        FetchPosition: parse;
        GroupName: as_str;
        NodeId: of_disk;
        Offset: ZERO;
        PartitionRecord: lost_from min_insync replica;
        RoundTrip: MILLIS from_millis get;
        TopicName: as_str is_internal;
        TopicSettings: kept_ms of_new_topic satisfies with;
    }
}

mod types_clock {
    use pilgrimage::types::clock::{Clock, SystemClock};
}

mod types_code {
    use pilgrimage::types::code::{Code, Outcome};
}

mod types_limits {
    use pilgrimage::types::limits::{
        ACK_WAIT, ADDRESS_BYTES, ADMIN_BODY_BYTES, BATCH_BYTES, BATCH_RECORDS, BROKER_ID_BYTES,
        CONNECTIONS, COORDINATOR_WAITING, COPYING_KIB, GROUP_COMMIT_BYTES, GROUP_MEMBERS,
        GROUP_NAME_BYTES, GROUPS_PARTITIONS, HEADER_BYTES, HEADERS, IDEMPOTENCY_KEY_BYTES,
        INFLIGHT_PRODUCE_BYTES, JSON_BODY_BYTES, JSON_DEPTH, JSON_RECORDS, KEY_BYTES,
        KEYS_PER_PARTITION, LOCAL_NODES, NODES, PAGE_DEFAULT, PAGE_MAX, PARTITION_QUEUE_BYTES,
        PARTITIONS_PER_NODE, PARTITIONS_PER_TOPIC, POSITIONS_PER_NODE, PRODUCERS_PER_PARTITION,
        QUEUE_ACQUIRE_MAX, QUEUE_DELAY_MS_MAX, QUEUE_DELIVERIES_MAX, QUEUE_ENDS,
        QUEUE_ENDS_PER_PARTITION, QUEUE_LOCK_MS_MAX, QUEUE_MESSAGES, QUEUE_REASON_BYTES,
        QUEUE_RESERVATIONS, QUEUE_TOPICS, READ_BYTES_DEFAULT, READ_BYTES_MAX, READ_RECORDS_DEFAULT,
        READ_RECORDS_MAX, READ_WAIT_MS_MAX, RECORD_BYTES_DEFAULT, RECORD_BYTES_MAX,
        REPLICATION_FACTOR, SUBSCRIPTION_TOPICS, TOPIC_NAME_BYTES, TOPICS_PER_NODE,
        TRANSACTION_BYTES, TRANSACTION_PARTITIONS, UNPACKED_BYTES, UNREAD_ANSWER_BYTES,
        YOUNG_KEYS_PER_PARTITION, ZSTD_WINDOW_LOG,
    };
}
