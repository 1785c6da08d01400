//! Takes the progress and the results of jobs from their workers.

use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse;
use bytes::Bytes;
use serde::de::DeserializeOwned;

use super::{JobPath, level_header};
use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::codec::growth::Growth;
use crate::consume::actions::token;
use crate::consume::completions::value_or_error;
use crate::error::ApiError;
use crate::extract::{Group, expect_json, parse, within};
use crate::produce::idempotency::once;
use pilgrimage_api::v1::{JobId, JobProgress, JobResult, Problem};
use pilgrimage_broker::Once;
use pilgrimage_broker::jobs::{Completion, results_topic};
use pilgrimage_core::record::well_formed_json;
use pilgrimage_core::types::{GroupName, limits};

const MAX_VALUES: usize = 10_000;
/// What a value takes as a record, besides its text.
const RECORD_BYTES: usize = 512;

/// The body of a worker's request.
pub(super) struct Submitted<T> {
    pub(super) body: T,
    headers: HeaderMap,
    pub(super) bytes: usize,
    /// Holds the memory of the body's copies.
    growth: Growth,
}

async fn read<T: DeserializeOwned>(
    app: &AdmittedApp,
    caller: &Caller,
    job: (&GroupName, &JobId),
    request: Request,
) -> Result<Submitted<T>, ApiError> {
    let json = read_body(app, caller, job, request).await?;
    Ok(Submitted {
        body: parse(&json.body)?,
        headers: json.headers,
        bytes: json.bytes,
        growth: json.growth,
    })
}

pub(super) async fn read_body(
    app: &AdmittedApp,
    caller: &Caller,
    (queue, id): (&GroupName, &JobId),
    request: Request,
) -> Result<Submitted<Bytes>, ApiError> {
    // The token shows that the caller has acquired the job, so the queue's other topics do not matter.
    caller.require_reads(vec![id.topic.clone()]).await?;
    caller
        .require_write(&app.features, &results_topic(queue)?)
        .await?;
    let (parts, body) = request.into_parts();
    expect_json(&parts.headers)?;
    let (bytes, _share) = app
        .read_body(&parts.headers, body, limits::TRANSACTION_BYTES)
        .await?;
    let bytes = well_formed_json(bytes);
    let mut growth = Growth::new(app, 0);
    // A value is copied out of the body and into a batch, and a result into the coordinator's state and log.
    growth.reserve_copies(4 * bytes.len())?;
    Ok(Submitted {
        body: bytes.slice_ref(bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&bytes)),
        headers: parts.headers,
        bytes: bytes.len(),
        growth,
    })
}

/// Adds values to the progress of a running job.
///
/// They are appended to the topic `QUEUE.results`, on which it needs `write`, with the job's id as their key.
/// The response has the header `Pilgrimage-Cluster-Level`, as that of an acquire does.
#[utoipa::path(post, path = "/v1/queues/{group}/jobs/{id}/progress", tag = "Jobs",
    params(
        ("group" = String, Path, description = "Name of the queue"),
        JobPath,
        ("Idempotency-Key" = Option<String>, Header, description = "A retry with the same key is stored once; 1 to 255 characters"),
    ),
    request_body = JobProgress,
    responses(
        (status = 204, description = "The values are stored"),
        (status = 404, description = "There is no such job", body = Problem, content_type = "application/problem+json"),
        (status = 409, description = "The job was cancelled, delivered again or finished", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn add_job_progress(
    app: AdmittedApp,
    Group(queue): Group,
    JobPath { id }: JobPath,
    caller: Caller,
    request: Request,
) -> impl IntoResponse {
    (
        level_header(&app),
        add_progress(app, (queue, id), caller, request).await,
    )
}

async fn add_progress(
    app: AdmittedApp,
    (queue, id): (GroupName, JobId),
    caller: Caller,
    request: Request,
) -> Result<StatusCode, ApiError> {
    let mut submitted = read::<JobProgress>(&app, &caller, (&queue, &id), request).await?;
    let (token, values) = (token(&submitted.body.token)?, submitted.body.values);
    within("the number of values", values.len().max(1), MAX_VALUES)?;
    submitted.growth.reserve(RECORD_BYTES * values.len())?;
    let once = match once(&submitted.headers, None)? {
        Once::Sequence(_) => {
            return Err(ApiError::invalid(
                "progress has an idempotency key, not a sequence",
            ));
        }
        once => once,
    };
    // Workers send no values before their first acquire, to learn what every result would meet.
    if values.is_empty() {
        app.jobs
            .check_results_topic(&results_topic(&queue)?)
            .await?;
    }
    app.count_written(|| submitted.bytes);
    app.jobs
        .add_progress((&queue, &id), token, values, once)
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Stores the result of a job and accepts the job, atomically.
///
/// The result is appended to the topic `QUEUE.results`, on which it needs `write`, with the key `ID/result`. A retry
/// with the same token and value succeeds again. After a refusal, the job is still locked.
///
/// It responds once that topic has the result. If the topic is unavailable, it fails with `ack_timeout`, but the job
/// is done and its result is appended later. The list `complete` of an acknowledgement is faster, and takes many results.
#[utoipa::path(post, path = "/v1/queues/{group}/jobs/{id}/result", tag = "Jobs",
    params(("group" = String, Path, description = "Name of the queue"), JobPath),
    request_body = JobResult,
    responses(
        (status = 204, description = "The job is done, and has this result"),
        (status = 404, description = "There is no such job", body = Problem, content_type = "application/problem+json"),
        (status = 409, description = "The job was cancelled, delivered again or finished", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn store_job_result(
    app: AdmittedApp,
    Group(queue): Group,
    JobPath { id }: JobPath,
    caller: Caller,
    request: Request,
) -> Result<StatusCode, ApiError> {
    let submitted = read::<JobResult>(&app, &caller, (&queue, &id), request).await?;
    let token = token(&submitted.body.token)?;
    app.count_written(|| submitted.bytes);
    let completion = Completion {
        id,
        token,
        value: value_or_error(submitted.body.value, submitted.body.error)?,
        has_progress: true,
    };
    app.jobs.store_result(&queue, completion).await?;
    Ok(StatusCode::NO_CONTENT)
}
