//! Metadata: the brokers, and the leaders of partitions.

use std::collections::HashSet;

use super::Call;
use super::call::topic_name;
use crate::epochs;
use crate::error::Failure;
use pilgrimage_broker::{KafkaBrokers, LocalTopic, TopicError};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::types::{PartitionRecord, TopicId, TopicPatch};
use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseBroker,
    MetadataResponsePartition, MetadataResponseTopic,
};

pub(super) async fn metadata(call: &Call<'_>, request: MetadataRequest) -> MetadataResponse {
    let may_create = request.allow_auto_topic_creation && call.features.auto_create_topics;
    let named = (request.topics).filter(|topics| call.header.version != 0 || !topics.is_empty());
    let found = match named {
        Some(named) => find_all(call, named, may_create).await,
        None => {
            let all = call.topics().all().into_iter();
            let visible = all.filter(|topic| call.may(Operation::Describe, &resource(topic)));
            visible.map(Ok).collect()
        }
    };
    let brokers = call.brokers();
    let describe = |topic: LocalTopic| {
        let partitions = topic.records().zip(0..);
        let mut described = MetadataResponseTopic {
            name: Some(topic.entry().name.to_string()),
            topic_id: topic.entry().id.0,
            partitions: partitions
                .map(|(it, index)| partition(&brokers, index, it))
                .collect(),
            ..MetadataResponseTopic::default()
        };
        if request.include_topic_authorized_operations {
            described.topic_authorized_operations = call.authorized_operations(&resource(&topic));
        }
        described
    };
    let (listed, controller_id) = listed_brokers(&brokers);
    let mut response = MetadataResponse {
        brokers: listed,
        controller_id,
        cluster_id: Some(brokers.cluster_id.to_string()),
        topics: found
            .into_iter()
            .map(|found| found.map_or_else(|failed| failed, describe))
            .collect(),
        ..MetadataResponse::default()
    };
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = call.authorized_operations(&Resource::Cluster);
    }
    response
}

/// The reachable brokers by id, and the one that is named as the controller. Every node takes its requests.
pub(super) fn listed_brokers(brokers: &KafkaBrokers) -> (Vec<MetadataResponseBroker>, i32) {
    let listed = (brokers.all_reachable()).map(|(node_id, address, rack)| MetadataResponseBroker {
        node_id,
        host: address.host.clone(),
        port: address.port.into(),
        rack: rack.map(str::to_owned),
    });
    let mut listed: Vec<_> = listed.collect();
    listed.sort_by_key(|broker| broker.node_id);
    let controller = listed.first().map_or(-1, |broker| broker.node_id);
    (listed, controller)
}

fn resource(topic: &LocalTopic) -> Resource {
    Resource::Topic(topic.entry().name.clone())
}

/// Each topic once, or the entry that says why not.
async fn find_all(
    call: &Call<'_>,
    named: Vec<MetadataRequestTopic>,
    may_create: bool,
) -> Vec<Result<LocalTopic, MetadataResponseTopic>> {
    let (mut seen, mut all) = (HashSet::new(), Vec::new());
    for MetadataRequestTopic { name, topic_id } in named {
        // Java's client sends an empty name with an id.
        let name = name.filter(|name| !name.is_empty() || topic_id.is_nil());
        if !seen.insert(name.clone().ok_or(topic_id)) {
            continue;
        }
        let found = match &name {
            Some(name) => find(call, name, may_create).await,
            None => super::topics::by_id(call, TopicId(topic_id)),
        };
        all.push(found.map_err(|failure| MetadataResponseTopic {
            error_code: failure.code_or(ErrorCode::LEADER_NOT_AVAILABLE),
            name,
            topic_id,
            ..MetadataResponseTopic::default()
        }));
    }
    all
}

async fn find(call: &Call<'_>, name: &str, may_create: bool) -> Result<LocalTopic, Failure> {
    match call.topic(Operation::Describe, name).await {
        Err(failure) if may_create && failure.code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {}
        found => return found,
    }
    let name = topic_name(name)?;
    let create = async {
        match call
            .features
            .topics
            .put_topic(&name, &TopicPatch::default())
            .await
        {
            Ok(_) | Err(TopicError::Exists(_)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    };
    call.change(Operation::Create, &name, create).await?;
    Ok(call.topics().by_name(&name).await?)
}

fn partition(
    brokers: &KafkaBrokers,
    partition_index: i32,
    record: &PartitionRecord,
) -> MetadataResponsePartition {
    let leader = record.leader.and_then(|leader| brokers.reachable(leader));
    let replicas = || record.replicas.iter().map(|replica| replica.node);
    let in_sync = replicas().filter(|node| record.isr.contains(node));
    let offline = replicas().filter(|node| !brokers.is_live(*node));
    MetadataResponsePartition {
        error_code: leader.map_or(ErrorCode::LEADER_NOT_AVAILABLE, |_| ErrorCode::NONE),
        partition_index,
        leader_id: leader.map_or(-1, |(id, _)| id),
        replica_nodes: replicas().filter_map(|node| brokers.id(node)).collect(),
        isr_nodes: in_sync.filter_map(|node| brokers.id(node)).collect(),
        offline_replicas: offline.filter_map(|node| brokers.id(node)).collect(),
        leader_epoch: epochs::in_metadata(record, leader.is_some()),
    }
}
