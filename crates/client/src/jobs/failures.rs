//! Counts, retries and discards the dead jobs that pass a filter.

use std::time::Duration;

use reqwest::Method;

use super::Jobs;
use super::list::with_key;
use crate::queues::path;
use crate::{Call, ClientError};
use pilgrimage_api::v1::{Failures, HandledFailures};
use pilgrimage_core::types::Outcome;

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

/// How many dead jobs were retried or discarded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct HandledCount {
    /// The jobs that the node has reported.
    pub count: u64,
    /// False if a response was lost, so that there may have been more.
    pub is_exact: bool,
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

    /// Retries these dead jobs, each once, and returns their number. Jobs that die meanwhile are left.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`]. A retry is safe, and takes the rest.
    pub async fn retry_failures(
        &self,
        filter: &FailureFilter,
    ) -> Result<HandledCount, ClientError> {
        self.in_steps("/failures/retry", filter).await
    }

    /// Discards the letters of these dead jobs, and returns their number. Jobs that die meanwhile are left.
    ///
    /// # Errors
    /// As [`retry_failures`](Self::retry_failures).
    pub async fn discard_failures(
        &self,
        filter: &FailureFilter,
    ) -> Result<HandledCount, ClientError> {
        self.in_steps("/failures/discard", filter).await
    }

    async fn in_steps(
        &self,
        route: &str,
        filter: &FailureFilter,
    ) -> Result<HandledCount, ClientError> {
        let (mut count, mut is_exact, mut until) = (0, true, None::<String>);
        loop {
            let call = || {
                let call = self.failures_call(Method::POST, route, filter);
                call.waiting(STEP_TIMEOUT)
                    .with(|it| it.query(&[("until", &until)]))
            };
            let step: HandledFailures = match call().json().await {
                // Without an end, a second attempt could take jobs that the first has retried, and that have died again.
                Err(error)
                    if until.is_some()
                        && error.retryable()
                        && error.outcome() != Outcome::Refused =>
                {
                    is_exact = false;
                    call().repeatable(true).json().await?
                }
                step => step?,
            };
            (count, until) = (count + step.count, step.until);
            if until.is_none() {
                return Ok(HandledCount { count, is_exact });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{json, peer};

    #[tokio::test]
    async fn a_total_says_that_the_response_to_a_step_was_lost() {
        let first = json("200 OK", r#"{"count":3,"until":"a"}"#);
        let last = json("200 OK", r#"{"count":2}"#);
        for (lost, is_exact) in [(vec![], true), (vec![Vec::new()], false)] {
            let (client, _) = peer([vec![first.clone()], lost, vec![last.clone()]].concat()).await;
            let (jobs, all) = (client.jobs(&"q".parse().unwrap()), FailureFilter::default());
            let total = jobs.retry_failures(&all).await.unwrap();
            assert_eq!(total, HandledCount { count: 5, is_exact });
        }
    }
}
