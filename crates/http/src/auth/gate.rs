//! The check in front of every route of a node that requires authentication.

use std::sync::Arc;

use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, Request, Response, StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::Route;

use super::caller::{PRINCIPAL, check_anonymous};
use super::credentials::{Presented, offers_basic};
use super::watched;
use crate::auth::{AuthError, Operation, Resource};
use crate::broker::{AuditEvent, Broker, UserBroker};
use crate::http::error::ApiError;
use crate::http::router::{Access, On, known_peer};

/// What the audit log says about a response, besides its request and its status.
#[derive(Debug, Clone)]
pub(crate) struct AuditDetail(pub(crate) String);

/// Checks a request to a node without authentication.
pub(in crate::http) fn admit_anonymous(
    parts: &mut Parts,
    access: Access,
    resource: &Resource,
) -> Result<(), ApiError> {
    parts.headers.remove(PRINCIPAL);
    check_anonymous(known_peer(&parts.extensions)?, access.operation, resource)
}

/// Authenticates a request, or else gives its response. On a public route the caller may stay unknown.
pub(in crate::http) async fn authenticate(
    broker: &Broker,
    access: Access,
    parts: &Parts,
) -> Result<Option<UserBroker>, Response<Body>> {
    let peer = known_peer(&parts.extensions).map_err(IntoResponse::into_response)?;
    let is_public = matches!(access.resource, On::Public);
    // Of the public routes only this one says more to a known caller.
    if is_public && parts.uri.path() != "/readyz" {
        return Ok(None);
    }
    let error = match Presented::find(&parts.headers, peer) {
        None => AuthError::unauthenticated(
            "this node requires credentials: send \"Authorization: Bearer TOKEN\", or a user name and password",
        ),
        Some(presented) => match presented.verify(broker, peer).await {
            Ok(user) => return Ok(Some(user)),
            Err(error) => {
                broker.audit(AuditEvent {
                    event: "denied",
                    principal: presented.claimed_user(broker),
                    address: Some(peer.ends.1),
                    action: action(&parts.method, parts.uri.path()),
                    result: "denied",
                    detail: Some(error.to_string()),
                });
                error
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
pub(in crate::http) async fn serve(
    broker: &Broker,
    mut user: UserBroker,
    (access, resource): (Access, Resource),
    request: Request<Body>,
    route: Route,
) -> Response<Body> {
    let (method, uri) = (request.method().clone(), request.uri().clone());
    user.remember_grants();
    let user = Arc::new(user);
    let event = |event, result| user.event(event, action(&method, uri.path()), result);
    let is_change = match access.operation {
        Operation::Describe | Operation::Read | Operation::Write => false,
        Operation::Create | Operation::Alter | Operation::Delete | Operation::Admin => {
            !method.is_safe()
        }
    };
    let mut change = Unfinished(broker, None);
    let response = match authorize(&user, access, &resource, uri.path()).await {
        Ok(()) => {
            change.1 = is_change.then(|| event("change", "unknown"));
            run(&user, access, request, route).await
        }
        Err(error) => ApiError::from(error).into_response(),
    };
    let status = response.status();
    let recorded = match change.1.take() {
        _ if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => {
            event("denied", "denied")
        }
        Some(change) if status.is_success() => AuditEvent {
            result: "success",
            ..change
        },
        // A timeout or a lost leader leaves the outcome open.
        Some(change) if status.is_server_error() => change,
        Some(change) => AuditEvent {
            result: "failure",
            ..change
        },
        None => return response,
    };
    let detail = response
        .extensions()
        .get()
        .map(|AuditDetail(detail)| detail.clone());
    broker.audit(AuditEvent { detail, ..recorded });
    response
}

/// Records a change whose client went away before it ended: it may take effect all the same.
struct Unfinished<'a>(&'a Broker, Option<AuditEvent>);

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        if let Some(event) = self.1.take() {
            self.0.audit(event);
        }
    }
}

async fn authorize(
    user: &UserBroker,
    access: Access,
    resource: &Resource,
    path: &str,
) -> Result<(), AuthError> {
    match (access.resource, access.operation, resource) {
        (On::Public, ..) => return Ok(()),
        (On::Any, ..) => {}
        (_, Operation::Write, Resource::Topic(topic)) => {
            user.authorize_creating(Operation::Write, topic).await?
        }
        (_, operation, resource) => user.authorize(operation, resource).await?,
    }
    // An admin who has set too low a limit can still raise it, and anyone can log out.
    match access.operation {
        Operation::Admin => Ok(()),
        _ if path == "/v1/logout" => Ok(()),
        _ => user.admit(),
    }
}

async fn run(
    user: &Arc<UserBroker>,
    access: Access,

    mut request: Request<Body>,
    route: Route,
) -> Response<Body> {
    request.extensions_mut().insert(user.clone());
    if access.operation == Operation::Write {
        let Ok(name) = HeaderValue::from_bytes(user.name().as_bytes()) else {
            return ApiError::invalid("the caller's name has control characters").into_response();
        };
        request.headers_mut().insert(PRINCIPAL, name);
    }
    watched::call(user, access.operation, request, route).await
}
