//! `GET …/trace`: the records of a key or a position, and their state in every consumer.

use axum::http::{HeaderMap, Uri};
use axum::response::Response;
use serde::Deserialize;
use utoipa::IntoParams;

use super::queues::{ROOM, json_response};
use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::codec::query;
use crate::conn::response_budget::ResponseBudget;
use crate::error::ApiError;
use crate::extract::{Params, Topic, within};
use crate::schemas::ValuesHeader;
use pilgrimage_api::v1::Trace;
use pilgrimage_broker::subscriptions::{TraceRequest, TraceTarget};
use pilgrimage_core::types::{Offset, Partition};
use pilgrimage_render::Decoded;
use pilgrimage_render::json_out::{Layout, put, put_stored};

const RECORDS_DEFAULT: usize = 20;
const RECORDS_MAX: usize = 100;

/// The key and where to search for it, or a position.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct TraceParams {
    /// The key: any bytes, percent-encoded. Required unless `offset` is given.
    key: Option<String>,
    /// Maximum number of records, up to 100. Default: 20.
    limit: Option<usize>,
    /// Only this partition. Default: all.
    partition: Option<u32>,
    /// Only the records below this offset of `partition`.
    before: Option<u64>,
    /// Instead of a key, the record at this offset of `partition`. If none is stored there, `records` is empty.
    offset: Option<u64>,
    /// With `true`, the subscriptions whose filter or event types exclude a record are only counted, in `excluded`.
    fold: Option<bool>,
}

impl TraceParams {
    fn target(self, uri: &Uri) -> Result<TraceTarget, ApiError> {
        let (partition, before) = (self.partition.map(Partition), self.before.map(Offset));
        let detail = match (self.key, partition, self.offset) {
            (Some(_), None, None) if before.is_some() => {
                "before is an offset, and needs a partition"
            }
            (Some(key), _, None) => {
                return Ok(TraceTarget::Key {
                    key: query::bytes(uri, "key").unwrap_or_else(|| key.into()),
                    within: partition.map(|it| (it, before)),
                    limit: within("limit", self.limit.unwrap_or(RECORDS_DEFAULT), RECORDS_MAX)?,
                });
            }
            (None, Some(partition), Some(offset)) if before.is_none() && self.limit.is_none() => {
                return Ok(TraceTarget::Position(partition, Offset(offset)));
            }
            (None, _, None) | (None, None, _) => {
                "a trace needs a key, or a partition and an offset"
            }
            _ => "offset names one record, and cannot be combined with key, before or limit",
        };
        Err(ApiError::invalid(detail))
    }
}

/// Lists a key's newest records or the record at a position, with their state in every consumer.
///
/// It consumes nothing, and shows the consumers that the caller may describe. The search goes back from the end of each
/// partition for up to 5 seconds, and `search` says how far it got. A repeated request gets further.
#[utoipa::path(get, path = "/v1/topics/{topic}/trace", tag = "Records",
    params(("topic" = String, Path, description = "Name of the topic"), TraceParams, ValuesHeader),
    responses(
        (status = 200, body = Trace),
    ))]
pub(crate) async fn trace_key(
    app: AdmittedApp,
    Topic(topic): Topic,
    Params(params): Params<TraceParams>,
    uri: Uri,
    headers: HeaderMap,
    caller: Caller,
    budget: ResponseBudget,
) -> Result<Response, ApiError> {
    let folds = params.fold == Some(true);
    let target = params.target(&uri)?;
    let request = TraceRequest { topic, target };
    let mut room = budget.take(ROOM).await?;
    let traced = room
        .run(app.subscriptions.trace(caller.user(), &request))
        .await?;
    let (layout, plain) = (Layout::of_page(&headers), Decoded::default());
    let mut out = b"{\"records\":[".to_vec();
    for (index, record) in traced.records.iter().enumerate() {
        if index != 0 {
            out.push(b',');
        }
        out.extend_from_slice(b"{\"record\":{");
        put_stored(&mut out, record.partition, &record.stored, &plain, layout);
        let mut consumers = Vec::new();
        for (name, traces) in &traced.consumers {
            let is_filtered = traced.filtered.get(name).and_then(|it| it.get(index));
            if !folds || is_filtered != Some(&true) {
                consumers.push(&traces[index]);
            }
        }
        if folds {
            out.extend_from_slice(b",\"excluded\":");
            put(&mut out, &(traced.consumers.len() - consumers.len()));
        }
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
    Ok(json_response(budget.hand_out(room, out.into())?.into()))
}
