//! Released names: the types of the HTTP API.

mod api {
    use pilgrimage::api::v1;
}

mod api_v1 {
    use pilgrimage::api::v1::{
        AbortKafkaTransaction, AccountPart, Ack, AcknowledgeRequest, Acknowledged, Acl, AclList,
        AclOperation, AclResource, AclRule, AcquireRequest, Acquired, Addressed, ApiKey,
        ApiKeyList, ApiKeyRotation, AssignedTopic, AttemptQuery, AuthMethod, Autoscaler,
        AutoscalerDecision, AutoscalerFailure, AutoscalerHistory, AutoscalerLoad, AutoscalerPoint,
        AutoscalerPolicy, AutoscalerStep, AutoscalerTarget, BATCHES, BatchPosition, BrokerRef,
        CLOUDEVENT, CLOUDEVENT_BATCH, ChangeImpact, ChosenLetters, CleanupPatch, CleanupPolicy,
        CleanupSettings, Cluster, ClusterDetails, ClusterHistory, ClusterLevel, ClusterMemory,
        ClusterNode, ClusterNodeDetails, ClusterReport, ClusterTime, CommitRequest, Compacted,
        CompactedPartition, CompactionStatus, CompatibilityLevel, CompatibilityPolicy,
        CompatibilityReport, ConsumeMessage, ConsumerHealth, ConsumerHealthList, ConsumerKind,
        ConsumerProblem, ConsumerTrace, CopyInfo, Copying, DEFAULT_EVENT_TYPE_FROM, DEFAULT_GROUP,
        DEFAULT_TOPIC, DamagedRange, DeadLetterId, DeadLetters, DecodedPage, DecodedRecord,
        DelayedMessage, DelayedMessages, DeliveryAttempt, DeliveryAttempts, Discarded, DryRun,
        DryRunAction, DryRunRefusal, DryRunResult, DryRunStep, Effect, Elect, Encryption,
        ExpiringTopic, Finding, FindingDetails, FindingKind, Group, GroupHistory, GroupLag,
        GroupList, GroupMember, GroupOffset, GroupOffsets, GroupPoint, GroupPosition, GroupRecord,
        GroupState, GroupSummary, HEADER_ATTEMPT, HEADER_DURABILITY, HEADER_ESTIMATED_BYTES,
        HEADER_HIGH_WATERMARK, HEADER_IDEMPOTENCY_KEY, HEADER_KEY, HEADER_LEADER_EPOCH,
        HEADER_MEMBERSHIP, HEADER_NEXT, HEADER_OFFSET, HEADER_PARTITION, HEADER_PREFIX,
        HEADER_PRODUCER_EPOCH, HEADER_PRODUCER_ID, HEADER_PRODUCER_SEQUENCE, HEADER_REDIRECT,
        HEADER_REPLAYED, HEADER_SCHEMA_ID, HEADER_SUBSCRIPTION, HEADER_TEST, HEADER_TIMESTAMP,
        HEADER_TOMBSTONE, HEADER_TOPIC, HEADER_VALUES, HEADER_WARNING, HeaderValues, Headers,
        Health, HealthState, HeldPartition, HeldPartitionList, Identity, Impact, InvalidJobId,
        IssuedToken, Job, JobId, JobList, JobProgress, JobResult, KafkaTransaction,
        KafkaTransactionList, KafkaTransactionState, KeyBacklog, KeyBacklogs, KeyLimit,
        LeaveRequest, LoadPoint, Login, LoginMethods, Membership, Message, MessageState,
        MetadataReport, MissedTimes, NDJSON, NewApiKey, NewProducer, NewRecord, NewToken, Node,
        NodeHistory, NodeLevels, NodeList, NodeLoad, NodeMasterKeys, NodeMemory, NodeReport,
        ObjectKind, ObjectName, ObjectStore, ObjectStoreState, Offloaded, OffloadedPartition,
        OffsetMoved, OidcCallback, OidcLogin, OidcRedirect, PROBLEM, PartUser, PartitionCounts,
        PartitionDetails, PartitionDetailsList, PartitionEncryption, PartitionInfo, PartitionList,
        PartitionTiers, PasswordChange, Permissions, PlannedAction, PlannedChange, PlannedChanges,
        PollRequest, Polled, Position, Problem, ProduceRequest, Produced, ProducedBatches,
        ProducerStamp, Published, Queue, QueueBacklog, QueueConfigPatch, QueueCounts, QueueDetails,
        QueueExits, QueueHistory, QueueItem, QueueItems, QueueList, QueuePartition, QueuePatch,
        QueuePoint, QueueSettings, QueueSummary, Quota, RESULTS_SUFFIX, Reassign, Record,
        RecordPage, Recover, Recovered, RecoveredPartition, RedriveOutcome, RedriveRequest,
        Redriven, RefusalCause, RegistryConfig, RegistryError, RegistryMode, Reject, Release,
        ReleaseWithReason, Renew, Replace, ReplayRequest, ReplicaMove, ResetRequest, ResetResult,
        RetentionHold, RewrappedKeys, RotateSecretRequest, RotatedKeys, SCHEDULE_MANUAL,
        SCHEDULE_NAME, SCHEDULE_TIME, SCHEMA_REGISTRY, SSE, Schedule, ScheduleList,
        ScheduleProblem, ScheduleSettings, ScheduleState, SchemaDefinition, SchemaReference,
        SchemaType, SchemaVersion, SendMessage, Session, SignatureEncoding, SkippedRecords, Snooze,
        Source, SourceList, SourceRefusal, SourceScheme, SourceSettings, StartBroker, StreamAck,
        SubjectBinding, Subscription, SubscriptionFilter, SubscriptionList, SubscriptionPatch,
        SubscriptionState, TAR, TierPatch, TierSettings, Topic, TopicAutoscaling, TopicDetails,
        TopicEncryption, TopicHealth, TopicHealthList, TopicList, TopicPatch, TopicSchema,
        TopicSummary, Trace, TraceSearch, TracedRecord, Transacted, TransactionGroup,
        TransactionQueue, TransactionRequest, Trimmed, UnsearchedRecords, User, UserList,
        UserPatch, VersionId, record_of_line,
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
        TierPatch = pilgrimage::types::TierPatch;
        TierSettings = pilgrimage::types::TierSettings;
        TopicPatch = pilgrimage::types::TopicPatch;
    }

    constants! {
        &str: BATCHES CLOUDEVENT CLOUDEVENT_BATCH DEFAULT_EVENT_TYPE_FROM DEFAULT_GROUP
            DEFAULT_TOPIC HEADER_ATTEMPT HEADER_DURABILITY HEADER_ESTIMATED_BYTES
            HEADER_HIGH_WATERMARK HEADER_IDEMPOTENCY_KEY HEADER_KEY HEADER_LEADER_EPOCH
            HEADER_MEMBERSHIP HEADER_NEXT HEADER_OFFSET HEADER_PARTITION HEADER_PREFIX
            HEADER_PRODUCER_EPOCH HEADER_PRODUCER_ID HEADER_PRODUCER_SEQUENCE HEADER_REDIRECT
            HEADER_REPLAYED HEADER_SCHEMA_ID HEADER_SUBSCRIPTION HEADER_TEST HEADER_TIMESTAMP
            HEADER_TOMBSTONE HEADER_TOPIC HEADER_VALUES HEADER_WARNING NDJSON PROBLEM RESULTS_SUFFIX
            SCHEDULE_MANUAL SCHEDULE_NAME SCHEDULE_TIME SCHEMA_REGISTRY SSE TAR;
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
        AbortKafkaTransaction: id;
        AccountPart: name unit size used users;
        Acl: id rule warning;
        AclList: acls transaction_acls;
        ApiKey: id key user name created_at expires_at access_key subscriptions schedules
            previous_key_expires_at sources;
        ApiKeyList: api_keys;
        ApiKeyRotation: overlap expires_in;
        AttemptQuery: message failed since limit page_token;
        Autoscaler: policy provider nodes desired reason load step failure decisions;
        AutoscalerDecision: at action from to reason;
        AutoscalerFailure: message attempts retry_at;
        AutoscalerHistory: points;
        AutoscalerLoad: cpu bytes_in_per_second disk reporting;
        AutoscalerPoint: at nodes desired load target;
        AutoscalerPolicy: enabled min_nodes max_nodes target scale_up_after scale_down_after;
        AutoscalerStep: phase node to since;
        AutoscalerTarget: cpu bytes_in_per_second disk;
        ChangeImpact: affects affects_hidden api_keys;
        ChosenLetters: letters;
        ClusterDetails: cluster_id node controller term applied nodes partitions moves findings;
        ClusterHistory: now interval_ms nodes missing;
        ClusterLevel: level available nodes;
        ClusterMemory: nodes;
        ClusterNodeDetails: node kafka_address kafka_listeners;
        ClusterReport: cluster_id node controller term applied nodes partitions moves findings;
        ClusterTime: now agreed clock_offset_ms hold;
        Compacted: saved_bytes removed_records duration_ms partitions;
        CompactedPartition: partition saved_bytes removed_records bytes compacted_to;
        CompactionStatus: saved_bytes removed_records last_run last_run_ms unknown_partitions;
        CompatibilityReport: is_compatible messages;
        ConsumerHealth: kind name state duration_ms problems endpoint;
        ConsumerHealthList: consumers missing;
        ConsumerProblem: state partition duration_ms detail hint kept_for_ms endpoint;
        ConsumerTrace: kind name state due deliveries detail letter attempts limit;
        DeadLetterId: partition offset;
        DecodedPage: records next high_watermark;
        DecodedRecord: record schema_id key_schema_id;
        DelayedMessage: topic due attempts record last_error;
        DelayedMessages: messages next_page_token;
        DeliveryAttempt: timestamp id topic partition offset records attempt status error
            duration_ms key key_base64;
        DeliveryAttempts: attempts kept_from next_page_token;
        Discarded: discarded;
        DryRun: step after;
        DryRunRefusal: code detail field cause;
        DryRunResult: refusal creates_topics differs omitted stopped;
        DryRunStep: action kind name settings;
        Encryption: enabled master_key previous_master_keys nodes;
        ExpiringTopic: topic at;
        FindingDetails: finding kind consumer_kind consumer;
        GroupHistory: now points;
        GroupLag: lag;
        GroupPoint: at lag end partitions;
        Identity: name roles method expires_at display_name missing_claim;
        Impact: changes leaves_no_admin;
        IssuedToken: token expires_at;
        Job: id key key_base64 state attempt due progress result last_error;
        JobId: topic partition offset timestamp;
        JobList: jobs next_page_token;
        JobProgress: token values;
        JobResult: token value;
        KafkaTransaction: id state age_ms timeout_ms partitions groups;
        KafkaTransactionList: transactions incomplete;
        KeyBacklog: key key_base64 waiting in_flight limit;
        KeyBacklogs: keys warnings;
        LoadPoint: at records_in bytes_in records_out bytes_out copied_bytes fsyncs cpu;
        Login: username password;
        LoginMethods: oidc;
        NewApiKey: user name expires_in access_key;
        NewToken: topic key key_base64 allow expires_in;
        NodeHistory: node points;
        NodeLevels: node min max;
        NodeMasterKeys: node master_keys;
        NodeMemory: node limit resident under_pressure parts;
        ObjectName: kind name;
        ObjectStore: enabled state;
        ObjectStoreState: url in_use taken_over restorable_at restore_point_age_ms
            upload_interval_ms remote_bytes error corrupt_objects;
        Offloaded: remote_bytes partitions;
        OffloadedPartition: partition remote_bytes uploaded_to local_start;
        OidcCallback: code code_verifier redirect_uri;
        OidcLogin: redirect_uri;
        OidcRedirect: url state code_verifier;
        PartUser: user used;
        PartitionDetails: info tiers;
        PartitionDetailsList: partitions;
        PartitionEncryption: partition encrypted_from has_plaintext;
        PartitionTiers: local_bytes remote_bytes uploaded_to local_start;
        PasswordChange: current_password password;
        Permissions: rules transaction_rules;
        PlannedChange: action object uses takes_over roles sets_password rule;
        PlannedChanges: changes;
        QueueBacklog: backlog;
        QueueConfigPatch: settings latest_per_key fair key_concurrency key_rate concurrency rate
            urgent;
        QueueDetails: queue latest_per_key warning dying dead_letter_error exits oldest_lock_ms fair
            key_concurrency key_rate paused concurrency rate urgent;
        QueueExits: dead_lettered dropped cancelled replaced skipped expired purged detached;
        QueueHistory: now points;
        QueueItem: summary paused;
        QueueItems: queues next_page_token missing;
        QueuePoint: at ready in_flight delayed;
        RedriveOutcome: redriven more;
        RegistryConfig: compatibility_level compatibility_policy normalize;
        RegistryError: error_code message;
        ReleaseWithReason: token delay reason;
        ReplayRequest: since;
        RetentionHold: cause since ends_at expiring;
        RewrappedKeys: master_key rewrapped;
        RotateSecretRequest: overlap secret;
        RotatedKeys: topics;
        Schedule: name state error topic record cron timezone every_ms missed encode owner
            created_at next_time last_time written skipped node may_change may_run may_delete;
        ScheduleList: schedules next_page_token;
        ScheduleProblem: code detail;
        ScheduleSettings: topic record cron timezone every missed encode;
        SchemaDefinition: schema schema_type references metadata rule_set;
        SchemaReference: name subject version;
        SchemaVersion: subject version id guid definition deleted;
        Session: token expires_at;
        Snooze: token delay whole_key;
        Source: name topic verify key_from header prefix encoding path secret_count owner created_at
            may_change may_delete accepted duplicates refused last_accepted_at warning
            recent_refusals missing id_from event_type_from notice refused_events;
        SourceList: sources next_page_token;
        SourceRefusal: timestamp code detail event_id;
        SourceSettings: topic verify secrets key_from header prefix encoding id_from
            event_type_from;
        SubjectBinding: subject;
        Subscription: name secret state paused_reason topics url filter concurrency rate_limit
            key_ordered timeout_ms max_deliveries backoff_ms max_backoff_ms header_count batch
            dead_letter owner created_at previous_secret_expires_at backlog counts node delivered
            failed rate last_error recent_attempts redacted give_up_after_ms latest_per_key warning
            pause_after_ms event_types event_type_from fair key_concurrency key_rate stable_ids;
        SubscriptionFilter: key header json text any_header any_json;
        SubscriptionList: subscriptions next_page_token;
        SubscriptionPatch: topics url start filter concurrency rate_limit key_ordered timeout
            max_deliveries backoff max_backoff headers batch give_up_after latest_per_key
            pause_after event_types event_type_from secret fair key_concurrency key_rate stable_ids;
        TopicAutoscaling: max_partitions;
        TopicDetails: topic cleanup compaction tier local_bytes remote_bytes;
        TopicEncryption: enabled data_key partitions;
        TopicHealth: name without_leader under_replicated under_min_in_sync;
        TopicHealthList: topics;
        TopicSchema: key value;
        Trace: records search warnings;
        TraceSearch: since unsearched attempts_since;
        TracedRecord: record consumers excluded;
        UnsearchedRecords: partition before;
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
        ConsumerKind: Group Queue Subscription Schedule Source;
        DryRunAction: Put Delete Compare;
        FindingKind: Metadata Leaderless UnderMinInSync Corruption Node Gossip Replicas Versions
            SlowNode Time Racks Transaction MisplacedKeys Autoscaler KafkaListener Restore
            ObjectStore Consumer Endpoint Unknown;
        HealthState: DeadLetters Failing FallingBehind Full Healthy NoConsumers Paused RecordsLost
            Stuck Unknown;
        KafkaTransactionState: Open Committing Aborting;
        KeyLimit: KeyConcurrency KeyRate Snooze Concurrency Rate;
        MessageState: NotReached Excluded Delayed InFlight Retrying Done Replaced Cancelled Dead
            Expired Skipped Unknown;
        MissedTimes: Latest All Skip;
        ObjectKind: Schema Topic User Acl Queue Subscription Schedule Source;
        PlannedAction: Put Delete RemoveRoles;
        RefusalCause: Request Cluster;
        RegistryMode: Readwrite Readonly Import;
        ScheduleState: Active Failing Paused Unknown;
        SchemaType: Avro Json Protobuf;
        SignatureEncoding: Hex Base64;
        SourceScheme: Standard Stripe Github Shopify Slack Hmac Token;
        SubscriptionState: Active Probing Paused;
        VersionId: Latest Number(_);
    }

    methods! {
        ApiKey: deletion_warning;
        ConsumerProblem: risks_records;
        AutoscalerPolicy: new;
        ConsumerKind: as_str;
        DeadLetterId: new;
        DryRun: new;
        HealthState: as_str;
        JobId: new;
        MessageState: is_unfinished;
        NewToken: for_topic;
        PlannedChange: new;
        RefusalCause: usual_for;
        RegistryError: ID_DIFFERS INCOMPATIBLE INVALID_LEVEL INVALID_MODE INVALID_SCHEMA
            INVALID_SUBJECT INVALID_VERSION NOT_PERMITTED NO_CONFIG NO_LEADER NO_MODE REFERENCED
            SCHEMA_NOT_FOUND STORE SUBJECT_NOT_FOUND SUBJECT_NOT_SOFT_DELETED SUBJECT_SOFT_DELETED
            TIMEOUT TOO_LARGE UNCONFIRMED VERSION_NOT_FOUND VERSION_NOT_SOFT_DELETED
            VERSION_SOFT_DELETED status;
        SchemaDefinition: with_reference;
        SubscriptionState: as_str;
        Topic: new;
        UserPatch: limits;
    }

    impls! {
        Problem, RegistryError: Auto, Value, Error, Serde, ToSchema;
        CompatibilityLevel, CompatibilityPolicy, RegistryMode, SchemaType:
            Auto, Value, Copy, Default, Display, FromStr, Serde, ToSchema;
        MissedTimes, PartitionCounts, QueueCounts, RegistryConfig, TopicAutoscaling: Auto, Value,
            Copy, Default, Serde, ToSchema;
        VersionId: Auto, Value, Copy, Display, FromStr;
        Ack, BatchPosition, DeadLetterId, GroupLag, GroupPoint, GroupState, NewProducer, Position,
            ProducerStamp, QueueBacklog, QueuePoint, ScheduleState, SubscriptionState: Auto, Value,
            Copy, Serde, ToSchema;
        SchemaReference: Auto, Value, Ord, Serde, ToSchema;
        AcknowledgeRequest, AcquireRequest, CommitRequest, CompactionStatus, Membership,
            PartitionTiers, PollRequest, QueuePatch, RedriveRequest, Replace, ResetRequest,
            RotateSecretRequest, SchemaDefinition, SubscriptionFilter, SubscriptionPatch,
            TopicEncryption, TopicHealth, TopicSchema: Auto, Value, Default, Serde, ToSchema;
        ObjectStore, PartitionDetails, PartitionDetailsList, TopicDetails: Auto, Value, Serde;
        Acknowledged, Acl, AclList, ApiKey, ApiKeyList, AssignedTopic, AutoscalerDecision,
            AutoscalerFailure, AutoscalerStep, BrokerRef, ChosenLetters, ClusterLevel, Compacted,
            CompactedPartition, CompatibilityReport, ConsumeMessage, CopyInfo, Copying,
            DamagedRange, DeliveryAttempt, Discarded, Elect, Encryption, Finding, Group,
            GroupHistory, GroupList, GroupMember, GroupOffset, GroupOffsets, GroupPosition,
            GroupSummary, HeaderValues, Headers, Health, HeldPartition, HeldPartitionList, Identity,
            LeaveRequest, LoginMethods, MetadataReport, NodeLevels, NodeMasterKeys,
            ObjectStoreState, Offloaded, OffloadedPartition, OffsetMoved, PartitionEncryption,
            PartitionInfo, PartitionList, Permissions, Produced, ProducedBatches, Published, Queue,
            QueueHistory, QueueList, QueuePartition, QueueSettings, QueueSummary, Reassign, Recover,
            Recovered, RecoveredPartition, Redriven, Reject, Release, Renew, ReplicaMove,
            ResetResult, RewrappedKeys, RotatedKeys, ScheduleProblem, SchemaVersion, SendMessage,
            SkippedRecords, StartBroker, StreamAck, SubjectBinding, Topic, TopicHealthList,
            TopicList, TopicSummary, Transacted, TransactionGroup, TransactionQueue, Trimmed, User,
            UserList: Auto, Value, Serde, ToSchema;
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
        Acquired, DeadLetters, DelayedMessage, DelayedMessages, GroupRecord, Login, Message,
            NewApiKey, OidcCallback, OidcLogin, OidcRedirect, PasswordChange, Polled, Record,
            RecordPage, Schedule, ScheduleList, ScheduleSettings, Session: Auto, Debug, Clone,
            Serde, ToSchema;
        ClusterDetails, ClusterNodeDetails: Auto, Debug, Clone, PartialEq, Serde;
        RegistryConfig: From<CompatibilityLevel>;
        RegistryError: axum::response::IntoResponse;
        Reject: From<String>;
        Release: From<String>;
        VersionId: From<u32>;
        AbortKafkaTransaction, ClusterTime, ConsumerHealth, ConsumerProblem, ExpiringTopic,
            KafkaTransaction, KafkaTransactionList, QueueDetails, ReleaseWithReason, RetentionHold:
            Auto, Value, Serde, ToSchema;
        ConsumerHealthList: Auto, Value, Default, Serde, ToSchema;
        ConsumerKind, HealthState: Auto, Value, Copy, Ord, Serde, ToSchema;
        KafkaTransactionState: Auto, Value, Copy, Serde, ToSchema;
        QueueConfigPatch: Auto, Value, Default, Serde, ToSchema;
        ReleaseWithReason: From<String>;
        QueueExits: Auto, Value, Copy, Default, Serde, ToSchema;
        RedriveOutcome: Auto, Value, Serde, ToSchema;
        AccountPart, ClusterMemory, ConsumerTrace, DeliveryAttempts, NodeMemory, PartUser,
            ReplayRequest, TraceSearch: Auto, Value, Serde, ToSchema;
        MessageState, UnsearchedRecords: Auto, Value, Copy, Serde, ToSchema;
        AttemptQuery: Auto, Value, Default, Serde, utoipa::IntoParams;
        IssuedToken, NewToken, Trace, TracedRecord: Auto, Debug, Clone, Serde, ToSchema;
        ApiKeyRotation: Auto, Debug, Clone, Default, Serde, ToSchema;
        DryRun, DryRunStep: Auto, Debug, Clone, Serde, ToSchema;
        DryRunAction, KeyLimit, SourceScheme: Auto, Value, Copy, Serde, ToSchema;
        DryRunRefusal, KeyBacklog, KeyBacklogs, QueueItem, Source, SourceList, SourceRefusal: Auto,
            Value, Serde, ToSchema;
        DryRunResult, SourceSettings: Auto, Value, Default, Serde, ToSchema;
        QueueItems: Auto, Value, Serde;
        SignatureEncoding: Auto, Value, Copy, Default, Serde, ToSchema;
        ChangeImpact, Impact: Auto, Value, Default, Serde, ToSchema;
        ClusterReport: Auto, Debug, Clone, PartialEq, Serde;
        FindingDetails, Snooze: Auto, Value, Serde, ToSchema;
        FindingKind: Auto, Value, Copy, Default, Serde, ToSchema;
        InvalidJobId: Auto, Value, Error;
        Job, JobList, JobProgress, JobResult, PlannedChange: Auto, Debug, Clone, Serde, ToSchema;
        JobId: Auto, Value, Ord, Hash, Display, FromStr, Serde, TryFrom<String>, TryFrom<&'static
            Message>, Into<String>;
        ObjectKind, PlannedAction: Auto, Value, Copy, Ord, Serde, ToSchema;
        ObjectName: Auto, Value, Ord, Serde, ToSchema;
        PlannedChanges: Auto, Debug, Clone, Default, Serde, ToSchema;
        RefusalCause: Auto, Value, Copy, Serde, ToSchema;
        Snooze: From<String>;
    }

    fn generic_methods() {
        use crate::any;
        _ = DryRunStep::new(any(), "", "");
        _ = NewApiKey::new("", "");
        _ = NewToken::for_key(any(), "");
        _ = ObjectName::new(any(), "");
        _ = Problem::new(any(), "");
        _ = ScheduleSettings::new("", any());
        _ = SchemaDefinition::new(any(), "");
        _ = SchemaReference::new("", "", any());
        _ = TopicSchema::with_key(any(), "");
        _ = TopicSchema::with_value(any(), "");
        _ = UserPatch::password(any(), "");
        _ = UserPatch::roles(any(), [""]);
    }
}
