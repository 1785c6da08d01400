//! Single-request transactions.

use std::collections::BTreeMap;
use std::fmt;

use axum::body::Body;
use axum::http::Request;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use utoipa::IntoParams;

use super::actions::finished_messages;
use super::groups::{place, who};
use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::codec::content_encoding::is_compressed;
use crate::codec::growth::Growth;
use crate::codec::json_in::{Listed, record_of_line, too_many};
use crate::codec::text::as_utf8;
use crate::error::ApiError;
use crate::extract::{Params, expect_json, group_name, parse};
use crate::produce::copies::place_by_key;
use crate::produce::headers::{CommonHeaders, TraceHeaders, trace};
use crate::produce::idempotency::{once, put_replayed};
use pilgrimage_api::v1::{
    Ack, Position, Problem, Transacted, TransactionGroup, TransactionQueue, TransactionRequest,
};
use pilgrimage_broker::budget::SMALL_BYTES;
use pilgrimage_broker::{self as broker, FinishedOffsets, GroupError, Once, ProduceError};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::types::{Durability, TopicName, limits};

/// `api::v1::TransactionRequest`, with records as they stand in the body.
#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields, default)]
struct Wire<'a> {
    #[serde(borrow, deserialize_with = "each_once")]
    records: BTreeMap<String, Listed<'a>>,
    group: Option<TransactionGroup>,
    queue: Option<TransactionQueue>,
}

/// The parts of a body that are not records, unparsed.
#[derive(Deserialize)]
struct Lists<'a> {
    #[serde(borrow)]
    group: Option<&'a RawValue>,
    #[serde(borrow)]
    queue: Option<&'a RawValue>,
}

/// A parsed list of offsets or tokens takes up to so many times the bytes of its text.
const LIST_GROWTH: usize = 32;

/// Whether to encode. Unknown parameters only get a warning, because released versions accepted them.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct TransactionParams {
    /// Stores JSON keys and values in the wire format of their topics' subjects. Every topic must have a schema.
    #[serde(default)]
    #[param(required = false)]
    encode: bool,
}

/// A topic that is named twice would have only the records of the last time.
fn each_once<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<String, Listed<'de>>, D::Error> {
    struct Topics;
    impl<'de> Visitor<'de> for Topics {
        type Value = BTreeMap<String, Listed<'de>>;
        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("records by topic")
        }
        fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
            let (mut topics, mut count) = (BTreeMap::new(), 0);
            while let Some((topic, records)) = map.next_entry::<String, Listed<'de>>()? {
                count += records.0.len();
                if limits::JSON_RECORDS < count.max(topics.len()) {
                    return Err(serde::de::Error::custom(too_many()));
                }
                if let Some(twice) = topics.insert(topic.clone(), records).map(|_| topic) {
                    let why =
                        format!("topic {twice:?} is named twice: put its records into one list");
                    return Err(serde::de::Error::custom(why));
                }
            }
            Ok(topics)
        }
    }
    deserializer.deserialize_map(Topics)
}

/// Atomically appends records to any topics, commits group offsets and acknowledges queue messages.
///
/// This gives exactly-once consume-process-produce. A retry with the same `Idempotency-Key` is applied
/// once; a key is scoped to transactions of the same group and queue. After a 503 or 504 the outcome is
/// unknown: retry with the same key. The headers `Pilgrimage-Header-NAME`, `deliver-after` and `deliver-at`
/// are added to every record.
#[utoipa::path(post, path = "/v1/transactions", tag = "Records",
    params(("Idempotency-Key" = Option<String>, Header, description = "The transaction's idempotency key, 1 to 255 characters"), TransactionParams, TraceHeaders),
    request_body(content = TransactionRequest),
    responses(
        (status = 200, description = "The transaction is committed", body = Transacted),
        (status = 404, body = Problem, content_type = "application/problem+json"),
        (status = 409, description = "Its partitions or messages now belong to another consumer; the \
                                      transaction is aborted", body = Problem, content_type = "application/problem+json"),
        (status = 422, description = "This key was used for a different transaction", body = Problem, content_type = "application/problem+json"),
        (status = 504, description = "The transaction is committed, but not all of its records are visible yet", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn transact(
    app: AdmittedApp,
    caller: Caller,
    Params(params): Params<TransactionParams>,
    request: Request<Body>,
) -> Result<Response, ApiError> {
    let (parts, body) = request.into_parts();
    expect_json(&parts.headers)?;
    let max = limits::JSON_BODY_BYTES;
    let (bytes, _share) = app.read_body(&parts.headers, body, max).await?;
    let bytes = as_utf8(bytes)?;
    let common = CommonHeaders::without_event(&parts.headers)?;
    let mut growth = Growth::new(&app, common.size());
    // The records are copied out of the body, and into the coordinator's state and log.
    growth.reserve_copies(4 * bytes.len())?;
    if app.budgets.is_limited() && SMALL_BYTES < bytes.len() {
        let Lists { group, queue } = parse(&bytes)?;
        let lists = [group, queue].into_iter().flatten();
        growth.reserve(LIST_GROWTH * lists.map(|it| it.get().len()).sum::<usize>())?;
    }
    let wire: Wire<'_> = parse(&bytes)?;
    let key = match once(&parts.headers, None)? {
        Once::No => None,
        Once::Key(key) => Some(key),
        Once::Sequence(_) => {
            return Err(ApiError::invalid(
                "a transaction has an idempotency key, not a sequence",
            ));
        }
    };
    let count = wire.records.values().map(|listed| listed.0.len()).sum();
    common.check_size(count)?;
    let asked = broker::TransactionRequest {
        key,
        records: records(&app, &wire.records, &common, &mut growth).await?,
        offsets: wire.group.map(offsets).transpose()?,
        messages: match wire.queue {
            Some(queue) => Some(finished_messages(queue, &app, &caller).await?),
            None => None,
        },
    };
    for topic in wire.records.keys() {
        caller.require_write(&app.features, &topic.parse()?).await?;
    }
    if let Some(offsets) = &asked.offsets {
        caller
            .require(Operation::Read, Resource::Group(offsets.group.clone()))
            .await?;
        caller
            .require_commit(&offsets.group, offsets.member, &offsets.places)
            .await?;
    }
    if let Some((messages, user)) = asked.messages.as_ref().zip(caller.user()) {
        user.authorize_acknowledge(&messages.queue).await?;
    }
    let mut records = BTreeMap::<String, Vec<Position>>::new();
    app.count_written(|| asked.records.iter().map(|(.., it)| it.size()).sum());
    let mut durability = Ack::Fsync;
    let trace = trace(&parts.headers);
    let compress = is_compressed(&parts.headers);
    let done = app
        .transactions
        .transact_with(&asked, params.encode, trace.as_ref(), compress);
    let done = done.await.map_err(|error| refusal(error, &asked.records))?;
    for (topic, placed) in done.places {
        // The weakest of the topics is what holds for all of it.
        if !records.contains_key(topic.as_str())
            && matches!(app.reader.durability(&topic), Ok(Durability::Replicated))
        {
            durability = Ack::Replicated;
        }
        let of_topic = records.entry(topic.to_string()).or_default();
        of_topic.push(crate::produce::publish::position(&placed));
    }
    let transacted = Transacted {
        records,
        durability,
    };
    let mut response = axum::Json(transacted).into_response();
    put_replayed(&mut response, done.replayed);
    Ok(response)
}

type Records = Vec<(
    TopicName,
    Option<pilgrimage_core::types::Partition>,
    pilgrimage_core::record::Record,
)>;

async fn records(
    app: &AdmittedApp,
    topics: &BTreeMap<String, Listed<'_>>,
    common: &CommonHeaders,
    growth: &mut Growth,
) -> Result<Records, ApiError> {
    let mut records = Records::new();
    for (name, of_topic) in topics {
        let topic = TopicName::try_from(name.as_str())?;
        let mut is_compacted = None;
        for (index, raw) in of_topic.0.iter().enumerate() {
            let json = Bytes::copy_from_slice(raw.get().as_bytes());
            let mut record = record_of_line(&json)
                .map_err(|error| error.with_record(Some(index)).with_topic(&topic))?;
            if record.0.is_some() && is_compacted.is_none() {
                is_compacted = Some(app.enforcement.is_compacted(&topic).await?);
            }
            if is_compacted == Some(true) {
                place_by_key(&mut record, &json);
            }
            if !growth.add_record(&record.1) {
                growth.check()?;
            }
            common.add_to(&mut record.1);
            records.push((topic.clone(), record.0, record.1));
        }
    }
    growth.check()?;
    Ok(records)
}

/// The problem for a failed transaction. It names a refused record by its topic and its index in that topic's list.
fn refusal(mut error: GroupError, records: &Records) -> ApiError {
    let at = match &error {
        GroupError::Produce(ProduceError::Record { index, .. }) => Some(*index),
        GroupError::Produce(ProduceError::Partition(unknown)) => {
            records.iter().position(|(topic, named, _)| {
                *topic == unknown.topic && *named == Some(unknown.partition)
            })
        }
        _ => None,
    };
    let Some([before @ .., (topic, ..)]) = at.and_then(|at| records.get(..=at)) else {
        return error.into();
    };
    let in_topic = before.iter().filter(|(of, ..)| of == topic).count();
    if let GroupError::Produce(ProduceError::Record { index, .. }) = &mut error {
        *index = in_topic;
    }
    ApiError::from(error)
        .with_record(Some(in_topic))
        .with_topic(topic)
}

fn offsets(asked: TransactionGroup) -> Result<FinishedOffsets, ApiError> {
    let group = group_name(asked.group)?;
    Ok(FinishedOffsets {
        group,
        member: who(asked.member.as_ref(), asked.generation)?,
        places: asked.commit.iter().map(place).collect::<Result<_, _>>()?,
    })
}
