//! Schedules. Their permissions depend on who owns them, so the broker checks those, not the gate.

use axum::extract::{FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};

use super::auth::caller::Caller;
use super::consume::groups::PageParams;
use super::error::ApiError;
use super::extract::{Group, Json, Params, json_body, path_param};
use super::produce::headers::trace;
use super::produce::idempotency::{once, put_replayed};
use super::produce::publish::position;
use crate::AdmittedApp;
use crate::codec::settings;
use crate::dry_run::{PreviewParams, Step};
use pilgrimage_api::v1::{
    DryRunAction, Position, Problem, Schedule, ScheduleList, ScheduleSettings, SchedulesDeclared,
    TaskSchedules,
};
use pilgrimage_broker::Once;
use pilgrimage_core::types::{Code, GroupName, InvalidName};

/// The schedule of the path.
pub(super) struct Name(GroupName);

impl<S: Sync> FromRequestParts<S> for Name {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        let name = path_param(parts, "name").await?.unwrap_or_default();
        let what = "schedule name";
        let name = GroupName::try_from(name).map_err(|error| InvalidName { what, ..error })?;
        Ok(Self(name))
    }
}

/// Creates or replaces a schedule, which writes one record at each due time.
///
/// The caller becomes its owner, and needs `write` on the topic and `read` on the name as a group. To replace another
/// owner's schedule needs `alter` on the name. Replacing keeps a pause, and pending times unless the timing changes.
#[utoipa::path(put, path = "/v1/schedules/{name}", tag = "Schedules",
    params(("name" = String, Path, description = "Name of the schedule"), PreviewParams),
    request_body = ScheduleSettings,
    responses(
        (status = 200, description = "The schedule is replaced", body = Schedule),
        (status = 201, description = "The schedule is created", body = Schedule),
        (status = 400, description = "The timing is not valid or never due, or the topic would refuse the record", body = Problem, content_type = "application/problem+json"),
    ))]
pub(super) async fn put_schedule(
    app: AdmittedApp,
    Params(params): Params<PreviewParams>,
    Name(name): Name,
    caller: Caller,
    request: Request,
) -> Result<(StatusCode, axum::Json<Schedule>), ApiError> {
    let body = json_body(request, &app.shared).await?.unwrap_or_default();
    let (settings, record) = settings::schedule(&body)?;
    let step = Step::new(DryRunAction::Put, "schedule", name.as_str()).with(&body);
    step.check_preview(&app, &caller, params.if_preview).await?;
    let (schedule, is_new) = app
        .schedules
        .as_user(caller.user())
        .put(&name, &settings, record)
        .await
        .map_err(|error| ApiError::from(error).in_topic(&settings.topic))?;
    let status = match is_new {
        true => StatusCode::CREATED,
        false => StatusCode::OK,
    };
    Ok((status, axum::Json(schedule)))
}

/// Declares the schedules of an app's tasks, as each of its workers does for as long as it runs.
///
/// Each becomes the schedule `QUEUE.cron.TASK`, and needs the rights of creating that. While releases differ, the app has
/// the schedules of all, with the settings of the one that appeared last. A schedule is deleted by a declaration that
/// finds that none has had it for a minute. From cluster level 10.
#[utoipa::path(put, path = "/v1/queues/{group}/task-schedules", tag = "Schedules",
    params(("group" = String, Path, description = "Name of the app's own queue, which need not exist")),
    request_body = TaskSchedules,
    responses(
        (status = 200, body = SchedulesDeclared),
        (status = 400, description = "A name or a timing is not valid", body = Problem, content_type = "application/problem+json"),
        (status = 409, description = "The cluster's upgrade is not finalized", body = Problem, content_type = "application/problem+json"),
    ))]
pub(super) async fn declare_task_schedules(
    app: AdmittedApp,
    Group(queue): Group,
    caller: Caller,
    Json(own): Json<TaskSchedules>,
) -> Result<axum::Json<SchedulesDeclared>, ApiError> {
    let schedules = app.schedules.as_user(caller.user());
    Ok(axum::Json(schedules.declare(&queue, &own.schedules).await?))
}

/// Describes a schedule: its settings, its next and last times, and why it cannot write.
#[utoipa::path(get, path = "/v1/schedules/{name}", tag = "Schedules",
    params(("name" = String, Path, description = "Name of the schedule")),
    responses((status = 200, body = Schedule)))]
pub(super) async fn get_schedule(
    app: AdmittedApp,
    Name(name): Name,
    caller: Caller,
) -> Result<axum::Json<Schedule>, ApiError> {
    Ok(axum::Json(
        app.schedules.as_user(caller.user()).describe(&name).await?,
    ))
}

/// Lists schedules by name, page by page.
#[utoipa::path(get, path = "/v1/schedules", tag = "Schedules", params(PageParams),
    responses((status = 200, body = ScheduleList)))]
pub(super) async fn list_schedules(
    app: AdmittedApp,
    caller: Caller,
    Params(params): Params<PageParams>,
) -> Result<axum::Json<ScheduleList>, ApiError> {
    let page = params.page()?;
    Ok(axum::Json(
        app.schedules.as_user(caller.user()).list(&page).await?,
    ))
}

/// Deletes a schedule. Its topic and its records are kept.
#[utoipa::path(delete, path = "/v1/schedules/{name}", tag = "Schedules",
    params(("name" = String, Path, description = "Name of the schedule"), PreviewParams),
    responses((status = 204, description = "The schedule is deleted")))]
pub(super) async fn delete_schedule(
    app: AdmittedApp,
    Params(params): Params<PreviewParams>,
    Name(name): Name,
    caller: Caller,
) -> Result<StatusCode, ApiError> {
    let step = Step::new(DryRunAction::Delete, "schedule", name.as_str());
    step.check_preview(&app, &caller, params.if_preview).await?;
    app.schedules.as_user(caller.user()).delete(&name).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Pauses a schedule. No time after the response is written until it is resumed.
#[utoipa::path(post, path = "/v1/schedules/{name}/pause", tag = "Schedules",
    params(("name" = String, Path, description = "Name of the schedule")),
    responses((status = 200, body = Schedule)))]
pub(super) async fn pause_schedule(
    app: AdmittedApp,
    Name(name): Name,
    caller: Caller,
) -> Result<axum::Json<Schedule>, ApiError> {
    Ok(axum::Json(
        app.schedules
            .as_user(caller.user())
            .set_paused(&name, true)
            .await?,
    ))
}

/// Resumes a schedule with its next due time. The times of the pause are not written.
#[utoipa::path(post, path = "/v1/schedules/{name}/resume", tag = "Schedules",
    params(("name" = String, Path, description = "Name of the schedule")),
    responses((status = 200, body = Schedule)))]
pub(super) async fn resume_schedule(
    app: AdmittedApp,
    Name(name): Name,
    caller: Caller,
) -> Result<axum::Json<Schedule>, ApiError> {
    Ok(axum::Json(
        app.schedules
            .as_user(caller.user())
            .set_paused(&name, false)
            .await?,
    ))
}

/// Writes a schedule's record now, even if it is paused. Its timetable does not change.
///
/// The record also has the header `schedule-manual: true`. The caller and the owner need `write` on the topic.
#[utoipa::path(post, path = "/v1/schedules/{name}/run", tag = "Schedules",
    params(
        ("name" = String, Path, description = "Name of the schedule"),
        ("Idempotency-Key" = Option<String>, Header, description = "A retry with the same key writes no second record"),
    ),
    responses((status = 200, description = "The record is written", body = Position)))]
pub(super) async fn run_schedule(
    app: AdmittedApp,
    Name(name): Name,
    caller: Caller,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let once = once(&headers, None)?;
    if matches!(once, Once::Sequence(_)) {
        return Err(ApiError::invalid(
            "a run has an idempotency key, not a sequence",
        ));
    }
    let produced = app
        .schedules
        .as_user(caller.user())
        .run_now(&name, once, trace(&headers))
        .await?;
    let placed = produced.places.first();
    let placed = placed.ok_or_else(|| ApiError::new(Code::Internal, "the record has no offset"))?;
    let mut response = axum::Json(position(placed)).into_response();
    put_replayed(&mut response, produced.replayed);
    Ok(response)
}
