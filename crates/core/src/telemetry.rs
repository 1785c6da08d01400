//! Counters of the node, and the names under which they are exported.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// What a node has done since it started. Counted here once; `/metrics` and `/v1/node` read it.
#[derive(Debug, Default)]
pub struct Stats {
    /// Records appended.
    pub records_in: AtomicU64,
    /// Batch bytes appended.
    pub bytes_in: AtomicU64,
    /// Records handed to readers.
    pub records_out: AtomicU64,
    /// Batch bytes handed to readers.
    pub bytes_out: AtomicU64,
    /// fdatasync calls on segments that have begun.
    pub fsyncs_begun: AtomicU64,
    /// fdatasync calls on segments that have ended.
    pub fsyncs: AtomicU64,
    /// Those of them that took more than a second.
    pub late_fsyncs: AtomicU64,
    /// Nanoseconds that those took in all.
    pub fsync_nanos: AtomicU64,
    /// Produce requests recognised as repeats.
    pub duplicates: AtomicU64,
    /// Bytes cut from torn tails during recovery.
    pub recovery_truncated_bytes: AtomicU64,
    /// Reads refused because bytes did not match their checksum.
    pub corrupt_reads: AtomicU64,
    /// Times that a leader could not read, and its own disk kept it from mending that.
    pub unmended_reads: AtomicU64,
    /// Bytes that compression saves in the segments that were recompressed.
    pub compression_saved_bytes: AtomicU64,
    /// Bytes deleted by retention.
    pub retention_deleted_bytes: AtomicU64,
    /// Batch bytes copied from leaders.
    pub replicated_bytes: AtomicU64,
    /// Batch bytes read again to see whether they are what they were.
    pub scrubbed_bytes: AtomicU64,
    /// Ranges of records that were found damaged.
    pub damaged_ranges: AtomicU64,
    /// Ranges of records that were replaced by those of other copies.
    pub repaired_ranges: AtomicU64,
}

/// A sync that takes longer holds up everybody who waits for the partition.
const LATE: Duration = Duration::from_secs(1);

impl Stats {
    /// Counts one fdatasync that has ended; its beginning is counted in `fsyncs_begun`.
    pub fn fsynced(&self, took: Duration) {
        self.fsyncs.fetch_add(1, Ordering::Relaxed);
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        self.fsync_nanos.fetch_add(nanos, Ordering::Relaxed);
        if LATE < took {
            self.late_fsyncs.fetch_add(1, Ordering::Relaxed);
        }
        metrics::histogram!(FSYNC_SECONDS).record(took.as_secs_f64());
    }

    /// Every counter with the name under which it is exported.
    pub fn counters(&self) -> [(&'static str, u64); 14] {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        [
            (RECORDS_IN, read(&self.records_in)),
            (BYTES_IN, read(&self.bytes_in)),
            (RECORDS_OUT, read(&self.records_out)),
            (BYTES_OUT, read(&self.bytes_out)),
            (FSYNCS, read(&self.fsyncs)),
            (DUPLICATES, read(&self.duplicates)),
            (
                RECOVERY_TRUNCATED_BYTES,
                read(&self.recovery_truncated_bytes),
            ),
            (CORRUPT_READS, read(&self.corrupt_reads)),
            (COMPRESSION_SAVED_BYTES, read(&self.compression_saved_bytes)),
            (RETENTION_DELETED_BYTES, read(&self.retention_deleted_bytes)),
            (REPLICATED_BYTES, read(&self.replicated_bytes)),
            (SCRUBBED_BYTES, read(&self.scrubbed_bytes)),
            (DAMAGED_RANGES, read(&self.damaged_ranges)),
            (REPAIRED_RANGES, read(&self.repaired_ranges)),
        ]
    }
}

/// Records appended. The first release's name, kept.
pub const RECORDS_IN: &str = "pilgrimage_messages_total";
/// Records handed to readers. The first release's name, kept.
pub const RECORDS_OUT: &str = "pilgrimage_messages_received_total";
/// Produce requests recognised as repeats. The first release's name, kept.
pub const DUPLICATES: &str = "pilgrimage_duplicate_messages_total";
/// Brokers started in this process. The first release's name, kept.
pub const BROKER_STARTS: &str = "broker_start_total";
/// Brokers stopped in this process. The first release's name, kept.
pub const BROKER_STOPS: &str = "broker_stop_total";
/// Seconds to answer a request, by route and method. The first release's name, kept.
pub const REQUEST_SECONDS: &str = "request_duration_seconds";
/// Requests answered, by route, method and status.
pub const REQUESTS: &str = "pilgrimage_requests_total";
/// Connections open now.
pub const CONNECTIONS: &str = "pilgrimage_connections";
/// Kafka connections open now.
pub const KAFKA_CONNECTIONS: &str = "pilgrimage_kafka_connections";
/// Kafka requests, by API.
pub const KAFKA_REQUESTS: &str = "pilgrimage_kafka_requests_total";
/// Kafka responses that had an error, by API and error.
pub const KAFKA_ERRORS: &str = "pilgrimage_kafka_errors_total";
/// Bytes of Kafka requests.
pub const KAFKA_RECEIVED_BYTES: &str = "pilgrimage_kafka_received_bytes_total";
/// Bytes of Kafka responses.
pub const KAFKA_SENT_BYTES: &str = "pilgrimage_kafka_sent_bytes_total";
/// Compressed Kafka batches that could not be stored or fetched as they came.
pub const KAFKA_CONVERTED_BATCHES: &str = "pilgrimage_kafka_converted_batches_total";
/// Records from Kafka producers whose delay header is no time, so that queues deliver them at once.
pub const KAFKA_UNREADABLE_DELAYS: &str = "pilgrimage_kafka_unreadable_delays_total";
/// Record bytes appended.
pub const BYTES_IN: &str = "pilgrimage_bytes_in_total";
/// Record bytes handed to readers.
pub const BYTES_OUT: &str = "pilgrimage_bytes_out_total";
/// fdatasync calls on segments.
pub const FSYNCS: &str = "pilgrimage_fsync_total";
/// Seconds of one fdatasync.
pub const FSYNC_SECONDS: &str = "pilgrimage_fsync_duration_seconds";
/// Bytes cut from torn tails during recovery.
pub const RECOVERY_TRUNCATED_BYTES: &str = "pilgrimage_recovery_truncated_bytes_total";
/// Reads refused because bytes did not match their checksum.
pub const CORRUPT_READS: &str = "pilgrimage_corrupt_reads_total";
/// Bytes that compression saves in the segments that were recompressed.
pub const COMPRESSION_SAVED_BYTES: &str = "pilgrimage_log_compression_saved_bytes_total";
/// Bytes deleted by retention.
pub const RETENTION_DELETED_BYTES: &str = "pilgrimage_retention_deleted_bytes_total";
/// Responses that leaders sent to followers without waiting for a fetch (PROTOCOL F7).
pub const PIPELINED_RESPONSES: &str = "pilgrimage_pipelined_responses_total";
/// Batch bytes copied from leaders.
pub const REPLICATED_BYTES: &str = "pilgrimage_replicated_bytes_total";
/// Batch bytes read again to see whether they are what they were.
pub const SCRUBBED_BYTES: &str = "pilgrimage_scrubbed_bytes_total";
/// Ranges of records that were found damaged.
pub const DAMAGED_RANGES: &str = "pilgrimage_damaged_ranges_total";
/// Ranges of records that were replaced by those of other copies.
pub const REPAIRED_RANGES: &str = "pilgrimage_repaired_ranges_total";
/// Nodes that this node, as the controller, took for dead.
pub const NODES_FENCED: &str = "pilgrimage_nodes_fenced_total";
/// Partitions of the cluster that nobody leads.
pub const OFFLINE_PARTITIONS: &str = "pilgrimage_offline_partitions";
/// Partitions of the cluster with fewer in-sync replicas than replicas.
pub const UNDER_REPLICATED: &str = "pilgrimage_under_replicated_partitions";
/// Partitions of the cluster with fewer in-sync replicas than their topic demands: they take nothing
/// with `acks=all`.
pub const UNDER_MIN_IN_SYNC: &str = "pilgrimage_under_min_insync_partitions";
/// Nodes of the cluster that are not at work.
pub const AWAY_NODES: &str = "pilgrimage_away_nodes";
/// 1 while this node is slow, by `cause`.
pub const NODE_SLOW: &str = "pilgrimage_node_slow";
/// 1 on the node that leads the metadata.
pub const CONTROLLER: &str = "pilgrimage_controller";
/// Partitions that this node, told by an operator or the topic's settings, let go on without records that
/// only other copies had.
pub const UNCLEAN_ELECTIONS: &str = "pilgrimage_unclean_elections_total";
/// Times that a coordinator of groups has compared what it has in memory with its log.
pub const COORDINATOR_AUDITS: &str = "pilgrimage_coordinator_audits_total";
/// Times that a copy stopped because its leader wanted committed records cut off (PROTOCOL T3).
pub const INVARIANT_VIOLATIONS: &str = "pilgrimage_invariant_violations_total";
/// Times that what a coordinator of groups had in memory was not what its log said; it reads the log again.
pub const COORDINATORS_ASTRAY: &str = "pilgrimage_coordinators_astray_total";
/// Records that a group has not finished in a topic; told by the node that coordinates it.
pub const GROUP_LAG: &str = "pilgrimage_group_lag";
/// Seconds that a group, queue, subscription or schedule has been in a state of health.
pub const CONSUMER_HEALTH: &str = "pilgrimage_consumer_health_seconds";
/// Seconds that an open Kafka transaction has blocked a group, queue or subscription.
pub const CONSUMER_BLOCKED: &str = "pilgrimage_consumer_blocked_seconds";
/// Seconds that a consumer has had the oldest lock of a queue.
pub const QUEUE_OLDEST_LOCK: &str = "pilgrimage_queue_oldest_lock_seconds";
/// Messages of a queue, by state; told by the node that coordinates it.
pub const QUEUE_MESSAGES: &str = "pilgrimage_queue_messages";
/// Messages of a queue that were given up since it began.
pub const QUEUE_DIED: &str = "pilgrimage_queue_died_total";
/// Records that schedules have written at their due times.
pub const SCHEDULE_RECORDS: &str = "pilgrimage_schedule_records_total";
/// Missed times of schedules that got no record.
pub const SCHEDULE_SKIPPED: &str = "pilgrimage_schedule_skipped_total";
/// Schedules on this node that cannot write.
pub const SCHEDULES_FAILING: &str = "pilgrimage_schedules_failing";
/// Lines of NDJSON streams that this node has stored in a dead-letter topic.
pub const DEAD_LETTERED_LINES: &str = "pilgrimage_dead_lettered_lines_total";
/// Requests to sources that this node has served, by result.
pub const SOURCE_REQUESTS: &str = "pilgrimage_source_requests_total";
/// Messages of queues and subscriptions that were cancelled through this node.
pub const QUEUE_CANCELLED: &str = "pilgrimage_queue_cancelled_total";
/// Reads of the messages of queues that have failed.
pub const QUEUE_READ_FAILURES: &str = "pilgrimage_queue_read_failures_total";
/// Dead letters that were discarded through this node.
pub const QUEUE_DISCARDED: &str = "pilgrimage_queue_discarded_total";
/// Dead letters that were redriven through this node.
pub const QUEUE_REDRIVEN: &str = "pilgrimage_queue_redriven_total";
/// Records that a subscription has not delivered.
pub const SUBSCRIPTION_BACKLOG: &str = "pilgrimage_subscription_backlog";
/// Records that a subscription has given up.
pub const SUBSCRIPTION_DEAD_LETTERS: &str = "pilgrimage_subscription_dead_letters_total";
/// Records that a subscription's endpoint accepted.
pub const SUBSCRIPTION_DELIVERED: &str = "pilgrimage_subscription_delivered_total";
/// Failed requests of a subscription.
pub const SUBSCRIPTION_FAILED: &str = "pilgrimage_subscription_failed_total";
/// 1 for the state of a subscription.
pub const SUBSCRIPTION_STATE: &str = "pilgrimage_subscription_state";
/// Free bytes of the disk that holds the storage.
pub const DISK_FREE: &str = "pilgrimage_disk_free_bytes";
/// Size of that disk.
pub const DISK_TOTAL: &str = "pilgrimage_disk_bytes";
/// The size of each part of the node's account, by part and unit.
pub const BUDGET_SIZE: &str = "pilgrimage_budget_size";
/// How much of each part is in use.
pub const BUDGET_USED: &str = "pilgrimage_budget_used";
/// How often each part had no room for a share, so that work waited or was refused.
pub const BUDGET_SHORTAGES: &str = "pilgrimage_budget_shortages_total";
/// How much of each part its largest users hold.
pub const BUDGET_USER_USED: &str = "pilgrimage_budget_user_used";
/// The node's memory limit.
pub const MEMORY_LIMIT: &str = "pilgrimage_memory_limit_bytes";
/// 1 while the node is so near its memory limit that it takes no new work.
pub const MEMORY_PRESSURE: &str = "pilgrimage_memory_pressure";
/// How far back a node recognises retries, if its memory limit has shortened that.
pub const DEDUPLICATION_WINDOW: &str = "pilgrimage_deduplication_window_seconds";
/// Resident memory of the process, without the page cache.
pub const MEMORY_RESIDENT: &str = "pilgrimage_memory_resident_bytes";
/// Age of the latest restore point in the object store.
pub const RESTORE_POINT_AGE: &str = "pilgrimage_restore_point_age_seconds";
/// Bytes of a topic in the object store.
pub const TOPIC_REMOTE_BYTES: &str = "pilgrimage_topic_remote_bytes";
/// How far this machine's clock is ahead of cluster time.
pub const CLOCK_OFFSET: &str = "pilgrimage_clock_offset_seconds";
/// 1 while deletion by age is held by more than five minutes, or there is no agreed time.
pub const RETENTION_PAUSED: &str = "pilgrimage_time_retention_paused";
/// What was refused from other nodes, by what it was: handshakes and frames of connections,
/// datagrams of gossip.
pub const PEER_REFUSED: &str = "pilgrimage_peer_refused_total";
/// When the last compaction of a topic ended on this node.
pub const COMPACTION_LAST_RUN: &str = "pilgrimage_compaction_last_run_timestamp_seconds";
/// Duration of the last compaction of a partition of a topic on this node.
pub const COMPACTION_LAST_RUN_SECONDS: &str = "pilgrimage_compaction_last_run_duration_seconds";
/// Records that compaction removed from this node's replicas of a topic.
pub const COMPACTION_REMOVED_RECORDS: &str = "pilgrimage_compaction_removed_records_total";
/// Bytes that compaction removed from this node's replicas of a topic.
pub const COMPACTION_SAVED_BYTES: &str = "pilgrimage_compaction_saved_bytes_total";
/// When the first certificate in a TLS file of this node expires, in seconds since the epoch, by setting.
pub const TLS_CERTIFICATE_EXPIRY: &str = "pilgrimage_tls_certificate_expiry_timestamp_seconds";
/// Bytes of this node's replicas of a topic.
pub const TOPIC_BYTES: &str = "pilgrimage_topic_bytes";
/// Records that were ever committed to this node's replicas of a topic.
pub const TOPIC_RECORDS: &str = "pilgrimage_topic_records_total";
/// Requests to the object store, by operation and result.
pub const OBJECT_STORE_REQUESTS: &str = "pilgrimage_object_store_requests_total";
/// Bytes sent to and received from the object store, by direction.
pub const OBJECT_STORE_BYTES: &str = "pilgrimage_object_store_transferred_bytes_total";
/// Reads that found an object corrupt or missing.
pub const OBJECT_STORE_CORRUPT: &str = "pilgrimage_object_store_corrupt_objects_total";
/// Bytes in the cache of records from the object store.
pub const OBJECT_STORE_CACHE_BYTES: &str = "pilgrimage_object_store_cache_bytes";
/// Audit events that were not recorded: too many refusals, or `__audit` could not be written for long.
pub const AUDIT_DROPPED: &str = "pilgrimage_audit_events_dropped_total";
/// Autoscaler decisions of this controller, by action.
pub const AUTOSCALER_DECISIONS: &str = "pilgrimage_autoscaler_decisions_total";
/// Nodes that the autoscaler wants.
pub const AUTOSCALER_DESIRED_NODES: &str = "pilgrimage_autoscaler_desired_nodes";
/// 1 while the autoscaler is enabled.
pub const AUTOSCALER_ENABLED: &str = "pilgrimage_autoscaler_enabled";
/// Attempts to scale that have failed in a row.
pub const AUTOSCALER_FAILED_ATTEMPTS: &str = "pilgrimage_autoscaler_failed_attempts";
/// Mean load of a node, by resource.
pub const AUTOSCALER_LOAD: &str = "pilgrimage_autoscaler_load";
/// Nodes that the autoscaler counts.
pub const AUTOSCALER_NODES: &str = "pilgrimage_autoscaler_nodes";
/// Target load of a node, by resource.
pub const AUTOSCALER_TARGET: &str = "pilgrimage_autoscaler_target";
