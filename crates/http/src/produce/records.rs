//! `POST …/records`: many records in one request, in any of the supported formats.

use std::ops::ControlFlow;

use axum::body::Body;
use axum::extract::FromRequestParts;
use axum::http::{HeaderMap, HeaderName, Request};
use axum::response::Response;
use bytes::Bytes;
use serde::Deserialize;
use utoipa::IntoParams;

use super::copies::place_list_by_key;
use super::forward::{Unnamed, pass_on};
use super::headers::{
    CommonHeaders, PartialHeaders, QueueHeaders, TraceHeaders, admit_jobs, trace,
};
use super::idempotency::{OnceHeaders, once, put_replayed};
use super::ndjson;
use super::publish::{AcksParam, acknowledge, acknowledge_holding, append, position, proof};
use crate::AdmittedApp;
use crate::auth::caller::{Caller, scope};
use crate::codec::cloudevents;
use crate::codec::content_encoding::is_compressed;
use crate::codec::growth::Growth;
use crate::codec::json_splitter::{Form, may_be_long, read_into};
use crate::codec::raw_values::{has_raw_values, json_and_values};
use crate::codec::text::as_utf8;
use crate::error::ApiError;
use crate::extract::{Params, Topic, not_taken, records_type};
use crate::redirect::Direct;
use crate::schemas::{Binary, CloudEvent, CloudEventBatch, ProduceResponse};
use pilgrimage_api::v1::{
    Addressed, BATCHES, BatchPosition, CLOUDEVENT, CLOUDEVENT_BATCH, HEADER_PARTITION_COUNT,
    NDJSON, Problem, ProduceRequest, Produced, ProducedBatches, ProducerStamp, RAW_VALUES,
    StreamAck,
};
use pilgrimage_broker::Appended;
use pilgrimage_broker::budget::Share;
use pilgrimage_broker::{self as broker, Once, Produce, ProduceError};
use pilgrimage_core::record::{Batch, BatchError, Header, split_batches};
use pilgrimage_core::types::{Code, Offset, Partition, TopicName, limits};

/// Parameters of a produce request.
#[derive(Debug, Clone, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct ProduceParams {
    /// The acknowledgement level.
    #[serde(default)]
    #[param(inline, required = false)]
    pub(crate) acks: AcksParam,
    /// Partition for records that name none; absent = chosen by key, or any.
    pub(crate) partition: Option<u32>,
    /// Append only if the partition ends at this offset; needs all records in one partition.
    pub(crate) expected_offset: Option<u64>,
    /// For NDJSON: each line is the JSON value of a record, not a record.
    #[serde(default)]
    #[param(required = false)]
    pub(crate) values: bool,
    /// Stores JSON keys and values in the wire format of the subjects that the topic is bound to.
    #[serde(default)]
    #[param(required = false)]
    pub(crate) encode: bool,
    /// For NDJSON: a topic that stores each refused line with its reason, while the stream goes on. It needs `write`,
    /// and must neither have a schema nor be compacted.
    #[param(value_type = Option<String>)]
    pub(crate) dead_letter: Option<TopicName>,
}

/// Appends records, atomically per partition.
///
/// `application/json` is one request of up to 100,000 records. `application/x-ndjson`, one record per line,
/// has no length limit and is acknowledged at its end; with `Accept: application/x-ndjson`, also chunk by
/// chunk while it arrives. A refused line ends the stream, unless it has a `dead_letter` topic. CloudEvents come singly or in batches. `application/vnd.pilgrimage.batches` is
/// binary batches in the log's format.
///
/// `application/vnd.pilgrimage.raw-values` is the same as JSON, except that the string of a record's `value_base64` can be
/// replaced by a zero byte, the value's length as four little-endian bytes, and the value itself.
///
/// The headers `Pilgrimage-Header-NAME`, `deliver-after` and `deliver-at` are added to every record. With binary
/// batches they are refused.
///
/// The records of a JSON list that have neither a key nor a partition go to one partition. To spread them, name partitions:
/// the response's header `Pilgrimage-Partition-Count` says how many there are.
///
/// A retry with the same `Idempotency-Key`, or the same producer and sequence, gets the original response
/// and appends nothing. A retried NDJSON stream with the same key appends only the lines that were not
/// appended before.
#[utoipa::path(post, path = "/v1/topics/{topic}/records", tag = "Records",
    params(("topic" = String, Path, description = "Name of the topic"), ProduceParams, OnceHeaders, PartialHeaders, QueueHeaders, TraceHeaders),
    request_body(content(
        (ProduceRequest = "application/json"),
        (pilgrimage_api::v1::NewRecord = "application/x-ndjson"),
        (CloudEvent = "application/cloudevents+json"),
        (CloudEventBatch = "application/cloudevents-batch+json"),
        (Binary = "application/vnd.pilgrimage.batches"),
        (Binary = "application/vnd.pilgrimage.raw-values"),
    )),
    responses(
        (status = 200, description = "The response depends on the content type of the request", content(
            (ProduceResponse = "application/json"), (StreamAck = "application/x-ndjson"),
        )),
        (status = 202, description = "With acks=none: accepted, with no guarantee", body = ProduceResponse),
        (status = 307, description = "With `Pilgrimage-Redirect: leader`: another node leads the partition"),
        (status = 409, description = "The producer's sequence number is not the expected one", body = Problem, content_type = "application/problem+json"),
        (status = 412, description = "The partition does not end at the expected offset", body = Problem, content_type = "application/problem+json"),
        (status = 422, description = "This key or sequence number was used for a different request", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn produce(
    app: AdmittedApp,
    _: Direct,
    Topic(topic): Topic,
    Params(mut params): Params<ProduceParams>,
    mut request: Request<Body>,
) -> Result<Response, ApiError> {
    let (kind, named) = (records_type(request.headers()), params.partition);
    if params.values && kind.as_deref() != Some(NDJSON) {
        return Err(ApiError::invalid(format!(
            "values=true needs the header \"content-type: {NDJSON}\""
        )));
    }
    if params.encode && kind.as_deref() == Some(BATCHES) {
        return Err(ApiError::invalid(
            "binary batches are stored as they are: encode=true needs JSON or NDJSON",
        ));
    }
    if let Some(dead_letter) = &params.dead_letter {
        check_dead_letter(dead_letter, &topic, &params, kind.as_deref())?;
        let (mut parts, body) = request.into_parts();
        let caller = Caller::from_request_parts(&mut parts, &app.shared).await?;
        Box::pin(caller.require_write(&app.features, dead_letter)).await?;
        request = Request::from_parts(parts, body);
    }
    admit_jobs(&app, &topic, request.headers()).await?;
    let request = match place(&app, &topic, &mut params, kind.as_deref(), request).await? {
        ControlFlow::Break(answer) => return Ok(answer),
        ControlFlow::Continue(request) => request,
    };
    let (parts, body) = request.into_parts();
    let headers = &parts.headers;
    let produced = match kind.as_deref() {
        Some("application/json" | RAW_VALUES) => {
            produce_list(&app, &topic, &params, Form::Records, headers, body).await
        }
        Some(NDJSON) => {
            let key = match once(headers, None)? {
                Once::No => None,
                Once::Key(key) if STREAM_KEY_BYTES < key.len() => {
                    return Err(ApiError::invalid(format!(
                        "the idempotency key of an NDJSON stream has at most {STREAM_KEY_BYTES} characters"
                    )));
                }
                Once::Key(key) if !key.is_empty() => Some(key),
                _ => {
                    return Err(ApiError::invalid(
                        "an NDJSON stream takes an idempotency key, not a producer sequence",
                    ));
                }
            };
            let turn = Box::pin(ndjson::await_turn(&app, headers)).await?;
            let lines = (headers, body, turn);
            return Box::pin(ndjson::produce(app, topic, params, key, lines)).await;
        }
        Some(CLOUDEVENT) => {
            let (bytes, _share) = whole(&app, headers, body).await?;
            let mut record = cloudevents::event_of(&bytes)?;
            CommonHeaders::of(headers, false)?.add_to(&mut record);
            produce_records(
                &app,
                &topic,
                &params,
                (vec![(None, record)], Share::default()),
                headers,
                None,
            )
            .await
        }
        Some(CLOUDEVENT_BATCH) => {
            produce_list(&app, &topic, &params, Form::Events, headers, body).await
        }
        Some(BATCHES) => {
            Box::pin(produce_batches(&app, &topic, &params, named, headers, body)).await
        }
        other => Err(not_taken(other, "application/json")),
    };
    produced.map_err(|error| error.in_topic(topic.as_str()))
}

fn check_dead_letter(
    dead_letter: &TopicName,
    topic: &TopicName,
    params: &ProduceParams,
    kind: Option<&str>,
) -> Result<(), ApiError> {
    let why = if kind != Some(NDJSON) {
        format!("needs the header \"content-type: {NDJSON}\"")
    } else if dead_letter == topic {
        "must name another topic than the one that is written".to_owned()
    } else if params.expected_offset.is_some() {
        "cannot be combined with expected_offset".to_owned()
    } else {
        return Ok(());
    };
    Err(ApiError::invalid(format!("dead_letter {why}")))
}

/// Has the leader do it if the body is long and one leader is right for it. Lines, and lists for several leaders, go on
/// in pieces.
async fn place(
    app: &AdmittedApp,
    topic: &TopicName,
    params: &mut ProduceParams,
    kind: Option<&str>,
    request: Request<Body>,
) -> Result<ControlFlow<Response, Request<Body>>, ApiError> {
    let once = once(request.headers(), None)?;
    let unnamed = match kind {
        Some(BATCHES) => Unnamed::together(None, &once),
        Some("application/json" | RAW_VALUES | CLOUDEVENT | CLOUDEVENT_BATCH) => Unnamed::Apart,
        _ => return Ok(ControlFlow::Continue(request)),
    };
    pass_on(app, topic, &mut params.partition, unnamed, request).await
}

async fn whole(
    app: &AdmittedApp,
    headers: &HeaderMap,
    body: Body,
) -> Result<(Bytes, Share), ApiError> {
    let (bytes, share) = app
        .read_body(headers, body, limits::JSON_BODY_BYTES)
        .await?;
    Ok((as_utf8(bytes)?, share))
}

async fn produce_list(
    app: &AdmittedApp,
    topic: &TopicName,
    params: &ProduceParams,
    form: Form,
    headers: &HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let common = match form {
        Form::Records => CommonHeaders::without_event(headers)?,
        Form::Events => CommonHeaders::of(headers, false)?,
    };
    // A streamed list cannot tell its leaders to compress, so the batches of a compressed one are built here.
    if may_be_long(headers)
        && !is_compressed(headers)
        && !has_raw_values(headers)
        && common.is_empty()
        && trace(headers).is_none()
        && !params.encode
        && let Some(mut list) = app.writer.record_list(topic, &once(headers, None)?)
    {
        let partition = params.partition.map(Partition);
        let (stamp, share) =
            Box::pin(read_into(&mut list, app, form, partition, (headers, body))).await?;
        let produced = Box::pin(list.finish(&params.how(once(headers, stamp)?))).await?;
        return answer(app, topic, params, &produced, share);
    }
    let (bytes, _share) = (app.read_body(headers, body, limits::JSON_BODY_BYTES)).await?;
    let (bytes, raw) = json_and_values(headers, bytes)?;
    let decoding =
        Growth::new(app, common.size()).decode(|keep| form.with_raw_values(&bytes, &raw, keep));
    let ((mut records, stamp), decoded) = decoding.await?;
    common.check_size(records.len())?;
    place_list_by_key(app, topic, &mut records, &bytes).await?;
    for (_, record) in &mut records {
        common.add_to(record);
    }
    produce_records(app, topic, params, (records, decoded), headers, stamp).await
}

async fn produce_records(
    app: &AdmittedApp,
    topic: &TopicName,
    params: &ProduceParams,
    (mut records, decoded): (Vec<Addressed>, Share),
    headers: &HeaderMap,
    stamp: Option<ProducerStamp>,
) -> Result<Response, ApiError> {
    let rising = rising_partitions(&records);
    address(&mut records, params);
    let how = params.how(once(headers, stamp)?);
    let produced = append(app, topic, records, &how, params.encode, headers).await;
    let produced = produced.map_err(|error| {
        let unknown = error.problem().partition.map(Partition);
        let named = rising.iter().find(|(_, named)| Some(*named) == unknown);
        error.with_record(named.map(|(index, _)| *index))
    })?;
    answer(app, topic, params, &produced, decoded)
}

/// The records that name a higher partition than all before them. The first to name an unknown one is among these.
fn rising_partitions(records: &[Addressed]) -> Vec<(usize, Partition)> {
    let mut rising: Vec<(usize, Partition)> = Vec::new();
    for (index, (named, _)) in records.iter().enumerate() {
        if rising.last().map(|(_, highest)| *highest) < *named {
            rising.extend(named.map(|named| (index, named)));
        }
    }
    rising
}

/// The problem for refused batches that have these numbers of records. `record` counts through all of them.
fn batch_refusal(error: ProduceError, counts: &[usize]) -> ApiError {
    let record = match &error {
        ProduceError::Batch {
            index: batch,
            source: BatchError::Record { index, .. },
        } => Some(counts.iter().take(*batch).sum::<usize>() + index),
        _ => None,
    };
    ApiError::from(error).with_record(record)
}

fn answer(
    app: &AdmittedApp,
    topic: &TopicName,
    params: &ProduceParams,
    produced: &broker::Produced,
    share: Share,
) -> Result<Response, ApiError> {
    let durability = proof(app, topic, params.acks)?;
    let records = produced.places.iter().map(position).collect();
    let mut response = acknowledge_holding(
        share,
        durability,
        &Produced {
            records,
            durability,
        },
    );
    put_replayed(&mut response, produced.replayed);
    if let Ok(count) = app.reader.partition_count(topic) {
        let name = const { HeaderName::from_static(HEADER_PARTITION_COUNT) };
        response.headers_mut().insert(name, count.into());
    }
    Ok(response)
}

impl ProduceParams {
    fn how(&self, once: Once) -> Produce {
        Produce {
            acks: self.acks.acks(),
            expected: self.expected_offset.map(Offset),
            once,
        }
    }
}

/// Gives the request's partition to the records that name none.
pub(crate) fn address(records: &mut [Addressed], params: &ProduceParams) {
    if let Some(partition) = params.partition {
        for (own, _) in records {
            own.get_or_insert(Partition(partition));
        }
    }
}

/// Each group of lines has the stream's key and its place as its own.
const STREAM_KEY_BYTES: usize = limits::IDEMPOTENCY_KEY_BYTES - 25;

/// The memory of a parsed batch, of its copies on the way to the log and of its position in the response.
const DECODED_BATCH_BYTES: usize = 1024;

fn count_batches(mut batches: &[u8]) -> usize {
    let next = || {
        batches = batches.get(Header::parse(batches).ok()?.batch_len as usize..)?;
        Some(())
    };
    std::iter::from_fn(next).count()
}

async fn produce_batches(
    app: &AdmittedApp,
    topic: &TopicName,
    params: &ProduceParams,
    named: Option<u32>,
    headers: &HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    if !CommonHeaders::without_event(headers)?.is_empty() {
        return Err(ApiError::invalid(
            "binary batches are stored as they are: put deliver-after, deliver-at and Pilgrimage-Header-* into their records",
        ));
    }
    let (bytes, _share) = app.read_body(headers, body, limits::BATCH_BYTES).await?;
    let mut growth = Growth::new(app, 0);
    if app.budgets.is_limited() {
        growth.reserve(count_batches(&bytes).saturating_sub(1) * DECODED_BATCH_BYTES)?;
    }
    let mut batches = split_batches(bytes)
        .map_err(|error| ApiError::new(Code::InvalidBody, crate::error::chain(&error)))?;
    if let Some(scope) = scope(headers) {
        let scoped = batches.into_iter().map(|batch| {
            let id = scope.producer(batch.header.producer_id);
            batch.with_producer_id(id)
        });
        batches = scoped.collect();
    }
    let once = once(headers, None)?;
    if matches!(once, Once::Sequence(_)) {
        return Err(ApiError::invalid(
            "batches carry their producer and sequence in their own headers",
        ));
    }
    // A repetition would not meet its first attempt in a partition that a node has chosen.
    let is_counted = batches.iter().any(|batch| batch.header.is_marked());
    let partition = if is_counted { named } else { params.partition }.map(Partition);
    app.count_written(|| {
        batches
            .iter()
            .map(|it| it.header.unpacked_len as usize)
            .sum()
    });
    let count = |batch: &Batch| batch.header.record_count as usize;
    let counts: Vec<usize> = batches.iter().map(count).collect();
    let appended = app
        .writer
        .produce_batches(
            topic,
            partition,
            batches,
            &params.how(once),
            is_compressed(headers),
        )
        .await
        .map_err(|error| batch_refusal(error, &counts))?;
    let durability = proof(app, topic, params.acks)?;
    let is_replay = |(_, batch): &(_, Appended)| batch.replayed.is_some();
    let replayed = !appended.is_empty() && appended.iter().all(is_replay);
    let batches = appended
        .into_iter()
        .map(|(partition, batch)| BatchPosition {
            partition: partition.0,
            base_offset: batch.base_offset.0,
            count: batch.count,
            append_time: batch.append_time.0,
        })
        .collect();
    let mut response = acknowledge(
        durability,
        &ProducedBatches {
            batches,
            durability,
        },
    );
    put_replayed(&mut response, replayed);
    Ok(response)
}
