//! Reading and resetting a group's offsets.

use axum::http::header::{self, HeaderMap, HeaderValue};
use axum::response::IntoResponse;

use super::groups::offset_of;
use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::dry_run::{PreviewParams, Step};
use crate::error::ApiError;
use crate::extract::{Group, Json, Params, cut};
use crate::fetch::position::From;
use pilgrimage_api::v1::{
    DryRunAction, GroupOffsets, OffsetMoved, Problem, ResetRequest, ResetResult,
};
use pilgrimage_broker::{From as Begin, OffsetReset, PartitionOffset, ResetOffsets};
use pilgrimage_core::record::Fingerprint;
use pilgrimage_core::types::{Code, Partition, TopicName};

/// What the offsets of a group are, for [`reset_offsets`] to compare (PROTOCOL G6).
fn tag_of(partitions: &[PartitionOffset]) -> String {
    let mut sum = Fingerprint::default();
    for at in partitions {
        // A tag may return to a node of another version, so this text must not change.
        let (topic, partition) = (&at.topic, at.partition);
        let text = match at.offset {
            Some(offset) => {
                format!("Some((\"{topic}\", Partition({partition}), Offset({offset})))")
            }
            None => "None".to_owned(),
        };
        sum.add_bytes(text.as_bytes());
    }
    format!("\"{:032x}\"", u128::from_le_bytes(sum.finish()))
}

/// Whether `If-Match` names the tag, if it is there at all.
fn matches(headers: &HeaderMap, tag: &str) -> bool {
    let mut wanted = headers.get_all(header::IF_MATCH).iter().peekable();
    let names = |value: &HeaderValue| {
        let value = value.to_str().unwrap_or_default();
        value.split(',').any(|one| ["*", tag].contains(&one.trim()))
    };
    wanted.peek().is_none() || wanted.any(names)
}

/// Returns a group's offsets and lag, by topic and partition.
#[utoipa::path(get, path = "/v1/groups/{group}/offsets", tag = "Groups",
    params(("group" = String, Path, description = "Name of the group")),
    responses(
        (status = 200, body = GroupOffsets, headers(("etag" = String, description = "Version of these offsets, for `If-Match`"))),
    ))]
pub(crate) async fn get_offsets(
    app: AdmittedApp,
    Group(group): Group,
) -> Result<impl IntoResponse, ApiError> {
    let described = app.groups.describe_group(&group).await?;
    let offsets = described.partitions.iter().map(offset_of).collect();
    let tag = [(header::ETAG, tag_of(&described.partitions))];
    Ok((tag, axum::Json(GroupOffsets { offsets })))
}

/// Moves a group's offsets forward or back. HTTP members continue from there; Kafka members must leave first.
///
/// With `dry_run` nothing is changed, and the response shows what would be. With `If-Match`, nothing is
/// changed if the offsets have moved since they were read: of several concurrent requests, one succeeds.
#[utoipa::path(put, path = "/v1/groups/{group}/offsets", tag = "Groups",
    params(
        ("group" = String, Path, description = "Name of the group"),
        ("if-match" = Option<String>, Header, description = "The `etag` of the offsets as they were read"),
        PreviewParams,
    ),
    request_body(content = ResetRequest),
    responses(
        (status = 200, body = ResetResult),
        (status = 412, description = "The offsets do not match `If-Match`", body = Problem, content_type = "application/problem+json"),
        (status = 416, description = "`to` is beyond the log end and looks like a time", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn reset_offsets(
    app: AdmittedApp,
    Params(params): Params<PreviewParams>,
    Group(group): Group,
    caller: Caller,
    headers: HeaderMap,
    Json(request): Json<ResetRequest>,
) -> Result<axum::Json<ResetResult>, ApiError> {
    let body = serde_json::json!(request).to_string();
    let step = Step::new(DryRunAction::Reset, "group", group.as_str()).with(body.as_bytes());
    step.check_preview(&app, &caller, params.if_preview).await?;
    let reset = wanted(&request, &app)?;
    if let Some(user) = caller.user() {
        user.authorize_group_reset(&group, &reset).await?;
    }
    let resets = match headers.contains_key(header::IF_MATCH) {
        false => app.consumers.reset_group(&group, &reset).await?,
        true => {
            let seen = app.groups.describe_group(&group).await?;
            if !matches(&headers, &tag_of(&seen.partitions)) {
                return Err(ApiError::new(
                    Code::OffsetMismatch,
                    "the group's offsets have changed since their etag was read: read them again",
                ));
            }
            app.consumers
                .reset_group_as_seen(&group, &seen, &reset)
                .await?
        }
    };
    result(resets, request.dry_run).map(axum::Json)
}

/// What a request asks for.
pub(crate) fn wanted(request: &ResetRequest, app: &AdmittedApp) -> Result<ResetOffsets, ApiError> {
    let parse = |to: &str| {
        From::parse(to, app.admin.time().now()).map_err(|_| {
            ApiError::invalid(format!(
                "to {:?} must be earliest, latest, an offset or timestamp:MILLISECONDS (or RFC 3339)",
                cut(to)
            ))
        })
    };
    let to = match request.to.as_deref().map(parse).transpose()? {
        None if request.shift == 0 => {
            return Err(ApiError::invalid(
                "give the target position: to, shift, or both",
            ));
        }
        Some(From::Each(_)) => {
            return Err(ApiError::invalid(
                "to must be one position, not one per partition",
            ));
        }
        Some(From::Every(begin)) => Some(begin),
        Some(From::At(at)) => Some(Begin::Offset(at.offset)),
        None => None,
    };
    Ok(ResetOffsets {
        topic: request
            .topic
            .as_deref()
            .map(TopicName::try_from)
            .transpose()?,
        partition: request.partition.map(Partition),
        to,
        shift: request.shift,
        dry_run: request.dry_run,
    })
}

/// What was done.
pub(crate) fn result(resets: Vec<OffsetReset>, dry_run: bool) -> Result<ResetResult, ApiError> {
    if resets.is_empty() {
        return Err(ApiError::new(
            Code::PartitionNotFound,
            "there is no such partition to set an offset in",
        ));
    }
    let offsets = resets.into_iter().map(|reset| OffsetMoved {
        topic: reset.after.topic.to_string(),
        partition: reset.after.partition.0,
        before: reset.before.map(|offset| offset.0),
        after: reset.after.offset.0,
    });
    Ok(ResetResult {
        offsets: offsets.collect(),
        dry_run,
    })
}
