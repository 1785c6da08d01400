//! The consumer group protocol of KIP-848.

use std::collections::HashSet;

use uuid::Uuid;

use super::Call;
use super::call::topic_name;
use pilgrimage_core::types::{Partition, TopicId};
use pilgrimage_engine::group::Subscription;
use pilgrimage_engine::group::consumer::{Described, Heartbeat, Partitions, Pattern};
use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::*;

/// The values of `member_type`.
const CLASSIC_MEMBER: i8 = 0;
const CONSUMER_MEMBER: i8 = 1;

/// Kafka's name for the state of such a group.
pub(super) fn state(is_stable: bool) -> &'static str {
    if is_stable { "Stable" } else { "Reconciling" }
}

fn indexes<'a>(partitions: impl IntoIterator<Item = &'a Partition>) -> Vec<i32> {
    partitions
        .into_iter()
        .map(|it| it.0.cast_signed())
        .collect()
}

fn owned(topics: Vec<ConsumerGroupHeartbeatTopic>) -> Partitions {
    let mut owned = Partitions::new();
    for topic in topics {
        let partitions = topic
            .partitions
            .iter()
            .map(|it| Partition(it.cast_unsigned()));
        owned
            .entry(TopicId(topic.topic_id))
            .or_default()
            .extend(partitions);
    }
    owned
}

pub(super) async fn heartbeat(
    call: &Call<'_>,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    let member = match request.member_id.is_empty() && call.header.version == 0 {
        true => Uuid::new_v4().to_string(),
        false => request.member_id,
    };
    // A name that no topic can have is like one that no topic has yet.
    let valid = |names: Vec<String>| names.iter().filter_map(|it| topic_name(it).ok()).collect();
    let heartbeat = Heartbeat {
        member: member.clone(),
        epoch: request.member_epoch,
        instance: request.instance_id,
        client_id: call.header.client_id.clone().unwrap_or_default(),
        host: call.session.peer.ip().to_canonical().to_string(),
        rebalance_timeout_ms: request.rebalance_timeout_ms.try_into().ok(),
        topics: request.subscribed_topic_names.map(valid),
        pattern: request.subscribed_topic_regex.map(|regex| Pattern {
            regex,
            scope: Subscription::everything(),
        }),
        assignor: request.server_assignor,
        owned: request.topic_partitions.map(owned),
    };
    let mut response = ConsumerGroupHeartbeatResponse::default();
    match call
        .groups()
        .consumer_heartbeat(&request.group_id, heartbeat)
        .await
    {
        Ok(assigned) => {
            response.member_id = Some(member);
            response.member_epoch = assigned.epoch;
            response.heartbeat_interval_ms = assigned.interval_ms;
            response.assignment = assigned.partitions.map(|topics| {
                let topics = topics.iter().map(|(id, it)| ConsumerGroupHeartbeatTopic {
                    topic_id: id.0,
                    partitions: indexes(it),
                });
                let topic_partitions = topics.collect();
                ConsumerGroupHeartbeatAssignment { topic_partitions }
            });
        }
        Err(error) => {
            let failure = call.group_failure(&error);
            (response.error_code, response.error_message) = (failure.code, Some(failure.message));
        }
    }
    response
}

pub(super) async fn describe(
    call: &Call<'_>,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let (mut response, mut seen) = (ConsumerGroupDescribeResponse::default(), HashSet::new());
    for id in request.group_ids {
        if !seen.insert(id.clone()) {
            continue;
        }
        let mut group = ConsumerGroupDescribeResponseGroup::default();
        match call.groups().describe_consumers(&id).await {
            Ok(Some(described)) => group = described_group(described),
            // Admin clients then use DescribeGroups, which also knows empty groups.
            Ok(None) => {
                group.error_code = ErrorCode::GROUP_ID_NOT_FOUND;
                group.error_message =
                    Some("no member of this group uses group.protocol=consumer".into());
            }
            Err(error) => {
                let failure = call.group_failure(&error);
                (group.error_code, group.error_message) = (failure.code, Some(failure.message));
            }
        }
        group.authorized_operations =
            call.group_operations(&id, request.include_authorized_operations);
        group.group_id = id;
        response.groups.push(group);
    }
    response
}

fn described_group(described: Described) -> ConsumerGroupDescribeResponseGroup {
    let assignment = |topics: Partitions| {
        let topics = topics.iter().filter_map(|(id, partitions)| {
            Some(ConsumerGroupDescribeResponseTopic {
                topic_id: id.0,
                topic_name: described.names.get(id)?.to_string(),
                partitions: indexes(partitions),
            })
        });
        let topic_partitions = topics.collect();
        ConsumerGroupDescribeResponseAssignment { topic_partitions }
    };
    let members = (described.members.into_iter()).map(|it| ConsumerGroupDescribeResponseMember {
        member_id: it.member,
        instance_id: it.instance,
        rack_id: None,
        member_epoch: it.epoch,
        client_id: it.client_id,
        client_host: it.host,
        subscribed_topic_names: it.topics.into_iter().map(String::from).collect(),
        subscribed_topic_regex: Some(it.regex.unwrap_or_default()),
        assignment: assignment(it.owned),
        target_assignment: assignment(it.target),
        member_type: if it.is_classic {
            CLASSIC_MEMBER
        } else {
            CONSUMER_MEMBER
        },
    });
    ConsumerGroupDescribeResponseGroup {
        group_state: state(described.is_stable).into(),
        group_epoch: described.epoch,
        assignment_epoch: described.epoch,
        assignor_name: described.assignor.into(),
        members: members.collect(),
        ..ConsumerGroupDescribeResponseGroup::default()
    }
}
