//! Mirrors of Kafka topics. `pilgrimage mirror` drives these routes; a node never connects to Kafka.

use axum::body::Body;
use axum::http::{HeaderMap, StatusCode};
use serde::Deserialize;
use utoipa::IntoParams;
use uuid::Uuid;

use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::error::ApiError;
use crate::extract::{
    Json, OptionalJson, Params, PathPartition, Topic, group_name, media_type, not_taken,
};
use pilgrimage_api::v1::{
    KAFKA_BATCHES, Mirror, MirrorAppended, MirrorChanges, MirrorList, MirrorMove, MirrorPartition,
    MirrorReports, MovedGroup, NewMirror, Problem,
};
use pilgrimage_broker::{MirrorError, kafka_group_name};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::types::{Offset, TopicId, TopicName, limits};

impl From<MirrorError> for ApiError {
    fn from(error: MirrorError) -> Self {
        match error {
            MirrorError::Produce(error) => error.into(),
            MirrorError::Group(error) => error.into(),
            error => Self::new(error.code(), error.to_string()),
        }
    }
}

/// Lists the topics that are mirrors of Kafka topics, or were until their move.
#[utoipa::path(get, path = "/v1/mirrors", tag = "Mirrors",
    responses((status = 200, body = MirrorList)))]
pub(crate) async fn list_mirrors(app: AdmittedApp, caller: Caller) -> axum::Json<MirrorList> {
    let is_listed = |name: &TopicName| caller.sees(Resource::Topic(name.clone()));
    let mirrors = app.mirrors.list(&is_listed).await;
    axum::Json(MirrorList { mirrors })
}

/// Creates a topic that takes only the records of a Kafka topic, or adds partitions to it.
///
/// It also needs `alter` on the topic.
#[utoipa::path(put, path = "/v1/topics/{topic}/mirror", tag = "Mirrors",
    params(("topic" = String, Path, description = "Name of the topic")),
    request_body(content = NewMirror),
    responses(
        (status = 200, description = "The mirror exists, with at least these partitions", body = Mirror),
        (status = 201, description = "The mirror is created", body = Mirror),
        (status = 409, description = "The topic exists and is no mirror of this origin", body = Problem, content_type = "application/problem+json"),
        (status = 422, description = "A limit of the node is reached", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn put_mirror(
    app: AdmittedApp,
    Topic(topic): Topic,
    caller: Caller,
    Json(wanted): Json<NewMirror>,
) -> Result<(StatusCode, axum::Json<Mirror>), ApiError> {
    let resource = Resource::Topic(topic.clone());
    caller.require(Operation::Alter, resource).await?;
    Ok(match app.mirrors.put(&topic, &wanted).await? {
        (true, mirror) => (StatusCode::CREATED, axum::Json(mirror)),
        (false, mirror) => (StatusCode::OK, axum::Json(mirror)),
    })
}

/// Names one mirror among those that have had its name.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct MirrorParams {
    /// The mirror's `id`.
    #[param(value_type = String, format = "uuid")]
    id: Uuid,
}

/// Tells how far a partition of a mirror is copied.
#[utoipa::path(get, path = "/v1/topics/{topic}/partitions/{partition}/mirror", tag = "Mirrors",
    params(
        ("topic" = String, Path, description = "Name of the topic"),
        ("partition" = u32, Path, description = "Index of the partition"),
        MirrorParams,
    ),
    responses(
        (status = 200, body = MirrorPartition),
        (status = 409, description = "The topic never was a mirror", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn get_mirror_partition(
    app: AdmittedApp,
    Topic(topic): Topic,
    PathPartition(partition): PathPartition,
    Params(params): Params<MirrorParams>,
) -> Result<axum::Json<MirrorPartition>, ApiError> {
    let mirror = (&topic, TopicId(params.id));
    Ok(axum::Json(app.mirrors.partition(mirror, partition).await?))
}

/// The offsets of an append.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct AppendParams {
    /// The mirror's `id`.
    #[param(value_type = String, format = "uuid")]
    id: Uuid,
    /// Where the partition must end.
    from: u64,
    /// Earlier records in the body are left out, because Kafka has deleted them; absent = `from`.
    first: Option<u64>,
    /// The offset up to which the body has all committed records.
    to: u64,
}

/// Appends Kafka's record batches to a mirror, at their own offsets.
///
/// The body has no markers and no aborted batches. Offsets without a record become gaps. The node may store only the
/// first records, so continue at the `end` of the response. No schema and no delay header is checked.
#[utoipa::path(post, path = "/v1/topics/{topic}/partitions/{partition}/mirror", tag = "Mirrors",
    params(
        ("topic" = String, Path, description = "Name of the topic"),
        ("partition" = u32, Path, description = "Index of the partition"),
        AppendParams,
    ),
    request_body(description = "Record batches as a fetch returns them; it may be empty", content(("application/vnd.kafka.batches"))),
    responses(
        (status = 200, description = "All in-sync replicas have the records", body = MirrorAppended),
        (status = 400, description = "The first record cannot be stored", body = Problem, content_type = "application/problem+json"),
        (status = 409, description = "The topic is no mirror, or has moved", body = Problem, content_type = "application/problem+json"),
        (status = 412, description = "The partition does not end at `from`", body = Problem, content_type = "application/problem+json"),
        (status = 507, description = "The disk is full", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn append_to_mirror(
    app: AdmittedApp,
    Topic(topic): Topic,
    PathPartition(partition): PathPartition,
    Params(params): Params<AppendParams>,
    caller: Caller,
    headers: HeaderMap,
    body: Body,
) -> Result<axum::Json<MirrorAppended>, ApiError> {
    // A producer that may write after the move must not be able to take offsets before it.
    let resource = Resource::Topic(topic.clone());
    caller.require(Operation::Alter, resource).await?;
    match media_type(&headers).as_deref() {
        Some(KAFKA_BATCHES) => {}
        other => return Err(not_taken(other, KAFKA_BATCHES)),
    }
    let (bytes, _share) = app.read_body(&headers, body, limits::BATCH_BYTES).await?;
    let (mirror, offsets) = (
        (&topic, TopicId(params.id)),
        Offset(params.from)..Offset(params.to),
    );
    let first = Offset(params.first.unwrap_or(params.from));
    let appended = app
        .mirrors
        .append(mirror, partition, (offsets, first), bytes);
    let (appended, decompressed) = appended.await?;
    app.count_written(|| decompressed);
    Ok(axum::Json(appended))
}

/// Selects the reports to list.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct ReportParams {
    /// Only this topic's.
    topic: Option<String>,
}

/// Tells how the copy of each mirror is doing, by the last report of `pilgrimage mirror run`.
#[utoipa::path(get, path = "/v1/mirror-reports", tag = "Mirrors",
    params(ReportParams),
    responses((status = 200, body = MirrorReports)))]
pub(crate) async fn list_mirror_reports(
    app: AdmittedApp,
    caller: Caller,
    Params(params): Params<ReportParams>,
) -> axum::Json<MirrorReports> {
    let is_listed = |name: &TopicName| {
        params.topic.as_ref().is_none_or(|it| it == name.as_str())
            && caller.sees(Resource::Topic(name.clone()))
    };
    axum::Json(MirrorReports {
        reports: app.mirrors.reports(&is_listed).await,
        next_within_ms: None,
    })
}

/// Reports how the copies of some mirrors are doing.
///
/// It needs `alter` on each of them. Reports on mirrors that have moved or were deleted are ignored.
#[utoipa::path(post, path = "/v1/mirror-reports", tag = "Mirrors",
    request_body(content = MirrorReports),
    responses(
        (status = 204, description = "The reports are stored"),
        (status = 409, description = "The cluster level is below 10", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn report_mirrors(
    app: AdmittedApp,
    caller: Caller,
    Json(given): Json<MirrorReports>,
) -> Result<StatusCode, ApiError> {
    for report in &given.reports {
        let topic = Resource::Topic(TopicName::try_from(report.topic.as_str())?);
        caller.require(Operation::Alter, topic).await?;
    }
    app.mirrors.report(&given).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Notes where a mirror will differ from its origin. Its report lists that for good.
#[utoipa::path(post, path = "/v1/topics/{topic}/mirror/changes", tag = "Mirrors",
    params(("topic" = String, Path, description = "Name of the topic")),
    request_body(content = MirrorChanges),
    responses(
        (status = 204, description = "The changes are noted"),
        (status = 409, description = "The topic is no mirror or has moved, or the cluster level is below 10", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn note_mirror_changes(
    app: AdmittedApp,
    Topic(topic): Topic,
    Json(given): Json<MirrorChanges>,
) -> Result<StatusCode, ApiError> {
    app.mirrors.note_changes(&topic, &given.changes).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Gives a group the offsets that it has at the origin of a mirror.
///
/// It never rewinds the group, and also needs `read` on it.
#[utoipa::path(post, path = "/v1/topics/{topic}/mirror/groups", tag = "Mirrors",
    params(("topic" = String, Path, description = "Name of the topic")),
    request_body(content = MovedGroup),
    responses(
        (status = 200, body = Mirror),
        (status = 409, description = "The group is further here, has members or is a queue, or the topic never was a mirror", body = Problem, content_type = "application/problem+json"),
        (status = 416, description = "The copy has not reached an offset", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn move_mirror_group(
    app: AdmittedApp,
    Topic(topic): Topic,
    caller: Caller,
    Json(moved): Json<MovedGroup>,
) -> Result<axum::Json<Mirror>, ApiError> {
    let name = group_name(kafka_group_name(&moved.group)?.to_string())?;
    let resource = Resource::Group(name.clone());
    caller.require(Operation::Read, resource).await?;
    let mirror = app.mirrors.move_group(&topic, &name, &moved).await?;
    Ok(axum::Json(mirror))
}

/// Makes a mirror an ordinary topic, for good. It then takes no more records from Kafka.
#[utoipa::path(post, path = "/v1/topics/{topic}/mirror/move", tag = "Mirrors",
    params(("topic" = String, Path, description = "Name of the topic")),
    request_body(content = MirrorMove, description = "Optional"),
    responses(
        (status = 200, description = "The topic is writable", body = Mirror),
        (status = 409, description = "The topic never was a mirror, or has other ends", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn move_mirror(
    app: AdmittedApp,
    Topic(topic): Topic,
    OptionalJson(request): OptionalJson<MirrorMove>,
) -> Result<axum::Json<Mirror>, ApiError> {
    Ok(axum::Json(app.mirrors.finish(&topic, request.ends).await?))
}
