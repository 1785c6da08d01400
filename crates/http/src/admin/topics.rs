//! Topics: create, alter, describe and delete; describe and trim their partitions.

use axum::http::StatusCode;
use futures_util::{StreamExt, stream};
use serde::Deserialize;
use utoipa::IntoParams;

use super::cluster::copy;
use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::codec::settings::Settings;
use crate::dry_run::Step;
use crate::error::ApiError;
use crate::extract::{DeleteParams, Params, PathPartition, Topic, page_limit};
use crate::warnings::Warning;
use pilgrimage_api::v1::{
    self, DryRunAction, PartitionInfo, PartitionList, Problem, TopicList, TopicPatch, TopicSummary,
    Trimmed,
};
use pilgrimage_broker::PartitionState;
use pilgrimage_broker::{Features, PartitionStatus, PartitionStorage, TopicDescription};
use pilgrimage_core::auth::Resource;
use pilgrimage_core::types::{Code, NodeId, Offset, Outcome, TopicName};

fn wire(features: &Features, topic: TopicDescription) -> v1::Topic {
    let config = features.topics.topic_config(&topic);
    let (settings, cleanup, tier) = (&topic.settings, config.cleanup, config.tier);
    v1::Topic {
        priority_of: (features.topics.priority_of(&topic.name)).map(|(base, _)| base.into()),
        name: topic.name,
        id: topic.id.to_string(),
        created_at: topic.created_at.rfc3339(),
        partitions: settings.partitions,
        replication_factor: settings.replication_factor,
        min_insync_replicas: settings.min_insync_replicas,
        retention_ms: settings.retention_ms,
        retention_bytes: settings.retention_bytes,
        segment_bytes: settings.segment_bytes,
        segment_ms: settings.segment_ms,
        compression: settings.compression,
        timestamp_type: settings.timestamp_type,
        max_record_bytes: settings.max_record_bytes,
        durability: settings.durability,
        unclean_election: settings.unclean_election,
        auto_replication: settings.auto_replication,
        cleanup: cleanup.cleanup,
        tombstone_retention_ms: cleanup.tombstone_retention_ms,
        min_compaction_lag_ms: cleanup.min_compaction_lag_ms,
        tiered: tier.tiered,
        local_retention_ms: tier.local_retention_ms,
        local_retention_bytes: tier.local_retention_bytes,
        // Programs compare descriptions, which did not change with writes before there were tiers.
        local_bytes: tier.tiered.then_some(topic.bytes),
        remote_bytes: features.object_storage.usage(topic.id).remote_bytes,
        compaction: None,
    }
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
    /// Adds each topic's schema and autoscaling, as `details`.
    #[serde(default)]
    #[param(required = false)]
    details: bool,
}

/// Lists topics by name, page by page.
#[utoipa::path(get, path = "/v1/topics", tag = "Topics", params(ListParams), responses(
    (status = 200, body = TopicList),
))]
pub(crate) async fn list_topics(
    app: AdmittedApp,
    caller: Caller,
    Params(params): Params<ListParams>,
) -> Result<axum::Json<TopicList>, ApiError> {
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
    let topics = topics.into_iter().map(|topic| TopicSummary {
        details: None,
        records: topic.records,
        bytes: topic.bytes,
        unknown_partitions: topic.unknown,
        topic: v1::Topic {
            local_bytes: Some(topic.bytes),
            ..wire(&app.features, topic)
        },
    });
    let mut topics = Vec::from_iter(topics);
    if params.details {
        let each = Vec::from_iter(topics.iter_mut().map(|it| add_details(&app, it)));
        let each = stream::iter(each).buffer_unordered(DETAILS_AT_ONCE);
        each.collect::<()>().await;
    }
    Ok(axum::Json(TopicList {
        topics,
        next_page_token,
    }))
}

/// Concurrent reads of the metadata share their round trip to the controller.
pub(crate) const DETAILS_AT_ONCE: usize = 32;

async fn add_details(app: &AdmittedApp, summary: &mut TopicSummary) {
    let name = &summary.topic.name;
    let (schema, most) = tokio::join!(
        app.enforcement.topic_schema(name),
        app.autoscaling.max_partitions(name)
    );
    if let (Ok(schema), Ok(max_partitions)) = (schema, most) {
        let autoscaling = v1::TopicAutoscaling { max_partitions };
        summary.details = Some(Box::new(v1::TopicDetails {
            schema,
            autoscaling,
        }));
    }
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
    Settings(change): Settings<TopicPatch>,
) -> Result<(StatusCode, axum::Json<v1::Topic>), ApiError> {
    let change = change.unwrap_or_default();
    let (created, topic) = app.topics.put_topic(&name, &change).await?;
    let status = if created {
        StatusCode::CREATED
    } else {
        StatusCode::OK
    };
    Ok((status, axum::Json(wire(&app.features, topic))))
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
) -> Result<axum::Json<v1::Topic>, ApiError> {
    let (topic, compaction) = tokio::try_join!(
        app.topics.topic(&name),
        app.compaction.compaction_status(&name)
    )?;
    let mut response = axum::Json(wire(&app.features, topic));
    response.compaction = compaction;
    Ok(response)
}

/// The options of a change.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct AlterParams {
    /// Add partitions even if the topic has a backlog with `key_ordered` or `latest_per_key`, or is a FIFO queue.
    #[serde(default)]
    force: bool,
    /// The `preview` of a dry run. The request gets 409 if it would now give up more.
    if_preview: Option<String>,
}

/// Changes settings of a topic; omitted settings keep their values.
#[utoipa::path(patch, path = "/v1/topics/{topic}", tag = "Topics",
    params(("topic" = String, Path, description = "Name of the topic"), AlterParams),
    request_body(content = TopicPatch),
    responses(
        (status = 200, body = v1::Topic),
        (status = 409, description = "More partitions would reorder a backlog with `key_ordered`, and `force` is not set", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn patch_topic(
    app: AdmittedApp,
    caller: Caller,
    Topic(name): Topic,
    Params(params): Params<AlterParams>,
    Settings(change): Settings<TopicPatch>,
) -> Result<(Warning, axum::Json<v1::Topic>), ApiError> {
    let change = change.ok_or_else(|| {
        ApiError::new(
            Code::InvalidBody,
            "the body is empty: name the settings to change",
        )
    })?;
    let body = serde_json::json!(change).to_string();
    let step = Step::new(DryRunAction::Put, "topic", name.as_str()).with(body.as_bytes());
    step.check_preview(&app, &caller, params.if_preview).await?;
    let before = app.topics.cleanup_policy(&name).unwrap_or_default();
    let altered = match params.force {
        true => app.topics.force_growth(&name, &change).await?,
        false => app.topics.alter_topic(&name, &change).await?,
    };
    let after = change.cleanup.unwrap_or(before);
    let warning = Warning::of_cleanup(before, after, &altered.settings);
    let forgotten = app
        .local
        .forget_kafka_configs(altered.id, &change.basic())
        .await;
    forgotten.map_err(|error| {
        ApiError::new(error.code(), error.to_string()).with_outcome(Outcome::Unknown)
    })?;
    Ok((warning, axum::Json(wire(&app.features, altered))))
}

/// Deletes a topic and all its records.
#[utoipa::path(delete, path = "/v1/topics/{topic}", tag = "Topics",
    params(("topic" = String, Path, description = "Name of the topic"), DeleteParams),
    responses(
        (status = 204, description = "The topic is deleted"),
        (status = 409, description = "It is a mirror that has moved groups or has not stopped, and `force` is not set", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn delete_topic(
    app: AdmittedApp,
    caller: Caller,
    Topic(name): Topic,
    Params(params): Params<DeleteParams>,
) -> Result<StatusCode, ApiError> {
    let step = Step::new(DryRunAction::Delete, "topic", name.as_str());
    step.check_preview(&app, &caller, params.if_preview).await?;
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
) -> Result<axum::Json<PartitionList>, ApiError> {
    let partitions = app.topics.partitions(&name).await?;
    let id = app.admin.topic_id(&name);
    let stored = id.map(|id| app.object_storage.usage(id).partitions);
    let stored = stored.unwrap_or_default();
    let partitions = partitions.into_iter().map(|partition| {
        let stored = stored.get(partition.partition.0 as usize);
        info(&app.features, partition, stored)
    });
    let partitions = partitions.collect();
    Ok(axum::Json(PartitionList { partitions }))
}

fn info(
    features: &Features,
    partition: PartitionStatus,
    stored: Option<&PartitionStorage>,
) -> PartitionInfo {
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
        local_bytes: partition.stats.bytes,
        remote_bytes: stored.map_or(0, |it| it.remote_bytes),
        uploaded_to: stored.map_or(0, |it| it.uploaded_to.0),
        local_start: stored
            .map_or(0, |it| it.local_start.0)
            .max(partition.log_start.0),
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
    /// The `preview` of a dry run. The request gets 409 if it would now give up more.
    if_preview: Option<String>,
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
    caller: Caller,
    Topic(name): Topic,
    PathPartition(partition): PathPartition,
    Params(params): Params<TrimParams>,
) -> Result<axum::Json<Trimmed>, ApiError> {
    let body = serde_json::json!({"partition": partition.0, "before": params.before}).to_string();
    let step = Step::new(DryRunAction::Trim, "topic", name.as_str()).with(body.as_bytes());
    step.check_preview(&app, &caller, params.if_preview).await?;
    let before = Offset(params.before);
    let log_start = match params.force {
        true => app.topics.force_trim(&name, partition, before).await?,
        false => app.topics.trim(&name, partition, before).await?,
    };
    Ok(axum::Json(Trimmed {
        log_start: log_start.0,
    }))
}
