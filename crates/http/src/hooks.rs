//! The public route to which providers send their webhooks.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, Method, Request, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use percent_encoding::percent_decode_str;

use crate::App;
use crate::codec::body::{TooSlow, announced_length, read_admitted, too_large};
use crate::error::ApiError;
use crate::schemas::Binary;
use pilgrimage_api::v1::Problem;
use pilgrimage_broker::budget::{SMALL_BYTES, Share};
use pilgrimage_broker::sources::{HOOKS, Hook, Received};
use pilgrimage_core::types::Code;

const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// Whether the request is one for [`receive_webhook`].
pub(super) fn is_hook<B>(request: &Request<B>) -> bool {
    request.method() == Method::POST && request.uri().path().starts_with(HOOKS)
}

/// Receives a provider's webhook, and responds once it is stored.
///
/// The signature takes the place of credentials. The exact body becomes the value of a record, unless the source has
/// already stored an event with the same id. A query is allowed, and is not stored.
#[utoipa::path(post, path = "/v1/hooks/{name}", tag = "Sources",
    params(("name" = String, Path, description = "Name of the source")),
    request_body(content(
        (String = "text/plain"),
        ("application/json"),
        (Binary = "application/octet-stream"),
    )),
    responses(
        (status = 200, description = "The event is stored. The body is empty, except for Slack's challenge"),
        (status = 401, description = "The source is unknown, or the signature or its timestamp is not valid", body = Problem, content_type = "application/problem+json"),
    ))]
pub(super) async fn receive_webhook(
    State(app): State<Arc<App>>,
    request: Request<Body>,
) -> Response {
    receive(&app, request).await.into_response()
}

async fn receive(app: &App, request: Request<Body>) -> Result<Response, ApiError> {
    let (mut parts, body) = request.into_parts();
    let name = parts.uri.path().strip_prefix(HOOKS).unwrap_or_default();
    let name = percent_decode_str(name.trim_end_matches('/')).decode_utf8_lossy();
    let mut hook = app.admission.hook(&name).await?;
    let (body, _share) = match read_body(&hook, &mut parts.headers, body).await {
        Ok(read) => read,
        Err(error) => {
            hook.refuse_body(
                &parts.headers,
                error.problem().code,
                &error.problem().detail,
            );
            return Err(error);
        }
    };
    let received = hook.receive(&parts.headers, &body).await?;
    Ok(match received {
        Received::Event => StatusCode::OK.into_response(),
        Received::SlackChallenge(text) => text.into_response(),
        Received::StandardChallenge(value) => {
            [("webhook-challenge-response", value)].into_response()
        }
    })
}

async fn read_body(
    hook: &Hook<'_>,
    headers: &mut HeaderMap,
    body: Body,
) -> Result<(Bytes, Share), ApiError> {
    let (limit, budget) = (hook.body_limit(), hook.budget());
    let announced = announced_length(headers).unwrap_or(0);
    if (limit as u64) < announced {
        return Err(too_large(limit));
    }
    // A long body is charged as it arrives, so that announcing a few of them cannot spend the budget.
    if (SMALL_BYTES as u64) < announced {
        headers.remove(header::CONTENT_LENGTH);
    }
    let read = read_admitted(headers, body, limit, Some(&budget), None);
    let read = tokio::time::timeout(BODY_TIMEOUT, read).await;
    read.map_err(|_| ApiError::new(Code::RequestTimeout, TooSlow.to_string()))?
}
