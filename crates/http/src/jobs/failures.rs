//! Counts, retries and discards the dead jobs that pass a filter.

use axum::http::Uri;
use serde::Deserialize;
use utoipa::IntoParams;

use super::list::{checked_task, key_of};
use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::conn::response_budget::ResponseBudget;
use crate::consume::messages::{Consumer, LETTERS, redrive_chosen};
use crate::consume::queues::ROOM;
use crate::error::ApiError;
use crate::extract::{Group, Params, within};
use pilgrimage_api::v1::{Failures, HandledFailures, LetterState};
use pilgrimage_broker::jobs::FailureQuery;
use pilgrimage_core::types::{GroupName, Offset, Partition};
use pilgrimage_engine::queue::Settings;

/// The most dead jobs of a summary.
const COUNTED: usize = 100_000;

/// Which dead jobs to count.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct SummaryParams {
    /// Only the jobs of this task.
    task: Option<String>,
    /// Only the jobs with this key. Any bytes, percent-encoded.
    key: Option<String>,
    /// Only the jobs with this error. Its numbers, and each `#`, match any number.
    error: Option<String>,
    /// Absent = `pending`.
    #[param(inline, nullable = false)]
    letters: Option<LetterState>,
    /// Maximum number of jobs to count, 1 to 100,000; absent = 100,000.
    limit: Option<usize>,
}

/// Which dead jobs one step takes.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct StepParams {
    /// Only the jobs of this task.
    task: Option<String>,
    /// Only the jobs with this key. Any bytes, percent-encoded.
    key: Option<String>,
    /// Only the jobs with this error. Its numbers, and each `#`, match any number.
    error: Option<String>,
    /// The `until` of the previous step or of a summary; absent = the jobs that are dead now.
    until: Option<String>,
    /// Maximum number of jobs of this step, 1 to 1,000; absent = 1,000.
    limit: Option<usize>,
}

/// The queue's settings, if the caller may read its letters.
async fn readable(
    app: &AdmittedApp,
    caller: &Caller,
    queue: &GroupName,
) -> Result<Settings, ApiError> {
    let settings = app.queues.queue_settings(queue).await?;
    let topics = Vec::from_iter(settings.dead_letter.clone());
    caller.require_reads(topics).await?;
    Ok(settings)
}

/// Counts a queue's dead jobs, and groups them by error.
///
/// It reads the newest 100,000 records or 64 MiB of the dead-letter topic, and needs `read` on that.
#[utoipa::path(get, path = "/v1/queues/{group}/failures", tag = "Jobs",
    params(("group" = String, Path, description = "Name of the queue"), SummaryParams),
    responses(
        (status = 200, body = Failures),
    ))]
pub(crate) async fn summarize_failures(
    app: AdmittedApp,
    Group(queue): Group,
    Params(params): Params<SummaryParams>,
    uri: Uri,
    caller: Caller,
    budget: ResponseBudget,
) -> Result<axum::Json<Failures>, ApiError> {
    let query = FailureQuery {
        letters: params.letters.unwrap_or_default(),
        key: key_of(&uri, params.key),
        task: checked_task(params.task)?,
        error: params.error,
        only_consumed: false,
        token: None,
        limit: within("limit", params.limit.unwrap_or(COUNTED), COUNTED)?,
    };
    let settings = readable(&app, &caller, &queue).await?;
    let summary = app.jobs.summarize_failures(&queue, &settings, query);
    Ok(axum::Json(budget.take(ROOM).await?.run(summary).await?))
}

impl StepParams {
    /// The letters of this step, and the `until` of the next.
    async fn letters(
        self,
        (app, caller, budget): (&AdmittedApp, &Caller, &ResponseBudget),
        queue: &GroupName,
        uri: &Uri,
        only_consumed: bool,
    ) -> Result<(Vec<(Partition, Offset)>, Option<String>), ApiError> {
        let query = FailureQuery {
            letters: LetterState::Pending,
            key: key_of(uri, self.key),
            task: checked_task(self.task)?,
            error: self.error,
            only_consumed,
            token: self.until,
            limit: within("limit", self.limit.unwrap_or(LETTERS), LETTERS)?,
        };
        let settings = readable(app, caller, queue).await?;
        let next = app.jobs.next_failures(queue, &settings, query);
        Ok(budget.take(ROOM).await?.run(next).await?)
    }
}

/// Retries the oldest dead jobs that pass a filter, each once.
///
/// Repeat it with the same filter and the `until` of each response, until one has none. Jobs that die meanwhile are
/// left, and so are those of topics that the queue no longer consumes. It redrives their letters, which needs `read` on
/// the dead-letter topic and `write` on the queue's topics.
#[utoipa::path(post, path = "/v1/queues/{group}/failures/retry", tag = "Jobs",
    params(("group" = String, Path, description = "Name of the queue"), StepParams),
    responses(
        (status = 200, body = HandledFailures),
    ))]
pub(crate) async fn retry_failures(
    app: AdmittedApp,
    Group(queue): Group,
    Params(params): Params<StepParams>,
    uri: Uri,
    caller: Caller,
    budget: ResponseBudget,
) -> Result<axum::Json<HandledFailures>, ApiError> {
    let (letters, until) = params
        .letters((&app, &caller, &budget), &queue, &uri, true)
        .await?;
    let count = redrive_chosen(&app, Consumer::Queue(queue), &caller, &letters).await? as u64;
    Ok(axum::Json(HandledFailures { count, until }))
}

/// Discards the letters of the oldest dead jobs that pass a filter, which then cannot be retried.
///
/// Repeat it with the same filter and the `until` of each response, until one has none. Jobs that die meanwhile are
/// left. It needs `read` on the dead-letter topic.
#[utoipa::path(post, path = "/v1/queues/{group}/failures/discard", tag = "Jobs",
    params(("group" = String, Path, description = "Name of the queue"), StepParams),
    responses(
        (status = 200, body = HandledFailures),
    ))]
pub(crate) async fn discard_failures(
    app: AdmittedApp,
    Group(queue): Group,
    Params(params): Params<StepParams>,
    uri: Uri,
    caller: Caller,
    budget: ResponseBudget,
) -> Result<axum::Json<HandledFailures>, ApiError> {
    let (letters, until) = params
        .letters((&app, &caller, &budget), &queue, &uri, false)
        .await?;
    let count = match letters.is_empty() {
        true => 0,
        false => {
            app.consumers
                .queue_messages(queue)
                .discard(&letters)
                .await? as u64
        }
    };
    Ok(axum::Json(HandledFailures { count, until }))
}
