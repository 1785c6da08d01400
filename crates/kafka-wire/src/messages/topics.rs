//! CreateTopics, DeleteTopics and DescribeConfigs.

use uuid::Uuid;

use crate::ErrorCode;
use crate::declare::messages;

messages! {
    /// Creates topics.
    CreateTopicsRequest {
        topics: Vec<CreateTopicsRequestTopic>,
        timeout_ms: i32 = 60_000,
        validate_only: bool,
    }
    /// A topic to create. A count of -1 means the default, or that `assignments` decides.
    CreateTopicsRequestTopic {
        name: String,
        num_partitions: i32,
        replication_factor: i16,
        assignments: Vec<CreateTopicsRequestAssignment>,
        configs: Vec<CreateTopicsRequestConfig>,
    }
    /// The replicas that the client chose for one partition.
    CreateTopicsRequestAssignment {
        partition_index: i32,
        broker_ids: Vec<i32>,
    }
    /// A requested setting.
    CreateTopicsRequestConfig {
        name: String,
        value: Option<String>,
    }
    /// The outcome for each topic.
    CreateTopicsResponse {
        throttle_time_ms: i32,
        topics: Vec<CreateTopicsResponseTopic>,
    }
    /// The outcome for one topic.
    CreateTopicsResponseTopic {
        name: String,
        topic_id: Uuid [7..],
        error_code: ErrorCode,
        error_message: Option<String>,
        num_partitions: i32 [5..] = -1,
        replication_factor: i16 [5..] = -1,
        /// The default is empty, because null crashes Java's admin client.
        configs: Option<Vec<CreateTopicsResponseConfig>> [5..] = Some(Vec::new()),
    }
    /// A setting of a created topic.
    CreateTopicsResponseConfig {
        name: String,
        value: Option<String>,
        read_only: bool,
        /// As in [`DescribeConfigsResponseConfig`].
        config_source: i8 = -1,
        is_sensitive: bool,
    }

    /// Deletes topics: by name up to version 5, then by name or id.
    DeleteTopicsRequest {
        topics: Vec<DeleteTopicsRequestTopic> [6..],
        topic_names: Vec<String> [0..=5],
        timeout_ms: i32,
    }
    /// A topic to delete.
    DeleteTopicsRequestTopic {
        name: Option<String>,
        topic_id: Uuid,
    }
    /// The outcome for each topic.
    DeleteTopicsResponse {
        throttle_time_ms: i32,
        responses: Vec<DeleteTopicsResponseTopic>,
    }
    /// The outcome for one topic.
    DeleteTopicsResponseTopic {
        name: Option<String> [0.., null 6..],
        topic_id: Uuid [6..],
        error_code: ErrorCode,
        error_message: Option<String> [5..],
    }

    /// Reads the settings of topics or brokers.
    DescribeConfigsRequest {
        resources: Vec<DescribeConfigsRequestResource>,
        include_synonyms: bool,
        include_documentation: bool [3..],
    }
    /// A topic or broker to describe.
    DescribeConfigsRequestResource {
        /// [`Self::TOPIC`] or [`Self::BROKER`], among others.
        resource_type: i8,
        resource_name: String,
        /// `None` means all settings.
        configuration_keys: Option<Vec<String>>,
    }
    /// The settings of each resource.
    DescribeConfigsResponse {
        throttle_time_ms: i32,
        results: Vec<DescribeConfigsResponseResult>,
    }
    /// The settings of one resource.
    DescribeConfigsResponseResult {
        error_code: ErrorCode,
        error_message: Option<String>,
        resource_type: i8,
        resource_name: String,
        configs: Vec<DescribeConfigsResponseConfig>,
    }
    /// One setting.
    DescribeConfigsResponseConfig {
        name: String,
        value: Option<String>,
        read_only: bool,
        /// 1 if it is set on the topic, 4 if at the broker's start, 5 if it is the default.
        config_source: i8 = -1,
        is_sensitive: bool,
        synonyms: Vec<DescribeConfigsResponseSynonym>,
        /// 0 unknown, 1 boolean, 2 string, 3 int, 4 short, 5 long, 6 double, 7 list.
        config_type: i8 [3..],
        documentation: Option<String> [3..],
    }
    /// A setting from which another takes its value.
    DescribeConfigsResponseSynonym {
        name: String,
        value: Option<String>,
        source: i8,
    }
}

impl DescribeConfigsRequestResource {
    /// The resource type of a topic.
    pub const TOPIC: i8 = 2;
    /// The resource type of a broker, whose name is its id.
    pub const BROKER: i8 = 4;
}
