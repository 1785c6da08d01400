//! `POST …/publish`: the body is one record's value, exactly as it is sent.

use std::io::Cursor;
use std::ops::ControlFlow;
use std::sync::OnceLock;

use axum::body::Body;
use axum::http::header::{self, HeaderMap, HeaderName, HeaderValue};
use axum::http::{Request, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};

use super::forward::{Unnamed, pass_on};
use super::headers::{CommonHeaders, QueueHeaders, TraceHeaders, admit_jobs, partial_wait, trace};
use super::idempotency::{OnceHeaders, once, put_replayed};
use crate::AdmittedApp;
use crate::codec::content_encoding::is_compressed;
use crate::codec::growth::Growth;
use crate::codec::text::as_utf8;
use crate::codec::{cloudevents, query};
use crate::conn::middleware::protect;
use crate::error::ApiError;
use crate::extract::{Params, Topic, common_type, media_type};
use crate::redirect::Direct;
use crate::schemas::{Accepted, Binary, CloudEvent, CloudEventBatch};
use pilgrimage_api::v1::{
    Ack, Addressed, CLOUDEVENT, CLOUDEVENT_BATCH, HEADER_DURABILITY, Position, Problem, Published,
};
use pilgrimage_broker::budget::Share;
use pilgrimage_broker::{Acks, Placed, Produce, Produced};
use pilgrimage_core::auth::Resource;
use pilgrimage_core::record::{Format, Record, check_millis, is_json_document};
use pilgrimage_core::types::{
    Code, Durability, Offset, Partition, Timestamp, TopicName, limits, parse_date,
};

/// The acknowledgement level.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum AcksParam {
    /// Every in-sync replica has the records, at the topic's durability.
    #[default]
    All,
    /// The leader has the records, at the topic's durability.
    Leader,
    /// No acknowledgement: the records are accepted for processing.
    None,
}

impl AcksParam {
    pub(crate) fn acks(self) -> Acks {
        match self {
            Self::All => Acks::All,
            Self::Leader => Acks::Leader,
            Self::None => Acks::None,
        }
    }
}

/// What an acknowledgement proves, and the answer that says so.
pub(crate) fn proof(
    app: &AdmittedApp,
    topic: &TopicName,
    acks: AcksParam,
) -> Result<Ack, ApiError> {
    Ok(match acks {
        AcksParam::None => Ack::None,
        AcksParam::Leader => Ack::Leader,
        AcksParam::All => match app.reader.durability(topic)? {
            Durability::Fsync => Ack::Fsync,
            Durability::Replicated => Ack::Replicated,
        },
    })
}

/// Appends records, in the wire format of the topic's subjects if `encode` is set.
pub(crate) async fn append(
    app: &AdmittedApp,
    topic: &TopicName,
    records: Vec<Addressed>,
    how: &Produce,
    encode: bool,
    headers: &HeaderMap,
) -> Result<Produced, ApiError> {
    let partial_wait = partial_wait(headers)?;
    app.count_written(|| records.iter().map(|(_, record)| record.size()).sum());
    let checked = app
        .enforcement
        .check_records(topic, records, encode)
        .await?;
    let checked = checked
        .traced(trace(headers))
        .compressed(is_compressed(headers));
    let mut placed = Vec::new();
    let produced = app
        .writer
        .produce_placing(topic, checked, how, None, partial_wait, &mut placed);
    (produced.await).map_err(|error| ApiError::from(error).with_stored(&placed))
}

/// The answer to a produce request.
pub(crate) fn acknowledge<T: serde::Serialize>(ack: Ack, body: &T) -> Response {
    acknowledge_holding(Share::default(), ack, body)
}

/// The same for a response that may be long, and keeps `share` until the client has read it.
pub(crate) fn acknowledge_holding<T: serde::Serialize>(
    share: Share,
    ack: Ack,
    body: &T,
) -> Response {
    // Copying a header map costs a fraction of filling one.
    static HEADERS: [OnceLock<HeaderMap>; 4] = [const { OnceLock::new() }; 4];
    let (status, durability, headers) = match ack {
        Ack::None => (StatusCode::ACCEPTED, "none", &HEADERS[0]),
        Ack::Leader => (StatusCode::OK, "leader", &HEADERS[1]),
        Ack::Replicated => (StatusCode::OK, "replicated", &HEADERS[2]),
        Ack::Fsync => (StatusCode::OK, "fsync", &HEADERS[3]),
    };
    let json = to_json(body);
    let mut response = Response::new(match share.bytes() {
        0 => Body::from(json),
        _ => Body::from(share.attach(json)),
    });
    *response.status_mut() = status;
    *response.headers_mut() = headers.get_or_init(|| ack_headers(durability)).clone();
    response
}

/// A short response takes one allocation this way, and two as a vector with spare capacity.
fn to_json<T: serde::Serialize>(body: &T) -> Bytes {
    let mut short = Cursor::new([0; 128]);
    match serde_json::to_writer(&mut short, body) {
        Ok(()) => Bytes::copy_from_slice(&short.get_ref()[..short.position() as usize]),
        // Positions are numbers: they can always be written as JSON.
        Err(_) => serde_json::to_vec(body).unwrap_or_default().into(),
    }
}

fn ack_headers(durability: &'static str) -> HeaderMap {
    let mut headers = HeaderMap::new();
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("application/json"),
    );
    headers.insert(
        const { HeaderName::from_static(HEADER_DURABILITY) },
        HeaderValue::from_static(durability),
    );
    protect(&mut headers);
    headers
}

pub(crate) fn position(placed: &Placed) -> Position {
    Position {
        partition: placed.partition.0,
        offset: placed.offset.0,
        timestamp: placed.timestamp.0,
    }
}

/// Parameters of a publish request.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct PublishParams {
    /// The record's key: any bytes, percent-encoded. Its murmur2 hash chooses the partition, as in Kafka.
    key: Option<String>,
    /// Target partition; absent = chosen by key, or any.
    partition: Option<u32>,
    /// The acknowledgement level.
    #[serde(default)]
    #[param(inline, required = false)]
    acks: AcksParam,
    /// The record's time in milliseconds since the epoch, or RFC 3339; absent = time of arrival.
    #[param(value_type = Option<i64>)]
    timestamp: Option<String>,
    /// Append only if the partition ends at this offset.
    expected_offset: Option<u64>,
    /// Stores JSON keys and values in the wire format of the subjects that the topic is bound to.
    #[serde(default)]
    #[param(required = false)]
    encode: bool,
}

/// Publishes the body as one record, exactly as it is sent.
///
/// The content type is stored and returned; JSON (`application/json`) stays JSON, and `text/*` stays text.
/// With the default content type of `curl -d`, an object or an array is JSON, and its bytes are kept.
/// Other JSON is stored in UTF-8 without a byte order mark. Headers `Pilgrimage-Header-NAME`, `deliver-after`,
/// `deliver-at` and CloudEvents' `ce-*` become headers of the record. A retry with the same
/// `Idempotency-Key` gets the original response.
///
/// CloudEvents are accepted in binary, structured and batch mode. The response to a batch has the position
/// of its first event.
#[utoipa::path(post, path = "/v1/topics/{topic}/publish", tag = "Records",
    params(("topic" = String, Path, description = "Name of the topic"), PublishParams, OnceHeaders, QueueHeaders, TraceHeaders),
    request_body(content(
        (String = "text/plain"),
        ("application/json"),
        (Binary = "application/octet-stream"),
        (CloudEvent = "application/cloudevents+json"),
        (CloudEventBatch = "application/cloudevents-batch+json"),
    )),
    responses(
        (status = 200, description = "Stored", body = Published),
        (status = 202, description = "With acks=none: accepted, with no guarantee. Also for an empty batch of CloudEvents", body = Accepted),
        (status = 307, description = "With `Pilgrimage-Redirect: leader`: another node leads the partition"),
        (status = 409, description = "The producer's sequence number is not the expected one", body = Problem, content_type = "application/problem+json"),
        (status = 412, description = "The partition does not end at the expected offset", body = Problem, content_type = "application/problem+json"),
        (status = 422, description = "This key or sequence number was used for a different request", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn publish(
    app: AdmittedApp,
    _: Direct,
    Topic(topic): Topic,
    Params(mut params): Params<PublishParams>,
    request: Request<Body>,
) -> Result<Response, ApiError> {
    let once = once(request.headers(), None)?;
    let key = key(&request, &params)?;
    let kind = media_type(request.headers());
    let unnamed = match (kind.as_deref(), &key) {
        (Some(CLOUDEVENT | CLOUDEVENT_BATCH), None) => Unnamed::Apart,
        _ => Unnamed::together(key.as_deref(), &once),
    };
    admit_jobs(&app, &topic, request.headers()).await?;
    let request = match pass_on(&app, &topic, &mut params.partition, unnamed, request).await? {
        ControlFlow::Break(answer) => return Ok(answer),
        ControlFlow::Continue(request) => request,
    };
    let (parts, body) = request.into_parts();
    let limit = limits::RECORD_BYTES_MAX as usize;
    let (value, _share) = app.read_body(&parts.headers, body, limit).await?;
    let is_structured = matches!(kind.as_deref(), Some(CLOUDEVENT | CLOUDEVENT_BATCH));
    let headers = CommonHeaders::of(&parts.headers, !is_structured)?;
    let address = |record| (params.partition.map(Partition), record);
    let (mut records, _decoded) = match kind.as_deref() {
        Some(CLOUDEVENT) => (
            vec![address(cloudevents::event_of(&as_utf8(value)?)?)],
            Share::default(),
        ),
        Some(CLOUDEVENT_BATCH) => {
            let (text, growth) = (as_utf8(value)?, Growth::new(&app, headers.size()));
            let (events, share) =
                Box::pin(growth.decode(|keep| cloudevents::events_of(&text, keep))).await?;
            (Vec::from_iter(events.into_iter().map(address)), share)
        }
        kind => (
            vec![address(record(&parts.headers, kind, value)?)],
            Share::default(),
        ),
    };
    let timestamp = timestamp(&params)?;
    headers.check_size(records.len())?;
    for (_, record) in &mut records {
        record.key = key.clone().or(record.key.take());
        headers.add_to(record);
        record.timestamp = timestamp;
    }
    let how = Produce {
        acks: params.acks.acks(),
        expected: params.expected_offset.map(Offset),
        once,
    };
    let produced = append(&app, &topic, records, &how, params.encode, &parts.headers)
        .await
        .map_err(|error| error.in_topic(topic.as_str()))?;
    let durability = proof(&app, &topic, params.acks)?;
    let published = Published {
        position: produced.places.first().map(position),
        durability,
    };
    let mut response = acknowledge(durability, &published);
    // An empty batch of CloudEvents has no position, which a 200 promises.
    if published.position.is_none() {
        *response.status_mut() = StatusCode::ACCEPTED;
    }
    put_replayed(&mut response, produced.replayed);
    Ok(response)
}

/// Calls [`publish`] with its arguments, once the gate has admitted the request to `resource`.
pub(crate) async fn serve(
    app: AdmittedApp,
    resource: Resource,
    request: Request<Body>,
) -> Response {
    let Resource::Topic(topic) = resource else {
        return ApiError::new(Code::Internal, "the route has no topic").into_response();
    };
    let direct = match Direct::of(&app, &topic, &request) {
        Ok(direct) => direct,
        Err(elsewhere) => return elsewhere.into_response(),
    };
    let params = match request.uri().query().map(|_| query::parse(request.uri())) {
        None => Params(PublishParams::default()),
        Some(Ok(params)) => Params(params),
        Some(Err(error)) => return error.into_response(),
    };
    let published = publish(app, direct, Topic(topic), params, request);
    published.await.into_response()
}

/// The record's key: from the query, or from the header of a CloudEvent.
fn key(request: &Request<Body>, params: &PublishParams) -> Result<Option<Bytes>, ApiError> {
    const HEADER: &str = "ce-partitionkey";
    if params.key.is_some() {
        return Ok(query::bytes(request.uri(), "key"));
    }
    let header = request
        .headers()
        .get(const { HeaderName::from_static(HEADER) });
    header
        .map(|key| cloudevents::attribute_in(HEADER, key))
        .transpose()
}

fn timestamp(params: &PublishParams) -> Result<Option<Timestamp>, ApiError> {
    let parse = |text: &str| match text.parse().map(Timestamp) {
        Ok(time) => check_millis(time).map(|()| time).map_err(ApiError::invalid),
        Err(_) => parse_date(text).ok_or_else(|| {
            ApiError::invalid("query parameter timestamp: neither milliseconds nor RFC 3339")
        }),
    };
    params.timestamp.as_deref().map(parse).transpose()
}

/// The record whose value is the body, with its content type.
fn record(headers: &HeaderMap, kind: Option<&str>, body: Bytes) -> Result<Record, ApiError> {
    let is_event = headers.contains_key(const { HeaderName::from_static("ce-specversion") });
    let (format, keep_type) = kind_of(kind, is_event, &body);
    let mut content_type = headers.get(header::CONTENT_TYPE).map(HeaderValue::as_bytes);
    let mut value = body.clone();
    // Only a body that is declared as JSON may be changed or refused.
    if format == Format::Json && keep_type {
        value = as_utf8(value)?;
        check_body(&value)?;
        if value != body {
            // A `charset` parameter may no longer be true.
            content_type = kind.map(str::as_bytes);
        }
    }
    let kept = match content_type.filter(|_| keep_type) {
        Some(kind) => {
            let kind = common_type(kind).map_or_else(|| Bytes::copy_from_slice(kind), Bytes::from);
            vec![("content-type".to_owned(), kind)]
        }
        None => Vec::new(),
    };
    Ok(Record {
        value: Some(value),
        format,
        headers: kept,
        ..Record::default()
    })
}

/// What the value is, and whether its content type says anything about it.
fn kind_of(kind: Option<&str>, is_event: bool, value: &Bytes) -> (Format, bool) {
    let text_or_binary = || match std::str::from_utf8(value) {
        Ok(_) => Format::Text,
        Err(_) => Format::Binary,
    };
    match kind {
        None | Some("") => (text_or_binary(), false),
        // What curl says of whatever it is given with -d.
        Some("application/x-www-form-urlencoded") => match std::str::from_utf8(value) {
            Ok(text) if is_json_document(text) => (Format::Json, false),
            Ok(_) => (Format::Text, false),
            Err(_) => (Format::Binary, false),
        },
        // An event may have a content type and no data.
        Some(_) if is_event && value.is_empty() => (Format::Binary, true),
        Some(json)
            if json == "application/json"
                || json.ends_with("+json")
                || (is_event && cloudevents::is_json(json)) =>
        {
            (Format::Json, true)
        }
        Some(text) if text.starts_with("text/") => (text_or_binary(), true),
        Some(_) => (Format::Binary, true),
    }
}

fn check_body(value: &Bytes) -> Result<(), ApiError> {
    let refused = |why: String| ApiError::new(Code::InvalidBody, why);
    let text = std::str::from_utf8(value)
        .map_err(|_| refused("the body is not JSON: it is not UTF-8".into()))?;
    serde_json::from_str::<serde::de::IgnoredAny>(text)
        .map_err(|error| refused(format!("the body is not JSON: {error}")))?;
    pilgrimage_core::record::check_json(text).map_err(|why| refused(why.to_string()))
}
