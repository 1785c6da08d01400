//! DescribeCluster, DescribeLogDirs and DescribeQuorum.

use std::collections::{HashMap, HashSet};

use super::Call;
use super::metadata::listed_brokers;
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::types::NodeId;
use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::*;

const BROKER_ENDPOINTS: i8 = 1;
const CONTROLLER_ENDPOINTS: i8 = 2;
const METADATA_LOG: &str = "__cluster_metadata";

/// Needs no right, because Metadata shows the same.
pub(super) fn describe(
    call: &Call<'_>,
    request: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    let mut response = DescribeClusterResponse::default();
    if request.endpoint_type != BROKER_ENDPOINTS {
        response.error_code = match request.endpoint_type {
            CONTROLLER_ENDPOINTS => ErrorCode::MISMATCHED_ENDPOINT_TYPE,
            _ => ErrorCode::UNSUPPORTED_ENDPOINT_TYPE,
        };
        response.error_message =
            Some("there are no separate controllers: use bootstrap.servers".into());
        return response;
    }
    let brokers = call.brokers();
    let (listed, controller_id) = listed_brokers(&brokers);
    let listed = listed.into_iter().map(|it| DescribeClusterResponseBroker {
        broker_id: it.node_id,
        host: it.host,
        port: it.port,
        rack: it.rack,
    });
    response.brokers = listed.collect();
    response.controller_id = controller_id;
    response.cluster_id = brokers.cluster_id.to_string();
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = call.authorized_operations(&Resource::Cluster);
    }
    response
}

pub(super) async fn log_dirs(
    call: &Call<'_>,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    let mut response = DescribeLogDirsResponse::default();
    if let Err(failure) = call
        .authorize(Operation::Describe, &Resource::Cluster)
        .await
    {
        response.error_code = failure.code;
        return response;
    }
    let wanted = request.topics.map(|topics| {
        let mut wanted = HashMap::<_, HashSet<_>>::new();
        for it in topics {
            wanted.entry(it.topic).or_default().extend(it.partitions);
        }
        wanted
    });
    let topics = call.topics().all().into_iter().filter_map(|topic| {
        let name = &topic.entry().name;
        let indexes = match &wanted {
            Some(wanted) => Some(wanted.get(name.as_str())?),
            None => None,
        };
        let sizes = call.topics().replica_sizes(&topic);
        let partitions = sizes.map(|(partition, bytes)| DescribeLogDirsResponsePartition {
            partition_index: partition.0.cast_signed(),
            partition_size: bytes.cast_signed(),
            ..DescribeLogDirsResponsePartition::default()
        });
        let partitions: Vec<_> = partitions
            .filter(|it| indexes.is_none_or(|indexes| indexes.contains(&it.partition_index)))
            .collect();
        let is_visible = call.may(Operation::Describe, &Resource::Topic(name.clone()));
        (is_visible && !partitions.is_empty()).then(|| DescribeLogDirsResponseTopic {
            name: name.to_string(),
            partitions,
        })
    });
    let (log_dir, total, free) = call.topics().disk();
    response.results.push(DescribeLogDirsResponseResult {
        error_code: ErrorCode::NONE,
        log_dir,
        topics: topics.collect(),
        total_bytes: i64::try_from(total).unwrap_or(-1),
        usable_bytes: i64::try_from(free).unwrap_or(-1),
    });
    response
}

pub(super) async fn quorum(
    call: &Call<'_>,
    request: DescribeQuorumRequest,
) -> DescribeQuorumResponse {
    let mut response = DescribeQuorumResponse::default();
    if let Err(failure) = call
        .authorize(Operation::Describe, &Resource::Cluster)
        .await
    {
        response.error_code = failure.code;
        return response;
    }
    let named = request.topics.iter().flat_map(|topic| {
        let indexes = topic.partitions.iter();
        indexes.map(|it| (&topic.topic_name, it.partition_index))
    });
    let [(name, partition_index)] = named.take(2).collect::<Vec<_>>()[..] else {
        response.error_code = ErrorCode::INVALID_REQUEST;
        return response;
    };
    let described = match (name.as_str(), partition_index) {
        (METADATA_LOG, 0) => described_quorum(call)
            .await
            .ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER),
        _ => Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
    };
    let partition = described.unwrap_or_else(|error_code| DescribeQuorumResponsePartition {
        partition_index,
        error_code,
        ..DescribeQuorumResponsePartition::default()
    });
    response.topics.push(DescribeQuorumResponseTopic {
        topic_name: name.clone(),
        partitions: vec![partition],
    });
    response
}

async fn described_quorum(call: &Call<'_>) -> Option<DescribeQuorumResponsePartition> {
    let (quorum, brokers) = (call.features.cluster().quorum().await?, call.brokers());
    let replica = |(node, length): &(NodeId, Option<u64>)| {
        Some(DescribeQuorumResponseReplica {
            replica_id: brokers.id(*node)?,
            log_end_offset: length.map_or(-1, u64::cast_signed),
            ..DescribeQuorumResponseReplica::default()
        })
    };
    Some(DescribeQuorumResponsePartition {
        leader_id: brokers.id(quorum.leader)?,
        leader_epoch: i32::try_from(quorum.term).unwrap_or(i32::MAX),
        high_watermark: quorum.committed.cast_signed(),
        current_voters: quorum.voters.iter().filter_map(replica).collect(),
        observers: quorum.observers.iter().filter_map(replica).collect(),
        ..DescribeQuorumResponsePartition::default()
    })
}
