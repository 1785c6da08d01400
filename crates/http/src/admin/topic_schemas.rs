//! The schema of a topic: the subjects that its records must conform to.

use axum::http::StatusCode;
use serde::Deserialize;
use utoipa::IntoParams;

use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::dry_run::{PreviewParams, Step};
use crate::error::ApiError;
use crate::extract::{Json, Params, Topic};
use crate::warnings::{KEY_SUBJECT, SEVERAL_KEY_FORMS, Warning};
use pilgrimage_api::v1::{DryRunAction, Problem, TopicSchema};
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
    ))]
pub(crate) async fn get_topic_schema(
    app: AdmittedApp,
    Topic(topic): Topic,
) -> Result<axum::Json<TopicSchema>, ApiError> {
    Ok(axum::Json(app.enforcement.topic_schema(&topic).await?))
}

/// The options of a binding.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct BindParams {
    /// Whether all keys are converted to one form, as `latest_per_key` needs; absent = unchanged.
    one_key_form: Option<bool>,
    /// The `preview` of a dry run. The request gets 409 if it would now give up more.
    if_preview: Option<String>,
}

/// Binds a topic's values, keys or both to subjects of the schema registry.
///
/// From then on, every record that is produced to the topic is checked. Stored records are not.
#[utoipa::path(put, path = "/v1/topics/{topic}/schema", tag = "Topics",
    params(("topic" = String, Path, description = "Name of the topic"), BindParams),
    request_body(content = TopicSchema),
    responses(
        (status = 200, description = "Every node that is online enforces it", body = TopicSchema),
        (status = 400, description = "A subject does not exist, or none is named", body = Problem, content_type = "application/problem+json"),
        (status = 504, description = "A node has not confirmed the change; retry", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn put_topic_schema(
    app: AdmittedApp,
    Topic(topic): Topic,
    caller: Caller,
    Params(params): Params<BindParams>,
    Json(schema): Json<TopicSchema>,
) -> Result<(Warning, axum::Json<TopicSchema>), ApiError> {
    if let Some(user) = caller.user() {
        for bound in [&schema.key, &schema.value].into_iter().flatten() {
            user.authorize_subject(Operation::Read, &bound.subject)
                .await?;
        }
    }
    let body = serde_json::json!(schema).to_string();
    let step = Step::new(DryRunAction::Bind, "topic", topic.as_str()).with(body.as_bytes());
    step.check_preview(&app, &caller, params.if_preview).await?;
    let enforcement = &app.enforcement;
    match params.one_key_form {
        Some(one_form) => {
            let bound = enforcement.set_topic_schema_with_key_form(&topic, &schema, one_form);
            bound.await?;
        }
        None => enforcement.set_topic_schema(&topic, &schema).await?,
    }
    let is_uncompacted = app.topics.cleanup_policy(&topic) == Some(CleanupPolicy::Delete);
    let warning = match enforcement.may_miss_reminders(&topic) {
        true => Warning(Some(format!("{KEY_SUBJECT}; {SEVERAL_KEY_FORMS}"))),
        false => Warning::when(schema.key.is_some() && is_uncompacted, KEY_SUBJECT),
    };
    Ok((warning, axum::Json(schema)))
}

/// Stops checking the records of a topic.
#[utoipa::path(delete, path = "/v1/topics/{topic}/schema", tag = "Topics",
    params(("topic" = String, Path, description = "Name of the topic"), PreviewParams),
    responses(
        (status = 204, description = "The topic has no schema"),
        (status = 504, description = "A node has not confirmed the change; retry", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn delete_topic_schema(
    app: AdmittedApp,
    Topic(topic): Topic,
    caller: Caller,
    Params(params): Params<PreviewParams>,
) -> Result<StatusCode, ApiError> {
    let step = Step::new(DryRunAction::Bind, "topic", topic.as_str());
    step.check_preview(&app, &caller, params.if_preview).await?;
    app.enforcement.delete_topic_schema(&topic).await?;
    Ok(StatusCode::NO_CONTENT)
}
