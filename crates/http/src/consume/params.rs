//! The options of an acquire or a poll that may be in its query instead of its body.

use serde::Deserialize;
use utoipa::IntoParams;

use crate::error::ApiError;
use pilgrimage_api::v1::{AcquireRequest, PollRequest};

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct AcquireParams {
    /// Instead of `max` in the body.
    max: Option<usize>,
    /// The same as `max`.
    limit: Option<usize>,
    /// Instead of `lock` in the body.
    lock: Option<String>,
    /// Instead of `wait` in the body.
    wait: Option<String>,
    /// It has no effect here, and gets a warning, because programs that mean `wait` by it must not lose their messages.
    pub(super) timeout: Option<String>,
}

impl AcquireParams {
    pub(super) fn add_to(self, request: &mut AcquireRequest) -> Result<(), ApiError> {
        merge("max", self.max, &mut request.max)?;
        merge("limit", self.limit, &mut request.max)?;
        merge("lock", self.lock, &mut request.lock)?;
        merge("wait", self.wait, &mut request.wait)
    }
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct PollParams {
    /// Instead of `start` in the body.
    start: Option<String>,
    /// Instead of `limit` in the body.
    limit: Option<usize>,
    /// Instead of `max_bytes` in the body.
    max_bytes: Option<usize>,
    /// Instead of `wait` in the body.
    wait: Option<String>,
    /// Instead of `session_timeout` in the body.
    session_timeout: Option<String>,
}

impl PollParams {
    pub(super) fn add_to(self, request: &mut PollRequest) -> Result<(), ApiError> {
        merge("start", self.start, &mut request.start)?;
        merge("limit", self.limit, &mut request.limit)?;
        merge("max_bytes", self.max_bytes, &mut request.max_bytes)?;
        merge("wait", self.wait, &mut request.wait)?;
        merge(
            "session_timeout",
            self.session_timeout,
            &mut request.session_timeout,
        )
    }
}

fn merge<T: PartialEq>(name: &str, query: Option<T>, body: &mut Option<T>) -> Result<(), ApiError> {
    if query.is_some() && body.is_some() && query != *body {
        return Err(ApiError::invalid(format!(
            "{name} differs between the query and the body"
        )));
    }
    *body = query.or(body.take());
    Ok(())
}
