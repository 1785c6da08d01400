//! The request headers that apply to every record of the request.

use std::time::Duration;

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use bytes::Bytes;
use utoipa::IntoParams;

use crate::AdmittedApp;
use crate::codec::cloudevents;
use crate::error::ApiError;
use crate::extract::{duration, queue_name};
use pilgrimage_api::v1::{HEADER_PARTIAL_WAIT, HEADER_PREFIX, HEADER_QUEUE};
use pilgrimage_core::record::{Record, TRACEPARENT, TRACESTATE, TraceContext, says_when};
use pilgrimage_core::types::{Code, TopicName, limits};

/// The memory of a record's header besides its name and value.
const OVERHEAD_BYTES: usize = 64;

/// `Pilgrimage-Header-*`, `deliver-after` and `deliver-at`.
#[derive(Debug)]
pub(crate) struct CommonHeaders(Vec<(String, Bytes)>);

impl CommonHeaders {
    /// Takes them from a request. `ce-` headers count only `in_binary_mode`.
    pub(crate) fn of(headers: &HeaderMap, in_binary_mode: bool) -> Result<Self, ApiError> {
        let mut kept = Vec::new();
        for (name, value) in headers {
            let name = name.as_str();
            let (name, value) = match name.strip_prefix(HEADER_PREFIX) {
                Some(rest) => (rest, Bytes::copy_from_slice(value.as_bytes())),
                None if in_binary_mode && name.starts_with("ce-") => {
                    (name, cloudevents::attribute_in(name, value)?)
                }
                None if says_when(name) => (name, Bytes::copy_from_slice(value.as_bytes())),
                None => continue,
            };
            kept.push((name.to_owned(), value));
        }
        Ok(Self(kept))
    }

    /// For a body that is not a CloudEvent, where `ce-` headers would be dropped.
    pub(crate) fn without_event(headers: &HeaderMap) -> Result<Self, ApiError> {
        if headers.keys().any(|name| name.as_str().starts_with("ce-")) {
            return Err(ApiError::invalid(
                "ce- headers describe one CloudEvent in binary mode: send it to /publish",
            ));
        }
        Self::of(headers, false)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The memory that they add to a record.
    pub(crate) fn size(&self) -> usize {
        let sizes = self.0.iter();
        sizes
            .map(|(name, value)| name.len() + value.len() + OVERHEAD_BYTES)
            .sum()
    }

    /// Refuses a request that they would make larger than a body may be.
    pub(crate) fn check_size(&self, records: usize) -> Result<(), ApiError> {
        if limits::JSON_BODY_BYTES < self.size().saturating_mul(records) {
            let detail = format!(
                "the request's headers would add more than {} bytes to its {records} records; send fewer at once",
                limits::JSON_BODY_BYTES
            );
            return Err(ApiError::new(Code::TooLarge, detail));
        }
        Ok(())
    }

    /// Appends them to the record's own headers.
    pub(crate) fn add_to(&self, record: &mut Record) {
        record.headers.extend_from_slice(&self.0);
    }
}

/// For a sender that puts the records of several callers into one list.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[allow(dead_code, reason = "describes the header that `partial_wait` reads")]
pub(crate) struct PartialHeaders {
    /// For a JSON list: once one partition has stored its records, the node waits only this long for the others, such
    /// as `1s` and at most `1m`. It then responds with 503, and lists the records that are `stored`.
    #[param(rename = "Pilgrimage-Partial-Wait")]
    partial_wait: Option<String>,
}

pub(crate) fn partial_wait(headers: &HeaderMap) -> Result<Option<Duration>, ApiError> {
    let value = headers.get(const { HeaderName::from_static(HEADER_PARTIAL_WAIT) });
    let text = value.map(|it| String::from_utf8_lossy(it.as_bytes()));
    text.map(|it| duration("Pilgrimage-Partial-Wait", &it, Duration::from_secs(60)))
        .transpose()
}

/// For a client that submits jobs as plain records.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[allow(dead_code, reason = "describes the header that `admit_jobs` reads")]
pub(crate) struct QueueHeaders {
    /// The queue whose jobs the records are. As in `POST /v1/queues/{group}/jobs`, a topic that it does not consume is
    /// refused, and a missing queue is created.
    #[param(rename = "Pilgrimage-Queue")]
    queue: Option<String>,
}

pub(crate) async fn admit_jobs(
    app: &AdmittedApp,
    topic: &TopicName,
    headers: &HeaderMap,
) -> Result<(), ApiError> {
    let Some(name) = headers.get(const { HeaderName::from_static(HEADER_QUEUE) }) else {
        return Ok(());
    };
    let queue = queue_name(String::from_utf8_lossy(name.as_bytes()).into_owned())?;
    Ok(app.jobs.admit(&queue, topic, app.user.as_deref()).await?)
}

/// The W3C Trace Context.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[allow(dead_code, reason = "describes headers that `trace` reads")]
pub(crate) struct TraceHeaders {
    /// Stored as a header of each record that has none, except in binary batches. It is ignored if it is invalid,
    /// and may differ in a retry.
    traceparent: Option<String>,
    /// Stored with `traceparent`, up to 512 bytes.
    tracestate: Option<String>,
}

/// The request's trace context. Unlike [`CommonHeaders`] it is no part of what identifies a retry.
pub(crate) fn trace(headers: &HeaderMap) -> Option<TraceContext> {
    let values = |name: HeaderName| headers.get_all(name).into_iter().map(HeaderValue::as_bytes);
    let mut parents = values(const { HeaderName::from_static(TRACEPARENT) }).peekable();
    parents.peek()?;
    let states = values(const { HeaderName::from_static(TRACESTATE) });
    TraceContext::parse(parents, states)
}
