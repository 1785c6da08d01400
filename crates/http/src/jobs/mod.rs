//! The routes of jobs: for their callers, their workers and the pages that follow them.

pub(super) mod callers;
pub(super) mod children;
mod endings;
mod events;
pub(super) mod failures;
pub(super) mod list;
pub(super) mod submit;
mod terms;
pub(super) mod workers;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue};
use utoipa::IntoParams;

use crate::AdmittedApp;
use crate::error::ApiError;
use crate::extract::{cut, path_param};
use pilgrimage_api::v1::{HEADER_CLUSTER_LEVEL, JobId};

/// The job of the path.
#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
pub(crate) struct JobPath {
    /// The job's id: `TOPIC:PARTITION:OFFSET:TIMESTAMP` of its record, as a write or an acquire has returned them.
    #[param(value_type = String)]
    id: JobId,
}

impl<S: Sync> FromRequestParts<S> for JobPath {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        let text = path_param(parts, "id").await?.unwrap_or_default();
        let id = text
            .parse()
            .map_err(|error| ApiError::invalid(format!("{:?}: {error}", cut(&text))))?;
        Ok(Self { id })
    }
}

/// The header that tells a worker which fields it may send.
pub(crate) fn level_header(app: &AdmittedApp) -> [(HeaderName, HeaderValue); 1] {
    [(
        const { HeaderName::from_static(HEADER_CLUSTER_LEVEL) },
        app.jobs.cluster_level().into(),
    )]
}

/// Whether this is a route on which callers wait for jobs.
pub(crate) fn is_wait_path(path: &str) -> bool {
    is_job_path(path) || path.starts_with("/v1/queues/") && path.ends_with("/jobs")
}

/// Whether this is `/v1/queues/QUEUE/jobs/ID`.
pub(crate) fn is_job_path(path: &str) -> bool {
    let rest = path
        .strip_prefix("/v1/queues/")
        .and_then(|rest| rest.split_once('/'));
    rest.and_then(|(_, rest)| rest.strip_prefix("jobs/"))
        .is_some_and(|id| !id.contains('/'))
}
