//! Released names: the HTTP API, its client and the server.

mod api {
    use pilgrimage::api::v1;
}

mod api_v1 {
    use pilgrimage::api::v1::{
        Ack, AcknowledgeRequest, Acknowledged, AcquireRequest, Acquired, Addressed, AssignedTopic,
        BATCHES, BatchPosition, BrokerRef, CLOUDEVENT, CLOUDEVENT_BATCH, Cluster, ClusterNode,
        CommitRequest, ConsumeMessage, CopyInfo, Copying, DEFAULT_GROUP, DEFAULT_TOPIC,
        DamagedRange, DeadLetters, Elect, Finding, Group, GroupList, GroupMember, GroupOffset,
        GroupOffsets, GroupPosition, GroupRecord, GroupState, GroupSummary, HEADER_DURABILITY,
        HEADER_HIGH_WATERMARK, HEADER_IDEMPOTENCY_KEY, HEADER_KEY, HEADER_LEADER_EPOCH,
        HEADER_MEMBERSHIP, HEADER_NEXT, HEADER_OFFSET, HEADER_PARTITION, HEADER_PREFIX,
        HEADER_PRODUCER_EPOCH, HEADER_PRODUCER_ID, HEADER_PRODUCER_SEQUENCE, HEADER_REDIRECT,
        HEADER_REPLAYED, HEADER_TIMESTAMP, HeaderValues, Headers, Health, HeldPartition,
        HeldPartitionList, LeaveRequest, Membership, Message, MetadataReport, NDJSON, NewProducer,
        NewRecord, Node, NodeList, NodeLoad, NodeReport, OffsetMoved, PROBLEM, PartitionCounts,
        PartitionInfo, PartitionList, PollRequest, Polled, Position, Problem, ProduceRequest,
        Produced, ProducedBatches, ProducerStamp, Published, Queue, QueueCounts, QueueList,
        QueuePartition, QueuePatch, QueueSettings, QueueSummary, Reassign, Record, RecordPage,
        Recover, Recovered, RecoveredPartition, RedriveRequest, Redriven, Reject, Release, Renew,
        Replace, ReplicaMove, ResetRequest, ResetResult, SSE, SendMessage, SkippedRecords,
        StartBroker, StreamAck, Topic, TopicList, TopicPatch, TopicSummary, Transacted,
        TransactionGroup, TransactionQueue, TransactionRequest, Trimmed, record_of_line,
    };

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
        TopicPatch: partitions replication_factor min_insync_replicas retention_ms retention_bytes
            segment_bytes segment_ms compression timestamp_type max_record_bytes durability
            unclean_election auto_replication;
        TopicSummary: topic records bytes unknown_partitions;
        Transacted: records durability;
        TransactionGroup: group member generation commit;
        TransactionQueue: queue accept release reject;
        TransactionRequest: records group queue;
        Trimmed: log_start;
    }

    variants! {
        Ack: Fsync Replicated Leader None;
        GroupState: Empty Stable Reconciling;
        HeaderValues: One Many;
        Headers: Map Pairs;
    }

    methods! {
        Topic: new;
    }

    fn generic_methods() {
        use crate::any;
        _ = Problem::new(any(), String::new());
    }
}

mod auth {
    use pilgrimage::auth::{
        AnonymousAccess, Decision, Denied, Operation, Policy, Principal, Resource, decide, guard,
    };

    fields! {
        Policy: anonymous;
    }

    variants! {
        AnonymousAccess: Loopback Anywhere;
        Decision: Allow Deny;
        Denied: AnonymousFromElsewhere InternalTopic ReadOnly;
        Operation: Describe Read Write Create Alter Delete Admin;
        Principal: Process Anonymous;
        Resource: Topic Group Broker Cluster Public;
    }

    methods! {
        Decision: into_result;
        Denied: code;
        Operation: ALL only_looks;
    }
}

mod auth_guard {
    use pilgrimage::auth::guard::{AllowedHosts, InvalidEntry, Provenance, Refusal, check};

    fields! {
        Provenance: host origin sec_fetch_site sec_fetch_mode sec_fetch_dest safe_method
            static_page;
    }

    variants! {
        InvalidEntry: Host Origin;
        Refusal: HostMissing HostMalformed HostNotAllowed OriginNotAllowed CrossSite;
    }

    methods! {
        AllowedHosts: origins;
        Refusal: code;
    }

    fn generic_methods() {
        use crate::any;
        _ = AllowedHosts::new([]);
        _ = AllowedHosts::with_origins(any(), []);
    }
}

mod client {
    use pilgrimage::client::{
        Acks, Batches, Client, ClientError, ClientOptions, Consumer, Creation, Follow, Idempotency,
        InvalidPosition, ListTopics, NO_MESSAGES, Next, PolledBatches, ProduceOptions, Producer,
        Publish, RawRecord, Read, ReadBatches, Start, Verdict, Worker,
    };

    type ConsumerError = pilgrimage::client::ConsumerError<u32>;

    fields! {
        ClientOptions: connect_timeout timeout stall_timeout attempts patience http2 late;
        ListTopics: prefix limit page_token;
        ProduceOptions: acks partition expected_offset idempotency;
        Publish: value key content_type headers timestamp;
        RawRecord: value content_type key timestamp;
        Read: from replica min_offset limit max_bytes wait key headers json;
        ReadBatches: from until max_bytes;
    }

    variants! {
        ClientError: Address Connect Timeout Transport Problem Console Unexpected Batch OutOfOrder
            Source Encode;
        ConsumerError: Poll Work;
        Creation: Created Existed;
        Idempotency: Own Key Off;
        Next: One Each;
        Start: Earliest Latest Offset Timestamp Next;
    }

    methods! {
        Batches: high_watermark into_stream next position;
        Client: acknowledge acquire all_topics alter_topic batches broker_status cluster commit
            consume_message consumer create_topic dead_letters delete_group delete_queue
            delete_topic describe_node drain_node elect follow group groups healthz held_by metrics
            new new_producer node nodes partitions poll poll_batches produce produce_batches
            produce_json producer publish put_queue queue queues read readyz reassign record
            recover_topic redrive remove_node replace_node reset_group reset_queue send_message
            start_broker stop_broker topic topics transact trim url urls with_options worker;
        ClientError: code outcome retryable;
        Consumer: discard finished leave poll request skipped through;
        Follow: into_stream next position;
        Next: advance of;
        PolledBatches: next;
        Producer: id send through;
        ReadBatches: follow range;
        Worker: request;
    }

    fn generic_methods() {
        use crate::any;
        _ = Client::produce_ndjson(any(), any(), tokio::io::empty(), any());
        _ = Client::produce_ndjson_stream(any(), any(), futures_util::stream::empty(), any());
        _ = Client::transact_under(any(), String::new(), any());
        _ = Consumer::each(any(), any(), any(), |_| async { Ok::<(), ()>(()) });
        _ = Consumer::page(any(), any(), |_| async { Ok::<(), ()>(()) });
        _ = Publish::new("");
        _ = Worker::each(any(), any(), any(), |_| async { any() });
        _ = Worker::page(any(), any(), any(), |_| async { any() });
    }
}

mod config {
    use pilgrimage::config::{Config, ConfigError, LogFormat, Options};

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

    variants! {
        ConfigError: Read Parse Listen Peer OutOfReach Advertise Rack RoundTrip Nodes SingleNode
            Ports Id Settings Entry LogFormat LogLevel Exposed;
        LogFormat: Text Json;
    }

    methods! {
        Config: each_node load policy topic_defaults;
        Options: over;
    }
}

mod docs {
    use pilgrimage::docs::{
        architecture, consumers, delivery, log_format, operations, performance, replication,
    };
}

mod http {
    use pilgrimage::http::{Options, document, serve};

    fields! {
        Options: allowed_hosts cors_origins policy;
    }
}

mod http_serve {
    use pilgrimage::http::serve::bind;
}

mod server {
    use pilgrimage::server::{Running, ServerError, interrupted, log_to_stderr, run};

    variants! {
        ServerError: AddressInUse Listen Open Secret SeveralNodes Settings Entry Failed Unfinished;
    }

    methods! {
        Running: address broker failed peer_address shutdown start stopped storage;
    }
}
