//! The schema of a topic: the subjects that its records must conform to.

use axum::http::StatusCode;

use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::error::ApiError;
use crate::extract::{Json, Topic};
use crate::warnings::{KEY_SUBJECT, Warning};
use pilgrimage_api::v1::{Problem, TopicSchema};
use pilgrimage_broker::TopicSchemaError;
use pilgrimage_core::auth::Operation;
use pilgrimage_core::types::CleanupPolicy;

impl From<TopicSchemaError> for ApiError {
    fn from(error: TopicSchemaError) -> Self {
        Self::new(error.code(), error.to_string())
    }
}

/// The subjects that a topic's records must conform to; `{}` if it has none.
#[utoipa::path(get, path = "/v1/topics/{topic}/schema", tag = "Topics",
    params(("topic" = String, Path, description = "Name of the topic")),
    responses(
        (status = 200, body = TopicSchema),
        (status = 404, body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn get_topic_schema(
    app: AdmittedApp,
    Topic(topic): Topic,
) -> Result<axum::Json<TopicSchema>, ApiError> {
    Ok(axum::Json(app.enforcement.topic_schema(&topic).await?))
}

/// Binds a topic's values, keys or both to subjects of the schema registry.
///
/// From then on, every record that is produced to the topic is checked. Stored records are not.
#[utoipa::path(put, path = "/v1/topics/{topic}/schema", tag = "Topics",
    params(("topic" = String, Path, description = "Name of the topic")),
    request_body(content = TopicSchema),
    responses(
        (status = 200, description = "Every node that is online enforces it", body = TopicSchema),
        (status = 400, description = "A subject does not exist, or none is named", body = Problem, content_type = "application/problem+json"),
        (status = 404, body = Problem, content_type = "application/problem+json"),
        (status = 504, description = "A node has not confirmed the change; retry", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn put_topic_schema(
    app: AdmittedApp,
    Topic(topic): Topic,
    caller: Caller,
    Json(schema): Json<TopicSchema>,
) -> Result<(Warning, axum::Json<TopicSchema>), ApiError> {
    if let Some(user) = caller.user() {
        for bound in [&schema.key, &schema.value].into_iter().flatten() {
            user.authorize_subject(Operation::Read, &bound.subject)
                .await?;
        }
    }
    app.enforcement.set_topic_schema(&topic, &schema).await?;
    let is_uncompacted = app.topics.cleanup_policy(&topic) == Some(CleanupPolicy::Delete);
    let warning = Warning::when(schema.key.is_some() && is_uncompacted, KEY_SUBJECT);
    Ok((warning, axum::Json(schema)))
}

/// Stops checking the records of a topic.
#[utoipa::path(delete, path = "/v1/topics/{topic}/schema", tag = "Topics",
    params(("topic" = String, Path, description = "Name of the topic")),
    responses(
        (status = 204, description = "The topic has no schema"),
        (status = 404, body = Problem, content_type = "application/problem+json"),
        (status = 504, description = "A node has not confirmed the change; retry", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn delete_topic_schema(
    app: AdmittedApp,
    Topic(topic): Topic,
) -> Result<StatusCode, ApiError> {
    app.enforcement.delete_topic_schema(&topic).await?;
    Ok(StatusCode::NO_CONTENT)
}
