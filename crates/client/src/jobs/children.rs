//! Spawns the children of a job, and lists their outcomes.

use reqwest::Method;

use super::Jobs;
use crate::ClientError;
use pilgrimage_api::v1::{JobId, JobList, JobSpawn, SpawnedJob};

impl Jobs {
    /// Accepts a job that was acquired with `token`, and stores up to 100,000 children and the job that runs once they
    /// have all ended, atomically. From then on, `id` leads to `then`.
    ///
    /// # Errors
    /// `invalid_request` if the job is a child itself; otherwise as [`store_result`](Self::store_result).
    pub async fn spawn(
        &self,
        id: &JobId,
        token: &str,
        children: &[SpawnedJob],
        then: &SpawnedJob,
    ) -> Result<(), ClientError> {
        let body = JobSpawn {
            token: token.to_owned(),
            children: children.to_vec(),
            then: then.clone(),
        };
        let path = self.path(id, "/spawn");
        let call = self.client.request(Method::POST, &path).repeatable(true);
        call.with(|call| call.json(&body)).answer().await.map(drop)
    }

    /// A page of a job's children in the order of its spawn, with their inputs, results and errors. `limit` is from 1 to
    /// 1,000, and `page_token` is the `next_page_token` of the previous page. A `then` finds its parent's id in its header
    /// [`JOB_PARENT`](crate::record::JOB_PARENT).
    ///
    /// # Errors
    /// As [`get`](Self::get), also if the job has not spawned.
    pub async fn children(
        &self,
        parent: &JobId,
        limit: usize,
        page_token: Option<&str>,
    ) -> Result<JobList, ClientError> {
        let call = self
            .client
            .request(Method::GET, &self.path(parent, "/children"));
        let call = call.with(|it| {
            it.query(&[("limit", limit)])
                .query(&[("page_token", page_token)])
        });
        call.json().await
    }
}
