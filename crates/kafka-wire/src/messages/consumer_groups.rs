//! The consumer group protocol of KIP-848.

use uuid::Uuid;

use super::OPERATIONS_OMITTED;
use crate::declare::messages;
use crate::field::Field;
use crate::reader::Reader;
use crate::writer::Writer;
use crate::{DecodeError, ErrorCode};

messages! {
    /// Joins a group, stays in it or leaves it. After the join, a field that has not changed may be null or -1.
    ConsumerGroupHeartbeatRequest {
        group_id: String,
        /// Chosen by the client; in version 0 it may leave that to the broker.
        member_id: String,
        /// 0 joins, -1 leaves, and -2 says that a static member will be back.
        member_epoch: i32,
        instance_id: Option<String>,
        rack_id: Option<String>,
        rebalance_timeout_ms: i32 = -1,
        subscribed_topic_names: Option<Vec<String>>,
        subscribed_topic_regex: Option<String> [1..],
        server_assignor: Option<String>,
        /// The partitions that the member has.
        topic_partitions: Option<Vec<ConsumerGroupHeartbeatTopic>>,
    }
    /// Partitions of one topic.
    ConsumerGroupHeartbeatTopic {
        topic_id: Uuid,
        partitions: Vec<i32>,
    }
    /// The member's epoch and assignment.
    ConsumerGroupHeartbeatResponse {
        throttle_time_ms: i32,
        error_code: ErrorCode,
        error_message: Option<String>,
        member_id: Option<String>,
        member_epoch: i32,
        heartbeat_interval_ms: i32,
        /// `None` if it has not changed.
        assignment: Option<ConsumerGroupHeartbeatAssignment>,
    }
    /// The partitions that a member may read.
    ConsumerGroupHeartbeatAssignment {
        topic_partitions: Vec<ConsumerGroupHeartbeatTopic>,
    }

    /// Asks for the state and members of groups that use this protocol.
    ConsumerGroupDescribeRequest {
        group_ids: Vec<String>,
        include_authorized_operations: bool,
    }
    /// The requested groups.
    ConsumerGroupDescribeResponse {
        throttle_time_ms: i32,
        groups: Vec<ConsumerGroupDescribeResponseGroup>,
    }
    /// A group's state and members.
    ConsumerGroupDescribeResponseGroup {
        error_code: ErrorCode,
        error_message: Option<String>,
        group_id: String,
        group_state: String,
        group_epoch: i32,
        assignment_epoch: i32,
        assignor_name: String,
        members: Vec<ConsumerGroupDescribeResponseMember>,
        authorized_operations: i32 = OPERATIONS_OMITTED,
    }
    /// A member, with its subscription and assignment.
    ConsumerGroupDescribeResponseMember {
        member_id: String,
        instance_id: Option<String>,
        rack_id: Option<String>,
        member_epoch: i32,
        client_id: String,
        client_host: String,
        subscribed_topic_names: Vec<String>,
        subscribed_topic_regex: Option<String>,
        assignment: ConsumerGroupDescribeResponseAssignment,
        target_assignment: ConsumerGroupDescribeResponseAssignment,
        /// 0 for a classic member, 1 for one of this protocol.
        member_type: i8 [1..] = -1,
    }
    /// A member's partitions.
    ConsumerGroupDescribeResponseAssignment {
        topic_partitions: Vec<ConsumerGroupDescribeResponseTopic>,
    }
    /// Partitions of one topic.
    ConsumerGroupDescribeResponseTopic {
        topic_id: Uuid,
        topic_name: String,
        partitions: Vec<i32>,
    }
}

/// A struct that may be null follows one byte, which is negative for null.
impl Field for Option<ConsumerGroupHeartbeatAssignment> {
    fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        let is_present = 0 <= i8::read(reader)?;
        is_present.then(|| Field::read(reader)).transpose()
    }

    fn write(&self, writer: &mut Writer) {
        match self {
            Some(assignment) => {
                1_i8.write(writer);
                assignment.write(writer);
            }
            None => (-1_i8).write(writer),
        }
    }
}
