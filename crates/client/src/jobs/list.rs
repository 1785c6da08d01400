//! Lists and counts the jobs of a queue.

use reqwest::Method;

use super::Jobs;
use crate::ClientError;
use crate::keys::query_value;
use crate::queues::path;
use pilgrimage_api::v1::{Job, JobCounts, JobFilter, JobList, LetterState};

/// Which jobs [`Jobs::list_page`] returns. The default is the newest 100 in any state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListJobs {
    /// Only jobs in one of these states, unless it is empty.
    pub states: Vec<JobFilter>,
    /// Only jobs with this key.
    pub key: Option<Vec<u8>>,
    /// Only jobs of this task.
    pub task: Option<String>,
    /// Only dead jobs whose letters are in this state, the latest death first.
    pub letters: Option<LetterState>,
    /// With `letters`, only jobs with this error. Its numbers, and each `#`, match any number.
    pub error: Option<String>,
    /// The most jobs in the page, from 1 to 1,000.
    pub limit: Option<usize>,
    /// The `next_page_token` of the previous page, which had the same filters.
    pub page_token: Option<String>,
}

/// A path without a query, and the parameter `key`.
pub(super) fn with_key(path: String, key: Option<&[u8]>) -> String {
    match key {
        Some(key) => format!("{path}?key={}", query_value(key)),
        None => path,
    }
}

impl Jobs {
    /// How many jobs of this task and with this key are in each state.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`].
    pub async fn counts(
        &self,
        task: Option<&str>,
        key: Option<&[u8]>,
    ) -> Result<JobCounts, ClientError> {
        let path = with_key(path(&self.queue, "/job-counts"), key);
        let call = self.client.request(Method::GET, &path);
        call.with(|it| it.query(&[("task", task)])).json().await
    }

    /// All running and retrying jobs, with their last errors and without their progress.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`].
    pub async fn list(&self) -> Result<Vec<Job>, ClientError> {
        let (path, mut all, mut token) = (path(&self.queue, "/jobs"), Vec::new(), None);
        loop {
            let page: JobList = self.client.page(&path, token).await?;
            all.extend(page.jobs);
            token = page.next_page_token;
            if token.is_none() {
                return Ok(all);
            }
        }
    }

    /// A page of jobs, the newest first, with their inputs, results and times. Any page may be short, but only the last
    /// is empty.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn list_page(&self, which: &ListJobs) -> Result<JobList, ClientError> {
        let states = match &which.states[..] {
            [] => JobFilter::All.to_string(),
            some => Vec::from_iter(some.iter().map(JobFilter::to_string)).join(","),
        };
        let path = with_key(path(&self.queue, "/jobs"), which.key.as_deref());
        let mut token = which.page_token.clone();
        loop {
            let call = self.client.request(Method::GET, &path);
            let call = call.with(|it| {
                it.query(&[("state", &states)])
                    .query(&[("limit", which.limit)])
                    .query(&[("task", &which.task), ("error", &which.error)])
                    .query(&[("letters", which.letters)])
                    .query(&[("page_token", token)])
            });
            let page: JobList = call.json().await?;
            if !page.jobs.is_empty() || page.next_page_token.is_none() {
                return Ok(page);
            }
            token = page.next_page_token;
        }
    }
}
