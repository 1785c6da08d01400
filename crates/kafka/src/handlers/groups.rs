//! The classic group protocol, FindCoordinator, and describing, listing and deleting groups.

use std::collections::HashSet;

use bytes::Bytes;

use super::{Call, consumer_groups, transactions};
use crate::error::{Failure, refusal_code};
use pilgrimage_broker::{KafkaBrokers, KafkaGroupError, kafka_group_id};
use pilgrimage_core::auth::Operation;
use pilgrimage_core::types::NodeId;
use pilgrimage_engine::group::classic::{
    Assignment, Described, Join, Leaving, Protocol, Refusal, Sender, State, Summary, SyncRequest,
};
use pilgrimage_kafka_wire::messages::*;
use pilgrimage_kafka_wire::{self as wire, CONSUMER_PROTOCOL_TYPE, ErrorCode};

const GROUP_KEY: i8 = 0;
const TRANSACTION_KEY: i8 = 1;

pub(super) async fn find_coordinator(
    call: &Call<'_>,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let brokers = call.brokers();
    if call.header.version < 4 {
        return find_one(call, &brokers, request.key_type, &request.key).await;
    }
    let mut response = FindCoordinatorResponse::default();
    for key in request.coordinator_keys {
        let found = find_one(call, &brokers, request.key_type, &key).await;
        response
            .coordinators
            .push(FindCoordinatorResponseCoordinator {
                key,
                node_id: found.node_id,
                host: found.host,
                port: found.port,
                error_code: found.error_code,
                error_message: found.error_message,
            });
    }
    response
}

async fn find_one(
    call: &Call<'_>,
    brokers: &KafkaBrokers,
    key_type: i8,
    key: &str,
) -> FindCoordinatorResponse {
    let found = match key_type {
        GROUP_KEY => call
            .groups()
            .find_coordinator(key)
            .await
            .map_err(|error| call.group_failure(&error)),
        TRANSACTION_KEY => transactions::coordinator(call, key).await,
        _ => Err(Failure::new(
            ErrorCode::INVALID_REQUEST,
            "only consumer groups and transactional ids have a coordinator",
        )),
    };
    let found = found.and_then(|node| coordinator(brokers, node));
    found.unwrap_or_else(|failure| FindCoordinatorResponse {
        error_code: failure.code,
        error_message: Some(failure.message),
        node_id: -1,
        port: -1,
        ..FindCoordinatorResponse::default()
    })
}

fn coordinator(brokers: &KafkaBrokers, node: NodeId) -> Result<FindCoordinatorResponse, Failure> {
    let (node_id, address) = brokers.reachable(node).ok_or_else(|| {
        let why = "the coordinator is offline or has no Kafka listener";
        Failure::new(ErrorCode::COORDINATOR_NOT_AVAILABLE, why)
    })?;
    Ok(FindCoordinatorResponse {
        node_id,
        host: address.host.clone(),
        port: address.port.into(),
        ..FindCoordinatorResponse::default()
    })
}

/// Ends a wait for the other members when the connection closes. The client then looks for the coordinator again.
async fn unless_closing<T>(
    call: &Call<'_>,
    wait: impl Future<Output = Result<T, KafkaGroupError>>,
) -> Result<T, KafkaGroupError> {
    let waited = call.session.closing.run_until_cancelled(wait).await;
    waited.unwrap_or(Err(KafkaGroupError::NotCoordinator))
}

/// Java's consumer gives up if a sync or a heartbeat says that the coordinator is loading.
fn while_loading(code: ErrorCode, instead: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => instead,
        code => code,
    }
}

/// A copy for the group to keep. A slice would keep its whole frame in memory.
fn detached(bytes: &Bytes) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

pub(super) async fn join(call: &Call<'_>, request: JoinGroupRequest) -> JoinGroupResponse {
    let protocols = request.protocols.into_iter().map(|protocol| Protocol {
        metadata: detached(&protocol.metadata),
        name: protocol.name,
    });
    let join = Join {
        member: request.member_id.clone(),
        instance: request.group_instance_id,
        require_member_id: 4 <= call.header.version,
        can_skip_assignment: 9 <= call.header.version,
        client_id: call.header.client_id.clone().unwrap_or_default(),
        host: call.session.peer.ip().to_canonical().to_string(),
        session_timeout_ms: request.session_timeout_ms,
        rebalance_timeout_ms: request.rebalance_timeout_ms,
        protocol_type: request.protocol_type,
        protocols: protocols.collect(),
    };
    match unless_closing(call, call.groups().join(&request.group_id, join)).await {
        Ok(joined) => {
            let members = joined
                .members
                .into_iter()
                .map(|it| JoinGroupResponseMember {
                    member_id: it.member.to_string(),
                    group_instance_id: it.instance,
                    metadata: it.metadata,
                });
            JoinGroupResponse {
                generation_id: joined.generation,
                protocol_type: Some(joined.protocol_type),
                protocol_name: Some(joined.protocol),
                leader: joined.leader.to_string(),
                skip_assignment: joined.skip_assignment,
                member_id: joined.member.to_string(),
                members: members.collect(),
                ..JoinGroupResponse::default()
            }
        }
        Err(error) => JoinGroupResponse {
            error_code: call.group_error(&error),
            member_id: match error {
                KafkaGroupError::Refused(Refusal::MemberIdRequired(id)) => id.to_string(),
                _ => request.member_id,
            },
            ..JoinGroupResponse::default()
        },
    }
}

pub(super) async fn sync(call: &Call<'_>, request: SyncGroupRequest) -> SyncGroupResponse {
    let kind = request.protocol_type.as_deref();
    let may_be_consumer = kind.is_none_or(|kind| kind == CONSUMER_PROTOCOL_TYPE);
    let assignments = request.assignments.into_iter().map(|it| {
        let decoded = may_be_consumer.then(|| wire::Assignment::decode(&it.assignment).ok());
        let partitions = decoded.flatten().map(|decoded| {
            let topics = decoded.assigned_partitions.into_iter();
            topics.map(|it| (it.topic, it.partitions)).collect()
        });
        Assignment {
            bytes: detached(&it.assignment),
            member: it.member_id,
            partitions,
        }
    });
    let sync = SyncRequest {
        sender: Sender {
            member: request.member_id,
            instance: request.group_instance_id,
            generation: request.generation_id,
        },
        protocol_type: request.protocol_type,
        protocol: request.protocol_name,
        assignments: assignments.collect(),
    };
    match unless_closing(call, call.groups().sync(&request.group_id, sync)).await {
        Ok(synced) => SyncGroupResponse {
            protocol_type: Some(synced.protocol_type),
            protocol_name: Some(synced.protocol),
            assignment: synced.assignment,
            ..SyncGroupResponse::default()
        },
        Err(error) => SyncGroupResponse {
            error_code: while_loading(call.group_error(&error), ErrorCode::REBALANCE_IN_PROGRESS),
            ..SyncGroupResponse::default()
        },
    }
}

pub(super) async fn heartbeat(call: &Call<'_>, request: HeartbeatRequest) -> HeartbeatResponse {
    let sender = Sender {
        member: request.member_id,
        instance: request.group_instance_id,
        generation: request.generation_id,
    };
    let failed = call
        .groups()
        .heartbeat(&request.group_id, sender)
        .await
        .err();
    HeartbeatResponse {
        error_code: failed.map_or(ErrorCode::NONE, |error| {
            while_loading(
                call.group_error(&error),
                ErrorCode::COORDINATOR_NOT_AVAILABLE,
            )
        }),
        ..HeartbeatResponse::default()
    }
}

pub(super) async fn leave(call: &Call<'_>, mut request: LeaveGroupRequest) -> LeaveGroupResponse {
    let is_single = call.header.version < 3;
    if is_single {
        request.members.push(LeaveGroupRequestMember {
            member_id: request.member_id,
            ..LeaveGroupRequestMember::default()
        });
    }
    let leaving = request.members.iter().map(|it| Leaving {
        member: it.member_id.clone(),
        instance: it.group_instance_id.clone(),
    });
    let (mut response, leaving) = (LeaveGroupResponse::default(), leaving.collect());
    match call.groups().leave(&request.group_id, leaving).await {
        Ok(results) => {
            let members = request.members.into_iter().zip(results);
            let members = members.map(|(it, result)| LeaveGroupResponseMember {
                member_id: it.member_id,
                group_instance_id: it.group_instance_id,
                error_code: result.err().as_ref().map_or(ErrorCode::NONE, refusal_code),
            });
            response.members = members.collect();
        }
        Err(error) => response.error_code = call.group_error(&error),
    }
    if is_single && let Some(member) = response.members.pop() {
        response.error_code = member.error_code;
    }
    response
}

pub(super) async fn describe(
    call: &Call<'_>,
    request: DescribeGroupsRequest,
) -> DescribeGroupsResponse {
    let (mut response, mut seen) = (DescribeGroupsResponse::default(), HashSet::new());
    for id in request.groups {
        if !seen.insert(id.clone()) {
            continue;
        }
        let mut group = DescribeGroupsResponseGroup::default();
        match call.groups().describe(&id).await {
            Ok(Some(described)) => group = described_group(described),
            Ok(None) => group.group_state = "Dead".into(),
            Err(error) => group.error_code = call.group_error(&error),
        }
        group.authorized_operations =
            call.group_operations(&id, request.include_authorized_operations);
        group.group_id = id;
        response.groups.push(group);
    }
    response
}

fn described_group(described: Described) -> DescribeGroupsResponseGroup {
    let members = described
        .members
        .into_iter()
        .map(|it| DescribeGroupsResponseMember {
            member_id: it.member.to_string(),
            group_instance_id: it.instance,
            client_id: it.client_id,
            client_host: it.host,
            member_metadata: it.metadata,
            member_assignment: it.assignment,
        });
    DescribeGroupsResponseGroup {
        group_state: described.summary.state.as_str().into(),
        protocol_type: described.summary.protocol_type,
        protocol_data: described.protocol,
        members: members.collect(),
        ..DescribeGroupsResponseGroup::default()
    }
}

pub(super) async fn list(call: &Call<'_>, request: ListGroupsRequest) -> ListGroupsResponse {
    let filter = |names: &[String]| {
        let names: HashSet<_> = names.iter().map(|it| it.to_lowercase()).collect();
        move |name: &str| names.is_empty() || names.contains(&name.to_lowercase())
    };
    let (has_state, has_type) = (
        filter(&request.states_filter),
        filter(&request.types_filter),
    );
    let mut response = ListGroupsResponse::default();
    match call.groups().list().await {
        Ok(groups) => {
            let all =
                (groups.into_iter()).map(|(name, summary)| listed(kafka_group_id(&name), summary));
            let wanted = all.filter(|it| has_state(&it.group_state) && has_type(&it.group_type));
            response.groups = wanted.collect();
        }
        Err(error) => response.error_code = call.group_error(&error),
    }
    response
}

fn listed(group_id: String, summary: Summary) -> ListGroupsResponseGroup {
    let (group_type, state) = match summary.has_consumers {
        true => (
            "consumer",
            consumer_groups::state(summary.state == State::Stable),
        ),
        false => ("classic", summary.state.as_str()),
    };
    ListGroupsResponseGroup {
        group_id,
        protocol_type: summary.protocol_type,
        group_state: state.into(),
        group_type: group_type.into(),
    }
}

pub(super) async fn delete(call: &Call<'_>, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
    let (mut response, mut seen) = (DeleteGroupsResponse::default(), HashSet::new());
    for group_id in request.groups_names {
        if !seen.insert(group_id.clone()) {
            continue;
        }
        let groups = call.groups();
        let deleted = call.change_group(Operation::Delete, &group_id, groups.delete(&group_id));
        let error_code = match deleted.await {
            Ok(()) => ErrorCode::NONE,
            Err(failure) => failure.code_or(ErrorCode::COORDINATOR_NOT_AVAILABLE),
        };
        response.results.push(DeleteGroupsResponseResult {
            group_id,
            error_code,
        });
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_code_of_a_loading_coordinator_is_replaced() {
        let replaced = |code| while_loading(ErrorCode(code), ErrorCode::REBALANCE_IN_PROGRESS).0;
        assert_eq!([14, 16].map(replaced), [27, 16]);
    }
}
