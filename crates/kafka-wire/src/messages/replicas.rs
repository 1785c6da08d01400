//! AlterPartitionReassignments, ListPartitionReassignments, AlterReplicaLogDirs and ElectLeaders.

use crate::ErrorCode;
use crate::declare::messages;

messages! {
    /// Moves replicas between brokers, or cancels their moves.
    AlterPartitionReassignmentsRequest {
        timeout_ms: i32,
        allow_replication_factor_change: bool [1..] = true,
        topics: Vec<AlterPartitionReassignmentsRequestTopic>,
    }
    /// The partitions of one topic.
    AlterPartitionReassignmentsRequestTopic {
        name: String,
        partitions: Vec<AlterPartitionReassignmentsRequestPartition>,
    }
    /// The new replicas of a partition.
    AlterPartitionReassignmentsRequestPartition {
        partition_index: i32,
        /// `None` cancels its move.
        replicas: Option<Vec<i32>>,
    }
    /// The outcome for each partition.
    AlterPartitionReassignmentsResponse {
        throttle_time_ms: i32,
        allow_replication_factor_change: bool [1..] = true,
        error_code: ErrorCode,
        error_message: Option<String>,
        responses: Vec<TopicOutcomes>,
    }
    /// The outcomes for one topic.
    TopicOutcomes {
        name: String,
        partitions: Vec<PartitionOutcome>,
    }
    /// The outcome for one partition.
    PartitionOutcome {
        partition_index: i32,
        error_code: ErrorCode,
        error_message: Option<String>,
    }

    /// Moves this broker's replicas between its directories.
    AlterReplicaLogDirsRequest {
        dirs: Vec<AlterReplicaLogDirsRequestDir>,
    }
    /// A directory and the replicas for it.
    AlterReplicaLogDirsRequestDir {
        path: String,
        topics: Vec<AlterReplicaLogDirsRequestTopic>,
    }
    /// The partitions of one topic.
    AlterReplicaLogDirsRequestTopic {
        name: String,
        partitions: Vec<i32>,
    }
    /// The outcome for each partition.
    AlterReplicaLogDirsResponse {
        throttle_time_ms: i32,
        results: Vec<AlterReplicaLogDirsResponseTopic>,
    }
    /// The outcomes for one topic.
    AlterReplicaLogDirsResponseTopic {
        topic_name: String,
        partitions: Vec<AlterReplicaLogDirsResponsePartition>,
    }
    /// The outcome for one partition.
    AlterReplicaLogDirsResponsePartition {
        partition_index: i32,
        error_code: ErrorCode,
    }

    /// Elects the leaders of partitions.
    ElectLeadersRequest {
        /// 0 for the preferred replica, 1 for an unclean election.
        election_type: i8 [1..],
        /// `None` means all partitions.
        topic_partitions: Option<Vec<ElectLeadersRequestTopic>>,
        timeout_ms: i32,
    }
    /// The partitions of one topic.
    ElectLeadersRequestTopic {
        topic: String,
        partitions: Vec<i32>,
    }
    /// The outcome for each partition.
    ElectLeadersResponse {
        throttle_time_ms: i32,
        error_code: ErrorCode [1..],
        replica_election_results: Vec<TopicOutcomes>,
    }

    /// Asks which partitions are moving between brokers.
    ListPartitionReassignmentsRequest {
        timeout_ms: i32,
        /// `None` means all topics.
        topics: Option<Vec<ListPartitionReassignmentsRequestTopic>>,
    }
    /// The requested partitions of one topic.
    ListPartitionReassignmentsRequestTopic {
        name: String,
        partition_indexes: Vec<i32>,
    }
    /// The moving partitions.
    ListPartitionReassignmentsResponse {
        throttle_time_ms: i32,
        error_code: ErrorCode,
        error_message: Option<String>,
        topics: Vec<ListPartitionReassignmentsResponseTopic>,
    }
    /// The moving partitions of one topic.
    ListPartitionReassignmentsResponseTopic {
        name: String,
        partitions: Vec<ListPartitionReassignmentsResponsePartition>,
    }
    /// A moving partition.
    ListPartitionReassignmentsResponsePartition {
        partition_index: i32,
        replicas: Vec<i32>,
        adding_replicas: Vec<i32>,
        removing_replicas: Vec<i32>,
    }
}
