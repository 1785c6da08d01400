//! DescribeCluster, DescribeLogDirs and ListPartitionReassignments.

use std::collections::{HashMap, HashSet};

use super::Call;
use super::metadata::listed_brokers;
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::*;

const BROKER_ENDPOINTS: i8 = 1;
const CONTROLLER_ENDPOINTS: i8 = 2;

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

pub(super) async fn reassignments(
    call: &Call<'_>,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let mut response = ListPartitionReassignmentsResponse::default();
    if let Err(failure) = call
        .authorize(Operation::Describe, &Resource::Cluster)
        .await
    {
        (response.error_code, response.error_message) = (failure.code, Some(failure.message));
        return response;
    }
    let wanted: Option<HashSet<_>> = request.topics.as_ref().map(|topics| {
        let each = topics.iter().flat_map(|it| {
            it.partition_indexes
                .iter()
                .map(|at| (it.name.as_str(), *at))
        });
        each.collect()
    });
    let brokers = call.brokers();
    for topic in call.topics().all() {
        let name = &topic.entry().name;
        let partitions = topic.records().zip(0..).filter_map(|(record, index)| {
            let is_moving = !(record.adding.is_empty() && record.removing.is_empty());
            let is_wanted = || {
                wanted
                    .as_ref()
                    .is_none_or(|it| it.contains(&(name.as_str(), index)))
            };
            (is_moving && is_wanted()).then(|| ListPartitionReassignmentsResponsePartition {
                partition_index: index,
                replicas: record
                    .replicas
                    .iter()
                    .filter_map(|it| brokers.id(it.node))
                    .collect(),
                adding_replicas: record
                    .adding
                    .iter()
                    .filter_map(|it| brokers.id(*it))
                    .collect(),
                removing_replicas: record
                    .removing
                    .iter()
                    .filter_map(|it| brokers.id(*it))
                    .collect(),
            })
        });
        let partitions: Vec<_> = partitions.collect();
        if !partitions.is_empty() && call.may(Operation::Describe, &Resource::Topic(name.clone())) {
            let name = name.to_string();
            response
                .topics
                .push(ListPartitionReassignmentsResponseTopic { name, partitions });
        }
    }
    response
}
