//! Topics: create, alter, describe and delete; describe and trim their partitions.

use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use utoipa::IntoParams;

use super::cluster::copy;
use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::codec::settings::Settings;
use crate::error::ApiError;
use crate::extract::{DeleteParams, Params, PathPartition, Topic, page_limit};
use crate::warnings::Warning;
use pilgrimage_api::v1::{
    self, CleanupSettings, PartitionDetailsFields, PartitionDetailsList,
    PartitionDetailsListFields, PartitionInfo, PartitionList, PartitionTiersFields, Problem,
    TierSettings, TopicDetails, TopicDetailsFields, TopicList, TopicPatch, TopicSummary, Trimmed,
};
use pilgrimage_broker::PartitionState;
use pilgrimage_broker::{Features, PartitionStatus, TopicDescription};
use pilgrimage_core::auth::Resource;
use pilgrimage_core::types::{Code, NodeId, Offset, Outcome, TopicConfigPatch, TopicName};

fn wire(topic: TopicDescription) -> v1::Topic {
    v1::Topic::new(
        topic.name,
        topic.id.to_string(),
        topic.created_at.rfc3339(),
        &topic.settings,
    )
}

fn details(features: &Features, topic: TopicDescription) -> axum::Json<TopicDetails> {
    let config = features.topics.topic_config(&topic);
    axum::Json(TopicDetails::from(TopicDetailsFields {
        cleanup: config.cleanup,
        tier: config.tier,
        // Programs compare descriptions, which did not change with writes before there were tiers.
        local_bytes: config.tier.tiered.then_some(topic.bytes),
        remote_bytes: features.object_storage.usage(topic.id).remote_bytes,
        topic: wire(topic),
        compaction: None,
    }))
}

/// A [`TopicList`] with the later fields, which the released type cannot hold.
#[derive(Serialize)]
pub(crate) struct Page {
    topics: Vec<Listed>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_page_token: Option<String>,
}

#[derive(Serialize)]
struct Listed {
    #[serde(flatten)]
    summary: TopicSummary,
    #[serde(flatten)]
    cleanup: CleanupSettings,
    #[serde(flatten)]
    tier: TierSettings,
    local_bytes: u64,
    remote_bytes: u64,
}

/// Paging and filter parameters.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct ListParams {
    /// Maximum topics per page, 1 to 1000; absent = 100.
    limit: Option<usize>,
    /// `next_page_token` of the previous page.
    page_token: Option<String>,
    /// Only topics whose names have this prefix.
    prefix: Option<String>,
    /// Only topics whose names contain this, in any case.
    contains: Option<String>,
}

/// Lists topics by name, page by page.
#[utoipa::path(get, path = "/v1/topics", tag = "Topics", params(ListParams), responses(
    (status = 200, body = TopicList),
))]
pub(crate) async fn list_topics(
    app: AdmittedApp,
    caller: Caller,
    Params(params): Params<ListParams>,
) -> Result<axum::Json<Page>, ApiError> {
    let limit = page_limit(params.limit)?;
    let after = match params.page_token.as_deref() {
        None => None,
        Some(token) => Some(
            TopicName::try_from(token)
                .map_err(|_| ApiError::invalid("page_token is not from a list of topics"))?,
        ),
    };
    let prefix = params.prefix.unwrap_or_default();
    let part = params.contains.unwrap_or_default().to_ascii_lowercase();
    let is_listed = |name: &TopicName| {
        name.as_str().starts_with(&prefix)
            && name.as_str().to_ascii_lowercase().contains(&part)
            && caller.sees(Resource::Topic(name.clone()))
    };
    let (topics, more) = app
        .topics
        .topics_where(after.as_ref(), is_listed, limit)
        .await;
    let next_page_token = topics
        .last()
        .filter(|_| more)
        .map(|last| last.name.to_string());
    let storage = &app.object_storage;
    let topics = topics
        .into_iter()
        .map(|topic| (app.topics.topic_config(&topic), topic))
        .map(|(config, topic)| Listed {
            cleanup: config.cleanup,
            tier: config.tier,
            local_bytes: topic.bytes,
            remote_bytes: storage.usage(topic.id).remote_bytes,
            summary: TopicSummary {
                records: topic.records,
                bytes: topic.bytes,
                unknown_partitions: topic.unknown,
                topic: wire(topic),
            },
        })
        .collect();
    Ok(axum::Json(Page {
        topics,
        next_page_token,
    }))
}

/// Creates a topic. An existing topic with the same settings is left unchanged (200).
///
/// Durations and sizes may be strings with a unit (`"7d"`, `"512MiB"`). What `GET` returns is accepted.
#[utoipa::path(put, path = "/v1/topics/{topic}", tag = "Topics",
    params(("topic" = String, Path, description = "Name of the topic")),
    request_body(content = TopicPatch, description = "Settings that differ from the defaults; optional"),
    responses(
        (status = 200, description = "The topic exists with these settings", body = v1::Topic),
        (status = 201, description = "The topic is created", body = v1::Topic),
        (status = 409, description = "The topic exists with other settings", body = Problem, content_type = "application/problem+json"),
        (status = 422, description = "A limit of the node is reached", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn put_topic(
    app: AdmittedApp,
    Topic(name): Topic,
    Settings(change): Settings<TopicConfigPatch>,
) -> Result<(StatusCode, axum::Json<TopicDetails>), ApiError> {
    let change = change.unwrap_or_default();
    let (created, topic) = app.topics.put_topic_with(&name, &change).await?;
    let status = if created {
        StatusCode::CREATED
    } else {
        StatusCode::OK
    };
    Ok((status, details(&app.features, topic)))
}

/// Describes a topic, its effective settings and, if it is compacted, what compaction has done.
#[utoipa::path(get, path = "/v1/topics/{topic}", tag = "Topics",
    params(("topic" = String, Path, description = "Name of the topic")),
    responses(
        (status = 200, body = v1::Topic),
    ))]
pub(crate) async fn get_topic(
    app: AdmittedApp,
    Topic(name): Topic,
) -> Result<axum::Json<TopicDetails>, ApiError> {
    let (topic, compaction) = tokio::try_join!(
        app.topics.topic(&name),
        app.compaction.compaction_status(&name)
    )?;
    let mut response = details(&app.features, topic);
    response.compaction = compaction;
    Ok(response)
}

/// The options of a change.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct AlterParams {
    /// Add partitions even if the topic has pending reminders or is a FIFO queue. The body names only `partitions`.
    #[serde(default)]
    force: bool,
}

/// Changes settings of a topic; omitted settings keep their values.
#[utoipa::path(patch, path = "/v1/topics/{topic}", tag = "Topics",
    params(("topic" = String, Path, description = "Name of the topic"), AlterParams),
    request_body(content = TopicPatch),
    responses(
        (status = 200, body = v1::Topic),
    ))]
pub(crate) async fn patch_topic(
    app: AdmittedApp,
    Topic(name): Topic,
    Params(params): Params<AlterParams>,
    Settings(change): Settings<TopicConfigPatch>,
) -> Result<(Warning, axum::Json<TopicDetails>), ApiError> {
    let change = change.ok_or_else(|| {
        ApiError::new(
            Code::InvalidBody,
            "the body is empty: name the settings to change",
        )
    })?;
    let before = app.topics.cleanup_policy(&name).unwrap_or_default();
    let altered = match params.force {
        true => app.topics.force_growth(&name, &change).await?,
        false => app.topics.alter_topic_with(&name, &change).await?,
    };
    let after = change.cleanup.cleanup.unwrap_or(before);
    let warning = Warning::of_cleanup(before, after, &altered.settings);
    let forgotten = app
        .local
        .forget_kafka_configs(altered.id, &change.settings)
        .await;
    forgotten.map_err(|error| {
        ApiError::new(error.code(), error.to_string()).with_outcome(Outcome::Unknown)
    })?;
    Ok((warning, details(&app.features, altered)))
}

/// Deletes a topic and all its records.
#[utoipa::path(delete, path = "/v1/topics/{topic}", tag = "Topics",
    params(("topic" = String, Path, description = "Name of the topic"), DeleteParams),
    responses(
        (status = 204, description = "The topic is deleted"),
        (status = 409, description = "It is a mirror whose moved groups would lose their offsets, and `force` is not set", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn delete_topic(
    app: AdmittedApp,
    Topic(name): Topic,
    Params(params): Params<DeleteParams>,
) -> Result<StatusCode, ApiError> {
    if !params.force {
        app.mirrors.check_deletion(&name)?;
    }
    app.topics.delete_topic_with(&name, params.force).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Lists a topic's partitions with their replicas and offsets.
#[utoipa::path(get, path = "/v1/topics/{topic}/partitions", tag = "Topics",
    params(("topic" = String, Path, description = "Name of the topic")),
    responses(
        (status = 200, body = PartitionList),
    ))]
pub(crate) async fn list_partitions(
    app: AdmittedApp,
    Topic(name): Topic,
) -> Result<axum::Json<PartitionDetailsList>, ApiError> {
    let partitions = app.topics.partitions(&name).await?;
    let id = app.admin.topic_id(&name);
    let stored = id.map(|id| app.object_storage.usage(id).partitions);
    let stored = stored.unwrap_or_default();
    let partitions = partitions.into_iter().map(|partition| {
        let info = info(&app.features, partition);
        let stored = stored.get(info.partition as usize);
        let tiers = PartitionTiersFields {
            local_bytes: info.bytes,
            remote_bytes: stored.map_or(0, |it| it.remote_bytes),
            uploaded_to: stored.map_or(0, |it| it.uploaded_to.0),
            local_start: stored.map_or(0, |it| it.local_start.0).max(info.log_start),
        };
        let tiers = tiers.into();
        PartitionDetailsFields { info, tiers }.into()
    });
    let partitions = partitions.collect();
    Ok(axum::Json(PartitionDetailsListFields { partitions }.into()))
}

fn info(features: &Features, partition: PartitionStatus) -> PartitionInfo {
    let record = &partition.record;
    let name = |node: NodeId| features.admin.name_of(node);
    PartitionInfo {
        partition: partition.partition.0,
        leader: record.leader.map(name),
        leader_epoch: record.leader_epoch.0,
        replicas: record
            .replicas
            .iter()
            .map(|replica| name(replica.node))
            .collect(),
        isr: record.isr.iter().map(|node| name(*node)).collect(),
        copies: record
            .replicas
            .iter()
            .map(|replica| copy(features, record, replica.node, partition.lag(replica.node)))
            .collect(),
        unclean_epochs: record.unclean_epochs.iter().map(|epoch| epoch.0).collect(),
        log_start: partition.log_start.0,
        high_watermark: partition.high_watermark.0,
        log_end: partition.log_end.0,
        bytes: partition.stats.bytes,
        unpacked_bytes: partition.stats.unpacked_bytes,
        segments: partition.stats.segments,
        state: match partition.state {
            PartitionState::Online => "online".into(),
            PartitionState::Offline(_) if record.leader.is_none() => {
                "offline: it has no leader".into()
            }
            // The reason names files; it stands in the log.
            PartitionState::Offline(_) => "offline: its leader does not respond".into(),
        },
    }
}

/// The offset to trim a partition to.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct TrimParams {
    /// Records below this offset are deleted.
    before: u64,
    /// Do not wait for dead letters that are still being copied. They are lost.
    #[serde(default)]
    force: bool,
}

/// Deletes the records of a partition below an offset.
#[utoipa::path(delete, path = "/v1/topics/{topic}/partitions/{partition}/records", tag = "Records",
    params(
        ("topic" = String, Path, description = "Name of the topic"),
        ("partition" = u32, Path, description = "Index of the partition"),
        TrimParams,
    ),
    responses(
        (status = 200, body = Trimmed),
        (status = 416, description = "The offset is beyond the end of the partition", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn trim_partition(
    app: AdmittedApp,
    Topic(name): Topic,
    PathPartition(partition): PathPartition,
    Params(params): Params<TrimParams>,
) -> Result<axum::Json<Trimmed>, ApiError> {
    let before = Offset(params.before);
    let log_start = match params.force {
        true => app.topics.force_trim(&name, partition, before).await?,
        false => app.topics.trim(&name, partition, before).await?,
    };
    Ok(axum::Json(Trimmed {
        log_start: log_start.0,
    }))
}
