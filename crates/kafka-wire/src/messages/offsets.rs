//! OffsetCommit and OffsetFetch.

use crate::ErrorCode;
use crate::declare::messages;

messages! {
    /// Stores offsets of a group.
    OffsetCommitRequest {
        group_id: String,
        /// -1 if the client is not a member.
        generation_id_or_member_epoch: i32 = -1,
        member_id: String,
        group_instance_id: Option<String> [7..],
        retention_time_ms: i64 [2..=4] = -1,
        topics: Vec<OffsetCommitRequestTopic>,
    }
    /// The offsets in one topic.
    OffsetCommitRequestTopic {
        name: String,
        partitions: Vec<OffsetCommitRequestPartition>,
    }
    /// The offset in one partition.
    OffsetCommitRequestPartition {
        partition_index: i32,
        committed_offset: i64,
        committed_leader_epoch: i32 [6..] = -1,
        committed_metadata: Option<String>,
    }
    /// The outcome for each partition.
    OffsetCommitResponse {
        throttle_time_ms: i32 [3..],
        topics: Vec<OffsetCommitResponseTopic>,
    }
    /// The outcomes for one topic.
    OffsetCommitResponseTopic {
        name: String,
        partitions: Vec<OffsetCommitResponsePartition>,
    }
    /// The outcome for one partition.
    OffsetCommitResponsePartition {
        partition_index: i32,
        error_code: ErrorCode,
    }

    /// Reads the committed offsets of a group.
    OffsetFetchRequest {
        group_id: String [0..=7],
        /// `None` means all topics.
        topics: Option<Vec<OffsetFetchRequestTopic>> [0..=7, null 2..],
        require_stable: bool [7..],
    }
    /// The requested partitions of one topic.
    OffsetFetchRequestTopic {
        name: String,
        partition_indexes: Vec<i32>,
    }
    /// The committed offsets.
    OffsetFetchResponse {
        throttle_time_ms: i32 [3..],
        topics: Vec<OffsetFetchResponseTopic> [0..=7],
        /// Version 1 lacks this field, and reports the group's error in each partition.
        error_code: ErrorCode [2..=7],
    }
    /// The committed offsets in one topic.
    OffsetFetchResponseTopic {
        name: String,
        partitions: Vec<OffsetFetchResponsePartition>,
    }
    /// The committed offset in one partition.
    OffsetFetchResponsePartition {
        partition_index: i32,
        /// -1 if there is none.
        committed_offset: i64,
        committed_leader_epoch: i32 [5..] = -1,
        metadata: Option<String> = Some(String::new()),
        error_code: ErrorCode,
    }
}
