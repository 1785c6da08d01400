//! Browser tokens: issuing them, finding one in a request, and what it leaves of a read.

use axum::http::request::Parts;
use axum::http::{HeaderMap, Request, StatusCode, Uri, header};
use bytes::Bytes;

use super::caller::Caller;
use super::credentials::{Presented, prefers_session};
use crate::codec::query;
use crate::error::ApiError;
use crate::extract::Json;
use crate::jobs::is_job_path;
use pilgrimage_api::v1::{IssuedToken, NewToken, Problem};
use pilgrimage_broker::Authenticated;
use pilgrimage_core::auth::AuthError;
use pilgrimage_core::auth::browser_token::PREFIX;
use pilgrimage_core::types::Code;

/// The query parameter of RFC 6750.
const PARAMETER: &str = "access_token";

fn needs_authentication() -> ApiError {
    ApiError::new(
        Code::Conflict,
        "this node does not use authentication, so a browser token would restrict nothing; `pilgrimage start --auth` turns it on",
    )
}

/// Issues a short-lived token with which a web page reads one key of a topic, or the whole topic.
///
/// The caller needs `read` on the topic. The token works only on the routes that have the parameter
/// `access_token`, and only while the caller keeps that right and its credential. A token for the topic `QUEUE.results`
/// and the id of a job as its key reads that job.
#[utoipa::path(post, path = "/v1/tokens", tag = "Authentication", request_body = NewToken, responses(
    (status = 201, body = IssuedToken),
    (status = 404, description = "There is no such topic", body = Problem, content_type = "application/problem+json"),
    (status = 409, description = "The node does not use authentication", body = Problem, content_type = "application/problem+json"),
))]
pub(crate) async fn create_token(
    caller: Caller,
    Json(new): Json<NewToken>,
) -> Result<(StatusCode, axum::Json<IssuedToken>), ApiError> {
    let issuer = caller.user().ok_or_else(needs_authentication)?;
    let issued = issuer.create_token(&new).await?;
    Ok((StatusCode::CREATED, axum::Json(issued)))
}

/// The browser token of a request. One in the URL comes before the cookie and the header that a browser or a proxy adds.
pub(crate) fn find(uri: &Uri, headers: &HeaderMap) -> Option<String> {
    let in_url = query::bytes(uri, PARAMETER);
    if let Some(token) = in_url.filter(|it| it.starts_with(PREFIX.as_bytes())) {
        return Some(String::from_utf8_lossy(&token).into_owned());
    }
    let mut given = headers.get_all(header::AUTHORIZATION).iter();
    match (given.next().and_then(Presented::parse), given.next()) {
        (Some(Presented::Token(token)), None) if token.starts_with(PREFIX) => Some(token.into()),
        _ => None,
    }
}

/// Whether a token that the page has set decides who the caller is. A browser adds cookies, remembered passwords and
/// client certificates by itself.
pub(crate) fn is_sent_by_page<B>(request: &Request<B>) -> bool {
    let (uri, headers) = (request.uri(), request.headers());
    let in_header = headers
        .get(header::AUTHORIZATION)
        .and_then(Presented::parse);
    if matches!(in_header, Some(Presented::Token(_))) && !prefers_session(headers) {
        return true;
    }
    // Public routes and the SQS interface ignore a token in the URL.
    request.method().is_safe()
        && (uri.path().starts_with("/v1/topics/") || is_job_path(uri.path()))
        && query::bytes(uri, PARAMETER).is_some_and(|it| it.starts_with(PREFIX.as_bytes()))
}

/// Refuses any other credential in the URL, where proxies log it and browsers keep it.
pub(super) fn refuse_other_in_url(parts: &Parts) -> Result<(), AuthError> {
    match query::bytes(&parts.uri, PARAMETER) {
        Some(token) if !token.starts_with(PREFIX.as_bytes()) => Err(AuthError::unauthenticated(
            "access_token takes only a browser token, from POST /v1/tokens; send other credentials in the Authorization header",
        )),
        _ => Ok(()),
    }
}

/// A refusal as its caller may see it. Those for rights and quotas begin with the user, whom a page must not learn.
pub(crate) fn without_issuer(user: &Authenticated, mut error: AuthError) -> ApiError {
    if user.browser_token().is_some()
        && let AuthError::Forbidden(detail) | AuthError::Throttled(detail, _) = &mut error
    {
        *detail = detail.replace(&format!("user {} ", user.name()), "the token's issuer ");
    }
    error.into()
}

/// The key to which a read is limited, if it came with a browser token for one.
pub(crate) fn only_key(
    user: Option<&Authenticated>,
    parts: &Parts,
) -> Result<Option<Bytes>, ApiError> {
    let has = |name| query::bytes(&parts.uri, name).is_some();
    if user.is_none() && (has(PARAMETER) || find(&parts.uri, &parts.headers).is_some()) {
        return Err(needs_authentication());
    }
    let Some(key) = user.and_then(|user| user.browser_token()?.key.clone()) else {
        return Ok(None);
    };
    let refusal = if query::bytes(&parts.uri, "key").is_some_and(|asked| asked != key) {
        "the browser token is for another key"
    } else if has("max_bytes") {
        "a browser token for one key cannot set max_bytes, which would measure the records of other keys; use limit"
    } else {
        return Ok(Some(key));
    };
    Err(AuthError::Forbidden(refusal.into()).into())
}
