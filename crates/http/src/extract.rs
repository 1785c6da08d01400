//! What handlers take out of a request. Every refusal is a problem document.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{FromRequest, FromRequestParts, RawPathParams};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Request, header};
use bytes::Bytes;
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::App;
use super::codec::body::{announced_length, read_admitted};
use super::codec::json_in::not_json;
use super::codec::{query, text};
use super::conn::holding::ParsedBody;
use super::error::ApiError;
use crate::AdmittedApp;
use pilgrimage_api::v1::NDJSON;
use pilgrimage_broker::budget::Budgets;
use pilgrimage_core::types::{
    Code, GroupName, InvalidName, Offset, Partition, TopicName, duration_hint, limits, parse_span,
};

impl FromRequestParts<Arc<App>> for AdmittedApp {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, app: &Arc<App>) -> Result<Self, ApiError> {
        let features = parts.extensions.get().cloned();
        let features = features
            .ok_or_else(|| ApiError::new(Code::Internal, "the request was not admitted"))?;
        Ok(Self {
            shared: app.clone(),
            features,
            user: parts.extensions.get().cloned(),
        })
    }
}

/// The topic of the path: the very name that the access check has judged.
pub(super) struct Topic(pub(super) TopicName);

impl<S: Sync> FromRequestParts<S> for Topic {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        // Put there by the access check of every route with a topic in its path.
        let name = parts.extensions.remove::<TopicName>();
        name.map(Self)
            .ok_or_else(|| ApiError::new(Code::Internal, "the route has no topic"))
    }
}

/// The group of the path: the very name that the access check has judged.
pub(super) struct Group(pub(super) GroupName);

impl<S: Sync> FromRequestParts<S> for Group {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        let name = parts.extensions.remove::<GroupName>();
        name.map(Self)
            .ok_or_else(|| ApiError::new(Code::Internal, "the route has no group"))
    }
}

/// The name of a group that a client gave.
pub(super) fn group_name(text: String) -> Result<GroupName, ApiError> {
    consumer_name("group name", text)
}

/// The name of a queue that a client gave.
pub(super) fn queue_name(text: String) -> Result<GroupName, ApiError> {
    consumer_name("queue name", text)
}

fn consumer_name(what: &'static str, text: String) -> Result<GroupName, ApiError> {
    let name = GroupName::try_from(text).map_err(|error| InvalidName { what, ..error })?;
    match name.is_reserved() {
        false => Ok(name),
        true => Err(ApiError::new(
            Code::InvalidName,
            format!("the name {name} is reserved for push subscriptions and schedules"),
        )),
    }
}

/// A parameter of the path, decoded.
pub(super) async fn path_param(
    parts: &mut Parts,
    wanted: &str,
) -> Result<Option<String>, ApiError> {
    let params = RawPathParams::from_request_parts(parts, &())
        .await
        .map_err(|_| path_is_not_utf8())?;
    Ok(params
        .iter()
        .find(|(name, _)| *name == wanted)
        .map(|(_, value)| value.to_owned()))
}

/// The topic of the path, also if a later parameter is not UTF-8, as a record key may be.
pub(super) fn path_topic(parts: &Parts) -> Result<TopicName, ApiError> {
    Ok(path_name(parts)?.as_ref().try_into()?)
}

/// The name in a path that starts with `/v1/KIND/NAME`.
pub(super) fn path_name(parts: &Parts) -> Result<std::borrow::Cow<'_, str>, ApiError> {
    let name = parts.uri.path().split('/').nth(3).unwrap_or_default();
    percent_decode_str(name)
        .decode_utf8()
        .map_err(|_| path_is_not_utf8())
}

fn path_is_not_utf8() -> ApiError {
    ApiError::invalid("the path is not percent-encoded UTF-8")
}

pub(super) async fn number_param<T: std::str::FromStr>(
    parts: &mut Parts,
    name: &str,
) -> Result<T, ApiError> {
    let text = path_param(parts, name).await?.unwrap_or_default();
    plain_number(&text).ok_or_else(|| {
        ApiError::invalid(format!("{name} {:?} is not a number in range", cut(&text)))
    })
}

/// A number in digits alone: no sign, no space.
pub(super) fn plain_number<T: std::str::FromStr>(text: &str) -> Option<T> {
    if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    text.parse().ok()
}

/// # Errors
/// If `value` is not between 1 and `max`.
pub(super) fn within(name: &str, value: usize, max: usize) -> Result<usize, ApiError> {
    if (1..=max).contains(&value) {
        return Ok(value);
    }
    Err(ApiError::invalid(format!(
        "{name} must be between 1 and {max}"
    )))
}

/// How many things a page of a list has.
///
/// # Errors
/// If more are asked for than it may have, or none.
pub(super) fn page_limit(asked: Option<usize>) -> Result<usize, ApiError> {
    let limit = asked.unwrap_or(limits::PAGE_DEFAULT);
    within("limit", limit, limits::PAGE_MAX)
}

/// How long a read may wait.
pub(super) fn wait(text: &str) -> Result<Duration, ApiError> {
    duration(
        "wait",
        text,
        Duration::from_millis(limits::READ_WAIT_MS_MAX),
    )
}

/// A duration such as `500ms` or `1h30m`, but not longer than `max`.
pub(super) fn duration(name: &str, text: &str, max: Duration) -> Result<Duration, ApiError> {
    match parse_span(text) {
        Some(span) if span <= max => Ok(span),
        _ => Err(ApiError::invalid(format!(
            "{name} {:?} is not a duration such as 500ms or 10s of at most {} s{}",
            cut(text),
            max.as_secs(),
            duration_hint(text)
        ))),
    }
}

/// The first 64 characters of what a client sent, for a message back to it.
pub(super) fn cut(text: &str) -> String {
    text.chars().take(64).collect()
}

/// The partition of the path.
pub(super) struct PathPartition(pub(super) Partition);

impl<S: Sync> FromRequestParts<S> for PathPartition {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        number_param(parts, "partition")
            .await
            .map(|number| Self(Partition(number)))
    }
}

/// The offset of the path.
pub(super) struct PathOffset(pub(super) Offset);

impl<S: Sync> FromRequestParts<S> for PathOffset {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        number_param(parts, "offset")
            .await
            .map(|number| Self(Offset(number)))
    }
}

/// The query string as `T`; unknown and repeated parameters are refused.
pub(super) struct Params<T>(pub(super) T);

impl<S: Sync, T: DeserializeOwned> FromRequestParts<S> for Params<T> {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        query::parse(&parts.uri).map(Self)
    }
}

/// A small JSON body.
pub(super) struct Json<T, const LIMIT: usize = { limits::ADMIN_BODY_BYTES }>(pub(super) T);

impl<T: DeserializeOwned, const LIMIT: usize> FromRequest<Arc<App>> for Json<T, LIMIT> {
    type Rejection = ApiError;
    async fn from_request(request: Request<Body>, app: &Arc<App>) -> Result<Self, ApiError> {
        let (parts, body) = request.into_parts();
        expect_json(&parts.headers)?;
        let bytes = read_up_to(LIMIT, &parts, body, app).await?;
        parse(&text::as_utf8(bytes)?).map(Self)
    }
}

/// A small JSON body that may be left out.
pub(super) struct OptionalJson<T>(pub(super) T);

impl<T: DeserializeOwned + Default> FromRequest<Arc<App>> for OptionalJson<T> {
    type Rejection = ApiError;
    async fn from_request(request: Request<Body>, app: &Arc<App>) -> Result<Self, ApiError> {
        let body = json_body(request, app).await?;
        body.map_or_else(|| Ok(T::default()), |body| parse(&body))
            .map(Self)
    }
}

/// The text of a small JSON body; none if it is empty.
pub(super) async fn json_body(
    request: Request<Body>,
    app: &App,
) -> Result<Option<Bytes>, ApiError> {
    let (parts, body) = request.into_parts();
    let bytes = read_small(&parts, body, app).await?;
    if bytes.is_empty() {
        return Ok(None);
    }
    expect_json(&parts.headers)?;
    text::as_utf8(bytes).map(Some)
}

/// A parsed body usually takes so many times the bytes of its text.
const PARSED_GROWTH: usize = 4;

/// Whether a body that is no list of records is charged. One of the usual size is read even when the request budget is
/// spent.
pub(super) fn is_charged(budgets: &Budgets, headers: &HeaderMap, body: &Body) -> bool {
    let is_usual = || {
        announced_length(headers).is_some_and(|length| length <= 32 * 1024)
            && !headers.contains_key(header::CONTENT_ENCODING)
    };
    budgets.is_limited() && !hyper::body::Body::is_end_stream(body) && !is_usual()
}

/// Reads a body that is no list of records.
pub(super) async fn read_small(parts: &Parts, body: Body, app: &App) -> Result<Bytes, ApiError> {
    read_up_to(limits::ADMIN_BODY_BYTES, parts, body, app).await
}

/// As [`read_small`], with another limit.
async fn read_up_to(limit: usize, parts: &Parts, body: Body, app: &App) -> Result<Bytes, ApiError> {
    // Some clients set Content-Encoding on all requests, also on those without a body.
    if hyper::body::Body::is_end_stream(&body) {
        return Ok(Bytes::new());
    }
    let charge = parts.extensions.get::<ParsedBody>();
    let budget = charge.map(|_| app.admission.budgets().requests.of_caller());
    let payer = parts.extensions.get();
    let (bytes, mut share) =
        read_admitted(&parts.headers, body, limit, budget.as_ref(), payer).await?;
    if let Some((parsed, budget)) = charge.zip(budget) {
        budget.cover(&mut share, PARSED_GROWTH * bytes.len())?;
        parsed.keep(share);
    }
    Ok(bytes)
}

/// The object that a body is. A list would do for serde, its elements taken for the fields in their order.
pub(super) fn parse<'b, T: Deserialize<'b>>(bytes: &'b [u8]) -> Result<T, ApiError> {
    let kind = match bytes.trim_ascii_start().first() {
        Some(b'[') => "a list",
        // Serde would quote it, and a login that was encoded twice contains a password.
        Some(b'"') => "a string",
        _ => return serde_json::from_slice(bytes).map_err(|error| not_json(&error)),
    };
    Err(ApiError::new(
        Code::InvalidBody,
        format!("the body is {kind}, and should be an object"),
    ))
}

/// The media type of the body without its parameters, in lower case.
pub(super) fn media_type(headers: &HeaderMap) -> Option<Cow<'static, str>> {
    let value = headers.get(header::CONTENT_TYPE)?.to_str().ok()?;
    let kind = value.split(';').next().unwrap_or_default().trim();
    Some(
        common_type(kind.as_bytes())
            .map_or_else(|| kind.to_ascii_lowercase().into(), Cow::Borrowed),
    )
}

/// The constant for one of the content types that most requests have, which saves copying it.
pub(super) fn common_type(kind: &[u8]) -> Option<&'static str> {
    let common = ["application/json", "text/plain", "application/octet-stream"];
    common.into_iter().find(|it| it.as_bytes() == kind)
}

/// The media type of a body of records, with the names that clients use by default mapped to ours. Unlike
/// [`expect_json`] this takes forms and plain text, as `/publish` does: the browser guard keeps web pages out.
pub(super) fn records_type(headers: &HeaderMap) -> Option<String> {
    let given = media_type(headers)?;
    Some(match &*given {
        "application/x-www-form-urlencoded" | "text/plain" | "text/json" => {
            "application/json".into()
        }
        "application/jsonl"
        | "application/x-jsonlines"
        | "application/jsonlines"
        | "application/ndjson" => NDJSON.into(),
        _ => given.into_owned(),
    })
}

/// A form or plain text can be sent by any web page without asking; JSON cannot. So JSON is only
/// taken from those who say that it is JSON.
pub(super) fn expect_json(headers: &HeaderMap) -> Result<(), ApiError> {
    match media_type(headers).as_deref() {
        Some("application/json") => Ok(()),
        other => Err(not_taken(other, "application/json")),
    }
}

pub(super) fn not_taken(given: Option<&str>, wanted: &str) -> ApiError {
    let given = match given {
        Some(given) => format!("the content type {:?} is not supported here", cut(given)),
        None => "the body has no content type".to_owned(),
    };
    ApiError::new(
        Code::UnsupportedMediaType,
        format!("{given}; send it with the header \"content-type: {wanted}\""),
    )
}

/// Refuses to be opened as a page, where whoever opens it takes something: on a plain address browsers do not say
/// that it was another page that sent somebody here.
pub(super) fn no_page(headers: &HeaderMap) -> Result<(), ApiError> {
    let accepts = headers.get(header::ACCEPT);
    match accepts.and_then(|accept| accept.to_str().ok()) {
        Some(accept) if accept.contains("text/html") => Err(ApiError::new(
            Code::NotAcceptable,
            "this route consumes records from the group and cannot be opened as a web page",
        )),
        _ => Ok(()),
    }
}

/// The options of deleting a topic or a queue.
#[derive(Debug, serde::Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct DeleteParams {
    /// Do not wait for dead letters that are still being copied. They are lost. It also deletes a topic that is a mirror with moved groups.
    #[serde(default)]
    pub(crate) force: bool,
    /// The `preview` of a dry run. The request gets 409 if it would now give up more.
    pub(crate) if_preview: Option<String>,
}
