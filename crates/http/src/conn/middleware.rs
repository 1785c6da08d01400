//! Middleware that runs before every route and on every response.

use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use axum::body::Body;
use axum::http::header::{self, HeaderMap, HeaderName, HeaderValue};
use axum::http::{Method, Request, Response, StatusCode, Version};
use axum::response::IntoResponse;
use bytes::Bytes;
use futures_util::FutureExt;
use hyper::body::{Frame, Incoming, SizeHint};

use super::half_close::Serving;
use super::origins::Origins;
use super::pages::PageStream;
use super::proxy_hints::{explain_forwarded, explain_refusal};
use super::response_budget::Untaken;
use super::tcp_acks::Ends;
use super::timeouts::Answering;
use crate::admin::legacy::Stopping;
use crate::auth::tokens;
use crate::codec::body::{Pace, PacedBody};
use crate::error::ApiError;
use crate::extract::records_type;
use crate::{App, Router, assets, hooks, registry, sqs};
use pilgrimage_api::v1::{NDJSON, PROBLEM};
use pilgrimage_broker::budget::Connection;
use pilgrimage_core::auth::guard::{AllowedHosts, Provenance, Refusal, check};
use pilgrimage_core::auth::{AnonymousAccess, Policy, Principal};
use pilgrimage_core::types::Code;

/// Who is at the other end of a connection, and what it may ask for.
#[derive(Debug, Clone)]
pub(crate) struct Peer {
    pub(crate) principal: Principal,
    pub(crate) policy: Policy,
    pub(crate) allowed: Arc<AllowedHosts>,
    pub(crate) connection: Arc<Connection>,
    pub(crate) untaken: Arc<Untaken>,
    pub(crate) ends: Ends,
    pub(crate) is_tls: bool,
    /// The common name of the verified client certificate.
    pub(crate) certificate_name: Option<String>,
    /// Notified by a request that waits for the end of the shutdown, which must not wait for it in turn.
    pub(crate) outlasts_drain: Arc<tokio::sync::Notify>,
}

/// An answer's body, which marks the request as answered when it is gone.
pub(crate) struct Answer {
    body: Body,
    _answering: Answering,
}

impl hyper::body::Body for Answer {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// An HTTP/1 body of up to this size has usually arrived when it is refused, and hyper skips it.
const SMALL_BODY_BYTES: u64 = 16 * 1024;

/// Marks a response that waits between its parts.
static UNBUFFERED: HeaderName = HeaderName::from_static("x-accel-buffering");

/// Answers one request. Never fails and never panics.
pub(crate) async fn answer(
    app: &Arc<App>,
    router: &Router,
    peer: Arc<Peer>,
    request: Request<Incoming>,
    answering: Answering,
) -> Response<Answer> {
    app.requests.fetch_add(1, Ordering::Relaxed);
    let origin = cors_origin(&app.origins, request.headers());
    let page = PageStream::of(&request);
    let (serving, version) = (Serving::of(&request), request.version());
    answering.serves(serving);
    let is_head = request.method() == Method::HEAD;
    let trace = request
        .headers()
        .get(const { HeaderName::from_static("traceparent") })
        .cloned();
    let body_bytes = hyper::body::Body::size_hint(request.body()).exact();
    let is_upload = request.version() < Version::HTTP_2
        && body_bytes.is_none_or(|bytes| SMALL_BODY_BYTES < bytes);
    let is_registry = registry::protocol::is_route(request.uri().path());
    let sqs = sqs::Protocol::of(&request);
    let mut response = match admit(app, &peer, &request) {
        Err(refused) => sqs::refusal(sqs, refused),
        Ok(()) if origin.is_some() && is_preflight(&request) => preflight(&request),
        Ok(()) => {
            let mut request = with_paced_body(request);
            if is_registry {
                registry::protocol::normalize_path(&mut request);
            }
            let handled = match sqs {
                Some(sqs) => sqs
                    .serve(app, router, peer.clone(), request)
                    .boxed()
                    .left_future(),
                None => router.serve(Some(peer.clone()), request).right_future(),
            };
            match AssertUnwindSafe(handled).catch_unwind().await {
                Ok(response) => response,
                Err(_) => {
                    tracing::error!(traceparent = ?trace, "a request handler panicked");
                    ApiError::new(Code::Internal, "internal error; see the node's log")
                        .into_response()
                }
            }
        }
    };
    // Not in the handler: the request is audited when that returns, and the audit log closes before the final upload.
    if let Some(stopping) = response.extensions_mut().remove::<Stopping>() {
        peer.outlasts_drain.notify_one();
        response = Box::pin(stopping.failure()).await.unwrap_or(response);
    }
    let status = response.status();
    if status.is_client_error() || status.is_server_error() {
        response = match is_registry {
            _ if response.extensions().get::<sqs::SqsResponse>().is_some() => response,
            true => Box::pin(registry::protocol::as_registry_error(response)).await,
            false => as_problem(response),
        };
        tracing::debug!(status = status.as_u16(), traceparent = ?trace, "request refused");
    } else {
        tracing::trace!(status = status.as_u16(), traceparent = ?trace, "response sent");
    }
    if let Some(page) = page {
        response = Box::pin(page.adapt(response, app.stop.clone())).await;
    }
    if is_head {
        // The router has done this for its own responses, but not for those that are made here.
        let body = std::mem::take(response.body_mut());
        if let Some(length @ 1..) = hyper::body::Body::size_hint(&body).exact() {
            response
                .headers_mut()
                .insert(header::CONTENT_LENGTH, length.into());
        }
    }
    if is_upload && !status.is_success() {
        answering.precedes_body();
        // hyper closes a connection with an unread body, but does not tell the client, which would reuse it.
        let close = HeaderValue::from_static("close");
        response.headers_mut().insert(header::CONNECTION, close);
    }
    protect(response.headers_mut());
    if let Some(origin) = origin {
        share_with(response.headers_mut(), origin);
    }
    // A write that goes on to wait, as that of jobs does, is done by now.
    let waits = || version < Version::HTTP_2 && response.headers().contains_key(&UNBUFFERED);
    if serving.is_some() || waits() {
        let is_stream = hyper::body::Body::size_hint(response.body())
            .exact()
            .is_none()
            && !response.headers().contains_key(header::CONTENT_LENGTH);
        answering.serves(is_stream.then(|| Serving::stream(version)));
    }
    response.map(|body| Answer {
        body,
        _answering: answering,
    })
}

/// A header's values in one text; given twice they are joined, which makes them malformed.
fn text_of(headers: &HeaderMap, name: HeaderName) -> Result<Option<Cow<'_, str>>, ApiError> {
    let mut values = headers.get_all(&name).iter();
    let Some(first) = values.next() else {
        return Ok(None);
    };
    let malformed = |_| ApiError::invalid(format!("the header {name} is not plain text"));
    let mut text = Cow::Borrowed(first.to_str().map_err(malformed)?);
    for value in values {
        text.to_mut().push_str(", ");
        text.to_mut().push_str(value.to_str().map_err(malformed)?);
    }
    Ok(Some(text))
}

/// Bytes of all header names and values of a request.
const HEADER_BYTES: usize = 32 * 1024;

/// Whether a `Host` header names an IP address.
fn is_ip(host: &str) -> bool {
    let address = host.trim_start_matches('[').trim_end_matches(']');
    host.parse::<SocketAddr>().is_ok() || address.parse::<IpAddr>().is_ok()
}

/// Whether a proxy or a tunnel says that it has passed the request on.
fn is_forwarded(headers: &HeaderMap) -> bool {
    let mut names = headers.keys();
    names.any(|name| name == header::FORWARDED || name.as_str().starts_with("x-forwarded-"))
}

fn admit(app: &App, peer: &Peer, request: &Request<Incoming>) -> Result<(), ApiError> {
    let headers = request.headers();
    let bytes = headers
        .iter()
        .map(|(name, value)| name.as_str().len() + value.len())
        .sum::<usize>();
    if HEADER_BYTES < bytes + request.uri().path().len() {
        let detail = format!("the request's headers are larger than {HEADER_BYTES} bytes");
        return Err(ApiError::new(Code::HeadersTooLarge, detail));
    }
    let host = text_of(headers, header::HOST)?;
    // In HTTP/2, and where a proxy form is used, the target itself names the host.
    let authority = request
        .uri()
        .authority()
        .map(|authority| authority.as_str());
    if let (Some(host), Some(authority)) = (&host, authority)
        && !host.eq_ignore_ascii_case(authority)
    {
        return Err(ApiError::invalid("the request names two different hosts"));
    }
    let origin = text_of(headers, header::ORIGIN)?;
    // Load balancers that speak HTTP/1.0 name none, and browsers always do.
    let asks_for_health = matches!(request.uri().path(), "/healthz" | "/readyz");
    if asks_for_health
        && request.version() == Version::HTTP_10
        && host.is_none()
        && origin.is_none()
    {
        return Ok(());
    }
    // A kubelet names the pod's address. DNS rebinding needs a name.
    if asks_for_health && origin.is_none() && authority.or(host.as_deref()).is_some_and(is_ip) {
        return Ok(());
    }
    // A tunnel passes its public name on. A web page cannot use this, because its POST has an origin.
    if app.hosts.is_empty() && origin.is_none() && hooks::is_hook(request) {
        return Ok(());
    }
    // Such a connection comes from loopback, but its caller may be anywhere.
    if peer.policy.anonymous == AnonymousAccess::Loopback
        && is_forwarded(headers)
        && !(asks_for_health || hooks::is_hook(request) || app.admission.requires_auth())
    {
        return Err(ApiError::new(Code::Forbidden, explain_forwarded()));
    }
    let site = text_of(headers, const { HeaderName::from_static("sec-fetch-site") })?;
    let (mode, dest) = match site {
        Some(_) => (
            text_of(headers, HeaderName::from_static("sec-fetch-mode"))?,
            text_of(headers, HeaderName::from_static("sec-fetch-dest"))?,
        ),
        None => (None, None),
    };
    let provenance = Provenance {
        host: authority.or(host.as_deref()),
        origin: origin.as_deref(),
        sec_fetch_site: site.as_deref(),
        sec_fetch_mode: mode.as_deref(),
        sec_fetch_dest: dest.as_deref(),
        safe_method: matches!(*request.method(), Method::GET | Method::HEAD),
        static_page: site.is_some() && assets::is_page(app.console, request.uri().path()),
    };
    match (check(&provenance, &peer.allowed), provenance.origin) {
        (Ok(()), _) => Ok(()),
        (Err(Refusal::OriginNotAllowed { .. }), Some(origin)) if app.origins.is_shared(origin) => {
            admit_shared_origin(app, request)
        }
        (Err(refusal), _) => Err(ApiError::new(
            refusal.code(),
            explain_refusal(&refusal, &provenance),
        )),
    }
}

/// An app or a preview gets only the rights of a token that it sends, never those of its visitor's browser or network.
fn admit_shared_origin(app: &App, request: &Request<Incoming>) -> Result<(), ApiError> {
    // A page cannot read why a preflight failed, so the refusal waits for the request.
    if is_preflight(request) {
        return Ok(());
    }
    let need = if !app.admission.requires_auth() {
        "a node with authentication; `pilgrimage start --auth` turns it on"
    } else if !tokens::is_sent_by_page(request) {
        "a Bearer token, or a browser token to read records; cookies, passwords and client certificates do not count"
    } else {
        return Ok(());
    };
    let detail = format!("a page that cors_origins allows as an app or by a wildcard needs {need}");
    Err(ApiError::new(Code::OriginNotAllowed, detail))
}

fn with_paced_body(request: Request<Incoming>) -> Request<Body> {
    let (parts, body) = request.into_parts();
    let body = if hyper::body::Body::is_end_stream(&body) {
        Body::empty()
    } else {
        let is_stream = parts.uri.path().ends_with("/records")
            && records_type(&parts.headers).is_some_and(|kind| kind == NDJSON);
        let pace = if is_stream { Pace::STREAM } else { Pace::WHOLE };
        Body::new(PacedBody::new(body, pace))
    };
    Request::from_parts(parts, body)
}

fn is_problem(headers: &HeaderMap) -> bool {
    let kind = headers.get(header::CONTENT_TYPE).map(HeaderValue::as_bytes);
    // The console routes answer with JSON strings; their handlers say so.
    matches!(kind, Some(kind) if kind == PROBLEM.as_bytes() || kind == b"application/json")
}

/// Replaces the bare errors of the libraries below by problem documents.
fn as_problem(response: Response<Body>) -> Response<Body> {
    if is_problem(response.headers()) {
        return response;
    }
    let code = match response.status() {
        StatusCode::NOT_FOUND => Code::RouteNotFound,
        StatusCode::METHOD_NOT_ALLOWED => Code::MethodNotAllowed,
        StatusCode::NOT_ACCEPTABLE => Code::NotAcceptable,
        StatusCode::REQUEST_TIMEOUT => Code::RequestTimeout,
        StatusCode::PAYLOAD_TOO_LARGE => Code::TooLarge,
        StatusCode::UNSUPPORTED_MEDIA_TYPE => Code::UnsupportedMediaType,
        status if status.is_server_error() => Code::Internal,
        _ => Code::InvalidRequest,
    };
    let mut problem = ApiError::new(code, code.as_str().replace('_', " ")).into_response();
    if let Some(allow) = response.headers().get(header::ALLOW) {
        problem.headers_mut().insert(header::ALLOW, allow.clone());
    }
    problem
}

/// What an answer that says nothing else may do in a browser: nothing.
const NOTHING: HeaderValue = HeaderValue::from_static("default-src 'none'; frame-ancestors 'none'");
const NOSNIFF: HeaderValue = HeaderValue::from_static("nosniff");
const SAME_ORIGIN: HeaderValue = HeaderValue::from_static("same-origin");
const NO_REFERRER: HeaderValue = HeaderValue::from_static("no-referrer");
const NO_STORE: HeaderValue = HeaderValue::from_static("no-store");

/// Puts the headers of SECURITY S-16 on an answer; a handler's own stay.
pub(crate) fn protect(headers: &mut HeaderMap) {
    // Only this function sets it. Acknowledgements come with prepared headers.
    if headers.contains_key(header::REFERRER_POLICY) {
        return;
    }
    headers.reserve(5);
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, NOSNIFF);
    headers.insert(header::REFERRER_POLICY, NO_REFERRER);
    headers.insert(
        const { HeaderName::from_static("cross-origin-resource-policy") },
        SAME_ORIGIN,
    );
    headers
        .entry(header::CONTENT_SECURITY_POLICY)
        .or_insert(NOTHING);
    headers.entry(header::CACHE_CONTROL).or_insert(NO_STORE);
}

/// The request's origin, if its pages may read answers.
pub(super) fn cors_origin(origins: &Origins, headers: &HeaderMap) -> Option<HeaderValue> {
    let origin = headers.get(header::ORIGIN)?;
    let is_allowed = origins.contains(origin.to_str().ok()?);
    is_allowed.then(|| origin.clone())
}

pub(super) fn is_preflight<B>(request: &Request<B>) -> bool {
    request.method() == Method::OPTIONS
        && request
            .headers()
            .contains_key(header::ACCESS_CONTROL_REQUEST_METHOD)
}

pub(super) fn preflight<B>(request: &Request<B>) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    let headers = response.headers_mut();
    headers.insert(
        header::ACCESS_CONTROL_ALLOW_METHODS,
        HeaderValue::from_static("GET, HEAD, POST, PUT, PATCH, DELETE"),
    );
    if let Some(wanted) = request
        .headers()
        .get(header::ACCESS_CONTROL_REQUEST_HEADERS)
    {
        headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, wanted.clone());
    }
    headers.insert(
        header::ACCESS_CONTROL_MAX_AGE,
        HeaderValue::from_static("600"),
    );
    response
}

pub(super) fn share_with(headers: &mut HeaderMap, origin: HeaderValue) {
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    headers.append(header::VARY, HeaderValue::from_static("origin"));
    headers.insert(
        header::ACCESS_CONTROL_EXPOSE_HEADERS,
        HeaderValue::from_static(
            "pilgrimage-durability, pilgrimage-next, pilgrimage-high-watermark, pilgrimage-offset, \
             pilgrimage-partition, pilgrimage-timestamp, pilgrimage-key, idempotent-replayed, \
             pilgrimage-receipt, pilgrimage-schema-id, pilgrimage-warning, retry-after, x-amzn-query-error, x-amzn-requestid, \
             pilgrimage-partition-count, pilgrimage-cluster-level",
        ),
    );
}
