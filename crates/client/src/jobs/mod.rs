//! Jobs: the messages of a queue, with an id, progress and a result.

mod acquire;
mod attempt;
mod check;
mod children;
mod deadline;
mod events;
mod failures;
mod handler;
mod list;
mod places;
mod progress;
mod worker;

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use reqwest::Method;
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};

pub use self::events::{JobEvent, JobEvents};
pub use self::failures::{FailureFilter, HandledCount};
pub use self::handler::{JobOutcome, RunningJob, StopReason};
pub use self::list::ListJobs;
pub use self::worker::JobWorker;
use super::keys::query_value;
use super::lane::{Destination, LONG_WAIT, Lane, Update};
use super::queues::path;
use super::stream::Comeback;
use super::worker::span;
use super::{Client, ClientError, Idempotency, PAUSE_MIN, Publish, unexpected};
use pilgrimage_api::v1::{
    Acknowledged, IssuedToken, Job, JobId, JobProgress, JobResult, NewToken, Priority,
    RESULTS_SUFFIX, Snooze,
};
use pilgrimage_core::types::{Code, GroupName, TopicName};

/// The longest pause after a response that has ended early.
const INTERRUPTED_PAUSE_MAX: Duration = Duration::from_secs(1);

/// The jobs of one queue.
#[derive(Debug, Clone)]
pub struct Jobs {
    client: Client,
    queue: GroupName,
    is_awaiting: bool,
}

impl Client {
    /// The operations on the jobs of a queue.
    pub fn jobs(&self, queue: &GroupName) -> Jobs {
        let (client, queue) = (self.clone(), queue.clone());
        Jobs {
            client,
            queue,
            is_awaiting: false,
        }
    }
}

impl Jobs {
    /// Says that the program will [`wait`](Self::wait) for the jobs that it submits, so that even the first submit asks
    /// for its job's ending in the same request. Otherwise, submits do so once the program has waited for a job.
    #[must_use]
    pub fn awaiting(mut self) -> Self {
        self.is_awaiting = true;
        self
    }

    /// Submits a job to the topic with the queue's name, and creates the queue if it is missing. Concurrent calls share
    /// requests. The headers [`JOB_UNIQUE`](crate::record::JOB_UNIQUE), [`JOB_MAX_DELAY`](crate::record::JOB_MAX_DELAY)
    /// and [`JOB_EXPIRES`](crate::record::JOB_EXPIRES) make it unique, or let it expire.
    ///
    /// # Errors
    /// `invalid_request` if the queue exists and does not consume the topic; otherwise as [`Client::publish`].
    pub async fn submit(&self, job: &Publish) -> Result<JobId, ClientError> {
        self.submit_to(&self.topic("")?, job, Idempotency::Own)
            .await
    }

    /// Submits a job to a topic, which must be one of the queue's. A second call with the same [`Idempotency::Key`]
    /// returns the id of the first.
    ///
    /// # Errors
    /// As [`submit`](Self::submit).
    pub async fn submit_to(
        &self,
        topic: &TopicName,
        job: &Publish,
        idempotency: Idempotency,
    ) -> Result<JobId, ClientError> {
        let lane = self.lane(topic);
        if self.is_awaiting {
            lane.expect_waits();
        }
        submit_through(&lane, topic.clone(), job, idempotency).await
    }

    /// Submits a job with a priority. Its topic appears on first use, and the queue's workers need no change.
    ///
    /// # Errors
    /// `conflict` if the queue or the cluster level takes no priorities; otherwise as [`submit`](Self::submit).
    pub async fn submit_with_priority(
        &self,
        priority: Priority,
        job: &Publish,
        idempotency: Idempotency,
    ) -> Result<JobId, ClientError> {
        let topic = priority.topic(self.queue.as_str());
        let topic = topic.map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        // Waits use the topic's own lane, so this one does not ask for endings.
        let lane = self.client.lane(Destination {
            topic: topic.clone(),
            partition: None,
            queue: Some(self.queue.clone()),
            priority: Some(priority.as_str()),
        });
        submit_through(&lane, topic, job, idempotency).await
    }

    /// A job as it is now.
    ///
    /// # Errors
    /// `record_not_found` if the queue has no such job; any [`ClientError`].
    pub async fn get(&self, id: &JobId) -> Result<Job, ClientError> {
        let call = self.client.request(Method::GET, &self.path(id, ""));
        call.json().await
    }

    /// As [`get`](Self::get), with the job's `input` or `input_base64`.
    ///
    /// # Errors
    /// As [`get`](Self::get).
    pub async fn get_with_input(&self, id: &JobId) -> Result<Job, ClientError> {
        let call = self.client.request(Method::GET, &self.path(id, ""));
        call.with(|it| it.query(&[("input", true)])).json().await
    }

    /// Waits until a job has ended, or for `timeout`, and returns it. [`Duration::MAX`] sets no limit. Concurrent
    /// calls share requests.
    ///
    /// # Errors
    /// As [`get`](Self::get). An overloaded node is retried throughout, and an unreachable cluster for the client's
    /// `patience`.
    pub async fn wait(&self, id: &JobId, timeout: Duration) -> Result<Job, ClientError> {
        let ending = self.wait_for_end(id, timeout.min(LONG_WAIT));
        if !timeout.is_zero()
            && let Ok(ended) = tokio::time::timeout(timeout, ending).await
        {
            return ended;
        }
        self.get(id).boxed().await
    }

    async fn wait_for_end(&self, id: &JobId, wait: Duration) -> Result<Job, ClientError> {
        let lane = self.lane(&id.topic);
        let (mut comeback, mut pause) = (Comeback::new(), PAUSE_MIN);
        loop {
            let update = match lane.listen(id).await {
                Some(update) => update,
                None => self.wait_alone(id, wait).boxed().await,
            };
            match update {
                Ok(Update::Ended(job)) => return Ok(*job),
                Ok(Update::Unfinished) => (comeback, pause) = (Comeback::new(), PAUSE_MIN),
                Ok(Update::Interrupted) => {
                    comeback = Comeback::new();
                    tokio::time::sleep(pause).await;
                    pause = (2 * pause).min(INTERRUPTED_PAUSE_MAX);
                }
                Err(error) => comeback.outlast(error, &self.client).await?,
            }
        }
    }

    async fn wait_alone(&self, id: &JobId, wait: Duration) -> Result<Update, ClientError> {
        let began = Instant::now();
        let call = self.client.request(Method::GET, &self.path(id, ""));
        let call = call.with(|call| call.query(&[("wait", span(wait))]));
        let job: Job = call.waiting(wait).json().await?;
        Ok(match job.state.is_unfinished() {
            false => Update::Ended(Box::new(job)),
            true if began.elapsed() < wait / 2 => Update::Interrupted,
            true => Update::Unfinished,
        })
    }

    /// Cancels a job, even a running one, and returns it. One that has ended keeps its state.
    ///
    /// # Errors
    /// As [`get`](Self::get). A retry is safe.
    pub async fn cancel(&self, id: &JobId) -> Result<Job, ClientError> {
        let call = self.client.request(Method::POST, &self.path(id, "/cancel"));
        call.repeatable(true).json().await
    }

    /// Submits a dead or cancelled job again, and returns the new job. The old one keeps its state, and names the new
    /// one as `retried_as`. A second call returns the same new job.
    ///
    /// # Errors
    /// `conflict` for a job in another state; otherwise as [`get`](Self::get).
    pub async fn retry(&self, id: &JobId) -> Result<Job, ClientError> {
        let call = self.client.request(Method::POST, &self.path(id, "/retry"));
        call.repeatable(true).json().await
    }

    /// Ends the delay or the backoff of a job, and returns it. In any other state, it stays as it is.
    ///
    /// # Errors
    /// `conflict` if the queue needs the job's key, and has not come to it yet; otherwise as [`get`](Self::get).
    pub async fn run_now(&self, id: &JobId) -> Result<Job, ClientError> {
        let call = self.client.request(Method::POST, &self.path(id, "/run"));
        call.repeatable(true).json().await
    }

    /// Issues a token with which a web page reads this job and nothing else. It is valid for 15 minutes by default.
    ///
    /// # Errors
    /// As [`Client::create_token`].
    pub async fn token(
        &self,
        id: &JobId,
        expires_in: Option<Duration>,
    ) -> Result<IssuedToken, ClientError> {
        let mut new = NewToken::for_topic(self.topic(RESULTS_SUFFIX)?);
        (new.key, new.expires_in) = (Some(id.to_string()), expires_in.map(span));
        self.client.create_token(&new).await
    }

    /// The URL for a page's `EventSource`. It has a [`token`](Self::token), unless the node has no authentication.
    ///
    /// # Errors
    /// `forbidden` unless the caller may read the queue's results; any [`ClientError`].
    pub async fn events_url(
        &self,
        id: &JobId,
        expires_in: Option<Duration>,
    ) -> Result<String, ClientError> {
        let query = match self.token(id, expires_in).await {
            Ok(it) => format!(
                "?access_token={}",
                query_value(it.token.expose().as_bytes())
            ),
            Err(error) if error.code() == Some(Code::Conflict) => String::new(),
            Err(error) => return Err(error),
        };
        Ok(format!("{}{}", self.client.url(), self.path(id, &query)))
    }

    /// Adds up to 10,000 values to the progress of a job that was acquired with `token`.
    ///
    /// # Errors
    /// `lock_lost` if the job was cancelled, delivered again or finished; any [`ClientError`].
    pub async fn add_progress(
        &self,
        id: &JobId,
        token: &str,
        values: &[impl Serialize],
    ) -> Result<(), ClientError> {
        let values = values.iter().map(to_raw_value).collect::<Result<_, _>>()?;
        self.send_progress(id, token, values, Idempotency::Own.key())
            .await
    }

    async fn send_progress(
        &self,
        id: &JobId,
        token: &str,
        values: Vec<Box<RawValue>>,
        key: Option<String>,
    ) -> Result<(), ClientError> {
        let token = token.to_owned();
        let body = JobProgress { token, values };
        let path = self.path(id, "/progress");
        let call = self.client.request(Method::POST, &path).under(key);
        call.with(|call| call.json(&body)).answer().await.map(drop)
    }

    /// Stores the result of a job that was acquired with `token` and accepts the job, atomically.
    ///
    /// # Errors
    /// As [`add_progress`](Self::add_progress). The job stays locked after a refusal, and a retry is safe.
    pub async fn store_result(
        &self,
        id: &JobId,
        token: &str,
        value: &(impl Serialize + ?Sized),
    ) -> Result<(), ClientError> {
        self.finish(id, token, Ok(to_raw_value(value)?)).await
    }

    /// Accepts a job with its result, or with the reason why it has none.
    async fn finish(
        &self,
        id: &JobId,
        token: &str,
        result: Result<Box<RawValue>, String>,
    ) -> Result<(), ClientError> {
        let (value, error) = result.map_or_else(|it| (None, Some(it)), |it| (Some(it), None));
        let token = token.to_owned();
        let body = JobResult {
            token,
            value,
            error,
        };
        let path = self.path(id, "/result");
        let call = self.client.request(Method::POST, &path).repeatable(true);
        call.with(|call| call.json(&body)).answer().await.map(drop)
    }

    /// Puts acquired jobs off without spending a delivery.
    ///
    /// # Errors
    /// Any [`ClientError`]. A retry is safe.
    pub async fn snooze(&self, jobs: &[Snooze]) -> Result<Acknowledged, ClientError> {
        let request = serde_json::json!({"snooze": jobs});
        self.client
            .send_acknowledgements(&self.queue, &request)
            .await
    }

    fn lane(&self, topic: &TopicName) -> Arc<Lane> {
        self.client.lane(Destination {
            topic: topic.clone(),
            partition: None,
            queue: Some(self.queue.clone()),
            priority: None,
        })
    }

    fn path(&self, id: &JobId, rest: &str) -> String {
        path(&self.queue, &format!("/jobs/{id}{rest}"))
    }

    /// The topic whose name is the queue's with this suffix.
    fn topic(&self, suffix: &str) -> Result<TopicName, ClientError> {
        let name = TopicName::try_from(format!("{}{suffix}", self.queue));
        Ok(name.map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?)
    }
}

async fn submit_through(
    lane: &Arc<Lane>,
    topic: TopicName,
    job: &Publish,
    idempotency: Idempotency,
) -> Result<JobId, ClientError> {
    let published = match idempotency {
        Idempotency::Own => lane.write(job).await?,
        other => lane.write_alone(job, other).boxed().await?,
    };
    let at = published
        .position
        .ok_or_else(|| unexpected("submit a job", 200, b"no position in the response"))?;
    Ok(JobId::new(topic, at.partition, at.offset, at.timestamp))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{answer, json, peer, problem};
    use pilgrimage_api::v1::MessageState;

    const ID: &str = "q:0:1:2";

    fn job(state: &str) -> String {
        format!(r#"{{"id":"{ID}","state":"{state}"}}"#)
    }

    #[tokio::test]
    async fn a_wait_that_may_not_share_outlasts_overload_a_broken_connection_and_an_early_response()
    {
        let own = [
            vec![problem(Code::Overloaded); 3],
            vec![Vec::new(), json("200 OK", &job("in_flight"))],
            vec![json("200 OK", &job("done"))],
        ];
        let responses = own
            .map(|it| [vec![problem(Code::Forbidden)], it].concat())
            .concat();
        let (client, seen) = peer(responses).await;
        let (jobs, id) = (client.jobs(&"q".parse().unwrap()), ID.parse().unwrap());
        let ended = jobs.wait(&id, Duration::MAX).await.unwrap();
        assert_eq!(ended.state, MessageState::Done);
        let line = format!("GET /v1/queues/q/jobs/{ID}?wait=20000ms HTTP/1.1");
        let mut seen = seen.lock().unwrap().clone();
        seen.retain(|it| !it.starts_with("POST"));
        assert_eq!(seen, vec![line; 6]);
    }

    #[tokio::test]
    async fn a_wait_outlasts_overload_a_broken_line_and_an_early_end() {
        let overloaded = pilgrimage_api::v1::Problem::new(Code::Overloaded, "says the test");
        let refusal = serde_json::json!({"id": ID, "problem": overloaded});
        let mut responses = vec![problem(Code::Overloaded); 4];
        let rests = [
            format!("{refusal}\n"),
            "{\"job\":".to_owned(),
            String::new(),
            format!("{{\"job\":{}}}\n", job("done")),
        ];
        responses.extend(rests.map(|it| json("200 OK", &format!("{{\"ids\":[]}}\n{it}"))));
        let (client, seen) = peer(responses).await;
        let (jobs, id) = (client.jobs(&"q".parse().unwrap()), ID.parse().unwrap());
        let ended = jobs.wait(&id, Duration::MAX).await.unwrap();
        assert_eq!(ended.state, MessageState::Done);
        let line = "POST /v1/queues/q/jobs?wait=20000ms HTTP/1.1";
        assert_eq!(*seen.lock().unwrap(), vec![line; 8]);
    }

    #[tokio::test]
    async fn a_list_continues_after_an_empty_page() {
        let pages = [
            r#"{"jobs":[],"next_page_token":"t"}"#.to_owned(),
            format!(r#"{{"jobs":[{}]}}"#, job("retrying")),
        ];
        let (client, _) = peer(pages.map(|it| json("200 OK", &it)).into()).await;
        let all = client.jobs(&"q".parse().unwrap()).list().await.unwrap();
        assert_eq!(Vec::from_iter(all.iter().map(|it| it.id.to_string())), [ID]);
    }

    #[tokio::test]
    async fn a_page_is_the_first_that_has_jobs() {
        let pages = [
            r#"{"jobs":[],"next_page_token":"t"}"#.to_owned(),
            format!(r#"{{"jobs":[{}],"next_page_token":"u"}}"#, job("done")),
        ];
        let (client, seen) = peer(pages.map(|it| json("200 OK", &it)).into()).await;
        let which = ListJobs {
            key: Some(b"\xff&".into()),
            ..ListJobs::default()
        };
        let page = client
            .jobs(&"q".parse().unwrap())
            .list_page(&which)
            .await
            .unwrap();
        assert_eq!(
            (page.jobs.len(), page.next_page_token),
            (1, Some("u".into()))
        );
        let lines = ["", "&page_token=t"]
            .map(|it| format!("GET /v1/queues/q/jobs?key=%FF%26&state=all{it} HTTP/1.1"));
        assert_eq!(*seen.lock().unwrap(), lines);
    }

    #[tokio::test]
    async fn states_come_only_on_request_and_once_despite_a_reconnect() {
        let retrying = "event: retrying\ndata: {\"attempt\":1,\"due\":5}\n\n";
        let resumed = "event: resumed\ndata: {\"attempt\":1}\n\n";
        let repeated = retrying.replace('5', "6");
        let rest = format!("{repeated}{resumed}event: end\ndata: {}\n\n", job("done"));
        let streams = [retrying, &rest, &rest].map(|it| answer("200 OK", "", it.as_bytes()));
        let (client, _) = peer(streams.into()).await;
        let (jobs, id) = (client.jobs(&"q".parse().unwrap()), ID.parse().unwrap());
        let mut events = jobs.events(&id).with_states();
        for expected in ["Retrying { attempt: 1, due: 5 }", "Resumed { attempt: 1 }"] {
            let event = events.next().await.unwrap().unwrap();
            assert_eq!(format!("{event:?}"), expected);
        }
        for mut events in [events, jobs.events(&id)] {
            assert!(matches!(events.next().await, Ok(Some(JobEvent::End(_)))));
        }
    }

    #[tokio::test]
    async fn events_resume_after_the_last_whole_one() {
        let overloaded = pilgrimage_api::v1::Problem::new(Code::Overloaded, "says the test");
        let streams = [
            "retry: 1\n\nid: a\nevent: start\ndata: {\"attempt\":1}\n\n:\n\nid: b\nevent: progress\ndata: 1".to_owned(),
            format!(
                "id: c\r\nevent: progress\r\ndata: 12\r\n\r\nevent: problem\ndata: {}\n\n",
                serde_json::to_string(&overloaded).unwrap()
            ),
            format!("event: new\ndata: ?\n\nevent: end\ndata: {}\n\n", job("done")),
        ];
        let (client, seen) =
            peer(streams.map(|it| answer("200 OK", "", it.as_bytes())).into()).await;
        let mut events = client
            .jobs(&"q".parse().unwrap())
            .events(&ID.parse().unwrap());
        let mut all = Vec::new();
        while let Some(event) = events.next().await.unwrap() {
            all.push(match event {
                JobEvent::Start { attempt } => format!("start {attempt}"),
                JobEvent::Progress(value) => value.to_string(),
                JobEvent::End(job) => format!("{:?}", job.state),
                other => panic!("{other:?}"),
            });
        }
        assert_eq!(all, ["start 1", "12", "Done"]);
        let lines = ["", "?lastEventId=a", "?lastEventId=c"]
            .map(|query| format!("GET /v1/queues/q/jobs/{ID}{query} HTTP/1.1"));
        assert_eq!(*seen.lock().unwrap(), lines);
    }
}
