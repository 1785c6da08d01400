//! OffsetCommit, OffsetFetch and OffsetDelete.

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

    /// Reads the committed offsets of a group or, from version 8, of several.
    OffsetFetchRequest {
        group_id: String [0..=7],
        /// `None` means all topics.
        topics: Option<Vec<OffsetFetchRequestTopic>> [0..=7, null 2..],
        groups: Vec<OffsetFetchRequestGroup> [8..],
        require_stable: bool [7..],
    }
    /// The requested offsets of one group.
    OffsetFetchRequestGroup {
        group_id: String,
        member_id: Option<String> [9..],
        member_epoch: i32 [9..] = -1,
        /// `None` means all topics.
        topics: Option<Vec<OffsetFetchRequestTopic>>,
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
        groups: Vec<OffsetFetchResponseGroup> [8..],
    }
    /// The committed offsets of one group.
    OffsetFetchResponseGroup {
        group_id: String,
        topics: Vec<OffsetFetchResponseTopic>,
        error_code: ErrorCode,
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

    /// Deletes committed offsets of a group.
    OffsetDeleteRequest {
        group_id: String,
        topics: Vec<OffsetDeleteRequestTopic>,
    }
    /// The partitions of one topic.
    OffsetDeleteRequestTopic {
        name: String,
        partitions: Vec<OffsetDeleteRequestPartition>,
    }
    /// A partition whose offset is to be deleted.
    OffsetDeleteRequestPartition {
        partition_index: i32,
    }
    /// The outcome for the group, and for each partition.
    OffsetDeleteResponse {
        error_code: ErrorCode,
        throttle_time_ms: i32,
        topics: Vec<OffsetCommitResponseTopic>,
    }
}
