//! Reads, waits for, cancels and retries jobs, and runs them now.

use axum::extract::Request;
use axum::response::Response;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use utoipa::IntoParams;

use super::{JobPath, events};
use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::auth::tokens;
use crate::codec::accept::prefers_to_json;
use crate::conn::holding::{closes, leave_room_for_workers};
use crate::conn::response_budget::{ResponseBudget, Room};
use crate::consume::queues::json_response;
use crate::error::ApiError;
use crate::extract::{Group, Params, wait};
use pilgrimage_api::v1::{Job, JobId, Problem, SSE};
use pilgrimage_broker::jobs::{FollowedJob, JobEvents, results_topic};
use pilgrimage_broker::{Authenticated, From};
use pilgrimage_core::auth::{AuthError, Operation, Resource};
use pilgrimage_core::types::{GroupName, Secret, TopicName};
use pilgrimage_engine::queue::Settings;
use pilgrimage_render::json_out::put;

/// How to read a job.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct JobParams {
    /// How long to wait for the job to end, such as `30s`; at most 60 s. After that, the response has its present state.
    wait: Option<String>,
    /// Adds the value of its record as `input`. That is not for a stream or a browser token.
    #[serde(default)]
    #[param(required = false)]
    input: bool,
    /// A browser token from `POST /v1/tokens`, for the topic `QUEUE.results` and the job's id as its key. With it, the
    /// job has no `key`, `unique`, `last_error` or `result_error`.
    #[param(value_type = Option<String>)]
    #[expect(dead_code, reason = "the gate has read it")]
    access_token: Option<Secret>,
    /// The header `Last-Event-ID`, as polyfills of `EventSource` send it.
    #[serde(rename = "lastEventId", alias = "evs_last_event_id")]
    last_event_id: Option<String>,
    /// Any text. Polyfills of `EventSource` add it to bypass caches.
    #[serde(rename = "r", alias = "evs_buffer_size_limit")]
    #[expect(dead_code, reason = "it asks nothing of the node")]
    cache_buster: Option<String>,
}

/// Whether the caller may see why jobs have failed, as their dead letters would tell.
pub(super) fn sees_errors(caller: &Caller, dead_letter: Option<&TopicName>) -> bool {
    caller.user().is_none_or(|user| {
        user.browser_token().is_none()
            && dead_letter.is_none_or(|it| user.may(Operation::Read, &Resource::Topic(it.clone())))
    })
}

/// The job as the caller may see it. Its key and its unique name often tell a customer, which is not for a page.
pub(super) fn shown(mut job: Job, is_page: bool) -> Job {
    if is_page {
        (job.key, job.key_base64, job.result_error) = (None, None, None);
        job.unique = None;
    }
    job
}

fn is_page(caller: &Caller) -> bool {
    caller.user().is_some_and(|it| it.browser_token().is_some())
}

/// Requires `read` on the job's topic and on the results. The gate has checked the queue, or else a token's topic.
pub(super) async fn require_job(
    caller: &Caller,
    queue: &GroupName,
    id: &JobId,
) -> Result<(), ApiError> {
    let Some(issuer) = caller.user().filter(|_| is_page(caller)) else {
        return caller
            .require_jobs(vec![id.topic.clone()], results_topic(queue)?)
            .await;
    };
    for (operation, resource) in [
        (Operation::Describe, Resource::Group(queue.clone())),
        (Operation::Read, Resource::Topic(id.topic.clone())),
    ] {
        let allowed = issuer.authorize_issuer(operation, &resource).await;
        allowed.map_err(|error| tokens::without_issuer(issuer, error))?;
    }
    Ok(())
}

pub(super) fn respond(
    budget: &ResponseBudget,
    mut room: Room,
    body: &impl Serialize,
) -> Result<Response, ApiError> {
    let mut out = Vec::new();
    put(&mut out, body);
    budget.cover(&mut room, out.len())?;
    Ok(json_response(budget.hand_out(room, out.into())?.into()))
}

async fn describe(
    budget: &ResponseBudget,
    caller: &Caller,
    job: &FollowedJob,
    with_input: bool,
) -> Result<Response, ApiError> {
    let mut room = budget.take(0).await?;
    let described = room
        .run(job.describe(sees_errors(caller, job.dead_letter()), with_input))
        .await?;
    respond(budget, room, &shown(described, is_page(caller)))
}

/// Returns a job with its progress and its result, or waits for it to end.
///
/// A job that a newer one of its unique name has replaced, or that has spawned children, is followed to its `successor`.
///
/// It needs `read` on the job's topic and on `QUEUE.results`, and for `last_error` and `stack` also on the dead-letter topic.
///
/// With `Accept: text/event-stream`, the job is followed until it ends. The event `start` has `{"attempt":N}` and voids
/// all earlier progress, each `progress` has one value, and `end` has the job. `retrying` has the `attempt` that is over
/// and when the next is `due`, and `resumed` takes that back if its worker renews an expired lock. `Last-Event-ID` resumes the stream.
#[utoipa::path(get, path = "/v1/queues/{group}/jobs/{id}", tag = "Jobs",
    params(("group" = String, Path, description = "Name of the queue"), JobPath, JobParams),
    responses(
        (status = 200, description = "In the format that Accept requests", content((Job = "application/json"), (String = "text/event-stream"))),
        (status = 404, description = "There is no such job, or its record and its result are deleted", body = Problem, content_type = "application/problem+json"),
        (status = 409, description = "The name is that of a consumer group", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn get_job(
    app: AdmittedApp,
    Group(queue): Group,
    JobPath { id }: JobPath,
    Params(params): Params<JobParams>,
    caller: Caller,
    budget: ResponseBudget,
    request: Request,
) -> Result<Response, ApiError> {
    let (parts, _) = request.into_parts();
    if tokens::only_key(caller.user(), &parts)?.is_some_and(|key| key != id.to_string()) {
        return Err(AuthError::Forbidden("the browser token is for another job".into()).into());
    }
    require_job(&caller, &queue, &id).await?;
    let wait = params
        .wait
        .as_deref()
        .map(wait)
        .transpose()?
        .unwrap_or_default();
    let (until, streams) = (Instant::now() + wait, prefers_to_json(&parts.headers, SSE));
    if streams && !wait.is_zero() {
        return Err(ApiError::invalid(
            "an event stream lasts until its job ends, so it takes no wait",
        ));
    }
    if params.input && is_page(&caller) {
        return Err(
            AuthError::Forbidden("a browser token cannot read a job's input".into()).into(),
        );
    }
    if params.input && streams {
        return Err(ApiError::invalid(
            "an event stream has no input; read that with a request of its own",
        ));
    }
    let following = app
        .jobs
        .follow(&queue, id, streams || !wait.is_zero(), caller.shared_user());
    let mut job = budget.take(0).await?.run(following).await?;
    // Pages have places of their own.
    if job.may_wait()
        && !is_page(&caller)
        && let Err(refusal) = leave_room_for_workers(&app.budgets, parts.version)
    {
        return Ok(closes(refusal, parts.version));
    }
    if streams {
        let header = parts
            .headers
            .get("last-event-id")
            .map(|it| it.to_str().unwrap_or("?"));
        let last = header
            .into_iter()
            .chain(params.last_event_id.as_deref())
            .find(|id| !id.is_empty());
        let sees_errors = sees_errors(&caller, job.dead_letter());
        let events = JobEvents::new(job, last, sees_errors)?;
        return Ok(events::respond(
            events,
            last,
            budget,
            is_page(&caller),
            app.shared.stop.clone(),
        ));
    }
    if !wait.is_zero() {
        job.wait(until, &app.shared.stop).await?;
    }
    describe(&budget, &caller, &job, params.input).await
}

/// Cancels a job in any state, and returns it. One that has ended stays as it is.
///
/// That also cancels its children and the job that follows them. The worker of a running job learns of it when it renews its lock. It needs the rights of reading the job.
#[utoipa::path(post, path = "/v1/queues/{group}/jobs/{id}/cancel", tag = "Jobs",
    params(("group" = String, Path, description = "Name of the queue"), JobPath),
    responses(
        (status = 200, description = "The job is `cancelled`, or has the state in which it had ended", body = Job),
        (status = 404, description = "There is no such job", body = Problem, content_type = "application/problem+json"),
        (status = 409, description = "The name is that of a consumer group", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn cancel_job(
    app: AdmittedApp,
    Group(queue): Group,
    JobPath { id }: JobPath,
    caller: Caller,
    budget: ResponseBudget,
) -> Result<Response, ApiError> {
    require_job(&caller, &queue, &id).await?;
    let mut job = budget
        .take(0)
        .await?
        .run(app.jobs.follow(&queue, id, false, caller.shared_user()))
        .await?;
    // Only a queue can remember the cancellation, so it is created as its first worker would create it.
    if job.awaits_queue() {
        let settings = Settings::of(&queue);
        caller
            .require(Operation::Create, Resource::Group(queue.clone()))
            .await?;
        if let Some(user) = caller.user() {
            user.authorize_queue(&settings).await?;
        }
        app.queues
            .create_for_worker(&queue, settings, From::Earliest)
            .await?;
    }
    job.cancel().await?;
    describe(&budget, &caller, &job, false).await
}

/// Runs a dead or cancelled job again, and returns the new job.
///
/// The old job keeps its state, and names the new one as `retried_as`. Its dead letter counts as redriven. Repeating the
/// request returns the same new job. It needs `write` on the job's topic, and the rights of reading the job.
#[utoipa::path(post, path = "/v1/queues/{group}/jobs/{id}/retry", tag = "Jobs",
    params(("group" = String, Path, description = "Name of the queue"), JobPath),
    responses(
        (status = 200, description = "The new job", body = Job),
        (status = 404, description = "There is no such job", body = Problem, content_type = "application/problem+json"),
        (status = 409, description = "The job is neither dead nor cancelled, its letter was discarded, or a newer record has replaced it", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn retry_job(
    app: AdmittedApp,
    Group(queue): Group,
    JobPath { id }: JobPath,
    caller: Caller,
    budget: ResponseBudget,
) -> Result<Response, ApiError> {
    require_job(&caller, &queue, &id).await?;
    let mut room = budget.take(0).await?;
    let follow = |id| app.jobs.follow(&queue, id, false, caller.shared_user());
    let writes = |id: &JobId| caller.require(Operation::Write, Resource::Topic(id.topic.clone()));
    writes(&id).await?;
    let mut old = room.run(follow(id)).await?;
    // Its successor may be in another topic.
    writes(old.id()).await?;
    let topic = old.id().topic.clone();
    let permit = Authenticated::redrive_permit(caller.user(), |it| *it == topic);
    let retrying = async { follow(old.retry(&permit).await?).await };
    let new = room.run(retrying).await?;
    drop(room);
    describe(&budget, &caller, &new, false).await
}

/// Ends the delay or the backoff of a job, and returns it. In any other state, it stays as it is.
///
/// The job keeps its id, and the queue's limits and the order of its key still apply. It needs the rights of reading the job.
#[utoipa::path(post, path = "/v1/queues/{group}/jobs/{id}/run", tag = "Jobs",
    params(("group" = String, Path, description = "Name of the queue"), JobPath),
    responses(
        (status = 200, body = Job),
        (status = 404, description = "There is no such job or queue", body = Problem, content_type = "application/problem+json"),
        (status = 409, description = "The queue needs the job's key, and has not come to it yet", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn run_job(
    app: AdmittedApp,
    Group(queue): Group,
    JobPath { id }: JobPath,
    caller: Caller,
    budget: ResponseBudget,
) -> Result<Response, ApiError> {
    require_job(&caller, &queue, &id).await?;
    let following = app.jobs.follow(&queue, id, false, caller.shared_user());
    let mut job = budget.take(0).await?.run(following).await?;
    job.run_now().await?;
    describe(&budget, &caller, &job, false).await
}
