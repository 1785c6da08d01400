//! The autoscaler: its policy, status and history, and how far it may grow a topic.

use std::sync::Arc;

use axum::extract::State;

use crate::App;
use crate::error::ApiError;
use crate::extract::{Json, Topic};
use pilgrimage_api::v1::{
    Autoscaler, AutoscalerHistory, AutoscalerPolicy, Problem, TopicAutoscaling,
    TopicAutoscalingFields,
};

/// The autoscaler's policy, the measured load and the latest decisions.
#[utoipa::path(get, path = "/v1/autoscaler", tag = "Cluster", responses((status = 200, body = Autoscaler)))]
pub(crate) async fn get_autoscaler(State(app): State<Arc<App>>) -> axum::Json<Autoscaler> {
    axum::Json(app.broker.autoscaler().await)
}

/// Replaces the autoscaler's policy.
#[utoipa::path(put, path = "/v1/autoscaler", tag = "Cluster", request_body = AutoscalerPolicy,
    responses(
        (status = 200, body = Autoscaler),
        (status = 503, body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn put_autoscaler(
    State(app): State<Arc<App>>,
    Json(policy): Json<AutoscalerPolicy>,
) -> Result<axum::Json<Autoscaler>, ApiError> {
    Ok(axum::Json(app.broker.set_autoscaler(&policy).await?))
}

/// Load and size of the cluster over about the last hour.
#[utoipa::path(get, path = "/v1/autoscaler/history", tag = "Cluster", responses((status = 200, body = AutoscalerHistory)))]
pub(crate) async fn get_autoscaler_history(
    State(app): State<Arc<App>>,
) -> axum::Json<AutoscalerHistory> {
    axum::Json(app.broker.autoscaler_history())
}

/// The number of partitions up to which the autoscaler may grow a topic.
#[utoipa::path(get, path = "/v1/topics/{topic}/autoscaling", tag = "Topics",
    params(("topic" = String, Path, description = "Name of the topic")),
    responses(
        (status = 200, body = TopicAutoscaling),
        (status = 404, body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn get_topic_autoscaling(
    State(app): State<Arc<App>>,
    Topic(topic): Topic,
) -> Result<axum::Json<TopicAutoscaling>, ApiError> {
    let max_partitions = app.broker.max_partitions(&topic).await?;
    Ok(axum::Json(TopicAutoscaling::from(TopicAutoscalingFields {
        max_partitions,
    })))
}

/// Lets the autoscaler add partitions to a topic, up to a maximum. Adding partitions changes the partition of most keys.
#[utoipa::path(put, path = "/v1/topics/{topic}/autoscaling", tag = "Topics", request_body = TopicAutoscaling,
    params(("topic" = String, Path, description = "Name of the topic")),
    responses(
        (status = 200, body = TopicAutoscaling),
        (status = 404, body = Problem, content_type = "application/problem+json"),
        (status = 503, body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn put_topic_autoscaling(
    State(app): State<Arc<App>>,
    Topic(topic): Topic,
    Json(wanted): Json<TopicAutoscaling>,
) -> Result<axum::Json<TopicAutoscaling>, ApiError> {
    let max_partitions = wanted.max_partitions;
    let stored = app.broker.set_max_partitions(&topic, max_partitions);
    stored.await?;
    Ok(axum::Json(wanted))
}
