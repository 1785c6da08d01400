//! The check before a worker's first acquire. A worker that cannot store results would use up the deliveries of its jobs.

use super::Jobs;
use crate::ClientError;
use pilgrimage_api::v1::JobId;
use pilgrimage_core::types::{Code, TopicName};

/// A partition that no topic has. Empty progress for it needs only a worker's rights, and changes nothing.
const NO_PARTITION: u32 = 2_147_483_647;
const NO_TOKEN: &str = "0000000000";

impl Jobs {
    /// Returns the refusal that every result would meet, or the error of an outage.
    pub(super) async fn check(&self) -> Result<(), ClientError> {
        let topics = match self.client.queue(&self.queue).await {
            Ok(queue) => queue.settings.topics,
            Err(error) if error.retryable() => return Err(error),
            Err(_) => Vec::new(),
        };
        let topic = match topics.first().and_then(|it| it.parse::<TopicName>().ok()) {
            Some(topic) => topic,
            // A missing queue is created with the topic of its name.
            None => self.topic("")?,
        };
        let id = JobId::new(topic, NO_PARTITION, 0, 0);
        match self.send_progress(&id, NO_TOKEN, Vec::new(), None).await {
            Err(error)
                if error.retryable()
                    || matches!(error.code(), Some(Code::Conflict | Code::TopicNotFound))
                    || matches!(error.status(), Some(401 | 403)) =>
            {
                Err(error)
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;
    use crate::tests::{json, peer, problem};
    use crate::{JobOutcome, RunningJob};

    const DESCRIBE: &str = "GET /v1/queues/q HTTP/1.1";
    const CHECK: &str = "POST /v1/queues/q/jobs/q:2147483647:0:0/progress HTTP/1.1";

    async fn handle(_: RunningJob) -> Result<JobOutcome, ClientError> {
        JobOutcome::result("result")
    }

    /// The code that ends a worker, and its requests without their retries.
    async fn work(responses: Vec<Vec<u8>>) -> (Option<Code>, Vec<String>) {
        let (client, seen) = peer(responses).await;
        let worker = client.jobs(&"q".parse().unwrap()).worker();
        let error = worker.run(pending::<()>(), handle).await.unwrap_err();
        let mut seen = seen.lock().unwrap().clone();
        seen.dedup();
        (error.code(), seen)
    }

    #[tokio::test]
    async fn a_worker_outlasts_overload_and_acquires_nothing_if_it_cannot_store_results() {
        for refusal in [Code::Conflict, Code::Forbidden, Code::TopicNotFound] {
            let mut responses = vec![problem(Code::Overloaded); 4];
            responses.extend([Code::GroupNotFound, refusal].map(problem));
            let (code, seen) = work(responses).await;
            assert_eq!(code, Some(refusal));
            assert_eq!(seen, [DESCRIBE, CHECK]);
        }
    }

    #[tokio::test]
    async fn a_worker_of_an_older_node_names_the_needed_version() {
        let refusals = [Code::GroupNotFound, Code::RouteNotFound, Code::InvalidBody];
        let (client, _) = peer(refusals.map(problem).into()).await;
        let worker = client.jobs(&"q".parse().unwrap()).worker();
        let error = worker.run(pending::<()>(), handle).await.unwrap_err();
        assert!(error.to_string().contains("0.8.0 or later"), "{error}");
    }

    #[tokio::test]
    async fn a_later_refusal_that_every_job_would_meet_ends_the_worker() {
        let acquired = r#"{"messages":[{"token":"t","attempt":1,"lock_ms":3600000,"topic":"q","partition":0,"offset":1,"timestamp":2,"value":1}]}"#;
        for refusal in [Code::Conflict, Code::Forbidden] {
            let (code, seen) = work(vec![
                problem(Code::GroupNotFound),
                problem(Code::RecordNotFound),
                json("200 OK", acquired),
                problem(Code::InvalidBody),
                problem(refusal),
                json("200 OK", r#"{"acknowledged":1,"lost":[]}"#),
            ])
            .await;
            assert_eq!(code, Some(refusal));
            let expected = [
                DESCRIBE,
                CHECK,
                "POST /v1/queues/q/acquire HTTP/1.1",
                "POST /v1/queues/q/jobs/q:0:1:2/result HTTP/1.1",
                "POST /v1/queues/q/acknowledge HTTP/1.1",
            ];
            assert_eq!(seen, expected);
        }
    }
}
