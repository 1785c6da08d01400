//! `GET …/keys/{key}`: the latest value of a key in a compacted topic.

use axum::http::Uri;
use axum::response::Response;
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use utoipa::IntoParams;

use super::raw::{Found, raw};
use crate::AdmittedApp;
use crate::codec::query;
use crate::conn::response_budget::ResponseBudget;
use crate::error::ApiError;
use crate::extract::{Params, Topic, cut};
use crate::schemas::Binary;
use pilgrimage_api::v1::Problem;
use pilgrimage_broker::LookupError;
use pilgrimage_core::types::{Code, Partition, TopicName};

/// Where to look for a key, and whether to decode its value.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct LookupParams {
    /// Searches only this partition, which is faster in a topic with many. By default, all are searched.
    partition: Option<u32>,
    /// Returns a value in the schema registry's wire format as JSON, with the header `pilgrimage-schema-id`.
    #[serde(default)]
    #[param(required = false)]
    decode: bool,
}

/// A key, where to look for it, and whether to decode its value.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct KeyParams {
    /// The key, percent-encoded; any bytes.
    key: String,
    /// Searches only this partition, which is faster in a topic with many. By default, all are searched.
    partition: Option<u32>,
    /// Returns a value in the schema registry's wire format as JSON, with the header `pilgrimage-schema-id`.
    #[serde(default)]
    #[param(required = false)]
    decode: bool,
}

/// The latest value of a key in a compacted topic, exactly as it was sent.
///
/// The headers `pilgrimage-partition`, `pilgrimage-offset` and `pilgrimage-timestamp` describe its record.
/// If the topic has a key subject, the key may be given as JSON or in the wire format.
#[utoipa::path(get, path = "/v1/topics/{topic}/keys/{*key}", tag = "Records",
    params(
        ("topic" = String, Path, description = "Name of the topic"),
        ("key" = String, Path, description = "The key, percent-encoded; any bytes. Slashes need no encoding"),
        LookupParams,
    ),
    responses(
        (status = 200, description = "The value, with its original content type", body = Binary, content_type = "application/octet-stream"),
        (status = 400, description = "The topic is not compacted", body = Problem, content_type = "application/problem+json"),
        (status = 404, description = "The key has no record, or was deleted by a tombstone", body = Problem, content_type = "application/problem+json"),
        (status = 503, description = "A partition has no leader, or corrupt records", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn get_key(
    app: AdmittedApp,
    Topic(topic): Topic,
    Params(params): Params<LookupParams>,
    uri: Uri,
    budget: ResponseBudget,
) -> Result<Response, ApiError> {
    // The router's own parameters must be UTF-8.
    let key = uri.path().splitn(6, '/').nth(5).unwrap_or_default();
    let key: Vec<u8> = percent_decode_str(key).collect();
    look_up(&app, &topic, &key, params, budget).await
}

/// The latest value of a key that is given in the query.
///
/// As `…/keys/{key}`, for keys that clients cannot put in a path: the empty key, and those with `.` or `..` as a segment.
#[utoipa::path(get, path = "/v1/topics/{topic}/keys", tag = "Records",
    params(("topic" = String, Path, description = "Name of the topic"), KeyParams),
    responses(
        (status = 200, description = "The value, with its original content type", body = Binary, content_type = "application/octet-stream"),
        (status = 400, description = "The topic is not compacted", body = Problem, content_type = "application/problem+json"),
        (status = 404, description = "The key has no record, or was deleted by a tombstone", body = Problem, content_type = "application/problem+json"),
        (status = 503, description = "A partition has no leader, or corrupt records", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn get_key_by_query(
    app: AdmittedApp,
    Topic(topic): Topic,
    Params(params): Params<KeyParams>,
    uri: Uri,
    budget: ResponseBudget,
) -> Result<Response, ApiError> {
    let key = query::bytes(&uri, "key").unwrap_or_else(|| params.key.into());
    let params = LookupParams {
        partition: params.partition,
        decode: params.decode,
    };
    look_up(&app, &topic, &key, params, budget).await
}

async fn look_up(
    app: &AdmittedApp,
    topic: &TopicName,
    key: &[u8],
    params: LookupParams,
    budget: ResponseBudget,
) -> Result<Response, ApiError> {
    app.jobs.before_read(topic).await;
    let partition = params.partition.map(Partition);
    let mut room = budget.take(0).await?;
    let latest = room
        .run(app.enforcement.latest_value(topic, key, partition))
        .await;
    let latest = latest.map_err(|error| match error {
        LookupError::Fetch(error) => {
            let error = ApiError::from(error);
            let partitions = app.reader.partition_count(topic).unwrap_or(0);
            match partition.is_none() && 1 < partitions && 500 <= error.problem().code.status() {
                true => error.with_advice(
                    "a lookup searches all partitions, unless it names one with `partition`",
                ),
                false => error,
            }
        }
        error => ApiError::new(error.code(), error.to_string()),
    })?;
    let Some((partition, mut stored)) = latest else {
        let key = cut(&String::from_utf8_lossy(key));
        let detail = format!("topic {topic} has no value for the key {key:?}");
        return Err(ApiError::new(Code::RecordNotFound, detail));
    };
    let mut schema_id = None;
    if params.decode {
        let decoded = app.enforcement.decode_record(topic, stored.record).await?;
        (stored.record, schema_id) = (decoded.record, decoded.schema_id);
    }

    let found = Found {
        partition,
        stored,
        schema_id,
    };
    raw(found, &budget, room)
}
