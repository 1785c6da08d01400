//! What applies to all registry routes: the context prefix, media types and the form of errors.

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header};
use axum::response::IntoResponse;
use percent_encoding::percent_decode_str;

use crate::codec::accept::preference;
use crate::extract::media_type;
use pilgrimage_api::v1::{PROBLEM, Problem, RegistryError, SCHEMA_REGISTRY};

pub(crate) const JSON_TYPES: [&str; 3] = [
    SCHEMA_REGISTRY,
    "application/vnd.schemaregistry+json",
    "application/json",
];

/// The context that a request's path began with, without its dot.
#[derive(Debug, Clone, Default)]
pub(super) struct Context(pub(super) String);

pub(crate) fn is_route(path: &str) -> bool {
    !path.starts_with("/v1/")
        && matches!(
            path.split('/').nth(1),
            Some(
                "subjects"
                    | "schemas"
                    | "compatibility"
                    | "config"
                    | "mode"
                    | "contexts"
                    | "associations"
            )
        )
}

/// Moves the prefix `/contexts/{context}` of a registry route into an extension, and drops a trailing slash.
pub(crate) fn normalize_path<B>(request: &mut Request<B>) {
    let uri = request.uri();
    let path = uri.path().trim_end_matches('/');
    let prefixed = path.strip_prefix("/contexts/");
    let prefixed = prefixed.and_then(|rest| Some(rest.split_at(rest.find('/')?)));
    let (context, path) = prefixed
        .filter(|(_, rest)| is_route(rest))
        .unwrap_or(("", path));
    if path == uri.path() {
        return;
    }
    let context = percent_decode_str(context).decode_utf8_lossy();
    let context = context.trim_matches(':');
    let context = Context(context.strip_prefix('.').unwrap_or(context).to_owned());
    if let Ok(uri) = format!("{path}?{}", uri.query().unwrap_or_default()).parse() {
        *request.uri_mut() = uri;
        request.extensions_mut().insert(context);
    }
}

fn bare(status: StatusCode) -> RegistryError {
    RegistryError::new(status.as_u16().into(), format!("HTTP {status}"))
}

pub(super) fn not_found() -> RegistryError {
    bare(StatusCode::NOT_FOUND)
}

/// The media type of the response.
pub(super) fn response_type(headers: &HeaderMap) -> Result<&'static str, RegistryError> {
    let acceptable = JSON_TYPES.into_iter().rev();
    let acceptable = acceptable.filter_map(|kind| Some((preference(headers, kind)?, kind)));
    let best = acceptable.max_by_key(|(preference, _)| *preference);
    // Java's HTTP client writes a wildcard as `*`.
    let accept = headers
        .get(header::ACCEPT)
        .and_then(|accept| accept.to_str().ok());
    let mut ranges = accept.unwrap_or_default().split(',');
    let has_wildcard = ranges.any(|range| range.trim().starts_with('*'));
    best.map(|(_, kind)| kind)
        .or(has_wildcard.then_some(SCHEMA_REGISTRY))
        .ok_or_else(|| bare(StatusCode::NOT_ACCEPTABLE))
}

/// The response to `GET /` for a client that prefers JSON to the console. Registry clients test their connection so.
pub(crate) fn root(headers: &HeaderMap) -> Option<Response<Body>> {
    let kind = response_type(headers).ok()?;
    let is_preferred = preference(headers, "text/html") < preference(headers, kind);
    is_preferred.then(|| ([(header::CONTENT_TYPE, kind)], "{}").into_response())
}

/// Checks the media type of a body. A form is what `curl -d` sends; the browser guard keeps web pages out.
pub(super) fn check_body_type(headers: &HeaderMap) -> Result<(), RegistryError> {
    match media_type(headers).as_deref() {
        None | Some("application/octet-stream" | "application/x-www-form-urlencoded") => Ok(()),
        Some(kind) if JSON_TYPES.contains(&kind) => Ok(()),
        Some(_) => Err(bare(StatusCode::UNSUPPORTED_MEDIA_TYPE)),
    }
}

/// Gives an error of the shared middleware the registry's form. Its status and headers stay.
pub(crate) async fn as_registry_error(response: Response<Body>) -> Response<Body> {
    let (mut parts, body) = response.into_parts();
    let kind = HeaderValue::from_static(SCHEMA_REGISTRY);
    let given = parts.headers.insert(header::CONTENT_TYPE, kind.clone());
    if given == Some(kind) {
        return Response::from_parts(parts, body);
    }
    let mut error = bare(parts.status);
    if given.is_some_and(|given| given == PROBLEM)
        && let Ok(body) = axum::body::to_bytes(body, 64 << 10).await
        && let Ok(problem) = serde_json::from_slice::<Problem>(&body)
    {
        error.message = problem.detail;
    }
    parts.headers.remove(header::CONTENT_LENGTH);
    Response::from_parts(parts, error.into_response().into_body())
}
