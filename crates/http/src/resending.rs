//! What a push subscription has sent, and sending it again.

use super::auth::caller::Caller;
use super::consume::groups::start;
use super::consume::messages::{MessagePath, page_start};
use super::error::ApiError;
use super::extract::{Json, Params, page_limit};
use super::subscriptions::{Name, wire};
use crate::AdmittedApp;
use crate::dry_run::{PreviewParams, Step};
use pilgrimage_api::v1::{
    AttemptQuery, DeliveryAttempt, DeliveryAttempts, DryRunAction, Problem, ReplayRequest,
    Subscription,
};
use pilgrimage_broker::From as Start;
use pilgrimage_broker::subscriptions::AttemptSearch;
use pilgrimage_core::types::Timestamp;

/// The time that `since` names; none for `earliest`.
pub(crate) fn since(text: Option<&str>, app: &AdmittedApp) -> Result<Option<Timestamp>, ApiError> {
    match start(text, app) {
        Ok(Start::Earliest) => Ok(None),
        Ok(Start::Timestamp(time)) => Ok(Some(time)),
        _ => Err(ApiError::invalid(
            "since is earliest or a time (2026-01-31, RFC 3339, -1h, timestamp:MILLISECONDS)",
        )),
    }
}

/// Lists the kept attempts of a subscription, newest first.
///
/// They outlast restarts and failovers. A crash loses those of its last moment, so a missing attempt does not prove that
/// nothing was sent.
#[utoipa::path(get, path = "/v1/subscriptions/{name}/attempts", tag = "Subscriptions",
    params(("name" = String, Path, description = "Name of the subscription"), AttemptQuery),
    responses(
        (status = 200, body = DeliveryAttempts),
    ))]
pub(super) async fn list_subscription_attempts(
    app: AdmittedApp,
    Name(name): Name,
    caller: Caller,
    Params(query): Params<AttemptQuery>,
) -> Result<axum::Json<DeliveryAttempts>, ApiError> {
    let message = query.message.map(|text| {
        let invalid = || ApiError::invalid("message is TOPIC/PARTITION:OFFSET, such as mails/0:42");
        page_start(&text.replace(':', "/")).ok_or_else(invalid)
    });
    let search = AttemptSearch {
        message: message.transpose()?,
        failed: query.failed,
        since: since(query.since.as_deref(), &app)?,
        limit: page_limit(query.limit)?,
        page_token: query.page_token,
    };
    let (subscriptions, user) = (&app.subscriptions, caller.user());
    let found = subscriptions.subscription_attempts(user, &name, search);
    Ok(axum::Json(found.await?))
}

/// Sends a finished record once more from this node, and waits up to 30 s for the response.
///
/// The request is not retried, and keeps its `webhook-id` unless `stable_ids` is off. Success settles the record's dead letter.
#[utoipa::path(post, path = "/v1/subscriptions/{name}/messages/{topic}/{partition}/{offset}/resend", tag = "Subscriptions",
    params(("name" = String, Path, description = "Name of the subscription"), MessagePath),
    responses(
        (status = 200, description = "The attempt, with `error` if it failed", body = DeliveryAttempt),
        (status = 404, description = "There is no such subscription, or its topics have no such record", body = Problem, content_type = "application/problem+json"),
        (status = 409, description = "The record is pending, cancelled or excluded by the filter", body = Problem, content_type = "application/problem+json"),
        (status = 410, description = "The record is deleted", body = Problem, content_type = "application/problem+json"),
    ))]
pub(super) async fn resend_push_message(
    app: AdmittedApp,
    Name(name): Name,
    caller: Caller,
    path: MessagePath,
) -> Result<axum::Json<DeliveryAttempt>, ApiError> {
    let message = (path.topic, path.partition, path.offset);
    let attempt = app.subscriptions.resend(caller.user(), &name, message);
    Ok(axum::Json(attempt.await?))
}

/// Sends all records since a time again. Each keeps its `webhook-id` unless `stable_ids` is off.
///
/// They meet the present filter. Cancelled records stay cancelled, and earlier ones that are pending stay pending.
#[utoipa::path(post, path = "/v1/subscriptions/{name}/replay", tag = "Subscriptions",
    params(("name" = String, Path, description = "Name of the subscription"), PreviewParams),
    request_body = ReplayRequest,
    responses(
        (status = 200, body = Subscription),
        (status = 409, description = "The records are older than `give_up_after`", body = Problem, content_type = "application/problem+json"),
    ))]
pub(super) async fn replay_subscription(
    app: AdmittedApp,
    Name(name): Name,
    caller: Caller,
    Params(params): Params<PreviewParams>,
    Json(request): Json<ReplayRequest>,
) -> Result<axum::Json<Subscription>, ApiError> {
    let body = serde_json::json!(request).to_string();
    let step = Step::new(DryRunAction::Replay, "subscription", name.as_str()).with(body.as_bytes());
    step.check_preview(&app, &caller, params.if_preview).await?;
    let since = since(Some(&request.since), &app)?;
    let status = app.subscriptions.replay(caller.user(), &name, since);
    Ok(axum::Json(wire(status.await?, None)))
}

/// Ends the backoffs of a subscription and its endpoint's `Retry-After`, so that the waiting records are sent now.
///
/// Records that their producer has delayed keep their time.
#[utoipa::path(post, path = "/v1/subscriptions/{name}/retry", tag = "Subscriptions",
    params(("name" = String, Path, description = "Name of the subscription")),
    responses(
        (status = 200, body = Subscription),
        (status = 409, description = "It is paused", body = Problem, content_type = "application/problem+json"),
    ))]
pub(super) async fn retry_subscription(
    app: AdmittedApp,
    Name(name): Name,
    caller: Caller,
) -> Result<axum::Json<Subscription>, ApiError> {
    let status = app.subscriptions.retry_now(caller.user(), &name);
    Ok(axum::Json(wire(status.await?, None)))
}
