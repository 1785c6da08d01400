//! Queues: acquire messages, say what became of them, look, change.

use std::time::Duration;

use reqwest::Method;

use super::{Client, ClientError};
use pilgrimage_api::v1::{
    AcknowledgeRequest, Acknowledged, AcquireRequest, Acquired, DeadLetters, Queue, QueueList,
    QueuePatch, QueueReport, RedriveRequest, Redriven, Release, ResetRequest, ResetResult,
};
use pilgrimage_core::types::GroupName;

pub(super) fn path(queue: &GroupName, what: &str) -> String {
    format!("/v1/queues/{queue}{what}")
}

impl Client {
    /// Messages for one consumer, which has them to itself until their lock ends. `wait` is how long
    /// the request asks the node to wait.
    ///
    /// # Errors
    /// Any [`ClientError`]. What an answer that was lost had in it comes again when its lock ends.
    pub async fn acquire(
        &self,
        queue: &GroupName,
        request: &AcquireRequest,
        wait: Duration,
    ) -> Result<Acquired, ClientError> {
        self.send_acquire(queue, request, wait).await
    }

    pub(super) async fn send_acquire(
        &self,
        queue: &GroupName,
        request: &(impl serde::Serialize + Sync),
        wait: Duration,
    ) -> Result<Acquired, ClientError> {
        self.request(Method::POST, &path(queue, "/acquire"))
            .with(|call| self.with_value_options(call).json(request))
            .waiting(wait)
            .json()
            .await
    }

    /// Says what became of messages.
    ///
    /// # Errors
    /// Any [`ClientError`]; repeating it is safe.
    pub async fn acknowledge(
        &self,
        queue: &GroupName,
        request: &AcknowledgeRequest,
    ) -> Result<Acknowledged, ClientError> {
        self.send_acknowledgements(queue, request).await
    }

    pub(super) async fn send_acknowledgements(
        &self,
        queue: &GroupName,
        request: &(impl serde::Serialize + Sync),
    ) -> Result<Acknowledged, ClientError> {
        self.request(Method::POST, &path(queue, "/acknowledge"))
            .with(|call| call.json(request))
            .repeatable(true)
            .json()
            .await
    }

    /// Makes a queue, or changes settings of one that is there.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn put_queue(
        &self,
        queue: &GroupName,
        patch: &QueuePatch,
    ) -> Result<Queue, ClientError> {
        self.request(Method::PUT, &path(queue, ""))
            .with(|call| call.json(patch))
            .json()
            .await
    }

    /// As [`put_queue`](Self::put_queue), and gives up the unfinished messages of the topics that it removes.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn force_put_queue(
        &self,
        queue: &GroupName,
        patch: &QueuePatch,
    ) -> Result<Queue, ClientError> {
        let call = self.request(Method::PUT, &path(queue, ""));
        let call = call.with(|request| request.query(&[("force", true)]).json(patch));
        call.json().await
    }

    /// What holds a queue back, its workers, and the age of its oldest due message.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`].
    /// It fails while a partition's leader does not respond, and does not wait for a retry.
    pub async fn queue_report(&self, queue: &GroupName) -> Result<QueueReport, ClientError> {
        let call = self.request(Method::GET, &path(queue, "/report"));
        call.once().json().await
    }

    /// Makes a queue look empty until it is resumed. Writes and acknowledgements continue.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`].
    pub async fn pause_queue(&self, queue: &GroupName) -> Result<Queue, ClientError> {
        let call = self.request(Method::POST, &path(queue, "/pause"));
        call.repeatable(true).json().await
    }

    /// Resumes a paused queue.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`].
    pub async fn resume_queue(&self, queue: &GroupName) -> Result<Queue, ClientError> {
        let call = self.request(Method::POST, &path(queue, "/resume"));
        call.repeatable(true).json().await
    }

    /// Releases messages with reasons, which their dead letters show.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn release(
        &self,
        queue: &GroupName,
        messages: &[Release],
    ) -> Result<Acknowledged, ClientError> {
        let request = serde_json::json!({"release": messages});
        self.send_acknowledgements(queue, &request).await
    }

    /// All queues, by name.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn queues(&self) -> Result<QueueList, ClientError> {
        self.queue_pages("/v1/queues").await
    }

    /// As [`queues`](Self::queues), with the `details` of each.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn queues_with_details(&self) -> Result<QueueList, ClientError> {
        self.queue_pages("/v1/queues?details=true").await
    }

    async fn queue_pages(&self, path: &str) -> Result<QueueList, ClientError> {
        let mut all: QueueList = self.page(path, None).await?;
        while let Some(token) = all.next_page_token {
            let page: QueueList = self.page(path, Some(token)).await?;
            all.queues.extend(page.queues);
            all.missing = all.missing.or(page.missing);
            all.next_page_token = page.next_page_token;
        }
        Ok(all)
    }

    /// What a queue does, and where its messages are.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`].
    pub async fn queue(&self, queue: &GroupName) -> Result<Queue, ClientError> {
        self.request(Method::GET, &path(queue, "")).json().await
    }

    /// Forgets a queue. Its topics stay.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`].
    pub async fn delete_queue(&self, queue: &GroupName) -> Result<(), ClientError> {
        self.request(Method::DELETE, &path(queue, ""))
            .answer()
            .await
            .map(drop)
    }

    /// Deletes a queue without waiting for dead letters that are still being copied. They are lost.
    ///
    /// # Errors
    /// As [`delete_queue`](Self::delete_queue).
    pub async fn force_delete_queue(&self, queue: &GroupName) -> Result<(), ClientError> {
        let call = self.request(Method::DELETE, &path(queue, ""));
        let call = call.with(|request| request.query(&[("force", true)]));
        call.answer().await.map(drop)
    }

    /// Sends dead letters back to the topics that they came from, for this queue only.
    ///
    /// # Errors
    /// Any [`ClientError`]; repeating it is safe.
    pub async fn redrive(
        &self,
        queue: &GroupName,
        request: &RedriveRequest,
    ) -> Result<Redriven, ClientError> {
        let messages = self.queue_messages(queue);
        messages.redrive_pending(request).await
    }

    /// The newest dead letters of a queue, at most `limit` and 16 MiB of them, the oldest first.
    ///
    /// # Errors
    /// `group_not_found`; any [`ClientError`].
    pub async fn dead_letters(
        &self,
        queue: &GroupName,
        limit: usize,
    ) -> Result<DeadLetters, ClientError> {
        self.request(Method::GET, &path(queue, "/dead-letters"))
            .with(|call| call.query(&[("limit", limit)]))
            .json()
            .await
    }

    /// Lets a queue begin anew elsewhere.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn reset_queue(
        &self,
        queue: &GroupName,
        request: &ResetRequest,
    ) -> Result<ResetResult, ClientError> {
        self.request(Method::PUT, &path(queue, "/offsets"))
            .with(|call| call.json(request))
            .json()
            .await
    }
}
