//! The check in front of every route of a node that requires authentication.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::MatchedPath;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, Request, Response, StatusCode, header};
use axum::response::IntoResponse;

use super::caller::{PRINCIPAL, check_anonymous};
use super::credentials::{Presented, offers_basic, prefers_session, session_cookie};
use super::{tokens, watched};
use crate::admin::backup;
use crate::conn::middleware::Peer;
use crate::conn::proxy_hints::explain_authorization;
use crate::error::ApiError;
use crate::router::{Access, On};
use pilgrimage_broker::gate::{Ending, Gate, Metering, Need};
use pilgrimage_broker::jobs::results_topic;
use pilgrimage_broker::{Admission, Admitted, Authenticated, Logins};
use pilgrimage_core::auth::{AuthError, Operation, Resource, browser_token};

/// What the audit log says about a response, besides its request and its status.
#[derive(Debug, Clone)]
pub(crate) struct AuditDetail(pub(crate) String);

/// On a request that runs although its caller is beyond a quota.
#[derive(Debug, Clone)]
pub(crate) struct OverQuota(pub(crate) AuthError);

/// Checks a request without credentials. On a node that requires them, a public route is served without the features.
pub(crate) fn admit_anonymous(
    admission: &Admission,
    peer: &Peer,
    parts: &mut Parts,
    access: Access,
    resource: &Resource,
) -> Result<Option<Admitted>, ApiError> {
    parts.headers.remove(PRINCIPAL);
    check_anonymous(peer, access.operation, resource)?;
    match admission.admit_anonymous() {
        Err(_) if *resource == Resource::Public => Ok(None),
        admitted => Ok(Some(admitted?)),
    }
}

/// Authenticates a request, or else gives its response. On a public route the caller may stay unknown.
pub(crate) async fn authenticate(
    admission: &Admission,
    access: Access,
    peer: &Peer,
    parts: &Parts,
) -> Result<Option<Authenticated>, Response<Body>> {
    let is_public = matches!(access.resource, On::Public);
    // Of the public routes only this one says more to a known caller.
    if is_public && parts.uri.path() != "/readyz" {
        return Ok(None);
    }
    let logins = admission.logins(peer.ends.1);
    if !is_public && let Some(page) = authenticate_page(logins, access, parts).await.transpose() {
        // Without a challenge for Basic: a page's visitor has no password.
        return (page.map(Some)).map_err(|error| ApiError::from(error).into_response());
    }
    let headers = &parts.headers;
    let has_header = || headers.contains_key(header::AUTHORIZATION);
    if prefers_session(headers)
        && has_header()
        && let Some(token) = session_cookie(headers)
        && let Ok(user) = logins.token(token).await
    {
        return Ok(Some(user));
    }
    let error = match Presented::find(&parts.headers, peer) {
        None => AuthError::unauthenticated(
            "this node requires credentials: send \"Authorization: Bearer TOKEN\", or a user name and password",
        ),
        Some(presented) => match presented.verify(logins).await {
            Ok(user) => return Ok(Some(user)),
            Err(error) => {
                let action = action(&parts.method, parts.uri.path());
                let claimed = presented.claimed_user(logins);
                logins.audit_rejection(claimed, action, &error);
                let meant_session = prefers_session(headers) || session_cookie(headers).is_some();
                if meant_session && has_header() {
                    explain_authorization(error)
                } else {
                    error
                }
            }
        },
    };
    if is_public {
        return Ok(None);
    }
    let mut response = ApiError::from(error).into_response();
    if response.status() == StatusCode::UNAUTHORIZED && offers_basic(&parts.headers) {
        let basic = HeaderValue::from_static("Basic realm=\"pilgrimage\", charset=\"UTF-8\"");
        response
            .headers_mut()
            .append(header::WWW_AUTHENTICATE, basic);
    }
    Err(response)
}

/// The caller of a request that has a browser token. Only the routes that read records or a job accept one.
async fn authenticate_page(
    logins: Logins<'_>,
    access: Access,
    parts: &Parts,
) -> Result<Option<Authenticated>, AuthError> {
    let verified = match (tokens::find(&parts.uri, &parts.headers), access.resource) {
        (token, On::Records | On::Job) => match (tokens::refuse_other_in_url(parts), token) {
            (Ok(()), Some(token)) => Box::pin(logins.browser_token(&token)).await.map(Some),
            (checked, _) => checked.map(|()| None),
        },
        (Some(_), _) => Err(browser_token::misplaced()),
        (None, _) => Ok(None),
    };
    // Every page that stays open meets the expiry, which would flood the audit log.
    if let Err(error) = &verified
        && *error != browser_token::expired()
    {
        logins.audit_rejection(None, action(&parts.method, parts.uri.path()), error);
    }
    verified
}

fn action(method: &Method, path: &str) -> String {
    // An API key that is given in place of its id must not be recorded.
    let path = path
        .split_once("/api-keys/pgk_")
        .map_or(path, |_| "/v1/api-keys/");
    // Nor a record key, which may be on disk only in its encrypted topic.
    if let Some((topic, rest)) = path
        .strip_prefix("/v1/topics/")
        .and_then(|rest| rest.split_once('/'))
        && rest.starts_with("keys/")
    {
        return format!("{method} /v1/topics/{topic}/keys/");
    }
    format!("{method} {path}")
}

/// Authorizes an authenticated request, serves it within the caller's quota and rights, and audits it.
pub(crate) async fn serve<F: Future<Output = Response<Body>>>(
    admission: &Admission,
    mut user: Authenticated,
    (access, resource): (Access, Resource),
    mut request: Request<Body>,
    handler: impl FnOnce(Request<Body>, Resource, Option<Admitted>, Option<Arc<Authenticated>>) -> F,
) -> Response<Body> {
    let (method, uri) = (request.method().clone(), request.uri().clone());
    user.remember_grants();
    let user = Arc::new(user);
    // A browser token grants nothing on a queue, but reads its results.
    let results = match (&resource, access.resource, user.browser_token()) {
        (Resource::Group(queue), On::Job, Some(_)) => {
            let results = results_topic(queue).ok();
            let results = results.inspect(|it| user.reads_single_jobs(it));
            results.map(Resource::Topic)
        }
        _ => None,
    };
    let need = Need {
        operation: results
            .as_ref()
            .map_or(access.operation, |_| Operation::Read),
        resource: (!matches!(access.resource, On::Any | On::Public))
            .then_some(results.as_ref().unwrap_or(&resource)),
        // A backup takes every record and credential away, so it is audited like a change.
        is_read_only: method.is_safe() && uri.path() != backup::PATH,
        metering: metering(access, &request),
    };
    let mut gate = Gate::new(&user, || action(&method, uri.path()));
    let response = match admission.admit(&mut gate, need).await {
        Ok(admitted) => {
            if let Some(error) = gate.overrun() {
                request.extensions_mut().insert(OverQuota(error));
            }
            let handler = |request| handler(request, resource, Some(admitted), Some(user.clone()));
            run(&user, access, request, handler).await
        }
        Err(error) => tokens::without_issuer(&user, error).into_response(),
    };
    let ending = match response.status() {
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Ending::Denied,
        status if status.is_success() => Ending::Success,
        status if status.is_server_error() => Ending::Unknown,
        _ => Ending::Failure,
    };
    gate.finish(ending, || {
        let detail = response.extensions().get();
        detail.map(|AuditDetail(detail)| detail.clone())
    });
    response
}

fn metering(access: Access, request: &Request<Body>) -> Metering {
    match request.extensions().get().map_or("", MatchedPath::as_str) {
        _ if matches!(access.resource, On::Public) => Metering::Exempt,
        "/v1/logout" => Metering::Exempt,
        "/v1/groups/{group}/poll"
        | "/v1/groups/{group}/commit"
        | "/v1/groups/{group}/leave"
        | "/v1/queues/{group}/acknowledge" => Metering::Lenient,
        _ => Metering::Enforced,
    }
}

async fn run<F: Future<Output = Response<Body>>>(
    user: &Arc<Authenticated>,
    access: Access,
    mut request: Request<Body>,
    handler: impl FnOnce(Request<Body>) -> F,
) -> Response<Body> {
    // Only requests with a body or an effect can have an idempotency key.
    if !request.method().is_safe() {
        let Ok(name) = HeaderValue::from_bytes(user.name().as_bytes()) else {
            return ApiError::invalid("the caller's name has control characters").into_response();
        };
        request.headers_mut().insert(PRINCIPAL, name);
    }
    // A caller that waits for a job is checked as a reader is.
    let operation = match access.resource {
        On::Job => Operation::Read,
        _ => access.operation,
    };
    watched::call(user, operation, request, handler).await
}
