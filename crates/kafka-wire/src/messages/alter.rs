//! AlterConfigs, IncrementalAlterConfigs, CreatePartitions and DeleteRecords.

use crate::ErrorCode;
use crate::declare::messages;

messages! {
    /// Replaces the settings of resources. Those that it leaves out return to their defaults.
    AlterConfigsRequest {
        resources: Vec<AlterConfigsRequestResource>,
        validate_only: bool,
    }
    /// A resource and all its settings.
    AlterConfigsRequestResource {
        /// As in [`DescribeConfigsRequestResource`](super::DescribeConfigsRequestResource).
        resource_type: i8,
        resource_name: String,
        configs: Vec<super::CreateTopicsRequestConfig>,
    }
    /// The outcome for each resource.
    AlterConfigsResponse {
        throttle_time_ms: i32,
        responses: Vec<AlterConfigsResponseResource>,
    }
    /// The outcome for one resource.
    AlterConfigsResponseResource {
        error_code: ErrorCode,
        error_message: Option<String>,
        resource_type: i8,
        resource_name: String,
    }

    /// Changes single settings of resources.
    IncrementalAlterConfigsRequest {
        resources: Vec<IncrementalAlterConfigsRequestResource>,
        validate_only: bool,
    }
    /// A resource and the changes to its settings.
    IncrementalAlterConfigsRequestResource {
        resource_type: i8,
        resource_name: String,
        configs: Vec<IncrementalAlterConfigsRequestConfig>,
    }
    /// A change to one setting.
    IncrementalAlterConfigsRequestConfig {
        name: String,
        /// [`Self::SET`], [`Self::DELETE`], [`Self::APPEND`] or [`Self::SUBTRACT`].
        config_operation: i8,
        value: Option<String>,
    }
    /// The outcome for each resource.
    IncrementalAlterConfigsResponse {
        throttle_time_ms: i32,
        responses: Vec<AlterConfigsResponseResource>,
    }

    /// Adds partitions to topics.
    CreatePartitionsRequest {
        topics: Vec<CreatePartitionsRequestTopic>,
        timeout_ms: i32,
        validate_only: bool,
    }
    /// A topic and its new number of partitions.
    CreatePartitionsRequestTopic {
        name: String,
        count: i32,
        /// One for each new partition.
        assignments: Option<Vec<CreatePartitionsRequestAssignment>>,
    }
    /// The replicas that the client chose for one partition.
    CreatePartitionsRequestAssignment {
        broker_ids: Vec<i32>,
    }
    /// The outcome for each topic.
    CreatePartitionsResponse {
        throttle_time_ms: i32,
        results: Vec<CreatePartitionsResponseResult>,
    }
    /// The outcome for one topic.
    CreatePartitionsResponseResult {
        name: String,
        error_code: ErrorCode,
        error_message: Option<String>,
    }

    /// Deletes the oldest records of partitions.
    DeleteRecordsRequest {
        topics: Vec<DeleteRecordsRequestTopic>,
        timeout_ms: i32,
    }
    /// The partitions of one topic.
    DeleteRecordsRequestTopic {
        name: String,
        partitions: Vec<DeleteRecordsRequestPartition>,
    }
    /// A partition and the first offset to keep.
    DeleteRecordsRequestPartition {
        partition_index: i32,
        /// -1 means the partition's end.
        offset: i64,
    }
    /// The outcome for each partition.
    DeleteRecordsResponse {
        throttle_time_ms: i32,
        topics: Vec<DeleteRecordsResponseTopic>,
    }
    /// The outcomes for one topic.
    DeleteRecordsResponseTopic {
        name: String,
        partitions: Vec<DeleteRecordsResponsePartition>,
    }
    /// The outcome for one partition.
    DeleteRecordsResponsePartition {
        partition_index: i32,
        /// The first offset that is left.
        low_watermark: i64,
        error_code: ErrorCode,
    }
}

impl IncrementalAlterConfigsRequestConfig {
    /// Sets the value.
    pub const SET: i8 = 0;
    /// Returns to the default.
    pub const DELETE: i8 = 1;
    /// Adds items to a list.
    pub const APPEND: i8 = 2;
    /// Removes items from a list.
    pub const SUBTRACT: i8 = 3;
}
