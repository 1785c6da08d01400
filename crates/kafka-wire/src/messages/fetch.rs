//! Fetch, ListOffsets and OffsetForLeaderEpoch.

use uuid::Uuid;

use crate::declare::messages;
use crate::{Chunks, ErrorCode};

messages! {
    /// Reads records.
    FetchRequest {
        replica_id: i32 [0..=14] = -1,
        max_wait_ms: i32,
        min_bytes: i32,
        max_bytes: i32 = i32::MAX,
        /// 0 for `read_uncommitted`, 1 for `read_committed`.
        isolation_level: i8,
        session_id: i32 [7..],
        session_epoch: i32 [7..] = -1,
        topics: Vec<FetchRequestTopic>,
        forgotten_topics_data: Vec<FetchRequestForgottenTopic> [7..],
        rack_id: String [11..],
    }
    /// The partitions to read of one topic.
    FetchRequestTopic {
        topic: String [0..=12],
        topic_id: Uuid [13..],
        partitions: Vec<FetchRequestPartition>,
    }
    /// Where to read one partition, and how much.
    FetchRequestPartition {
        partition: i32,
        current_leader_epoch: i32 [9..] = -1,
        fetch_offset: i64,
        last_fetched_epoch: i32 [12..] = -1,
        log_start_offset: i64 [5..] = -1,
        partition_max_bytes: i32,
    }
    /// Partitions that leave a fetch session.
    FetchRequestForgottenTopic {
        topic: String [0..=12],
        topic_id: Uuid [13..],
        partitions: Vec<i32>,
    }
    /// The records of each partition.
    FetchResponse {
        throttle_time_ms: i32,
        error_code: ErrorCode [7..],
        session_id: i32 [7..],
        responses: Vec<FetchResponseTopic>,
    }
    /// The records of one topic.
    FetchResponseTopic {
        topic: String [0..=12],
        topic_id: Uuid [13..],
        partitions: Vec<FetchResponsePartition>,
    }
    /// The records and offsets of one partition.
    FetchResponsePartition {
        partition_index: i32,
        error_code: ErrorCode,
        high_watermark: i64,
        last_stable_offset: i64 = -1,
        log_start_offset: i64 [5..] = -1,
        aborted_transactions: Option<Vec<FetchResponseAbortedTransaction>> = Some(Vec::new()),
        preferred_read_replica: i32 [11..] = -1,
        /// See [`BatchWriter`](crate::BatchWriter). The default is empty, because not every client accepts null.
        records: Option<Chunks> = Some(Chunks::new()),
    }
    /// A transaction whose records the consumer must skip.
    FetchResponseAbortedTransaction {
        producer_id: i64,
        first_offset: i64,
    }

    /// Looks up offsets by time.
    ListOffsetsRequest {
        replica_id: i32,
        isolation_level: i8 [2..],
        topics: Vec<ListOffsetsRequestTopic>,
    }
    /// The lookups in one topic.
    ListOffsetsRequestTopic {
        name: String,
        partitions: Vec<ListOffsetsRequestPartition>,
    }
    /// The lookup in one partition.
    ListOffsetsRequestPartition {
        partition_index: i32,
        current_leader_epoch: i32 [4..] = -1,
        /// Milliseconds since the Unix epoch, or a constant such as [`Self::LATEST`].
        timestamp: i64,
    }
    /// The offset for each partition.
    ListOffsetsResponse {
        throttle_time_ms: i32 [2..],
        topics: Vec<ListOffsetsResponseTopic>,
    }
    /// The offsets for one topic.
    ListOffsetsResponseTopic {
        name: String,
        partitions: Vec<ListOffsetsResponsePartition>,
    }
    /// The offset for one partition, and the timestamp of its record.
    ListOffsetsResponsePartition {
        partition_index: i32,
        error_code: ErrorCode,
        timestamp: i64 = -1,
        offset: i64 = -1,
        leader_epoch: i32 [4..] = -1,
    }

    /// Asks how much is left of the records of leader epochs.
    OffsetForLeaderEpochRequest {
        replica_id: i32 [3..] = -2,
        topics: Vec<OffsetForLeaderEpochRequestTopic>,
    }
    /// The lookups in one topic.
    OffsetForLeaderEpochRequestTopic {
        topic: String,
        partitions: Vec<OffsetForLeaderEpochRequestPartition>,
    }
    /// The lookup in one partition.
    OffsetForLeaderEpochRequestPartition {
        partition: i32,
        current_leader_epoch: i32 = -1,
        leader_epoch: i32,
    }
    /// The end for each partition.
    OffsetForLeaderEpochResponse {
        throttle_time_ms: i32,
        topics: Vec<OffsetForLeaderEpochResponseTopic>,
    }
    /// The ends for one topic.
    OffsetForLeaderEpochResponseTopic {
        topic: String,
        partitions: Vec<OffsetForLeaderEpochResponsePartition>,
    }
    /// A consumer beyond `end_offset` has read records that are lost.
    OffsetForLeaderEpochResponsePartition {
        error_code: ErrorCode,
        partition: i32,
        leader_epoch: i32 = -1,
        end_offset: i64 = -1,
    }
}

impl ListOffsetsRequestPartition {
    /// The timestamp that asks for the end of the log.
    pub const LATEST: i64 = -1;
    /// The timestamp that asks for the start of the log.
    pub const EARLIEST: i64 = -2;
    /// From version 7, the timestamp that asks for the record with the greatest one.
    pub const MAX_TIMESTAMP: i64 = -3;
    /// From version 8, the timestamp that asks for the start of the log on the leader's disk.
    pub const EARLIEST_LOCAL: i64 = -4;
}
