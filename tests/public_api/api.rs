//! Released names: the types of the HTTP API.

mod api {
    use pilgrimage::api::v1;
}

mod api_v1 {
    use pilgrimage::api::v1::{
        Ack, AcknowledgeRequest, Acknowledged, Acl, AclList, AclOperation, AclResource, AclRule,
        AcquireRequest, Acquired, Addressed, ApiKey, ApiKeyList, AssignedTopic, AuthMethod,
        Autoscaler, AutoscalerDecision, AutoscalerFailure, AutoscalerHistory, AutoscalerLoad,
        AutoscalerPoint, AutoscalerPolicy, AutoscalerStep, AutoscalerTarget, BATCHES,
        BatchPosition, BrokerRef, CLOUDEVENT, CLOUDEVENT_BATCH, CleanupPatch, CleanupPolicy,
        CleanupSettings, Cluster, ClusterHistory, ClusterNode, CommitRequest, Compacted,
        CompactedPartition, CompactionStatus, CompatibilityLevel, CompatibilityPolicy,
        CompatibilityReport, ConsumeMessage, CopyInfo, Copying, DEFAULT_GROUP, DEFAULT_TOPIC,
        DamagedRange, DeadLetters, DecodedPage, DecodedRecord, DeliveryAttempt, Effect, Elect,
        Encryption, Finding, Group, GroupLag, GroupList, GroupMember, GroupOffset, GroupOffsets,
        GroupPosition, GroupRecord, GroupState, GroupSummary, HEADER_ATTEMPT, HEADER_DURABILITY,
        HEADER_HIGH_WATERMARK, HEADER_IDEMPOTENCY_KEY, HEADER_KEY, HEADER_LEADER_EPOCH,
        HEADER_MEMBERSHIP, HEADER_NEXT, HEADER_OFFSET, HEADER_PARTITION, HEADER_PREFIX,
        HEADER_PRODUCER_EPOCH, HEADER_PRODUCER_ID, HEADER_PRODUCER_SEQUENCE, HEADER_REDIRECT,
        HEADER_REPLAYED, HEADER_SCHEMA_ID, HEADER_SUBSCRIPTION, HEADER_TEST, HEADER_TIMESTAMP,
        HEADER_TOMBSTONE, HEADER_TOPIC, HEADER_VALUES, HeaderValues, Headers, Health,
        HeldPartition, HeldPartitionList, Identity, LeaveRequest, LoadPoint, Login, Membership,
        Message, MetadataReport, NDJSON, NewApiKey, NewProducer, NewRecord, Node, NodeHistory,
        NodeList, NodeLoad, NodeMasterKeys, NodeReport, OffsetMoved, PROBLEM, PartitionCounts,
        PartitionEncryption, PartitionInfo, PartitionList, PasswordChange, PollRequest, Polled,
        Position, Problem, ProduceRequest, Produced, ProducedBatches, ProducerStamp, Published,
        Queue, QueueBacklog, QueueCounts, QueueList, QueuePartition, QueuePatch, QueueSettings,
        QueueSummary, Quota, Reassign, Record, RecordPage, Recover, Recovered, RecoveredPartition,
        RedriveRequest, Redriven, RegistryConfig, RegistryError, RegistryMode, Reject, Release,
        Renew, Replace, ReplicaMove, ResetRequest, ResetResult, RewrappedKeys, RotateSecretRequest,
        RotatedKeys, SCHEMA_REGISTRY, SSE, SchemaDefinition, SchemaReference, SchemaType,
        SchemaVersion, SendMessage, Session, SkippedRecords, StartBroker, StreamAck,
        SubjectBinding, Subscription, SubscriptionFilter, SubscriptionList, SubscriptionPatch,
        SubscriptionState, Topic, TopicAutoscaling, TopicDetails, TopicEncryption, TopicHealth,
        TopicHealthList, TopicList, TopicPatch, TopicSchema, TopicSummary, Transacted,
        TransactionGroup, TransactionQueue, TransactionRequest, Trimmed, User, UserList, UserPatch,
        VersionId, record_of_line,
    };

    same! {
        AclOperation = pilgrimage::auth::AclOperation;
        AclResource = pilgrimage::auth::AclResource;
        AclRule = pilgrimage::auth::AclRule;
        AuthMethod = pilgrimage::auth::AuthMethod;
        CleanupPatch = pilgrimage::types::CleanupPatch;
        CleanupPolicy = pilgrimage::types::CleanupPolicy;
        CleanupSettings = pilgrimage::types::CleanupSettings;
        Effect = pilgrimage::auth::Effect;
        Quota = pilgrimage::auth::Quota;
        TopicPatch = pilgrimage::types::TopicPatch;
    }

    constants! {
        &str: BATCHES CLOUDEVENT CLOUDEVENT_BATCH DEFAULT_GROUP DEFAULT_TOPIC HEADER_ATTEMPT
            HEADER_DURABILITY HEADER_HIGH_WATERMARK HEADER_IDEMPOTENCY_KEY HEADER_KEY
            HEADER_LEADER_EPOCH HEADER_MEMBERSHIP HEADER_NEXT HEADER_OFFSET HEADER_PARTITION
            HEADER_PREFIX HEADER_PRODUCER_EPOCH HEADER_PRODUCER_ID HEADER_PRODUCER_SEQUENCE
            HEADER_REDIRECT HEADER_REPLAYED HEADER_SCHEMA_ID HEADER_SUBSCRIPTION HEADER_TEST
            HEADER_TIMESTAMP HEADER_TOMBSTONE HEADER_TOPIC HEADER_VALUES NDJSON PROBLEM
            SCHEMA_REGISTRY SSE;
    }

    fields! {
        AcknowledgeRequest: accept release reject renew;
        Acknowledged: acknowledged lost;
        AcquireRequest: max lock wait topics;
        Acquired: messages;
        AssignedTopic: topic partitions;
        BatchPosition: partition base_offset count append_time;
        BrokerRef: id;
        Cluster: cluster_id node controller term applied nodes partitions moves findings;
        ClusterNode: id name number status draining replaced_by controller url peer rack incarnation
            registered_at voter heard silent_ms leads replicas in_sync under_replicated report;
        CommitRequest: member generation commit;
        ConsumeMessage: id topic group timeout_ms;
        CopyInfo: node role eligible lag;
        Copying: node in_sync copied total bytes;
        DamagedRange: topic partition from to bytes found_at state text;
        DeadLetters: topic records;
        Elect: node unclean;
        Finding: severity text hint node topic;
        Group: group state generation members offsets lag;
        GroupList: groups next_page_token missing;
        GroupMember: member instance client topics assignment;
        GroupOffset: topic partition offset high_watermark lag lag_ms member;
        GroupOffsets: offsets;
        GroupPosition: topic partition offset from;
        GroupRecord: topic record;
        GroupSummary: group state members lag;
        Health: status problems;
        HeldPartition: topic partition leader copy replicas in_sync bytes;
        HeldPartitionList: partitions next_page_token;
        LeaveRequest: member;
        Membership: member generation assignment missing next skipped;
        Message: token attempt lock_ms topic record;
        MetadataReport: role leader term last_log applied snapshot;
        NewProducer: id epoch;
        NewRecord: key key_base64 value value_base64 headers timestamp partition;
        Node: id version started_at storage brokers topics partitions bytes unpacked_bytes disk_free
            disk_total memory cpu_seconds records_in bytes_in records_out bytes_out fsyncs
            fsync_seconds requests connections state;
        NodeList: nodes;
        NodeLoad: records_in bytes_in records_out bytes_out copied_bytes fsyncs cpu;
        NodeReport: version uptime_ms load memory bytes disk_free disk_total can_write problems
            hears metadata damage;
        OffsetMoved: topic partition before after;
        PartitionCounts: total without_leader under_replicated under_min_in_sync;
        PartitionInfo: partition leader leader_epoch replicas isr copies unclean_epochs log_start
            high_watermark log_end bytes unpacked_bytes segments state;
        PartitionList: partitions;
        PollRequest: topics member generation instance commit position start limit max_bytes wait
            session_timeout;
        Polled: membership records;
        Position: partition offset timestamp;
        Problem: kind title status detail code retryable outcome end_offset partition start_offset
            line acknowledged;
        ProduceRequest: records producer;
        Produced: records durability;
        ProducedBatches: batches durability;
        ProducerStamp: id epoch sequence;
        Published: position durability;
        Queue: queue settings counts partitions;
        QueueCounts: ready in_flight delayed dead expired;
        QueueList: queues next_page_token missing;
        QueuePartition: topic partition done counts;
        QueuePatch: topics start lock max_deliveries backoff max_backoff key_ordered dead_letter
            max_in_flight keep_unfinished;
        QueueSettings: topics lock_ms max_deliveries backoff_ms max_backoff_ms key_ordered
            dead_letter max_in_flight keep_unfinished;
        QueueSummary: queue counts;
        Reassign: nodes;
        Record: partition offset timestamp key key_base64 value value_base64 headers;
        RecordPage: records next high_watermark;
        Recover: accept_data_loss;
        Recovered: partitions;
        RecoveredPartition: partition leader log_end;
        RedriveRequest: max;
        Redriven: redriven;
        Reject: token reason;
        Release: token delay;
        Renew: token lock;
        Replace: by;
        ReplicaMove: topic partition adding removing;
        ResetRequest: topic partition to shift dry_run;
        ResetResult: offsets dry_run;
        SendMessage: id message topic key;
        SkippedRecords: topic partition from to;
        StartBroker: id partitions replication storage;
        StreamAck: acknowledged positions durability done;
        Topic: name id created_at partitions replication_factor min_insync_replicas retention_ms
            retention_bytes segment_bytes segment_ms compression timestamp_type max_record_bytes
            durability unclean_election auto_replication;
        TopicList: topics next_page_token;
        TopicSummary: topic records bytes unknown_partitions;
        Transacted: records durability;
        TransactionGroup: group member generation commit;
        TransactionQueue: queue accept release reject;
        TransactionRequest: records group queue;
        Trimmed: log_start;
    }

    some_fields! {
        Acl: id rule;
        AclList: acls;
        ApiKey: id key user name created_at expires_at;
        ApiKeyList: api_keys;
        Autoscaler: policy provider nodes desired reason load step failure decisions;
        AutoscalerDecision: at action from to reason;
        AutoscalerFailure: message attempts retry_at;
        AutoscalerHistory: points;
        AutoscalerLoad: cpu bytes_in_per_second disk reporting;
        AutoscalerPoint: at nodes desired load target;
        AutoscalerPolicy: enabled min_nodes max_nodes target scale_up_after scale_down_after;
        AutoscalerStep: phase node to since;
        AutoscalerTarget: cpu bytes_in_per_second disk;
        ClusterHistory: now interval_ms nodes missing;
        Compacted: saved_bytes removed_records duration_ms partitions;
        CompactedPartition: partition saved_bytes removed_records bytes compacted_to;
        CompactionStatus: saved_bytes removed_records last_run last_run_ms unknown_partitions;
        CompatibilityReport: is_compatible messages;
        DecodedPage: records next high_watermark;
        DecodedRecord: record schema_id key_schema_id;
        DeliveryAttempt: timestamp id topic partition offset records attempt status error
            duration_ms;
        Encryption: enabled master_key previous_master_keys nodes;
        GroupLag: lag;
        Identity: name roles method expires_at;
        LoadPoint: at records_in bytes_in records_out bytes_out copied_bytes fsyncs cpu;
        Login: username password;
        NewApiKey: user name expires_in;
        NodeHistory: node points;
        NodeMasterKeys: node master_keys;
        PartitionEncryption: partition encrypted_from has_plaintext;
        PasswordChange: current_password password;
        QueueBacklog: backlog;
        RegistryConfig: compatibility_level compatibility_policy normalize;
        RegistryError: error_code message;
        RewrappedKeys: master_key rewrapped;
        RotateSecretRequest: overlap;
        RotatedKeys: topics;
        SchemaDefinition: schema schema_type references metadata rule_set;
        SchemaReference: name subject version;
        SchemaVersion: subject version id guid definition deleted;
        Session: token expires_at;
        SubjectBinding: subject;
        Subscription: name secret state paused_reason topics url filter concurrency rate_limit
            key_ordered timeout_ms max_deliveries backoff_ms max_backoff_ms header_count batch
            dead_letter owner created_at previous_secret_expires_at backlog counts node delivered
            failed rate last_error recent_attempts;
        SubscriptionFilter: key header json text;
        SubscriptionList: subscriptions next_page_token;
        SubscriptionPatch: topics url start filter concurrency rate_limit key_ordered timeout
            max_deliveries backoff max_backoff headers batch;
        TopicAutoscaling: max_partitions;
        TopicDetails: topic cleanup compaction;
        TopicEncryption: enabled data_key partitions;
        TopicHealth: name without_leader under_replicated under_min_in_sync;
        TopicHealthList: topics;
        TopicSchema: key value;
        User: name roles has_password limits created_at;
        UserList: users;
        UserPatch: password roles limits;
    }

    variants! {
        Ack: Fsync Replicated Leader None;
        GroupState: Empty Stable Reconciling;
        HeaderValues: One(_) Many(_);
        Headers: Map(_) Pairs(_);
    }

    some_variants! {
        CompatibilityLevel: None Backward Forward Full BackwardTransitive ForwardTransitive
            FullTransitive;
        CompatibilityPolicy: Strict Lenient;
        RegistryMode: Readwrite Readonly Import;
        SchemaType: Avro Json Protobuf;
        SubscriptionState: Active Probing Paused;
        VersionId: Latest Number(_);
    }

    methods! {
        AutoscalerPolicy: new;
        RegistryError: ID_DIFFERS INCOMPATIBLE INVALID_LEVEL INVALID_MODE INVALID_SCHEMA
            INVALID_SUBJECT INVALID_VERSION NOT_PERMITTED NO_CONFIG NO_LEADER NO_MODE REFERENCED
            SCHEMA_NOT_FOUND STORE SUBJECT_NOT_FOUND SUBJECT_NOT_SOFT_DELETED SUBJECT_SOFT_DELETED
            TIMEOUT TOO_LARGE VERSION_NOT_FOUND VERSION_NOT_SOFT_DELETED VERSION_SOFT_DELETED
            status;
        SchemaDefinition: with_reference;
        SubscriptionState: as_str;
        Topic: new;
        UserPatch: limits;
    }

    impls! {
        Problem, RegistryError: Auto, Value, Error, Serde, ToSchema;
        CompatibilityLevel, CompatibilityPolicy, RegistryMode, SchemaType:
            Auto, Value, Copy, Default, Display, FromStr, Serde, ToSchema;
        PartitionCounts, QueueCounts, RegistryConfig, TopicAutoscaling:
            Auto, Value, Copy, Default, Serde, ToSchema;
        VersionId: Auto, Value, Copy, Display, FromStr;
        Ack, BatchPosition, GroupLag, GroupState, NewProducer, Position, ProducerStamp,
            QueueBacklog, SubscriptionState: Auto, Value, Copy, Serde, ToSchema;
        SchemaReference: Auto, Value, Ord, Serde, ToSchema;
        AcknowledgeRequest, AcquireRequest, CommitRequest, CompactionStatus, Membership,
            PollRequest, QueuePatch, RedriveRequest, Replace, ResetRequest, RotateSecretRequest,
            SchemaDefinition, SubscriptionFilter, SubscriptionPatch, TopicEncryption, TopicHealth,
            TopicSchema: Auto, Value, Default, Serde, ToSchema;
        TopicDetails: Auto, Value, Serde;
        Acknowledged, Acl, AclList, ApiKey, ApiKeyList, AssignedTopic, AutoscalerDecision,
            AutoscalerFailure, AutoscalerStep, BrokerRef, Compacted, CompactedPartition,
            CompatibilityReport, ConsumeMessage, CopyInfo, Copying, DamagedRange, DeliveryAttempt,
            Elect, Encryption, Finding, Group, GroupList, GroupMember, GroupOffset, GroupOffsets,
            GroupPosition, GroupSummary, HeaderValues, Headers, Health, HeldPartition,
            HeldPartitionList, Identity, LeaveRequest, MetadataReport, NodeMasterKeys, OffsetMoved,
            PartitionEncryption, PartitionInfo, PartitionList, Produced, ProducedBatches, Published,
            Queue, QueueList, QueuePartition, QueueSettings, QueueSummary, Reassign, Recover,
            Recovered, RecoveredPartition, Redriven, Reject, Release, Renew, ReplicaMove,
            ResetResult, RewrappedKeys, RotatedKeys, SchemaVersion, SendMessage, SkippedRecords,
            StartBroker, StreamAck, SubjectBinding, Topic, TopicHealthList, TopicList, TopicSummary,
            Transacted, TransactionGroup, TransactionQueue, Trimmed, User, UserList:
            Auto, Value, Serde, ToSchema;
        AutoscalerLoad, AutoscalerTarget:
            Auto, Debug, Clone, Copy, PartialEq, Default, Serde, ToSchema;
        LoadPoint, NodeLoad: Auto, Debug, Clone, Copy, PartialEq, Serde, ToSchema;
        AutoscalerHistory, AutoscalerPolicy:
            Auto, Debug, Clone, PartialEq, Default, Serde, ToSchema;
        Autoscaler, AutoscalerPoint, Cluster, ClusterHistory, ClusterNode, Node, NodeHistory,
            NodeList, NodeReport, Subscription, SubscriptionList:
            Auto, Debug, Clone, PartialEq, Serde, ToSchema;
        NewRecord, ProduceRequest, TransactionRequest, UserPatch:
            Auto, Debug, Clone, Default, Serde, ToSchema;
        DecodedPage, DecodedRecord: Auto, Debug, Clone, Serde;
        Acquired, DeadLetters, GroupRecord, Login, Message, NewApiKey, PasswordChange, Polled,
            Record, RecordPage, Session: Auto, Debug, Clone, Serde, ToSchema;
        RegistryConfig: From<CompatibilityLevel>;
        RegistryError: axum::response::IntoResponse;
        Reject: From<String>;
        Release: From<String>;
        VersionId: From<u32>;
    }

    fn generic_methods() {
        use crate::any;
        _ = NewApiKey::new("", "");
        _ = Problem::new(any(), "");
        _ = SchemaDefinition::new(any(), "");
        _ = SchemaReference::new("", "", any());
        _ = TopicSchema::with_key(any(), "");
        _ = TopicSchema::with_value(any(), "");
        _ = UserPatch::password(any(), "");
        _ = UserPatch::roles(any(), [""]);
    }
}
