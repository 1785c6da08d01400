//! The autoscaler: its policy, status and history, and how far it may grow a topic.

use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::dry_run::{PreviewParams, Step};
use crate::error::ApiError;
use crate::extract::{Json, Params, Topic};
use pilgrimage_api::v1::{
    Autoscaler, AutoscalerHistory, AutoscalerPolicy, DryRunAction, TopicAutoscaling,
};

/// The autoscaler's policy, the measured load and the latest decisions.
#[utoipa::path(get, path = "/v1/autoscaler", tag = "Cluster", responses((status = 200, body = Autoscaler)))]
pub(crate) async fn get_autoscaler(app: AdmittedApp) -> axum::Json<Autoscaler> {
    axum::Json(app.autoscaling.autoscaler().await)
}

/// Replaces the autoscaler's policy.
#[utoipa::path(put, path = "/v1/autoscaler", tag = "Cluster", request_body = AutoscalerPolicy,
    responses(
        (status = 200, body = Autoscaler),
    ))]
pub(crate) async fn put_autoscaler(
    app: AdmittedApp,
    Json(policy): Json<AutoscalerPolicy>,
) -> Result<axum::Json<Autoscaler>, ApiError> {
    Ok(axum::Json(app.autoscaling.set_autoscaler(&policy).await?))
}

/// Load and size of the cluster over about the last hour.
#[utoipa::path(get, path = "/v1/autoscaler/history", tag = "Cluster", responses((status = 200, body = AutoscalerHistory)))]
pub(crate) async fn get_autoscaler_history(app: AdmittedApp) -> axum::Json<AutoscalerHistory> {
    axum::Json(app.autoscaling.autoscaler_history())
}

/// The number of partitions up to which the autoscaler may grow a topic.
#[utoipa::path(get, path = "/v1/topics/{topic}/autoscaling", tag = "Topics",
    params(("topic" = String, Path, description = "Name of the topic")),
    responses(
        (status = 200, body = TopicAutoscaling),
    ))]
pub(crate) async fn get_topic_autoscaling(
    app: AdmittedApp,
    Topic(topic): Topic,
) -> Result<axum::Json<TopicAutoscaling>, ApiError> {
    let max_partitions = app.autoscaling.max_partitions(&topic).await?;
    Ok(axum::Json(TopicAutoscaling { max_partitions }))
}

/// Lets the autoscaler add partitions to a topic, up to a maximum. Adding partitions changes the partition of most keys.
#[utoipa::path(put, path = "/v1/topics/{topic}/autoscaling", tag = "Topics", request_body = TopicAutoscaling,
    params(("topic" = String, Path, description = "Name of the topic"), PreviewParams),
    responses(
        (status = 200, body = TopicAutoscaling),
    ))]
pub(crate) async fn put_topic_autoscaling(
    app: AdmittedApp,
    caller: Caller,
    Params(params): Params<PreviewParams>,
    Topic(topic): Topic,
    Json(wanted): Json<TopicAutoscaling>,
) -> Result<axum::Json<TopicAutoscaling>, ApiError> {
    let body = serde_json::json!({"autoscaling": wanted}).to_string();
    let step = Step::new(DryRunAction::Put, "topic", topic.as_str()).with(body.as_bytes());
    step.check_preview(&app, &caller, params.if_preview).await?;
    let max_partitions = wanted.max_partitions;
    let stored = app.autoscaling.set_max_partitions(&topic, max_partitions);
    stored.await?;
    Ok(axum::Json(wanted))
}
