//! Lists and counts the jobs of a queue.

use axum::http::Uri;
use axum::response::Response;
use bytes::Bytes;
use serde::Deserialize;
use utoipa::IntoParams;

use super::callers::{respond, sees_errors};
use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::codec::query;
use crate::conn::response_budget::ResponseBudget;
use crate::consume::messages::page_start;
use crate::consume::queues::{ROOM, defaults};
use crate::error::ApiError;
use crate::extract::{Group, Params, cut, page_limit};
use pilgrimage_api::v1::{JobCounts, JobFilter, JobList, LetterState, Problem};
use pilgrimage_broker::jobs::{FailureQuery, JobError, JobQuery, results_topic};
use pilgrimage_core::record::task_name;
use pilgrimage_core::types::Code;

/// Which page of jobs to list.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct JobListParams {
    /// Maximum number of jobs of the page.
    limit: Option<usize>,
    /// The `next_page_token` of the previous page.
    page_token: Option<String>,
    /// One or more of `all`, `waiting`, `delayed`, `running`, `retrying`, `done`, `dead`, `cancelled` and `expired`,
    /// separated by commas. A retrying job also counts as delayed until it is due, and then as waiting.
    state: Option<String>,
    /// Only the jobs with this key. Any bytes, percent-encoded.
    key: Option<String>,
    /// Only the jobs of this task. It has no index, so a rare one may take many pages.
    task: Option<String>,
    /// Only the dead jobs whose letters are in this state, the latest death first. They are read from their letters, so
    /// their records may be deleted. It needs `read` only on the dead-letter topic.
    #[param(inline, nullable = false)]
    letters: Option<LetterState>,
    /// With `letters`, only the jobs with this error. Its numbers, and each `#`, match any number.
    error: Option<String>,
}

/// Which jobs to count.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct JobCountParams {
    /// Only the jobs with this key. Any bytes, percent-encoded.
    key: Option<String>,
    /// Only the jobs of this task.
    task: Option<String>,
}

pub(super) fn checked_task(task: Option<String>) -> Result<Option<String>, ApiError> {
    if let Some(task) = &task {
        task_name(task).map_err(|error| ApiError::invalid(format!("{:?}: {error}", cut(task))))?;
    }
    Ok(task)
}

/// The bytes of the parameter `key`, which need not be text.
pub(super) fn key_of(uri: &Uri, text: Option<String>) -> Option<Bytes> {
    text.map(|text| query::bytes(uri, "key").unwrap_or_else(|| text.into()))
}

fn states(text: &str) -> Result<Vec<JobFilter>, ApiError> {
    let mut states = Vec::new();
    for name in text.split(',') {
        let state = name
            .parse()
            .map_err(|error| ApiError::invalid(format!("{:?}: {error}", cut(name))))?;
        if !states.contains(&state) {
            states.push(state);
        }
    }
    Ok(states)
}

/// Lists the running and retrying jobs of a queue with their last errors, or its jobs by state, key and task.
///
/// It needs `read` on the queue's topics, and for `last_error` also on its dead-letter topic.
///
/// With `state`, `key` or `task`, the newest job comes first, and each has its input, its result and its times. That also needs
/// `read` on `QUEUE.results`. If the queue does not exist, the records of its topic are listed as waiting.
#[utoipa::path(get, path = "/v1/queues/{group}/jobs", tag = "Jobs",
    params(("group" = String, Path, description = "Name of the queue"), JobListParams),
    responses(
        (status = 200, body = JobList),
        (status = 409, description = "The name is that of a consumer group", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn list_jobs(
    app: AdmittedApp,
    Group(queue): Group,
    Params(params): Params<JobListParams>,
    uri: Uri,
    caller: Caller,
    budget: ResponseBudget,
) -> Result<Response, ApiError> {
    let (key, task) = (key_of(&uri, params.key), checked_task(params.task)?);
    let is_search =
        params.state.is_some() || key.is_some() || task.is_some() || params.letters.is_some();
    let (states, limit) = (
        states(params.state.as_deref().unwrap_or("all"))?,
        page_limit(params.limit)?,
    );
    if params.letters.is_none() && params.error.is_some() {
        return Err(ApiError::invalid(
            "error needs letters=pending or letters=handled",
        ));
    }
    if params.letters.is_some() && !matches!(states[..], [JobFilter::All | JobFilter::Dead]) {
        return Err(ApiError::invalid(
            "only dead jobs have letters, so state must be dead",
        ));
    }
    let from = params.page_token.as_deref().filter(|_| !is_search);
    let from = from
        .map(|it| page_start(it).ok_or(JobError::InvalidPage))
        .transpose()?;
    let settings = match app.queues.queue_settings(&queue).await {
        Err(error) if is_search && error.code() == Code::GroupNotFound => defaults(&queue)?,
        settings => settings?,
    };
    let topics = Vec::from_iter(app.queues.with_priorities(&queue, settings.topics.clone()));
    let letter_topic = Vec::from_iter(settings.dead_letter.clone());
    match is_search {
        _ if params.letters.is_some() => caller.require_reads(letter_topic).await?,
        true => caller.require_jobs(topics, results_topic(&queue)?).await?,
        false => caller.require_reads(topics).await?,
    }
    let sees_errors = sees_errors(&caller, settings.dead_letter.as_ref());
    let mut room = budget.take(ROOM).await?;
    let page_token = params.page_token.filter(|it| !it.is_empty());
    let page = if let Some(letters) = params.letters {
        let query = FailureQuery {
            letters,
            key,
            task,
            error: params.error,
            only_consumed: false,
            token: page_token,
            limit,
        };
        room.run(app.jobs.list_failures(&queue, &settings, query))
            .await?
    } else if is_search {
        let query = JobQuery {
            states,
            key,
            task,
            page_token,
            limit,
            sees_errors,
        };
        room.run(app.jobs.search(&queue, &settings, query)).await?
    } else {
        room.run(app.jobs.list(&queue, from, limit, sees_errors))
            .await?
    };
    respond(&budget, room, &page)
}

/// Counts the jobs that the list of each state has.
///
/// With `task`, only the newest 10,000 records are searched, and with `key` the newest 1,000 of that key. `at_least`
/// says if there are more. It needs `read` on the queue's topics.
#[utoipa::path(get, path = "/v1/queues/{group}/job-counts", tag = "Jobs",
    params(("group" = String, Path, description = "Name of the queue"), JobCountParams),
    responses(
        (status = 200, body = JobCounts),
    ))]
pub(crate) async fn count_jobs(
    app: AdmittedApp,
    Group(queue): Group,
    Params(params): Params<JobCountParams>,
    uri: Uri,
    caller: Caller,
    budget: ResponseBudget,
) -> Result<axum::Json<JobCounts>, ApiError> {
    let (key, task) = (key_of(&uri, params.key), checked_task(params.task)?);
    let settings = app.queues.queue_settings(&queue).await?;
    let topics = Vec::from_iter(app.queues.with_priorities(&queue, settings.topics.clone()));
    caller.require_reads(topics).await?;
    let counting = app
        .jobs
        .count(&queue, &settings, task.as_deref(), key.as_ref());
    Ok(axum::Json(budget.take(ROOM).await?.run(counting).await?))
}
