//! Takes the children of a job from its worker, and lists them.

use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::Response;
use serde::Deserialize;
use serde_json::value::RawValue;
use utoipa::IntoParams;

use super::JobPath;
use super::callers::{require_job, respond, sees_errors};
use super::workers::read_body;
use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::conn::response_budget::ResponseBudget;
use crate::consume::actions::token;
use crate::consume::queues::ROOM;
use crate::error::ApiError;
use crate::extract::{Group, Params, page_limit, parse};
use pilgrimage_api::v1::{JobList, JobSpawn, Problem, SpawnedJob};
use pilgrimage_broker::jobs::JobError;
use pilgrimage_core::record::{Format, Record};

/// A [`JobSpawn`] whose children are decoded one at a time.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Spawn<'a> {
    token: String,
    #[serde(borrow)]
    children: Vec<&'a RawValue>,
    then: SpawnedJob,
}

fn record_of(job: SpawnedJob) -> Record {
    let headers = job.headers.into_iter();
    Record {
        value: Some(String::from(Box::<str>::from(job.value)).into()),
        format: Format::Json,
        headers: headers.map(|(name, text)| (name, text.into())).collect(),
        ..Record::default()
    }
}

/// Accepts a job, and stores its children and the job that follows them, atomically.
///
/// They get the job's topic and key, and the header `job-parent` with its id. `then` is delivered once all children have
/// ended in any way. From now on, the job's id leads to `then`, and cancelling it also cancels the children.
///
/// It needs `write` on the job's topic and on `QUEUE.results`, and cluster level 10. A retry with the same token succeeds
/// again. After a refusal, the job is still locked.
#[utoipa::path(post, path = "/v1/queues/{group}/jobs/{id}/spawn", tag = "Jobs",
    params(("group" = String, Path, description = "Name of the queue"), JobPath),
    request_body = JobSpawn,
    responses(
        (status = 204, description = "The job is accepted, and its children are stored"),
        (status = 400, description = "A child is invalid, there are too many, or this job cannot have any", body = Problem, content_type = "application/problem+json"),
        (status = 404, description = "There is no such job", body = Problem, content_type = "application/problem+json"),
        (status = 409, description = "The job was cancelled, delivered again or finished", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn spawn_jobs(
    app: AdmittedApp,
    Group(queue): Group,
    JobPath { id }: JobPath,
    caller: Caller,
    request: Request,
) -> Result<StatusCode, ApiError> {
    caller.require_write(&app.features, &id.topic).await?;
    let submitted = read_body(&app, &caller, (&queue, &id), request).await?;
    let spawn: Spawn<'_> = parse(&submitted.body)?;
    let mut children = spawn.children.iter().enumerate().map(|(index, json)| {
        let child = serde_json::from_str(json.get());
        (child.map(record_of)).map_err(|error| JobError::InvalidChild(index, error.to_string()))
    });
    app.count_written(|| submitted.bytes);
    let (token, then) = (token(&spawn.token)?, record_of(spawn.then));
    app.jobs
        .spawn((&queue, &id), token, &mut children, then)
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Which page of children to list.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct ChildrenParams {
    /// Maximum number of jobs of the page.
    limit: Option<usize>,
    /// The `next_page_token` of the previous page.
    page_token: Option<String>,
}

/// Lists the children of a job in the order of its spawn, with their inputs, results and errors.
///
/// A job that follows children finds their parent's id in its header `job-parent`. It needs the rights of reading the job.
#[utoipa::path(get, path = "/v1/queues/{group}/jobs/{id}/children", tag = "Jobs",
    params(("group" = String, Path, description = "Name of the queue"), JobPath, ChildrenParams),
    responses(
        (status = 200, body = JobList),
        (status = 404, description = "There is no such job, or it has not spawned", body = Problem, content_type = "application/problem+json"),
        (status = 409, description = "The name is that of a consumer group", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn list_children(
    app: AdmittedApp,
    Group(queue): Group,
    JobPath { id }: JobPath,
    Params(params): Params<ChildrenParams>,
    caller: Caller,
    budget: ResponseBudget,
) -> Result<Response, ApiError> {
    require_job(&caller, &queue, &id).await?;
    let token = params.page_token.filter(|it| !it.is_empty());
    let skipped = token.map_or(Ok(0), |it| it.parse().map_err(|_| JobError::InvalidPage))?;
    let (limit, mut room) = (page_limit(params.limit)?, budget.take(ROOM).await?);
    let listing = async {
        let job = (app.jobs.find(&queue, id, false, caller.shared_user())).await?;
        let sees_errors = sees_errors(&caller, job.dead_letter());
        job.children(skipped, limit, sees_errors).await
    };
    let page = room.run(listing).await?;
    respond(&budget, room, &page)
}
