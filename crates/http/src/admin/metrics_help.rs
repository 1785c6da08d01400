//! The `# HELP` lines of `/metrics`.

use pilgrimage_core::telemetry::*;

const HELP: &[(&str, &str)] = &[
    (AUDIT_DROPPED, "Audit events that were not recorded."),
    (
        AUTOSCALER_DECISIONS,
        "Autoscaler decisions of this controller, by action.",
    ),
    (AUTOSCALER_DESIRED_NODES, "Nodes that the autoscaler wants."),
    (AUTOSCALER_ENABLED, "1 while the autoscaler is enabled."),
    (
        AUTOSCALER_FAILED_ATTEMPTS,
        "Attempts to scale that have failed in a row.",
    ),
    (AUTOSCALER_LOAD, "Mean load of a node, by resource."),
    (AUTOSCALER_NODES, "Nodes that the autoscaler counts."),
    (AUTOSCALER_TARGET, "Target load of a node, by resource."),
    (AWAY_NODES, "Nodes of the cluster that are offline."),
    (BROKER_STARTS, "Brokers started in this process."),
    (BROKER_STOPS, "Brokers stopped in this process."),
    (BUDGET_SHORTAGES, "Times that a budget had no room."),
    (BUDGET_SIZE, "Size of a budget, by part and unit."),
    (BUDGET_USED, "How much of a budget is in use."),
    (
        BUDGET_USER_USED,
        "How much of a budget its largest users hold.",
    ),
    (
        DEDUPLICATION_WINDOW,
        "How far back the node recognises retries, if its memory limit has shortened that.",
    ),
    (MEMORY_LIMIT, "The node's memory limit."),
    (
        MEMORY_PRESSURE,
        "1 while the node is so near its memory limit that it takes no new work.",
    ),
    (
        MEMORY_RESIDENT,
        "Resident memory of the process, without the page cache.",
    ),
    (BYTES_IN, "Batch bytes appended."),
    (BYTES_OUT, "Batch bytes returned to readers."),
    (
        COMPACTION_LAST_RUN,
        "When the last compaction of a topic ended on this node.",
    ),
    (
        COMPACTION_LAST_RUN_SECONDS,
        "Duration of the last compaction of a partition of a topic on this node.",
    ),
    (
        COMPACTION_REMOVED_RECORDS,
        "Records that compaction removed from this node's replicas of a topic.",
    ),
    (
        COMPACTION_SAVED_BYTES,
        "Bytes that compaction removed from this node's replicas of a topic.",
    ),
    (
        COMPRESSION_SAVED_BYTES,
        "Bytes saved by recompressing segments.",
    ),
    (CONNECTIONS, "Open HTTP connections."),
    (
        CONSUMER_BLOCKED,
        "How long an open Kafka transaction has blocked a group, queue or subscription.",
    ),
    (
        CONSUMER_HEALTH,
        "How long a group, queue, subscription or schedule has been in a state of health.",
    ),
    (CONTROLLER, "1 on the controller."),
    (
        COORDINATORS_ASTRAY,
        "Coordinator states found to differ from their log.",
    ),
    (
        COORDINATOR_AUDITS,
        "Coordinator states compared with their log.",
    ),
    (CORRUPT_READS, "Reads refused for a checksum mismatch."),
    (DAMAGED_RANGES, "Ranges of records found corrupt."),
    (DEAD_LETTERED_LINES, "Refused lines stored as dead letters."),
    (DISK_FREE, "Free bytes of the storage disk."),
    (DISK_TOTAL, "Size of the storage disk."),
    (DUPLICATES, "Produce requests recognised as retries."),
    (FSYNCS, "Segment flushes."),
    (FSYNC_SECONDS, "Duration of a segment flush."),
    (GROUP_LAG, "Records that a group has not committed."),
    (
        INVARIANT_VIOLATIONS,
        "Refusals to truncate committed records.",
    ),
    (KAFKA_CONNECTIONS, "Open Kafka connections."),
    (
        KAFKA_ERRORS,
        "Kafka responses that had an error, by API and error.",
    ),
    (KAFKA_RECEIVED_BYTES, "Bytes of Kafka requests."),
    (KAFKA_REQUESTS, "Kafka requests, by API."),
    (KAFKA_SENT_BYTES, "Bytes of Kafka responses."),
    (
        KAFKA_UNREADABLE_DELAYS,
        "Records from Kafka producers whose delay header is no time, so that queues deliver them at once.",
    ),
    (
        KAFKA_CONVERTED_BATCHES,
        "Compressed Kafka batches that could not be stored or fetched as they came.",
    ),
    (NODES_FENCED, "Nodes that this controller declared dead."),
    (NODE_SLOW, "1 while this node is slow, by cause."),
    (
        OBJECT_STORE_BYTES,
        "Bytes sent to and received from the object store.",
    ),
    (
        OBJECT_STORE_CACHE_BYTES,
        "Bytes in the cache of the object store.",
    ),
    (OBJECT_STORE_CORRUPT, "Objects found corrupt or missing."),
    (
        OBJECT_STORE_REQUESTS,
        "Requests to the object store, by operation and result.",
    ),
    (OFFLINE_PARTITIONS, "Leaderless partitions of the cluster."),
    (PEER_REFUSED, "Rejected handshakes, frames and datagrams."),
    (QUEUE_CANCELLED, "Messages cancelled through this node."),
    (QUEUE_READ_FAILURES, "Failed reads of queues' messages."),
    (QUEUE_DIED, "Messages that became dead letters."),
    (QUEUE_DISCARDED, "Dead letters discarded through this node."),
    (QUEUE_MESSAGES, "Messages of a queue, by state."),
    (QUEUE_OLDEST_LOCK, "Age of the oldest lock of a queue."),
    (QUEUE_REDRIVEN, "Dead letters redriven through this node."),
    (RECORDS_IN, "Records appended."),
    (RECORDS_OUT, "Records returned to readers."),
    (
        RECOVERY_TRUNCATED_BYTES,
        "Bytes of torn writes truncated in recovery.",
    ),
    (
        REPAIRED_RANGES,
        "Ranges of records repaired from other replicas.",
    ),
    (
        PIPELINED_RESPONSES,
        "Responses sent to followers without waiting for a fetch.",
    ),
    (REPLICATED_BYTES, "Batch bytes fetched from leaders."),
    (REQUESTS, "HTTP requests served."),
    (REQUEST_SECONDS, "Time to respond to an HTTP request."),
    (
        RESTORE_POINT_AGE,
        "Age of the latest restore point in the object store.",
    ),
    (RETENTION_DELETED_BYTES, "Bytes deleted by retention."),
    (
        RETENTION_PAUSED,
        "1 while deletion by age is held, or no time is agreed.",
    ),
    (
        CLOCK_OFFSET,
        "How far this machine's clock is ahead of cluster time.",
    ),
    (
        SCHEDULES_FAILING,
        "Schedules on this node that cannot write.",
    ),
    (
        SCHEDULE_RECORDS,
        "Records that schedules wrote at their due times.",
    ),
    (
        SCHEDULE_SKIPPED,
        "Missed times of schedules that got no record.",
    ),
    (SCRUBBED_BYTES, "Batch bytes verified by the scrubber."),
    (SOURCE_REQUESTS, "Requests to sources, by result."),
    (
        SUBSCRIPTION_BACKLOG,
        "Records that a subscription has not delivered.",
    ),
    (
        SUBSCRIPTION_DEAD_LETTERS,
        "Records that a subscription has given up.",
    ),
    (
        SUBSCRIPTION_DELIVERED,
        "Records that a subscription's endpoint accepted.",
    ),
    (SUBSCRIPTION_FAILED, "Failed requests of a subscription."),
    (SUBSCRIPTION_STATE, "1 for the state of a subscription."),
    (
        TLS_CERTIFICATE_EXPIRY,
        "The earliest expiry of the certificates in a TLS file, by setting.",
    ),
    (TOPIC_BYTES, "Bytes of this node's replicas of a topic."),
    (
        TOPIC_RECORDS,
        "Records committed to this node's replicas of a topic.",
    ),
    (TOPIC_REMOTE_BYTES, "Bytes of a topic in the object store."),
    (
        UNCLEAN_ELECTIONS,
        "Unclean elections, which may lose acknowledged records.",
    ),
    (
        UNDER_MIN_IN_SYNC,
        "Partitions with too few in-sync replicas for acks=all.",
    ),
    (
        UNDER_REPLICATED,
        "Partitions with a replica that is not in sync.",
    ),
];

/// Puts a `# HELP` line in front of each `# TYPE` line.
pub(super) fn described(metrics: &str) -> String {
    let mut text = String::with_capacity(metrics.len() + 4096);
    for line in metrics.lines() {
        let typed = line
            .strip_prefix("# TYPE ")
            .and_then(|rest| rest.split(' ').next());
        if let Some((name, help)) =
            typed.and_then(|typed| HELP.iter().find(|(name, _)| *name == typed))
        {
            text.extend(["# HELP ", name, " ", help, "\n"]);
        }
        text.extend([line, "\n"]);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_exported_name_has_a_help_line() {
        let declarations = include_str!("../../../core/src/telemetry.rs")
            .split(": &str =")
            .skip(1);
        let mut names: Vec<_> = declarations
            .filter_map(|rest| rest.split('"').nth(1))
            .collect();
        let mut described: Vec<_> = HELP.iter().map(|(name, _)| *name).collect();
        names.sort_unstable();
        described.sort_unstable();
        assert_eq!(described, names);
    }
}
