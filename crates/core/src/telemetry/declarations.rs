//! The one declaration of each metric. `/metrics` takes its types, labels and help from here, and
//! `UPDATE=1 cargo test --test readme metrics` writes the manual's tables. That test includes this file, so it imports nothing.

/// A metric's declaration.
#[derive(Debug)]
#[non_exhaustive]
pub struct Metric {
    /// The exported name.
    pub name: &'static str,
    /// `counter`, `gauge` or `histogram`.
    pub kind: &'static str,
    /// The names of its labels, in the order of export.
    pub labels: &'static [&'static str],
    /// What it means, in one line.
    pub help: &'static str,
    /// The table of the manual that lists it.
    pub section: &'static str,
    /// Words of `help`, and the pages to which the manual links them.
    pub links: &'static [(&'static str, &'static str)],
}

macro_rules! declare {
    ($($section:literal {$(
        #[doc = $help:literal]
        $constant:ident: $kind:ident $name:literal $([$($label:ident),+])? $(, $words:literal => $page:literal)*;
    )+})+) => {
        $($(
            #[doc = $help]
            pub const $constant: &str = $name;
        )+)+

        /// Every metric, in the manual's order.
        pub static METRICS: &[Metric] = &[$($(
            Metric {
                name: $constant,
                kind: stringify!($kind),
                labels: &[$($(stringify!($label)),+)?],
                help: $help.trim_ascii(),
                section: $section,
                links: &[$(($words, $page)),*],
            },
        )+)+];
    };
}

declare! {
    "Cluster" {
        /// Leaderless partitions of the cluster.
        OFFLINE_PARTITIONS: gauge "pilgrimage_offline_partitions";
        /// Partitions of the cluster that refuse `acks=all`.
        UNDER_MIN_IN_SYNC: gauge "pilgrimage_under_min_insync_partitions";
        /// Partitions of the cluster with a replica that is not in sync.
        UNDER_REPLICATED: gauge "pilgrimage_under_replicated_partitions";
        /// Offline nodes of the cluster.
        AWAY_NODES: gauge "pilgrimage_away_nodes";
        /// 1 while this node is slow.
        NODE_SLOW: gauge "pilgrimage_node_slow" [cause], "slow" => "troubleshooting.md#a-node-is-slow";
        /// 1 on the controller.
        CONTROLLER: gauge "pilgrimage_controller";
        /// Elections that gave up records.
        UNCLEAN_ELECTIONS: counter "pilgrimage_unclean_elections_total";
        /// Replicas that stopped rather than truncate committed records. Report it as a bug.
        INVARIANT_VIOLATIONS: counter "pilgrimage_invariant_violations_total";
        /// Nodes that this controller declared dead.
        NODES_FENCED: counter "pilgrimage_nodes_fenced_total";
        /// Bytes fetched from leaders.
        REPLICATED_BYTES: counter "pilgrimage_replicated_bytes_total";
        /// Responses that leaders sent ahead of a fetch.
        PIPELINED_RESPONSES: counter "pilgrimage_pipelined_responses_total";
        /// Rejected handshakes, frames and datagrams of peers.
        PEER_REFUSED: counter "pilgrimage_peer_refused_total" [what];
    }
    "Traffic" {
        /// HTTP requests served.
        REQUESTS: counter "pilgrimage_requests_total" [route, method, status];
        /// Time to respond to an HTTP request.
        REQUEST_SECONDS: histogram "request_duration_seconds" [route, method];
        /// Open HTTP connections.
        CONNECTIONS: gauge "pilgrimage_connections";
        /// Open Kafka connections.
        KAFKA_CONNECTIONS: gauge "pilgrimage_kafka_connections";
        /// Kafka requests.
        KAFKA_REQUESTS: counter "pilgrimage_kafka_requests_total" [api];
        /// Kafka responses with an error. Some are routine, such as `MEMBER_ID_REQUIRED`.
        KAFKA_ERRORS: counter "pilgrimage_kafka_errors_total" [api, error];
        /// Compressed batches converted on `produce` or `fetch`.
        KAFKA_CONVERTED_BATCHES: counter "pilgrimage_kafka_converted_batches_total" [on], "Compressed batches" => "kafka_mapping.md#compression";
        /// Kafka records that were refused because a delay header is no time.
        KAFKA_UNREADABLE_DELAYS: counter "pilgrimage_kafka_unreadable_delays_total";
        /// Bytes of Kafka requests.
        KAFKA_RECEIVED_BYTES: counter "pilgrimage_kafka_received_bytes_total";
        /// Bytes of Kafka responses.
        KAFKA_SENT_BYTES: counter "pilgrimage_kafka_sent_bytes_total";
        /// The earliest expiry in `tls_cert` or `tls_client_ca`.
        TLS_CERTIFICATE_EXPIRY: gauge "pilgrimage_tls_certificate_expiry_timestamp_seconds" [setting];
        /// Records appended.
        RECORDS_IN: counter "pilgrimage_messages_total";
        /// Bytes appended.
        BYTES_IN: counter "pilgrimage_bytes_in_total";
        /// Records fetched from logs in whole batches, which can be more than consumers get.
        RECORDS_OUT: counter "pilgrimage_messages_received_total";
        /// Bytes fetched from logs in whole batches.
        BYTES_OUT: counter "pilgrimage_bytes_out_total";
        /// Refused lines stored as dead letters.
        DEAD_LETTERED_LINES: counter "pilgrimage_dead_lettered_lines_total", "Refused lines" => "producing.md#keeping-refused-lines";
        /// Produce requests recognised as retries.
        DUPLICATES: counter "pilgrimage_duplicate_messages_total";
        /// Size of this node's replicas.
        TOPIC_BYTES: gauge "pilgrimage_topic_bytes" [topic];
        /// Records committed to this node's replicas, without those that a move brought.
        TOPIC_RECORDS: counter "pilgrimage_topic_records_total" [topic];
        /// Audit events that were not recorded.
        AUDIT_DROPPED: counter "pilgrimage_audit_events_dropped_total", "Audit events" => "security.md#audit-log";
        /// Brokers started in this process.
        BROKER_STARTS: counter "broker_start_total";
        /// Brokers stopped in this process.
        BROKER_STOPS: counter "broker_stop_total";
    }
    "Memory" {
        /// Resident memory, without the page cache.
        MEMORY_RESIDENT: gauge "pilgrimage_memory_resident_bytes";
        /// The node's memory limit.
        MEMORY_LIMIT: gauge "pilgrimage_memory_limit_bytes", "memory limit" => "operations.md#memory";
        /// 1 while the node is too near its memory limit for new work.
        MEMORY_PRESSURE: gauge "pilgrimage_memory_pressure";
        /// How far back retries are recognised, if the memory limit has shortened that.
        DEDUPLICATION_WINDOW: gauge "pilgrimage_deduplication_window_seconds" [kind], "shortened" => "operations.md#deduplication";
        /// Size of a budget.
        BUDGET_SIZE: gauge "pilgrimage_budget_size" [part, unit];
        /// Use of a budget.
        BUDGET_USED: gauge "pilgrimage_budget_used" [part, unit];
        /// Use by a budget's ten largest users. Only admins see other users.
        BUDGET_USER_USED: gauge "pilgrimage_budget_user_used" [part, unit, user];
        /// Times that a budget had no room.
        BUDGET_SHORTAGES: counter "pilgrimage_budget_shortages_total" [part], "no room" => "troubleshooting.md#a-node-is-at-its-limits";
    }
    "Storage" {
        /// Free space of the storage disk.
        DISK_FREE: gauge "pilgrimage_disk_free_bytes";
        /// Size of the storage disk.
        DISK_TOTAL: gauge "pilgrimage_disk_bytes";
        /// Bytes on this node that unfinished work keeps from retention and compaction.
        HELD_BYTES: gauge "pilgrimage_held_bytes", "unfinished work" => "queues.md#unfinished-work-is-kept";
        /// The number of those bytes beyond which their topics refuse writes.
        HELD_LIMIT: gauge "pilgrimage_held_limit_bytes";
        /// Flushes to disk.
        FSYNCS: counter "pilgrimage_fsync_total";
        /// Duration of a flush.
        FSYNC_SECONDS: histogram "pilgrimage_fsync_duration_seconds";
        /// Reads refused for a wrong checksum.
        CORRUPT_READS: counter "pilgrimage_corrupt_reads_total";
        /// Ranges of records found corrupt.
        DAMAGED_RANGES: counter "pilgrimage_damaged_ranges_total";
        /// Ranges repaired from other replicas.
        REPAIRED_RANGES: counter "pilgrimage_repaired_ranges_total";
        /// Bytes of torn writes removed at startup.
        RECOVERY_TRUNCATED_BYTES: counter "pilgrimage_recovery_truncated_bytes_total";
        /// 1 while a hold delays deletion by over five minutes, or no time is agreed.
        RETENTION_PAUSED: gauge "pilgrimage_time_retention_paused", "hold" => "troubleshooting.md#the-hold";
        /// How far the machine's clock is ahead of cluster time.
        CLOCK_OFFSET: gauge "pilgrimage_clock_offset_seconds", "cluster time" => "troubleshooting.md#a-clock-is-wrong";
        /// Bytes verified by the scrubber.
        SCRUBBED_BYTES: counter "pilgrimage_scrubbed_bytes_total";
        /// Bytes deleted by retention.
        RETENTION_DELETED_BYTES: counter "pilgrimage_retention_deleted_bytes_total";
        /// Bytes that compaction removed on this node.
        COMPACTION_SAVED_BYTES: counter "pilgrimage_compaction_saved_bytes_total" [topic];
        /// Records that compaction removed on this node.
        COMPACTION_REMOVED_RECORDS: counter "pilgrimage_compaction_removed_records_total" [topic];
        /// When a partition was last compacted here; 0 if never.
        COMPACTION_LAST_RUN: gauge "pilgrimage_compaction_last_run_timestamp_seconds" [topic];
        /// Duration of the last compaction.
        COMPACTION_LAST_RUN_SECONDS: gauge "pilgrimage_compaction_last_run_duration_seconds" [topic];
        /// Bytes saved by recompressing segments.
        COMPRESSION_SAVED_BYTES: counter "pilgrimage_log_compression_saved_bytes_total";
    }
    "Object store" {
        /// The loss window; the node's uptime until there is a restore point.
        RESTORE_POINT_AGE: gauge "pilgrimage_restore_point_age_seconds", "loss window" => "object_storage.md#the-loss-window";
        /// Bytes in the object store; the same on every node.
        TOPIC_REMOTE_BYTES: gauge "pilgrimage_topic_remote_bytes" [topic];
        /// Requests that ended as `ok` or `error`.
        OBJECT_STORE_REQUESTS: counter "pilgrimage_object_store_requests_total" [operation, result];
        /// Bytes transferred `up` or `down`.
        OBJECT_STORE_BYTES: counter "pilgrimage_object_store_transferred_bytes_total" [direction];
        /// Objects found corrupt or missing.
        OBJECT_STORE_CORRUPT: counter "pilgrimage_object_store_corrupt_objects_total";
        /// Size of the read cache.
        OBJECT_STORE_CACHE_BYTES: gauge "pilgrimage_object_store_cache_bytes";
    }
    "Groups and queues" {
        /// How long a state of health has lasted.
        CONSUMER_HEALTH: gauge "pilgrimage_consumer_health_seconds" [kind, name, state], "health" => "health.md";
        /// How long an open transaction has blocked a consumer.
        CONSUMER_BLOCKED: gauge "pilgrimage_consumer_blocked_seconds" [kind, name], "open transaction" => "health.md#behind-an-open-transaction";
        /// Records that a group has not committed.
        GROUP_LAG: gauge "pilgrimage_group_lag" [group, topic];
        /// Messages that are `ready`, `in_flight` or `delayed`.
        QUEUE_MESSAGES: gauge "pilgrimage_queue_messages" [queue, state];
        /// Messages in flight, and those that workers could take now.
        QUEUE_RUNNABLE: gauge "pilgrimage_queue_runnable_messages" [queue];
        /// How long the oldest waiting message has been due.
        QUEUE_OLDEST_DUE: gauge "pilgrimage_queue_oldest_due_seconds" [queue];
        /// Age of the oldest lock across renewals, if there is one.
        QUEUE_OLDEST_LOCK: gauge "pilgrimage_queue_oldest_lock_seconds" [queue];
        /// Locks held (`busy`), and messages that waiting acquires ask for (`idle`).
        QUEUE_WORKERS: gauge "pilgrimage_queue_workers" [queue, state];
        /// 1 while something holds the queue back.
        QUEUE_HELD_BACK: gauge "pilgrimage_queue_held_back" [queue, cause];
        /// Messages that ended as `done`, `dead`, `cancelled` or `expired`.
        QUEUE_FINISHED: counter "pilgrimage_queue_finished_total" [queue, outcome];
        /// Deliveries that were not a message's first.
        QUEUE_RETRIES: counter "pilgrimage_queue_retries_total" [queue];
        /// Time from being due to the first delivery, on the node that served it.
        QUEUE_WAIT_SECONDS: histogram "pilgrimage_queue_wait_seconds" [queue];
        /// Time that a worker took for a message.
        QUEUE_RUN_SECONDS: histogram "pilgrimage_queue_run_seconds" [queue];
        /// Jobs of a task that this node has stored as `done` or `dead`.
        TASK_FINISHED: counter "pilgrimage_task_finished_total" [queue, task, outcome], "task" => "tasks.md";
        /// Deliveries by this node that were not a job's first.
        TASK_RETRIES: counter "pilgrimage_task_retries_total" [queue, task];
        /// Time from being due to the first delivery, on the node that served it.
        TASK_WAIT_SECONDS: histogram "pilgrimage_task_wait_seconds" [queue, task];
        /// Time from a delivery to its result, if this node served both.
        TASK_RUN_SECONDS: histogram "pilgrimage_task_run_seconds" [queue, task];
        /// Dead letters that are neither redriven nor discarded.
        QUEUE_PENDING_DEAD_LETTERS: gauge "pilgrimage_queue_pending_dead_letters" [queue];
        /// Dead messages since the queue was created.
        QUEUE_DIED: counter "pilgrimage_queue_died_total" [queue];
        /// Messages cancelled through this node.
        QUEUE_CANCELLED: counter "pilgrimage_queue_cancelled_total";
        /// Dead letters redriven through this node.
        QUEUE_REDRIVEN: counter "pilgrimage_queue_redriven_total";
        /// Dead letters discarded through this node.
        QUEUE_DISCARDED: counter "pilgrimage_queue_discarded_total";
        /// Failed reads for queues and subscriptions. The log names the error.
        QUEUE_READ_FAILURES: counter "pilgrimage_queue_read_failures_total";
        /// Comparisons of a coordinator's memory with its log.
        COORDINATOR_AUDITS: counter "pilgrimage_coordinator_audits_total";
        /// Audits that found a diverged state and reloaded it. Report it as a bug.
        COORDINATORS_ASTRAY: counter "pilgrimage_coordinators_astray_total";
    }
    "Push subscriptions" {
        /// Records that are neither delivered nor dead, including delayed ones.
        SUBSCRIPTION_BACKLOG: gauge "pilgrimage_subscription_backlog" [subscription];
        /// Records that the endpoint accepted from this node.
        SUBSCRIPTION_DELIVERED: counter "pilgrimage_subscription_delivered_total" [subscription];
        /// Requests from this node that failed.
        SUBSCRIPTION_FAILED: counter "pilgrimage_subscription_failed_total" [subscription];
        /// Dead letters since the subscription was created.
        SUBSCRIPTION_DEAD_LETTERS: counter "pilgrimage_subscription_dead_letters_total" [subscription];
        /// 1 for `active`, `probing` or `paused`.
        SUBSCRIPTION_STATE: gauge "pilgrimage_subscription_state" [subscription, state];
    }
    "Schedules" {
        /// Records written for due times.
        SCHEDULE_RECORDS: counter "pilgrimage_schedule_records_total";
        /// Missed times that got no record.
        SCHEDULE_SKIPPED: counter "pilgrimage_schedule_skipped_total";
        /// Schedules on this node that cannot write.
        SCHEDULES_FAILING: gauge "pilgrimage_schedules_failing";
    }
    "Sources" {
        /// Requests: `accepted`, `duplicate`, `unverified`, `unknown` (no such source) or `failed` (verified, but not stored).
        SOURCE_REQUESTS: counter "pilgrimage_source_requests_total" [result];
    }
    "Mirrors" {
        /// 1 for the state of a mirror that has not moved.
        MIRROR_STATE: gauge "pilgrimage_mirror_state" [topic, state], "state" => "from_kafka.md#watching-the-copy";
        /// Kafka's offsets that are not copied, while a command copies.
        MIRROR_LAG: gauge "pilgrimage_mirror_lag" [topic, partition];
        /// Time since the copy last advanced, or was complete.
        MIRROR_IDLE_SECONDS: gauge "pilgrimage_mirror_idle_seconds" [topic, partition];
    }
    "Caps" {
        /// Objects that the caller may see and a cap has left out.
        METRICS_OMITTED: gauge "pilgrimage_metrics_omitted" [kind];
    }
    "Autoscaler" {
        /// 1 while the autoscaler is enabled.
        AUTOSCALER_ENABLED: gauge "pilgrimage_autoscaler_enabled";
        /// Nodes that the autoscaler counts.
        AUTOSCALER_NODES: gauge "pilgrimage_autoscaler_nodes";
        /// Nodes that the autoscaler wants.
        AUTOSCALER_DESIRED_NODES: gauge "pilgrimage_autoscaler_desired_nodes";
        /// Mean load of a node, while it is measured.
        AUTOSCALER_LOAD: gauge "pilgrimage_autoscaler_load" [resource];
        /// Target load of a node, if one is set.
        AUTOSCALER_TARGET: gauge "pilgrimage_autoscaler_target" [resource];
        /// Decisions of this controller.
        AUTOSCALER_DECISIONS: counter "pilgrimage_autoscaler_decisions_total" [action];
        /// Attempts to scale that have failed in a row.
        AUTOSCALER_FAILED_ATTEMPTS: gauge "pilgrimage_autoscaler_failed_attempts";
    }
}
