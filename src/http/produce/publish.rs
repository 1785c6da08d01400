//! `POST …/publish`: the body is one record's value, exactly as it is sent.

use std::ops::ControlFlow;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::http::header::{self, HeaderMap, HeaderValue};
use axum::http::{Request, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};

use super::forward::{Unnamed, pass_on};
use super::idempotency::{OnceHeaders, once, put_replayed};
use crate::api::v1::{Ack, HEADER_DURABILITY, HEADER_PREFIX, Position, Problem, Published};
use crate::broker::{Acks, Placed, Produce};
use crate::http::App;
use crate::http::codec::body::read_admitted;
use crate::http::codec::cloudevents;
use crate::http::error::ApiError;
use crate::http::extract::{Params, Topic, media_type};
use crate::http::redirect::Direct;
use crate::record::{Format, Record, says_when};
use crate::types::{Code, Durability, Offset, Partition, Timestamp, TopicName, limits};

/// What to wait for before the answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum AcksParam {
    /// Every in-sync replica has the records, as durably as the topic asks for.
    #[default]
    All,
    /// The leader has them, as durably as the topic asks for.
    Leader,
    /// Nothing: the records are accepted for processing.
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
pub(crate) fn proof(app: &App, topic: &TopicName, acks: AcksParam) -> Result<Ack, ApiError> {
    Ok(match acks {
        AcksParam::None => Ack::None,
        AcksParam::Leader => Ack::Leader,
        AcksParam::All => match app.broker.durability(topic)? {
            Durability::Fsync => Ack::Fsync,
            Durability::Replicated => Ack::Replicated,
        },
    })
}

/// The answer to a produce request.
pub(crate) fn acknowledge<T: serde::Serialize>(ack: Ack, body: &T) -> Response {
    let (status, value) = match ack {
        Ack::None => (StatusCode::ACCEPTED, "none"),
        Ack::Leader => (StatusCode::OK, "leader"),
        Ack::Replicated => (StatusCode::OK, "replicated"),
        Ack::Fsync => (StatusCode::OK, "fsync"),
    };
    // Positions are numbers: they can always be written as JSON.
    let mut response = Response::new(Body::from(serde_json::to_vec(body).unwrap_or_default()));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("application/json"),
    );
    headers.insert(HEADER_DURABILITY, HeaderValue::from_static(value));
    response
}

pub(crate) fn position(placed: &Placed) -> Position {
    Position {
        partition: placed.partition.0,
        offset: placed.offset.0,
        timestamp: placed.timestamp.0,
    }
}

/// Where the record goes, and what to wait for.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct PublishParams {
    /// The record's key. Its murmur2 hash chooses the partition, as in Kafka.
    key: Option<String>,
    /// Puts the record into this partition; absent = by key, or any.
    partition: Option<u32>,
    /// What to wait for.
    #[serde(default)]
    #[param(inline, required = false)]
    acks: AcksParam,
    /// The record's time in milliseconds since the epoch; absent = time of arrival.
    timestamp: Option<i64>,
    /// Append only if the partition ends at this offset.
    expected_offset: Option<u64>,
}

/// Publishes the body as one record, exactly as it is sent.
///
/// The content type is kept and given back; JSON (`application/json`) stays JSON, `text/*` text.
/// Headers `Pilgrimage-Header-NAME`, `deliver-after`, `deliver-at` and CloudEvents' `ce-*` become headers of the
/// record. The same
/// request sent again under the same `Idempotency-Key` is answered as the first time.
#[utoipa::path(post, path = "/v1/topics/{topic}/publish", tag = "Records",
    params(("topic" = String, Path, description = "Name of the topic"), PublishParams, OnceHeaders),
    request_body(content(
        (String = "text/plain"),
        (serde_json::Value = "application/json"),
        (Vec<u8> = "application/octet-stream"),
    )),
    responses(
        (status = 200, body = Published),
        (status = 202, description = "With acks=none: accepted, nothing more", body = Published),
        (status = 307, description = "With `Pilgrimage-Redirect: leader`: the partition's leader is elsewhere"),
        (status = 400, body = Problem, content_type = "application/problem+json"),
        (status = 404, body = Problem, content_type = "application/problem+json"),
        (status = 408, body = Problem, content_type = "application/problem+json"),
        (status = 409, description = "The producer's sequence is not the one that is due", body = Problem, content_type = "application/problem+json"),
        (status = 412, description = "The partition does not end at the expected offset", body = Problem, content_type = "application/problem+json"),
        (status = 413, body = Problem, content_type = "application/problem+json"),
        (status = 422, description = "Something else was sent under this key or sequence number", body = Problem, content_type = "application/problem+json"),
        (status = 429, body = Problem, content_type = "application/problem+json"),
        (status = 503, body = Problem, content_type = "application/problem+json"),
        (status = 507, body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn publish(
    State(app): State<Arc<App>>,
    _: Direct,
    Topic(topic): Topic,
    Params(mut params): Params<PublishParams>,
    request: Request<Body>,
) -> Result<Response, ApiError> {
    let once = once(request.headers(), None)?;
    let key = key(request.headers(), &params);
    let unnamed = Unnamed::together(key.as_deref(), &once);
    let request = match pass_on(&app, &topic, &mut params.partition, unnamed, request).await? {
        ControlFlow::Break(answer) => return Ok(answer),
        ControlFlow::Continue(request) => request,
    };
    let (parts, body) = request.into_parts();
    let limit = limits::RECORD_BYTES_MAX as usize;
    let (value, _share) = read_admitted(&parts.headers, body, limit, Some(&app.admission)).await?;
    let record = record(&parts.headers, key, value, &params)?;
    let records = vec![(params.partition.map(Partition), record)];
    let how = Produce {
        acks: params.acks.acks(),
        expected: params.expected_offset.map(Offset),
        once,
    };
    let produced = app.broker.produce_once(&topic, records, &how).await?;
    let durability = proof(&app, &topic, params.acks)?;
    let published = Published {
        position: produced.places.first().map(position),
        durability,
    };
    let mut response = acknowledge(durability, &published);
    put_replayed(&mut response, produced.replayed);
    Ok(response)
}

/// The record's key: as the address says, or in CloudEvents' own way.
fn key(headers: &HeaderMap, params: &PublishParams) -> Option<Bytes> {
    let named = params.key.clone().map(Bytes::from);
    named.or_else(|| {
        let key = headers.get("ce-partitionkey")?;
        Some(cloudevents::attribute_in(key))
    })
}

fn record(
    headers: &HeaderMap,
    key: Option<Bytes>,
    value: Bytes,
    params: &PublishParams,
) -> Result<Record, ApiError> {
    let (format, keep_type) = kind_of(headers, &value)?;
    let mut kept = Vec::new();
    if keep_type && let Some(kind) = headers.get(header::CONTENT_TYPE) {
        kept.push((
            "content-type".to_owned(),
            Bytes::copy_from_slice(kind.as_bytes()),
        ));
    }
    for (name, value) in headers {
        let (name, value) = match name.as_str().strip_prefix(HEADER_PREFIX) {
            Some(rest) => (rest, Bytes::copy_from_slice(value.as_bytes())),
            None if name.as_str().starts_with("ce-") => {
                (name.as_str(), cloudevents::attribute_in(value))
            }
            None if says_when(name.as_str()) => {
                (name.as_str(), Bytes::copy_from_slice(value.as_bytes()))
            }
            None => continue,
        };
        kept.push((name.to_owned(), value));
    }
    Ok(Record {
        key,
        value: Some(value),
        format,
        headers: kept,
        timestamp: params.timestamp.map(Timestamp),
    })
}

/// What the value is, and whether its content type says anything about it.
fn kind_of(headers: &HeaderMap, value: &Bytes) -> Result<(Format, bool), ApiError> {
    let text_or_binary = || match std::str::from_utf8(value) {
        Ok(_) => Format::Text,
        Err(_) => Format::Binary,
    };
    let kind = media_type(headers);
    Ok(match kind.as_deref() {
        // What curl says of whatever it is given with -d.
        None | Some("" | "application/x-www-form-urlencoded") => (text_or_binary(), false),
        Some(json) if json == "application/json" || json.ends_with("+json") => {
            check_body(value)?;
            (Format::Json, true)
        }
        Some(text) if text.starts_with("text/") => (text_or_binary(), true),
        Some(_) => (Format::Binary, true),
    })
}

fn check_body(value: &Bytes) -> Result<(), ApiError> {
    let refused = |why: String| ApiError::new(Code::InvalidBody, why);
    let text = std::str::from_utf8(value)
        .map_err(|_| refused("the body is not JSON: it is not UTF-8".into()))?;
    serde_json::from_str::<serde::de::IgnoredAny>(text)
        .map_err(|error| refused(format!("the body is not JSON: {error}")))?;
    crate::record::check_json(text).map_err(|why| refused(why.to_string()))
}
