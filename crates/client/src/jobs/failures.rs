//! Counts, retries and discards the dead jobs that pass a filter.

use std::time::Duration;

use reqwest::Method;

use super::Jobs;
use super::list::with_key;
use crate::queues::path;
use crate::{Call, ClientError};
use pilgrimage_api::v1::{Failures, HandledFailures};

/// The additional time for a step, because a node may have to redrive its letters one after another.
const STEP_TIMEOUT: Duration = Duration::from_secs(50);

/// Which dead jobs with a pending letter are meant. The default is all of them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct FailureFilter {
    /// Only jobs with this key.
    pub key: Option<Vec<u8>>,
    /// Only jobs of this task.
    pub task: Option<String>,
    /// Only jobs with this error. Its numbers, and each `#`, match any number.
    pub error: Option<String>,
}

impl Jobs {
    fn failures_call(&self, method: Method, route: &str, filter: &FailureFilter) -> Call<'_> {
        let path = with_key(path(&self.queue, route), filter.key.as_deref());
        let call = self.client.request(method, &path);
        call.with(|it| it.query(&[("task", &filter.task), ("error", &filter.error)]))
    }

    /// Counts these dead jobs, and groups them by error.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`].
    pub async fn failures(&self, filter: &FailureFilter) -> Result<Failures, ClientError> {
        let call = self.failures_call(Method::GET, "/failures", filter);
        call.json().await
    }

    /// Retries these dead jobs, each once, and returns their number. That leaves out a step whose response was lost.
    /// Jobs that die meanwhile are left.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`]. A retry is safe, and takes the rest.
    pub async fn retry_failures(&self, filter: &FailureFilter) -> Result<u64, ClientError> {
        self.in_steps("/failures/retry", filter).await
    }

    /// Discards the letters of these dead jobs, and returns their number. Jobs that die meanwhile are left.
    ///
    /// # Errors
    /// As [`retry_failures`](Self::retry_failures).
    pub async fn discard_failures(&self, filter: &FailureFilter) -> Result<u64, ClientError> {
        self.in_steps("/failures/discard", filter).await
    }

    async fn in_steps(&self, route: &str, filter: &FailureFilter) -> Result<u64, ClientError> {
        let (mut total, mut until) = (0, None::<String>);
        loop {
            let call = self.failures_call(Method::POST, route, filter);
            // Without an end, a second attempt could take jobs that the first has retried, and that have died again.
            let call = call.repeatable(until.is_some()).waiting(STEP_TIMEOUT);
            let call = call.with(|it| it.query(&[("until", until)]));
            let step: HandledFailures = call.json().await?;
            (total, until) = (total + step.count, step.until);
            if until.is_none() {
                return Ok(total);
            }
        }
    }
}
