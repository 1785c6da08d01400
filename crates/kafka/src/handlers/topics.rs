//! CreateTopics, DeleteTopics and DescribeConfigs.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use super::Call;
use super::call::topic_name;
use super::reassignments::{authorize_placement, await_placement, placements};
use crate::assignments;
use crate::configs::{self, Config, Overrides, TopicConfigs};
use crate::error::Failure;
use pilgrimage_broker::{
    Alongside, KafkaBrokers, LocalTopic, LocalTopics, ReplicaChange, TopicError,
};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::types::{NodeId, Partition, TopicConfig, TopicId, TopicName, TopicPatch};
use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::*;

// Where a config's value comes from.
const FROM_TOPIC: i8 = 1;
const FROM_BROKER: i8 = 4;
const FROM_DEFAULT: i8 = 5;

/// The topic with this id. One that the caller may not describe looks like none, so its name stays secret.
pub(super) fn by_id(call: &Call<'_>, id: TopicId) -> Result<LocalTopic, Failure> {
    let is_visible = |it: &LocalTopic| {
        call.may(
            Operation::Describe,
            &Resource::Topic(it.entry().name.clone()),
        )
    };
    let found = call.topics().by_id(id).filter(is_visible);
    found.ok_or_else(|| {
        Failure::new(
            ErrorCode::UNKNOWN_TOPIC_ID,
            "there is no topic with this id",
        )
    })
}

pub(super) fn configs_of_topic(call: &Call<'_>, topic: &LocalTopic) -> TopicConfigs {
    let (topics, id) = (call.topics(), topic.entry().id);
    let mut config = TopicConfig::from((topic.entry().settings.clone(), topic.cleanup()));
    config.tier = topics.tier(id);
    topic_configs(
        call,
        config,
        call.features.topics.is_untiered(id),
        topics.kafka_configs(id),
    )
}

fn topic_configs(
    call: &Call<'_>,
    config: TopicConfig,
    is_untiered: bool,
    stored: Option<Arc<str>>,
) -> TopicConfigs {
    let tiered = (is_untiered || call.features.topics.has_object_store()).then_some(!is_untiered);
    TopicConfigs::new(config, &call.topics().defaults(), tiered, stored)
}

/// The moves and, if they differ from those stored, the configs that change together with a topic's settings.
pub(super) fn alongside<'a>(
    moves: &'a [(Partition, ReplicaChange)],
    (before, after): (&Overrides, &Overrides),
    merge: &'a (dyn Fn(Option<Arc<str>>) -> Option<Arc<str>> + Sync),
) -> Alongside<'a> {
    let entry = (before != after).then_some((LocalTopics::KAFKA_CONFIGS, merge));
    Alongside { moves, entry }
}

fn given(wanted: &CreateTopicsRequestTopic) -> impl Iterator<Item = (&str, Option<&str>)> {
    wanted
        .configs
        .iter()
        .map(|it| (it.name.as_str(), it.value.as_deref()))
}

pub(super) async fn create(call: &Call<'_>, request: CreateTopicsRequest) -> CreateTopicsResponse {
    let mut counts = HashMap::<_, usize>::new();
    for wanted in &request.topics {
        *counts.entry(&wanted.name).or_default() += 1;
    }
    let mut response = CreateTopicsResponse::default();
    for wanted in &request.topics {
        let created = match counts.remove(&wanted.name) {
            None => continue,
            Some(1) => create_one(call, wanted, request.validate_only).await,
            Some(_) => Err(Failure::new(
                ErrorCode::INVALID_REQUEST,
                "the request names the topic twice",
            )),
        };
        let mut topic = created.unwrap_or_else(|failure| CreateTopicsResponseTopic {
            error_code: failure.code,
            error_message: Some(failure.message),
            ..CreateTopicsResponseTopic::default()
        });
        topic.name.clone_from(&wanted.name);
        response.topics.push(topic);
    }
    response
}

async fn create_one(
    call: &Call<'_>,
    wanted: &CreateTopicsRequestTopic,
    validate_only: bool,
) -> Result<CreateTopicsResponseTopic, Failure> {
    let name = topic_name(&wanted.name)?;
    let mut topic = CreateTopicsResponseTopic::default();
    let overrides = Overrides::of(given(wanted));
    let (config, is_untiered) = if validate_only {
        call.authorize(Operation::Create, &Resource::Topic(name.clone()))
            .await?;
        let (patch, _) = patch(call, &name, wanted).await?;
        let config = call.topics().defaults().of_new_topic(&patch)?;
        call.topics()
            .check_tier(&name, &patch.tier_patch(), &config.cleanup)?;
        (config, patch.tiered == Some(false))
    } else {
        let create = async {
            let (patch, lists) = patch(call, &name, wanted).await?;
            let (moves, encode) = (placements(0, &lists), |_| overrides.encode());
            let alongside = alongside(&moves, (&Overrides::default(), &overrides), &encode);
            let put = call.features.topics.put_topic_and(&name, &patch, alongside);
            match put.await.map_err(Failure::of_change)? {
                (true, created) => {
                    await_placement(call, created.id, 0, &lists).await;
                    Ok(created)
                }
                (false, _) => Err(TopicError::Exists(name.clone()).into()),
            }
        };
        let created = call.change(Operation::Create, &name, create).await?;
        topic.topic_id = created.id.0;
        let is_untiered = call.features.topics.is_untiered(created.id);
        (call.features.topics.topic_config(&created), is_untiered)
    };
    let described = topic_configs(call, config.clone(), is_untiered, overrides.encode());
    let configs = with_sources(&described).map(|((name, _, value), config_source)| {
        CreateTopicsResponseConfig {
            name: name.into(),
            value: Some(value),
            config_source,
            ..CreateTopicsResponseConfig::default()
        }
    });
    topic.configs = Some(configs.collect());
    topic.num_partitions = config.settings.partitions.cast_signed();
    topic.replication_factor = config.settings.replication_factor as i16;
    Ok(topic)
}

/// The settings of a topic that does not exist yet, and the replica lists by which to place it.
async fn patch(
    call: &Call<'_>,
    name: &TopicName,
    wanted: &CreateTopicsRequestTopic,
) -> Result<(TopicPatch, Vec<Vec<NodeId>>), Failure> {
    match call.topics().by_name(name).await {
        Ok(_) => return Err(TopicError::Exists(name.clone()).into()),
        Err(TopicError::NotFound(_)) => {}
        Err(error) => return Err(error.into()),
    }
    let lists = assigned(call, wanted)?;
    let (partitions, replicas) = match lists.first() {
        Some(nodes) => (lists.len() as i32, nodes.len() as i32),
        None => (wanted.num_partitions, wanted.replication_factor.into()),
    };
    let count = |count: i32, code| match count {
        -1 => Ok(None),
        1.. => Ok(Some(count.cast_unsigned())),
        _ => Err(Failure::new(
            code,
            format!("the count must be positive, or -1 for the default, not {count}"),
        )),
    };
    let factor = count(replicas, ErrorCode::INVALID_REPLICATION_FACTOR)?;
    let mut base = call.topics().defaults();
    base.settings.replication_factor = factor.unwrap_or(base.settings.replication_factor);
    base.tier.tiered = call.features.topics.has_object_store();
    let mut patch = configs::patch(&base, given(wanted))?;
    Overrides::of(given(wanted)).validate()?;
    patch.partitions = count(partitions, ErrorCode::INVALID_PARTITIONS)?;
    patch.replication_factor = factor;
    if factor.is_some() {
        check_enough_nodes(call, &patch)?;
    }
    Ok((patch, authorize_placement(call, lists).await?))
}

/// The nodes that a request assigns to each partition, if it does.
fn assigned(
    call: &Call<'_>,
    wanted: &CreateTopicsRequestTopic,
) -> Result<Vec<Vec<NodeId>>, Failure> {
    let mut lists = Vec::from_iter(&wanted.assignments);
    if !lists.is_empty() && (wanted.num_partitions, wanted.replication_factor) != (-1, -1) {
        let why = "an assignment comes with -1 for both counts";
        return Err(Failure::new(ErrorCode::INVALID_REQUEST, why));
    }
    lists.sort_by_key(|it| it.partition_index);
    if lists
        .iter()
        .zip(0..)
        .any(|(it, at)| it.partition_index != at)
    {
        return Err(assignments::invalid(
            "an assignment names each partition once",
        ));
    }
    assignments::of_new_partitions(&call.brokers(), lists.iter().map(|it| &it.broker_ids))
}

/// Refuses a topic that could take no write with `acks=all`. Its producers would only time out.
fn check_enough_nodes(call: &Call<'_>, patch: &TopicPatch) -> Result<(), Failure> {
    let config = call.topics().defaults().of_new_topic(patch)?;
    let needed = config.settings.min_insync_replicas;
    let nodes = call.brokers().node_count();
    if needed as usize <= nodes {
        return Ok(());
    }
    let why = format!(
        "the topic would need {needed} nodes in sync, and the cluster has {nodes}: lower the replication factor, or \
         give -1 for the default"
    );
    Err(Failure::new(ErrorCode::INVALID_REPLICATION_FACTOR, why))
}

/// A topic's configs, and where each comes from.
fn with_sources(topic: &TopicConfigs) -> impl Iterator<Item = (Config, i8)> + use<> {
    let all = topic.described().into_iter();
    all.map(|(config, is_set)| (config, if is_set { FROM_TOPIC } else { FROM_DEFAULT }))
}

pub(super) async fn delete(
    call: &Call<'_>,
    mut request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    let named = request
        .topic_names
        .into_iter()
        .map(|name| DeleteTopicsRequestTopic {
            name: Some(name),
            ..DeleteTopicsRequestTopic::default()
        });
    request.topics.extend(named);
    let mut response = DeleteTopicsResponse::default();
    for DeleteTopicsRequestTopic {
        mut name,
        mut topic_id,
    } in request.topics
    {
        let deleted = async {
            let found = match &name {
                Some(name) => topic_name(name).map_err(|invalid| Failure {
                    code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                    ..invalid
                })?,
                None => by_id(call, TopicId(topic_id))?.entry().name.clone(),
            };
            name = Some(found.to_string());
            let delete = async {
                topic_id = call.topics().by_name(&found).await?.entry().id.0;
                Ok(call.features.topics.delete_topic(&found).await?)
            };
            call.change(Operation::Delete, &found, delete).await
        };
        let failure = deleted.await.err();
        response.responses.push(DeleteTopicsResponseTopic {
            name,
            topic_id,
            error_code: failure.as_ref().map_or(ErrorCode::NONE, |it| it.code),
            error_message: failure.map(|it| it.message),
        });
    }
    response
}

pub(super) async fn describe_configs(
    call: &Call<'_>,
    request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let (mut response, mut seen) = (DescribeConfigsResponse::default(), HashSet::new());
    let brokers = call.brokers();
    for resource in request.resources {
        if !seen.insert((resource.resource_type, resource.resource_name.clone())) {
            continue;
        }
        let mut result = DescribeConfigsResponseResult::default();
        match configs_of(call, &brokers, &resource).await {
            Ok(mut configs) => {
                let keys = resource.configuration_keys.filter(|keys| !keys.is_empty());
                configs.retain(|((name, ..), _)| {
                    keys.as_ref()
                        .is_none_or(|keys| keys.iter().any(|key| key == name))
                });
                let describe =
                    |(config, source)| described(config, source, request.include_synonyms);
                result.configs = configs.into_iter().map(describe).collect();
            }
            Err(failure) => {
                (result.error_code, result.error_message) = (failure.code, Some(failure.message));
            }
        }
        result.resource_type = resource.resource_type;
        result.resource_name = resource.resource_name;
        response.results.push(result);
    }
    response
}

async fn configs_of(
    call: &Call<'_>,
    brokers: &KafkaBrokers,
    resource: &DescribeConfigsRequestResource,
) -> Result<Vec<(Config, i8)>, Failure> {
    let name = &resource.resource_name;
    let invalid = |why| Err(Failure::new(ErrorCode::INVALID_REQUEST, why));
    match resource.resource_type {
        DescribeConfigsRequestResource::TOPIC => {
            let topic = call.topic(Operation::Describe, name).await?;
            Ok(with_sources(&configs_of_topic(call, &topic)).collect())
        }
        DescribeConfigsRequestResource::BROKER => {
            call.authorize(Operation::Describe, &Resource::Cluster)
                .await?;
            let named = (brokers.all_reachable()).find(|(id, ..)| id.to_string() == *name);
            if !name.is_empty() && named.is_none() {
                return invalid("no live broker has this id");
            }
            let auto_create = call.features.auto_create_topics;
            let all = configs::of_broker(&call.topics().defaults(), auto_create);
            let mut all: Vec<_> = all.into_iter().map(|it| (it, FROM_BROKER)).collect();
            if let Some((_, address, _)) = named {
                let has_tls = call.session.shared.options.tls.is_some();
                let listener = configs::of_listener(address, call.user().is_some(), has_tls);
                all.push((listener, FROM_DEFAULT));
            }
            Ok(all)
        }
        _ => invalid("only topics and brokers have configs"),
    }
}

fn described(
    (name, kind, value): Config,
    source: i8,
    with_synonym: bool,
) -> DescribeConfigsResponseConfig {
    let synonym = with_synonym.then(|| DescribeConfigsResponseSynonym {
        name: name.into(),
        value: Some(value.clone()),
        source,
    });
    DescribeConfigsResponseConfig {
        name: name.into(),
        value: Some(value),
        read_only: source == FROM_BROKER,
        config_source: source,
        synonyms: Vec::from_iter(synonym),
        config_type: kind as i8,
        ..DescribeConfigsResponseConfig::default()
    }
}
