//! Released names: authentication, the client, configuration and the server.

mod auth {
    use pilgrimage::auth::{
        AclOperation, AclResource, AclRule, AnonymousAccess, AuthError, AuthMethod, Credentials,
        Decision, Denied, Effect, OidcOptions, Operation, Policy, Principal, Quota, Resource,
        decide, guard,
    };

    fields! {
        Policy: anonymous;
    }

    some_fields! {
        AclRule: principal effect operations resource name kafka_operation;
        OidcOptions: issuer audience user_claim roles_claim client_id client_secret_file scopes;
        Quota: requests_per_second bytes_per_second;
    }

    variants! {
        AnonymousAccess: Loopback Anywhere;
        Decision: Allow Deny(_);
        Denied: AnonymousFromElsewhere{resource} InternalTopic{topic} ReadOnly{resource};
        Operation: Describe Read Write Create Alter Delete Admin;
        Principal: Process Anonymous{loopback};
        Resource: Topic(_) Group(_) Broker(_) Cluster Public;
    }

    some_variants! {
        AclOperation: Describe Read Write Create Alter Delete All;
        AclResource: Topic Group Cluster Subject Transaction;
        AuthError: Unauthenticated(_) Forbidden(_) Throttled(_, _) Failed(_, _);
        AuthMethod: Anonymous Password Session ApiKey Certificate Oidc;
        Credentials: Password{username password} Token(_);
        Effect: Allow Deny;
    }

    methods! {
        AuthError: code;
        Decision: into_result;
        Denied: code;
        Operation: ALL only_looks;
    }

    impls! {
        Credentials, Decision, OidcOptions, Principal: Auto, Value;
        AuthError, Denied: Auto, Value, Error;
        Operation: Auto, Value, Copy, Ord, Hash;
        AclOperation: Auto, Value, Copy, Ord, Serde, ToSchema;
        AnonymousAccess: Auto, Value, Copy, Default;
        Effect, Quota: Auto, Value, Copy, Default, Serde, ToSchema;
        AclResource, AuthMethod: Auto, Value, Copy, Serde, ToSchema;
        Resource: Auto, Value, Hash, Display;
        Policy: Auto, Value, Default;
        AclRule: Auto, Value, Display, Serde, ToSchema;
        AuthError: From<pilgrimage::broker::TopicError>, From<pilgrimage::metadata::ApplyError>;
    }

    fn generic_methods() {
        use crate::any;
        _ = AclRule::new("", any(), [], any(), "");
        _ = Credentials::password("", "");
        _ = Credentials::token("");
        _ = OidcOptions::new("", "");
    }
}

mod auth_guard {
    use pilgrimage::auth::guard::{AllowedHosts, InvalidEntry, Provenance, Refusal, check};

    fields! {
        Provenance: host origin sec_fetch_site sec_fetch_mode sec_fetch_dest safe_method
            static_page;
    }

    variants! {
        InvalidEntry: Host(_) Origin(_);
        Refusal: HostMissing HostMalformed HostNotAllowed{host} OriginNotAllowed{origin} CrossSite;
    }

    methods! {
        AllowedHosts: origins;
        Refusal: code;
    }

    impls! {
        InvalidEntry, Refusal: Auto, Value, Error;
        Provenance: Auto, Value, Copy, Default;
        AllowedHosts: Auto, Value, Default;
    }

    fn generic_methods() {
        use crate::any;
        _ = AllowedHosts::new([]);
        _ = AllowedHosts::with_origins(any(), []);
    }
}

mod autoscale {
    use pilgrimage::autoscale::{KubernetesOptions, Provider, Resize, Scaler};

    some_fields! {
        KubernetesOptions: service_account;
        Resize: count leaving members;
    }

    some_variants! {
        Scaler: Process Kubernetes(_) Command(_) Custom(_);
    }

    methods! {
        dyn Provider: name nodes resize shares_disk;
    }

    impls! {
        KubernetesOptions: Auto, Value, Default;
        Resize: Auto, Value, Serde;
        Scaler: Shared, Debug, Clone, Default;
    }
}

mod client {
    use pilgrimage::client::{
        Acks, BackupDownload, Batches, Client, ClientError, ClientOptions, ClientSecurity,
        Consumer, Creation, Credentials, Follow, Idempotency, InvalidPosition, JobEvent, JobEvents,
        JobOutcome, JobWorker, Jobs, LatestValue, ListTopics, Messages, NO_MESSAGES, Next,
        PolledBatches, ProduceOptions, Producer, Publish, RawRecord, Read, ReadBatches,
        RegistryClientError, RunningJob, Start, TraceOptions, Verdict, Worker,
    };

    type ConsumerError = pilgrimage::client::ConsumerError<std::fmt::Error>;

    same! {
        Acks = pilgrimage::types::Acks;
        Credentials = pilgrimage::auth::Credentials;
        Verdict = pilgrimage::tasks::Verdict;
    }

    constants! {
        &str: NO_MESSAGES;
    }

    fields! {
        ClientOptions: connect_timeout timeout stall_timeout attempts patience http2 late;
        ListTopics: prefix limit page_token;
        ProduceOptions: acks partition expected_offset idempotency;
        Publish: value key content_type headers timestamp;
        RawRecord: value content_type key timestamp;
        Read: from replica min_offset limit max_bytes wait key headers json;
        ReadBatches: from until max_bytes;
    }

    some_fields! {
        ClientSecurity: credentials ca_pem identity_pem;
        LatestValue: partition offset record;
        RunningJob: id message;
        TraceOptions: limit partition before fold;
    }

    tuples! {
        InvalidPosition(_)
    }

    variants! {
        ClientError: Address{url why} Connect{url why} Timeout{what after} Transport{what why}
            Problem{what problem} Console{route reason} Unexpected{what status body}
            Batch{offset source} OutOfOrder{expected start end} Source(_) Encode(_);
        ConsumerError: Poll(_) Work(_);
        Creation: Created(_) Existed(_);
        Idempotency: Own Key(_) Off;
        Next: One(_) Each(_);
        Start: Earliest Latest Offset(_) Timestamp(_) Next(_);
    }

    some_variants! {
        JobEvent: Start{attempt} Progress(_) End(_);
        JobOutcome: Done(_) Retry(_) Reject(_) Snooze{delay whole_key};
        RegistryClientError: Registry(_) Client(_);
    }

    methods! {
        BackupDownload: estimated_bytes next_file;
        Batches: high_watermark into_stream next position;
        Client: abort_kafka_transaction acknowledge acls acquire add_acl all_topics alter_topic
            alter_topic_with alter_topic_with_cleanup api_keys autoscaler autoscaler_history backup
            batches broker_status check_schema cluster cluster_details cluster_level cluster_memory
            cluster_report cluster_time commit compact_topic consume_message consumer create_api_key
            create_subscription create_token create_topic create_topic_with
            create_topic_with_cleanup dead_letters delete_acl delete_api_key delete_group
            delete_queue delete_schedule delete_schema_version delete_source delete_subject
            delete_subscription delete_topic delete_topic_schema delete_user describe_node
            disable_autoscaler drain_node dry_run elect encryption finalize_upgrade find_schema
            follow force_alter_topic force_compact_topic force_delete_queue force_delete_topic
            force_trim group groups healthz held_by impact import_schema import_schema_with_guid
            jobs kafka_transactions logout max_partitions metrics new new_producer node nodes
            object_store offload_topic parse_urls partition_details partitions pause_queue
            pause_schedule pause_subscription poll poll_batches produce produce_batches produce_json
            producer publish put_queue put_queue_config put_schedule put_source put_subscription
            put_user queue queue_details queue_items queue_messages queues read read_decoded
            read_matching readyz reassign record recover_topic redrive redrive_subscription
            register_schema registry_config registry_mode release remove_node replace_node
            replay_subscription resend_to_subscription reset_group reset_queue reset_registry_config
            reset_registry_mode resume_queue resume_retention resume_schedule resume_subscription
            retry_subscription rewrap_data_keys rotate_api_key rotate_data_keys
            rotate_subscription_secret run_schedule schedule schedules schema_by_id schema_version
            schema_versions secured send_message set_autoscaler set_max_partitions
            set_registry_config set_registry_mode set_topic_schema set_topic_schema_with_key_form
            source sources start_broker stop_broker subjects subscription subscription_attempts
            subscription_dead_letters subscription_messages subscriptions subscriptions_in_state
            test_subscription topic topic_details topic_encryption topic_schema topics trace_record
            trace_record_folded transact trim url urls user users whoami with_compression
            with_credentials with_decoding with_encoding with_exact_values with_options
            with_warnings worker;
        ClientError: code is_tls outcome retryable status;
        ClientSecurity: credentials;
        Consumer: discard finished heartbeat leave poll request skipped through;
        Follow: into_stream matching next position;
        JobEvents: into_stream next;
        JobWorker: at_once grace lock timeout;
        Jobs: cancel events events_url get list snooze submit submit_to token wait worker;
        Messages: cancel dead_letters_with_key delayed delayed_page delayed_with_key discard keys
            redrive redrive_pending;
        Next: advance of;
        PolledBatches: next;
        Producer: id send through;
        ReadBatches: follow range;
        RegistryClientError: error_code status;
        Worker: flush lost pipelined request;
    }

    impls! {
        Creation, LatestValue, RawRecord, ReadBatches: Auto, Value;
        InvalidPosition: Auto, Value, Error;
        Idempotency, ListTopics, ProduceOptions, Publish, Read: Auto, Value, Default;
        Start: Auto, Value, Default, Display, FromStr;
        Next: Auto, Value, Display, FromStr;
        ClientOptions, ClientSecurity: Auto, Debug, Clone, Default;
        ClientError, ConsumerError, RegistryClientError: Shared, Error;
        BackupDownload, Batches, Consumer, PolledBatches, Producer, Worker: Shared, Debug;
        Client, Messages: Shared, Debug, Clone;
        Follow: Send, Unpin, Debug;
        ClientError: From<serde_json::Error>, From<std::io::Error>;
        ConsumerError: From<ClientError>;
        RegistryClientError: From<ClientError>, From<pilgrimage::api::v1::RegistryError>;
        TraceOptions: Auto, Value, Copy, Default;
        JobEvent, JobOutcome: Auto, Debug, Clone;
        JobWorker, Jobs: Shared, Debug, Clone;
        JobEvents, RunningJob: Shared, Debug;
    }

    fn generic_methods() {
        use crate::any;
        _ = Client::change_password(any(), "", "");
        _ = Client::latest_value(any(), any(), "", any());
        _ = Client::login(any(), "", "");
        _ = Client::produce_ndjson(any(), any(), tokio::io::empty(), any());
        _ = Client::produce_ndjson_stream(any(), any(), futures_util::stream::empty(), any());
        _ = Client::trace(any(), any(), "", any());
        _ = Client::transact_under(any(), "", any());
        _ = ClientSecurity::ca_pem(any(), "");
        _ = ClientSecurity::identity_pem(any(), "");
        _ = Consumer::each(any(), any(), any(), |_| async { Ok::<(), ()>(()) });
        _ = Consumer::page(any(), any(), |_| async { Ok::<(), ()>(()) });
        _ = JobOutcome::result("");
        _ = JobWorker::run(any(), async {}, |_| async { Err("") });
        _ = Jobs::add_progress(any(), any(), any(), &[""]);
        _ = Jobs::store_result(any(), any(), any(), "");
        _ = Publish::new("");
        _ = RunningJob::progress(any(), "");
        _ = RunningJob::value::<String>(any());
        _ = Worker::each(any(), any(), any(), |_| async { any() });
        _ = Worker::page(any(), any(), any(), |_| async { any() });
        _ = Worker::try_each(any(), any(), any(), |_| async { Err("") });
    }
}

mod config {
    use pilgrimage::config::{
        Config, ConfigError, FollowerReads, JavaCodec, KafkaListener, LogFormat, NodeConfig,
        NodeConfigError, NodeOptions, Options,
    };

    fields! {
        Config: listen storage id nodes partitions replication spread keeps_min_insync
            min_insync_replicas join bootstrap peer_listen peer_advertise advertise
            cluster_secret_file rack round_trip auto_create_topics scrub allowed_hosts cors_origins
            allow_anonymous log_format log_level;
        Options: listen storage id nodes partitions replication min_insync_replicas join bootstrap
            peer_listen peer_advertise advertise cluster_secret_file rack round_trip_ms
            auto_create_topics scrub_interval_ms scrub_bytes_per_second allowed_hosts cors_origins
            allow_anonymous log_format log_level;
    }

    some_fields! {
        KafkaListener: listen advertise;
        NodeConfig: base bootstrap_expect auth tls master_keys scaler push_allow push_hosts kafka
            object_store named_kafka kafka_max_transaction_timeout memory_limit shutdown_timeout
            kafka_read_uncommitted kafka_fetch_as_stored process_memory_limit kafka_follower_reads
            kafka_java_codec;
        NodeOptions: base bootstrap_expect auth allow_plaintext admin_password admin_password_file
            reset_admin_password session_ttl master_key_file tls_cert tls_key tls_client_ca
            oidc_issuer oidc_audience oidc_user_claim oidc_roles_claim scaler scaler_command
            scaler_service_account push_allow oidc_client_id oidc_client_secret_file oidc_scopes
            push_hosts push kafka_listen kafka_advertise object_store restore upload_interval
            object_store_cache_bytes kafka_max_transaction_timeout memory_limit reclaim_generation
            shutdown_timeout kafka_read_uncommitted kafka_fetch_as_stored kafka_follower_reads
            kafka_java_codec;
    }

    variants! {
        ConfigError: Read{path source} Parse{path source} Listen(_) Peer{setting given}
            OutOfReach(_) Advertise(_) Rack(_) RoundTrip(_) Nodes(_) SingleNode(_)
            Ports{nodes first} Id(_) Settings(_) Entry(_) LogFormat(_) LogLevel(_) Exposed(_);
        LogFormat: Text Json;
    }

    some_variants! {
        FollowerReads: Auto All Off;
        JavaCodec: Auto Lz4 Gzip;
        NodeConfigError: Base(_) UnknownKey(_) Invalid{setting why} Conflict(_, _) Requires(_, _)
            Plaintext(_) MasterKey(_) PasswordFile{path source};
    }

    methods! {
        Config: each_node load policy topic_defaults;
        KafkaListener: new;
        NodeConfig: kafka_listeners load scheme;
        Options: over;
    }

    impls! {
        Config, KafkaListener: Auto, Value;
        LogFormat: Auto, Value, Copy, Default, FromStr, DeserializeOwned;
        Options: Auto, Value, Default, DeserializeOwned;
        NodeOptions: Auto, Debug, Clone, Default, DeserializeOwned;
        ConfigError, NodeConfigError: Shared, Error;
        NodeConfig: Shared, Debug, Clone;
        ConfigError: From<pilgrimage::auth::guard::InvalidEntry>,
            From<pilgrimage::types::InvalidName>, From<pilgrimage::types::InvalidSettings>;
        NodeConfig: From<Config>;
        NodeConfigError: From<ConfigError>, From<pilgrimage::metadata::EncryptionError>;
        FollowerReads, JavaCodec: Auto, Value, Copy, Default, Display, FromStr;
    }
}

mod docs {
    use pilgrimage::docs::{
        architecture, autoscaling, browsers, clocks, compaction, concepts, console, consumers,
        coordinators, cryptography, definitions, delivery, deployment, embedding, encryption,
        guarantees, health, http_input, kafka, kafka_mapping, kafka_transactions, key_reads,
        kubernetes, levels, log_format, metrics, object_storage, operations, performance,
        producing, protocol, push, push_internals, push_reference, queue_reference, queues,
        reading, replication, schedules, schema_reference, schemas, security, settings, sharing,
        shop, sources, sqs, sqs_reference, storage, tls, topic_schemas, tour, tracing,
        transactions, troubleshooting, verification, webhook_service,
    };
}

mod http {
    use pilgrimage::http::{Options, TlsError, TlsFiles, document, serve};

    fields! {
        Options: allowed_hosts cors_origins policy;
    }

    some_fields! {
        TlsFiles: cert key client_ca;
    }

    impls! {
        TlsFiles: Auto, Value;
        TlsError: Auto, Value, Error;
        Options: Auto, Debug, Clone, Default;
    }

    fn generic_methods() {
        use crate::any;
        _ = TlsFiles::new("", "");
    }
}

mod http_serve {
    use pilgrimage::http::serve::bind;
}

mod server {
    use pilgrimage::server::{Running, ServerError, StartError, interrupted, log_to_stderr, run};

    variants! {
        ServerError: AddressInUse(_) Listen{address source} Open(_) Secret(_) SeveralNodes(_)
            Settings(_) Entry(_) Failed{storage cause} Unfinished(_);
    }

    some_variants! {
        StartError: Server(_) Tls(_) Auth(_) Scaler(_);
    }

    methods! {
        Running: address admin_password_file broker failed kafka_address named_kafka_addresses
            peer_address shutdown start start_with stopped storage;
    }

    impls! {
        ServerError, StartError: Shared, Error;
        Running: Shared, Debug;
        ServerError: From<pilgrimage::auth::guard::InvalidEntry>,
            From<pilgrimage::broker::OpenError>, From<pilgrimage::cluster::SecretError>,
            From<pilgrimage::tasks::Unfinished>, From<pilgrimage::types::InvalidSettings>;
        StartError: From<ServerError>, From<pilgrimage::auth::AuthError>,
            From<pilgrimage::http::TlsError>;
    }
}
