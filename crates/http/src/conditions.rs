//! The conditional headers of RFC 9110. A request is refused if its condition fails or cannot be decided.
//!
//! Only a group's offsets have an entity tag, and no resource has a modification date. What a condition needs to know
//! of its resource comes from a `GET` with the caller's own rights.

use std::collections::HashSet;
use std::sync::{Arc, Mutex, PoisonError};

use axum::body::Body;
use axum::http::header::{self, IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode};
use axum::response::IntoResponse;
use jiff::fmt::rfc2822::DateTimeParser;

use crate::error::ApiError;
use pilgrimage_api::v1::HEADER_IDEMPOTENCY_KEY;
use pilgrimage_core::types::{Code, Outcome, Timestamp};

static NAMES: [HeaderName; 3] = [IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE];

/// What is known of a request's resource.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Target {
    /// The request cannot create it, and fails by itself if it is missing.
    Presumed,
    /// It exists, perhaps with an entity tag.
    Present(Option<HeaderValue>),
    Absent,
    /// The caller may not look at it.
    Hidden,
}

pub(crate) fn are_given(headers: &HeaderMap) -> bool {
    NAMES.iter().any(|name| headers.contains_key(name))
}

/// The members of a header's lists. An empty header has none.
fn members<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Vec<&'a [u8]> {
    let values = headers.get_all(name).into_iter();
    let members = values.flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    Vec::from_iter(members.map(<[u8]>::trim_ascii).filter(|it| !it.is_empty()))
}

fn has_star(members: &[&[u8]]) -> bool {
    members.iter().any(|it| *it == b"*")
}

/// Whether a request has `If-None-Match: *`.
pub(crate) fn only_creates(headers: &HeaderMap) -> bool {
    headers.get(IF_NONE_MATCH).is_some_and(|tag| tag == "*")
}

/// The header that a handler checks itself, in one step with any change.
fn left_to_handler(parts: &Parts) -> Option<HeaderName> {
    let path = parts.uri.path();
    let creation = only_creates(&parts.headers).then_some(IF_NONE_MATCH);
    match parts.method {
        // The console's files have tags.
        Method::GET | Method::HEAD if !path.starts_with("/v1/") => Some(IF_NONE_MATCH),
        Method::PUT if path.starts_with("/v1/groups/") => Some(IF_MATCH),
        Method::PUT if path.starts_with("/v1/subscriptions/") => creation,
        Method::POST if path == "/v1/api-keys" => creation,
        _ => None,
    }
}

/// The path whose `GET` tells what the conditions need to know, if there is anything.
fn subject<'a>(parts: &'a Parts, conditions: &HeaderMap) -> Option<&'a str> {
    let path = parts.uri.path();
    if path.starts_with("/v1/groups/") && path.ends_with("/offsets") {
        let is_revalidation = parts.method.is_safe() && !conditions.contains_key(IF_MATCH);
        return (!conditions.is_empty() && !is_revalidation).then_some(path);
    }
    let asks_if_it_exists = conditions.contains_key(IF_UNMODIFIED_SINCE)
        || has_star(&members(conditions, &IF_MATCH))
        || has_star(&members(conditions, &IF_NONE_MATCH));
    match parts.method {
        _ if !asks_if_it_exists => None,
        Method::PUT => Some(path),
        Method::POST if path.starts_with("/subjects/") && path.ends_with("/versions") => Some(path),
        // These create the topic, the queue or the group that they belong to.
        Method::POST => ["/publish", "/records", "/acquire", "/jobs", "/poll"]
            .iter()
            .find_map(|action| path.strip_suffix(action))
            .filter(|owner| owner.starts_with("/v1/")),
        _ => None,
    }
}

fn judge(
    conditions: &HeaderMap,
    method: &Method,
    target: &Target,
    now: Timestamp,
) -> Result<(), ApiError> {
    let refuse = |name: &str, why: &str| {
        Err(ApiError::invalid(format!(
            "the condition in the header {name} {why}, so this request has done nothing"
        )))
    };
    const HIDDEN: &str = "cannot be checked without the right to describe the resource";
    let tag = match target {
        Target::Present(tag) => tag.as_ref().map(HeaderValue::as_bytes),
        _ => None,
    };
    let (wanted, unwanted) = (
        members(conditions, &IF_MATCH),
        members(conditions, &IF_NONE_MATCH),
    );
    match target {
        _ if wanted.is_empty() => {}
        Target::Hidden => return refuse("if-match", HIDDEN),
        Target::Absent => return refuse("if-match", "fails: the resource does not exist"),
        _ if has_star(&wanted) || tag.is_some_and(|it| wanted.contains(&it)) => {}
        _ => {
            let why = "fails: the resource has no such tag (a conditional append has expected_offset in its query)";
            return refuse("if-match", why);
        }
    }
    // A full response is always right for a cache, and a read changes nothing.
    if method.is_safe() {
        return Ok(());
    }
    let is_own = |it: &&[u8]| Some(it.strip_prefix(b"W/").unwrap_or(it)) == tag;
    match target {
        Target::Absent => return Ok(()),
        _ if unwanted.is_empty() => {}
        Target::Hidden => return refuse("if-none-match", HIDDEN),
        _ if has_star(&unwanted) => return refuse("if-none-match", "fails: the resource exists"),
        _ if unwanted.iter().any(is_own) => {
            return refuse("if-none-match", "fails: the resource has that tag");
        }
        _ => {}
    }
    match conditions.get(IF_UNMODIFIED_SINCE) {
        Some(date) if wanted.is_empty() && may_have_passed(date, now) => refuse(
            "if-unmodified-since",
            "cannot be checked: the time of the resource's last change is not known",
        ),
        _ => Ok(()),
    }
}

/// A value that is no date is to be ignored. One with a time of day may be a date in another format.
fn may_have_passed(date: &HeaderValue, now: Timestamp) -> bool {
    match DateTimeParser::new().parse_timestamp(date.as_bytes()) {
        Ok(date) => date.as_second() < now.0 / 1000,
        Err(_) => date.as_bytes().contains(&b':'),
    }
}

/// On a request: why its gate must refuse it, once its caller is known.
#[derive(Clone)]
pub(crate) struct Unmet(pub(crate) ApiError);

/// On a response: its resource only holds work so far, and a request may still create it.
#[derive(Clone)]
pub(crate) struct YetToBeCreated;

/// The paths that a request with `If-None-Match: *` is creating, so that only one of several succeeds.
#[derive(Clone, Default)]
pub(crate) struct Creations(Arc<Mutex<HashSet<String>>>);

struct Creation<'a>(&'a Creations, String);

impl Creations {
    fn begin(&self, path: &str) -> Option<Creation<'_>> {
        let mut paths = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        paths
            .insert(path.to_owned())
            .then(|| Creation(self, path.to_owned()))
    }
}

impl Drop for Creation<'_> {
    fn drop(&mut self) {
        let mut paths = self.0.0.lock().unwrap_or_else(PoisonError::into_inner);
        paths.remove(&self.1);
    }
}

/// Judges a request's conditions, and has `dispatch` serve it without them.
pub(crate) async fn serve<F: Future<Output = Response<Body>>>(
    request: Request<Body>,
    now: Timestamp,
    creations: &Creations,
    dispatch: impl Fn(Request<Body>) -> F,
) -> Response<Body> {
    let (mut parts, body) = request.into_parts();
    let (mut conditions, left) = (HeaderMap::new(), left_to_handler(&parts));
    for name in &NAMES {
        let is_left = left.as_ref() == Some(name);
        if !is_left && let header::Entry::Occupied(given) = parts.headers.entry(name) {
            for value in given.remove_entry_mult().1 {
                conditions.append(name, value);
            }
        }
    }
    // `If-Match` takes its place.
    if parts.headers.contains_key(IF_MATCH) {
        conditions.remove(IF_UNMODIFIED_SINCE);
    }
    let (mut target, mut _creation) = (Target::Presumed, None);
    if let Some(path) = subject(&parts, &conditions) {
        if has_star(&members(&conditions, &IF_NONE_MATCH)) {
            _creation = creations.begin(path);
            if _creation.is_none() {
                let why = "another request with if-none-match is creating the resource, so nothing was done";
                return ApiError::new(Code::Conflict, why).into_response();
            }
        }
        let found = dispatch(lookup(&parts, path)).await;
        let is_creation = has_star(&members(&conditions, &IF_NONE_MATCH));
        target = match found.status() {
            _ if is_creation && found.extensions().get::<YetToBeCreated>().is_some() => {
                Target::Absent
            }
            status if status.is_success() => {
                Target::Present(found.headers().get(header::ETAG).cloned())
            }
            StatusCode::NOT_FOUND => Target::Absent,
            StatusCode::FORBIDDEN => Target::Hidden,
            StatusCode::METHOD_NOT_ALLOWED => Target::Presumed,
            _ => return found,
        };
    }
    if let Err(error) = judge(&conditions, &parts.method, &target, now) {
        // The first attempt under this key may be what has made the condition fail.
        let may_be_retry = parts.headers.contains_key(HEADER_IDEMPOTENCY_KEY);
        let outcome = if may_be_retry {
            Outcome::Unknown
        } else {
            Outcome::Refused
        };
        parts.extensions.insert(Unmet(error.with_outcome(outcome)));
    }
    dispatch(Request::from_parts(parts, body)).await
}

/// A `GET` of `path` by the same caller.
fn lookup(parts: &Parts, path: &str) -> Request<Body> {
    let mut request = Request::new(Body::empty());
    *request.uri_mut() = path.parse().unwrap_or_default();
    *request.version_mut() = parts.version;
    for (name, value) in &parts.headers {
        if !["accept", "content-", "if-"]
            .iter()
            .any(|it| name.as_str().starts_with(it))
        {
            request.headers_mut().append(name, value.clone());
        }
    }
    request
}
