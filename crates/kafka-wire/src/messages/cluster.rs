//! DescribeCluster, DescribeLogDirs and DescribeQuorum.

use super::OPERATIONS_OMITTED;
use crate::ErrorCode;
use crate::declare::messages;

messages! {
    /// Asks for the brokers.
    DescribeClusterRequest {
        include_cluster_authorized_operations: bool,
        /// 1 for the brokers, 2 for Kafka's controllers.
        endpoint_type: i8 [1..] = 1,
    }
    /// The cluster and its brokers.
    DescribeClusterResponse {
        throttle_time_ms: i32,
        error_code: ErrorCode,
        error_message: Option<String>,
        endpoint_type: i8 [1..] = 1,
        cluster_id: String,
        controller_id: i32 = -1,
        brokers: Vec<DescribeClusterResponseBroker>,
        cluster_authorized_operations: i32 = OPERATIONS_OMITTED,
    }
    /// A broker and its address.
    DescribeClusterResponseBroker {
        broker_id: i32,
        host: String,
        port: i32,
        rack: Option<String>,
    }

    /// Asks for the sizes of this broker's replicas.
    DescribeLogDirsRequest {
        /// `None` means all topics.
        topics: Option<Vec<DescribeLogDirsRequestTopic>>,
    }
    /// The requested partitions of one topic.
    DescribeLogDirsRequestTopic {
        topic: String,
        partitions: Vec<i32>,
    }
    /// The broker's directories.
    DescribeLogDirsResponse {
        throttle_time_ms: i32,
        error_code: ErrorCode [3..],
        results: Vec<DescribeLogDirsResponseResult>,
    }
    /// A directory, its replicas and its disk.
    DescribeLogDirsResponseResult {
        error_code: ErrorCode,
        log_dir: String,
        topics: Vec<DescribeLogDirsResponseTopic>,
        total_bytes: i64 [4..] = -1,
        usable_bytes: i64 [4..] = -1,
    }
    /// The replicas of one topic.
    DescribeLogDirsResponseTopic {
        name: String,
        partitions: Vec<DescribeLogDirsResponsePartition>,
    }
    /// One replica.
    DescribeLogDirsResponsePartition {
        partition_index: i32,
        partition_size: i64,
        /// With `is_future_key`, this describes a move between two directories.
        offset_lag: i64,
        is_future_key: bool,
    }

    /// Asks for the state of the metadata quorum.
    DescribeQuorumRequest {
        topics: Vec<DescribeQuorumRequestTopic>,
    }
    /// Kafka's name for its metadata log.
    DescribeQuorumRequestTopic {
        topic_name: String,
        partitions: Vec<DescribeQuorumRequestPartition>,
    }
    /// The only partition of that log.
    DescribeQuorumRequestPartition {
        partition_index: i32,
    }
    /// The state of the quorum.
    DescribeQuorumResponse {
        error_code: ErrorCode,
        topics: Vec<DescribeQuorumResponseTopic>,
    }
    /// The metadata log.
    DescribeQuorumResponseTopic {
        topic_name: String,
        partitions: Vec<DescribeQuorumResponsePartition>,
    }
    /// Its leader and its replicas.
    DescribeQuorumResponsePartition {
        partition_index: i32,
        error_code: ErrorCode,
        leader_id: i32,
        leader_epoch: i32,
        high_watermark: i64,
        current_voters: Vec<DescribeQuorumResponseReplica>,
        observers: Vec<DescribeQuorumResponseReplica>,
    }
    /// One replica. What is unknown is -1.
    DescribeQuorumResponseReplica {
        replica_id: i32,
        log_end_offset: i64,
        last_fetch_timestamp: i64 [1..] = -1,
        last_caught_up_timestamp: i64 [1..] = -1,
    }
}
