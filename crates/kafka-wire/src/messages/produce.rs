//! Produce and InitProducerId.

use bytes::Bytes;

use crate::ErrorCode;
use crate::declare::messages;

messages! {
    /// Appends records. Versions 0 to 2 carry older record formats, and are decoded only so that they can be refused.
    ProduceRequest {
        transactional_id: Option<String> [3..],
        /// -1 for all in-sync replicas, 1 for the leader, 0 for no response.
        acks: i16,
        timeout_ms: i32,
        topic_data: Vec<ProduceRequestTopic>,
    }
    /// The records for one topic.
    ProduceRequestTopic {
        name: String,
        partition_data: Vec<ProduceRequestPartition>,
    }
    /// The records for one partition.
    ProduceRequestPartition {
        index: i32,
        /// See [`Batch::produced`](crate::Batch::produced).
        records: Option<Bytes>,
    }
    /// The outcome for each partition.
    ProduceResponse {
        responses: Vec<ProduceResponseTopic>,
        throttle_time_ms: i32 [1..],
    }
    /// The outcomes for one topic.
    ProduceResponseTopic {
        name: String,
        partition_responses: Vec<ProduceResponsePartition>,
    }
    /// The outcome for one partition.
    ProduceResponsePartition {
        index: i32,
        error_code: ErrorCode,
        base_offset: i64,
        log_append_time_ms: i64 [2..] = -1,
        log_start_offset: i64 [5..] = -1,
        record_errors: Vec<ProduceResponseRecordError> [8..],
        error_message: Option<String> [8..],
    }
    /// A record that caused its batch to be refused.
    ProduceResponseRecordError {
        batch_index: i32,
        batch_index_error_message: Option<String>,
    }

    /// Asks for the id of an idempotent producer.
    InitProducerIdRequest {
        transactional_id: Option<String>,
        transaction_timeout_ms: i32,
        producer_id: i64 [3..] = -1,
        producer_epoch: i16 [3..] = -1,
    }
    /// The producer's id and epoch.
    InitProducerIdResponse {
        throttle_time_ms: i32,
        error_code: ErrorCode,
        producer_id: i64 = -1,
        producer_epoch: i16,
    }
}
