//! `GET …/trace`: the records of a key, and their state in every consumer.

use axum::http::{HeaderMap, Uri};
use axum::response::Response;
use serde::Deserialize;
use utoipa::IntoParams;

use super::queues::{ROOM, json_response};
use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::codec::query;
use crate::conn::response_budget::Desk;
use crate::error::ApiError;
use crate::extract::{Params, Topic, within};
use crate::schemas::ValuesHeader;
use pilgrimage_api::v1::{Problem, Trace};
use pilgrimage_broker::subscriptions::TraceRequest;
use pilgrimage_core::types::{Offset, Partition};
use pilgrimage_render::Decoded;
use pilgrimage_render::json_out::{Layout, put, put_stored};

const RECORDS_DEFAULT: usize = 20;
const RECORDS_MAX: usize = 100;

/// The key to trace, and where to search.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct TraceParams {
    /// The key: any bytes, percent-encoded.
    key: String,
    /// Maximum number of records, up to 100. Default: 20.
    limit: Option<usize>,
    /// Only this partition. Default: all.
    partition: Option<u32>,
    /// Only the records below this offset of `partition`.
    before: Option<u64>,
}

/// Lists the newest records of a key, each with its state in every group, queue and subscription.
///
/// It consumes nothing, and shows the consumers that the caller may describe. The search goes back from the end of each
/// partition for up to 5 seconds, and `search` says how far it got. A repeated request gets further.
#[utoipa::path(get, path = "/v1/topics/{topic}/trace", tag = "Records",
    params(("topic" = String, Path, description = "Name of the topic"), TraceParams, ValuesHeader),
    responses(
        (status = 200, body = Trace),
        (status = 404, body = Problem, content_type = "application/problem+json"),
        (status = 409, description = "The cluster's upgrade is not finalized", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn trace_key(
    app: AdmittedApp,
    Topic(topic): Topic,
    Params(params): Params<TraceParams>,
    uri: Uri,
    headers: HeaderMap,
    caller: Caller,
    desk: Desk,
) -> Result<Response, ApiError> {
    if params.before.is_some() && params.partition.is_none() {
        return Err(ApiError::invalid(
            "before is an offset, and needs a partition",
        ));
    }
    let request = TraceRequest {
        topic,
        limit: within(
            "limit",
            params.limit.unwrap_or(RECORDS_DEFAULT),
            RECORDS_MAX,
        )?,
        within: params
            .partition
            .map(|it| (Partition(it), params.before.map(Offset))),
        key: query::bytes(&uri, "key").unwrap_or_else(|| params.key.into()),
    };
    let room = desk.take(ROOM).await?;
    let traced = Box::pin(app.subscriptions.trace(caller.user(), &request)).await?;
    let (layout, plain) = (Layout::of_page(&headers), Decoded::default());
    let mut out = b"{\"records\":[".to_vec();
    for (index, record) in traced.records.iter().enumerate() {
        if index != 0 {
            out.push(b',');
        }
        out.extend_from_slice(b"{\"record\":{");
        put_stored(&mut out, record.partition, &record.stored, &plain, layout);
        let mut consumers = Vec::from_iter(traced.consumers.values().map(|it| &it[index]));
        consumers.sort_by_key(|it| (it.kind, it.name.as_str()));
        out.extend_from_slice(b",\"consumers\":");
        put(&mut out, &consumers);
        out.push(b'}');
    }
    out.extend_from_slice(b"],\"search\":");
    put(&mut out, &traced.search);
    out.extend_from_slice(b",\"warnings\":");
    put(&mut out, &traced.warnings);
    out.push(b'}');
    Ok(json_response(desk.hand_out(room, out.into())?.into()))
}
