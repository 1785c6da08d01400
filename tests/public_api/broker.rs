//! Released names: the crate root and the broker.

mod root {
    use pilgrimage::{
        Broker, api, auth, autoscale, broker, client, cluster, config, coordinator, docs, group,
        http, metadata, partition, placement, producer, queue, record, replication, server,
        storage, tasks, telemetry, types,
    };

    same! {
        Broker = pilgrimage::broker::Broker;
    }
}

mod broker {
    use pilgrimage::broker::{
        AbortTransactionError, Acks, Acquire, Asked, AuthError, AuthOptions, Backup, Broker,
        BrokerError, Brokers, ClusterError, ClusterOptions, ClusterStatus, ConsumeError, Consumer,
        Copying, DEAD_LETTER_HEADERS, DELIVER_AFTER, DELIVER_AT, DamageState, DamagedRange,
        DecodedRecord, DelayedMessage, DelayedPage, Elsewhere, EncryptionError, ExtraOptions,
        FairnessPatch, Fatal, FetchError, Fetched, Finding, FinishedMessages, FinishedOffsets,
        From, GroupDescription, GroupError, GroupRecord, HeldPartition, Lags, ListedGroup,
        ListedQueue, Load, LookupError, MasterKeys, Message, MessageError, MetadataReport,
        NodeDescription, NodeReport, ObjectStorage, ObjectStoreError, ObjectStoreOptions,
        ObjectStoreStatus, ObjectStoreUrl, OffsetReset, OidcOptions, Once, OpenError, Options,
        Page, PartitionCounts, PartitionOffset, PartitionProgress, PartitionStatus,
        PartitionStorage, Passed, PassedAnswer, PassedRequest, Place, Placed, Poll, Polled,
        Portion, Process, Produce, ProduceError, Produced, QueueControls, QueueDescription,
        QueueMessages, QueuePartition, RecordList, Recovered, ReplicaMove, ResetOffsets,
        RestoredBackup, RouteError, SESSION, Scrub, Severity, Skipped, Source, StartOptions,
        Status, Subscription, Timekeeping, TopicDescription, TopicError, TopicSchemaError,
        TopicStorage, Transacted, TransactionRequest, UnknownPartition, UserBroker, Verdict,
        Worker, restore_backup,
    };

    type AccessError = pilgrimage::broker::AccessError<std::fmt::Error>;
    type ConsumerError = pilgrimage::broker::ConsumerError<std::fmt::Error>;
    type Listed = pilgrimage::broker::Listed<u32>;

    same! {
        Acks = pilgrimage::types::Acks;
        AuthError = pilgrimage::auth::AuthError;
        EncryptionError = pilgrimage::metadata::EncryptionError;
        MasterKeys = pilgrimage::metadata::MasterKeys;
        OidcOptions = pilgrimage::auth::OidcOptions;
        Verdict = pilgrimage::tasks::Verdict;
    }

    constants! {
        &str: DELIVER_AFTER DELIVER_AT;
        [&str; 7]: DEAD_LETTER_HEADERS;
        std::time::Duration: SESSION;
    }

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

    some_fields! {
        AuthOptions: admin_password reset_admin_password session_ttl oidc;
        DecodedRecord: record schema_id key_schema_id;
        DelayedMessage: topic partition record due attempts;
        DelayedPage: messages next;
        ExtraOptions: bootstrap_expect master_keys push_allow push_hosts object_store memory_limit
            shutdown_timeout process_memory_limit;
        FairnessPatch: fair key_concurrency key_rate concurrency rate urgent;
        ObjectStoreOptions: url restore upload_interval cache_bytes variables reclaim_generation;
        ObjectStoreStatus: url in_use taken_over restorable_at upload_interval_ms remote_bytes error
            corrupt_objects generation;
        PartitionStorage: partition remote_bytes uploaded_to local_start;
        QueueControls: fair key_concurrency key_rate paused concurrency rate urgent;
        RestoredBackup: taken_at topics bytes expiring;
        TopicStorage: remote_bytes partitions;
    }

    variants! {
        BrokerError: AlreadyRunning NotRunning Open(_) TooMany Elsewhere(_) Closing;
        ClusterError: NodeNotFound(_) TopicNotFound(_) Partition(_)
            BetterCopy{chosen least better most} Refused(_, _) Partly(_, _) Apply(_);
        ConsumeError: Fetch(_) Position{group topic reason code} Closing;
        ConsumerError: Poll(_) Work(_);
        DamageState: Damaged Lost Repaired Differs(_) CutOff;
        Fatal: Metadata Storage Replaced Older;
        FetchError: TopicNotFound(_) TopicUnknown(_) Partition(_) OutOfRange{partition asked end}
            Trimmed{partition asked start} Truncated{partition kept}
            Corrupt{partition offset goes_on} Storage{partition reason} Route(_) Closing;
        From: Earliest Latest Offset(_) Timestamp(_);
        GroupError: Denied(_) Stale(_) NotOwner(_) Moved(_) Name(_) Topic(_) Fetch(_) Produce(_)
            NotItsTopic{queue topic} TransactionTooLarge NotAllThereYet(_) Route(_);
        Once: No Key(_) Sequence(_);
        OpenError: Name(_) Settings(_) NotADirectory(_) Unusable{path reason} Orphaned(_) InUse(_)
            Metadata{path reason} Secret(_) PeerListen{address reason} Gossip{reason} Join{reason}
            Log{partition reason};
        ProduceError: Topic(_) Partition(_) Record{index source} Batch{index source}
            TooLarge{partition} ExpectedSpansPartitions InvalidKey InvalidProducer
            SequenceSpansPartitions KeySpansBatches Grown(_) DiskFull{free} Append(_) Partial(_)
            Route(_);
        RouteError: Partition(_) NoLeader{partition} DataLost{partition}
            Unreachable{partition node reason} EndUnknown{partition}
            ConnectionLost{partition node reason};
        Severity: Critical Warning Notice;
        TopicError: NotFound(_) Partition(_) Exists(_) InvalidName(_) Reserved(_) Settings(_)
            LimitReached(_) BeyondEnd{partition before end} Maintain(_) Metadata(_) Apply(_)
            Route(_) Closing;
    }

    some_variants! {
        AbortTransactionError: NotOpen(_) Committed(_) Coordinator(_);
        AccessError: Auth(_) Broker(_);
        LookupError: NotCompacted(_) Fetch(_);
        MessageError: NotFound(_) InFlight(_) Full(_) NotFinalized Queue(_);
    }

    methods! {
        AbortTransactionError: code;
        Backup: estimated_bytes next_file;
        Broker: abort_kafka_transaction acknowledge acls acquire alter_topic alter_topic_with
            alter_topic_with_cleanup any_partition api_keys authenticate autoscaler
            autoscaler_history bounds can_write cancel_reassign check_position check_schema
            cleanup_settings close cluster cluster_level commit compact_topic compaction_status
            confirmed_bounds consume consume_as consumer create_acl create_api_key damaged
            dead_letters decode_record delete_acl delete_api_key delete_group delete_queue
            delete_schema_version delete_subject delete_topic delete_topic_schema delete_user
            describe_group describe_queue drain_node durability elect elsewhere enable_auth
            encryption failed finalize_upgrade find_schema findings force_trim groups has_majority
            has_node held_by id import_schema import_schema_with_guid is_ready kafka_transactions
            keep_alive lags latest_value leader_elsewhere leads_all leave_group login max_partitions
            name_of new_producer node_named object_storage open open_with options partition_count
            partitions pass_on passed_requests pause_queue peer_address poll process produce
            produce_batches produce_encoded produce_once progress put_queue put_queue_latest_per_key
            put_topic put_topic_with put_topic_with_cleanup put_user queue_controls queue_keys
            queue_messages queues queues_here reassign receive_message record_list recover_topic
            redrive register_schema registry_config registry_mode release remove_node replace_node
            requires_auth reset_group reset_group_as_seen reset_queue reset_registry_config
            reset_registry_mode resolve resume_queue rewrap_data_keys rotate_api_key
            rotate_data_keys schema_by_id schema_version schema_versions set_autoscaler
            set_max_partitions set_queue_fairness set_registry_config set_registry_mode
            set_topic_schema source stats status stop_node subjects subscribe takes_records time
            topic topic_config topic_encryption topic_schema topics transact transact_encoded trim
            user users worker;
        Brokers: MOST close get ids new own own_stopped start stop;
        ClusterError: code;
        ConsumeError: code;
        Consumer: discard finished heartbeat leave poll request skipped;
        FetchError: code goes_on leaves_end_open;
        GroupError: code;
        LookupError: code;
        MessageError: code;
        ObjectStorage: backup final_upload_error offload restore_point_age restore_warnings status
            usage;
        ObjectStoreError: code;
        ObjectStoreOptions: new;
        PartitionOffset: lag;
        PartitionProgress: copied lag;
        PartitionStatus: lag;
        Poll: go_on join;
        Polled: next records;
        ProduceError: code end_offset outcome;
        QueueMessages: cancel delayed delayed_with_key discard redrive;
        QueuePartition: unseen;
        RecordList: count finish held push;
        RouteError: code;
        Source: check_position fetch high_watermark partition reach resolve;
        Status: problems_for_all;
        Subscription: next;
        Timekeeping: describe now resume_retention;
        TopicError: code;
        TopicSchemaError: code;
        UserBroker: acknowledge acquire authorize authorize_subject change_password commit
            create_token delete_topic identity latest_value logout may name poll produce_once
            receive_message;
        Worker: flush lost pipelined request;
    }

    impls! {
        DecodedRecord, DelayedMessage, Finding, FinishedMessages, FinishedOffsets, HeldPartition,
            ListedGroup, ListedQueue, Message, ObjectStoreOptions, OffsetReset, PartitionOffset,
            Place, QueueDescription, QueuePartition, ReplicaMove, RestoredBackup, Skipped, Status,
            TopicDescription, Transacted: Auto, Value;
        Fatal: Auto, Value, Error, Copy;
        RouteError, UnknownPartition: Auto, Value, Error, Serde;
        Copying, Placed, Recovered: Auto, Value, Copy;
        Severity: Auto, Value, Copy, Ord;
        PartitionCounts, PartitionStorage, Scrub: Auto, Value, Copy, Default;
        DamageState, From: Auto, Value, Copy, Serde;
        Asked, DelayedPage, ObjectStoreStatus, Once, Produce, Produced, ResetOffsets, TopicStorage:
            Auto, Value, Default;
        MetadataReport, Page: Auto, Value, Default, Serde;
        DamagedRange: Auto, Value, Display, Serde;
        PartitionProgress, PartitionStatus, PassedAnswer, PassedRequest, StartOptions:
            Auto, Value, Serde;
        AccessError, ConsumerError: Auto, Error;
        ClusterError, ConsumeError, GroupError, LookupError, MessageError, ProduceError, TopicError,
            TopicSchemaError: Auto, Error, Clone;
        FetchError: Auto, Error, Clone, Serde;
        Backup, Elsewhere, Listed: Auto, Debug;
        Acquire, Fetched, Options, Poll, Polled, Portion: Auto, Debug, Clone;
        Process: Auto, Debug, Clone, Copy, PartialEq;
        Load: Auto, Debug, Clone, Copy, PartialEq, Default, Serde;
        ClusterStatus, GroupDescription, NodeDescription: Auto, Debug, Clone, PartialEq;
        NodeReport: Auto, Debug, Clone, PartialEq, Serde;
        AuthOptions, ClusterOptions, ExtraOptions, TransactionRequest: Auto, Debug, Clone, Default;
        BrokerError, OpenError: Shared, Error;
        Consumer, RecordList, Subscription, UserBroker, Worker: Shared, Debug;
        Broker, Brokers, ObjectStorage, QueueMessages, Source: Shared, Debug, Clone;
        Passed: Send, Unpin, Debug;
        ObjectStoreError: Auto, Value, Error;
        ObjectStoreUrl: Auto, Value, Display, FromStr;
        AccessError: std::convert::From<AuthError>;
        BrokerError: std::convert::From<ClusterError>, std::convert::From<OpenError>;
        ClusterError: std::convert::From<UnknownPartition>,
            std::convert::From<pilgrimage::metadata::ApplyError>;
        ConsumeError: std::convert::From<FetchError>;
        ConsumerError: std::convert::From<GroupError>;
        FetchError: std::convert::From<RouteError>, std::convert::From<UnknownPartition>;
        GroupError: std::convert::From<FetchError>, std::convert::From<ProduceError>,
            std::convert::From<RouteError>, std::convert::From<TopicError>,
            std::convert::From<pilgrimage::types::InvalidName>;
        LookupError: std::convert::From<FetchError>;
        MessageError: std::convert::From<FetchError>, std::convert::From<GroupError>;
        ObjectStoreError: std::convert::From<TopicError>;
        OpenError: std::convert::From<pilgrimage::cluster::SecretError>,
            std::convert::From<pilgrimage::types::InvalidName>,
            std::convert::From<pilgrimage::types::InvalidSettings>;
        ProduceError: std::convert::From<RouteError>, std::convert::From<TopicError>,
            std::convert::From<UnknownPartition>,
            std::convert::From<pilgrimage::partition::AppendError>;
        RouteError: std::convert::From<UnknownPartition>;
        TopicError: std::convert::From<RouteError>, std::convert::From<UnknownPartition>,
            std::convert::From<pilgrimage::partition::MaintainError>,
            std::convert::From<pilgrimage::types::InvalidName>,
            std::convert::From<pilgrimage::types::InvalidSettings>;
        TopicSchemaError: std::convert::From<TopicError>;
        AbortTransactionError: Auto, Error, Clone, std::convert::From<GroupError>;
        Timekeeping: Shared, Debug, Copy;
        FairnessPatch: Auto, Value, Default, Serde;
        QueueControls: Auto, Value;
    }

    /// These errors have internal forms with the same names, which users must never get.
    async fn released_errors() {
        use crate::any;
        use pilgrimage::partition::{AppendError, MaintainError, PartitionHandle};
        let _: Option<GroupError> = Broker::groups(any(), any()).await.missing;
        let _: Result<_, GroupError> = Broker::poll(any(), any(), any()).await;
        let _: Result<_, TopicError> = Broker::topic(any(), any()).await;
        let _: Result<_, ProduceError> = Broker::produce_once(any(), any(), any(), any()).await;
        let _: Result<_, ProduceError> = RecordList::push(any(), any()).await;
        let _: Result<_, ProduceError> = RecordList::finish(any(), any()).await;
        let _: Result<_, AppendError> = PartitionHandle::append(any(), any(), any()).await;
        let _: Result<_, MaintainError> = PartitionHandle::trim(any(), any()).await;
        _ = pilgrimage::coordinator::Lost::Refused(any::<AppendError>());
        _ = ProduceError::Record {
            index: 0,
            source: any::<pilgrimage::record::InvalidRecord>(),
        };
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
        _ = Broker::publish_with_ack(any(), any(), "");
        _ = Broker::send_message(any(), any(), "");
        _ = Consumer::each(any(), any(), any(), |_| async { Ok::<(), ()>(()) });
        _ = Consumer::page(any(), any(), |_| async { Ok::<(), ()>(()) });
        _ = Options::new(any(), "");
        _ = Portion::each(any(), |_| any());
        _ = UserBroker::create_topic(any(), any(), 1);
        _ = UserBroker::fetch(
            any(),
            any(),
            any(),
            any::<pilgrimage::types::FetchPosition>(),
            any(),
        );
        _ = UserBroker::send_message(any(), any(), "");
        _ = Worker::each(any(), any(), any(), |_| async { any() });
        _ = Worker::try_each(any(), any(), any(), |_| async { Err("") });
    }
}
