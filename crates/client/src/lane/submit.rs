//! Submits jobs by the route that also streams their endings, and does without it where a node lacks it.

use std::time::Duration;

use bytes::Bytes;
use reqwest::header::CONTENT_TYPE;
use reqwest::{Method, Response};
use tokio::time::{Instant, timeout};

use super::batch::{Attempt, LEAST_DURABILITY};
use super::lines::Lines;
use super::waits::{Following, SHORT_WAIT};
use super::{Lane, record};
use crate::queues::path;
use crate::worker::span;
use crate::{Call, ClientError, Failed, Idempotency, Publish, unexpected};
use pilgrimage_api::v1::{Position, Problem, Produced, Published, Queue};
use pilgrimage_core::types::Code;

/// How soon the route is tried again. A cluster is upgraded node by node.
const ROUTE_BACKOFF: Duration = Duration::from_secs(60);
/// How long it counts that a queue consumes a topic.
const CONSUMED: Duration = Duration::from_secs(10);
/// Jobs are taken while their queue's coordinator is unavailable.
const DESCRIBE_TIMEOUT: Duration = Duration::from_millis(500);

impl Lane {
    /// None if the record must take the route of a plain write.
    pub(super) async fn submit_alone(
        &self,
        job: &Publish,
        idempotency: &Idempotency,
    ) -> Option<Result<Published, ClientError>> {
        self.to.queue.as_ref()?;
        let (mut call, mut following) =
            self.submission(&record::encode(job)?, idempotency.key())?;
        loop {
            let (what, again) = (call.what.clone(), call.once_more());
            let response = match call.send().await {
                Ok(response) => response,
                Err(error) => return Some(Err(error)),
            };
            let error = match self.read_ids(what, response, 1, &mut following).await {
                Ok(mut produced) => {
                    return Some(Ok(Published {
                        position: produced.records.pop(),
                        durability: produced.durability,
                    }));
                }
                Err(error) => error,
            };
            match again.filter(|it| error.worth_repeating(true) && Instant::now() < it.resend_until)
            {
                Some(again) => call = again,
                None => return Some(Err(error)),
            }
        }
    }

    /// As [`submit_alone`](Self::submit_alone), for one attempt of a batch.
    pub(super) async fn submit_batch(
        &self,
        records: &[u8],
        count: usize,
        attempt: &Attempt,
    ) -> Option<Result<Produced, Failed>> {
        let (call, mut following) = self.submission(records, None)?;
        let call = attempt.mark(call);
        let what = call.what.clone();
        Some(match call.attempt().await {
            Ok(response) => {
                (self.read_ids(what, response, count, &mut following).await).map_err(Failed::from)
            }
            Err(failed) => Err(failed),
        })
    }

    fn submission(
        &self,
        records: &[u8],
        key: Option<String>,
    ) -> Option<(Call<'_>, Option<Following>)> {
        let queue = self.to.queue.as_ref();
        let queue = queue.filter(|_| !self.without_route.is_running())?;
        let (client, following) = (&self.client, self.waits.following());
        let body = Bytes::from([&b"{\"jobs\":["[..], records, &b"]}"[..]].concat());
        let call = client.request(Method::POST, &path(queue, "/jobs"));
        let mut call = call.under(key).with(|it| {
            let it = it.query(&[("topic", self.to.topic.as_str())]);
            let it = client.with_records(client.coding.on_write(it), body);
            it.header(CONTENT_TYPE, "application/json")
        });
        if following.is_some() {
            call = call.with(|it| it.query(&[("wait", span(SHORT_WAIT))]));
            call = call.waiting(SHORT_WAIT);
        }
        Some((call, following))
    }

    /// Reads the first line, and leaves the others to the callers that wait for these jobs.
    async fn read_ids(
        &self,
        what: String,
        response: Response,
        count: usize,
        following: &mut Option<Following>,
    ) -> Result<Produced, ClientError> {
        let (ids, mut lines) = Lines::open(&self.client, what, response).await?;
        if ids.len() != count {
            return Err(unexpected(&lines.what, 200, b"not one id for each job"));
        }
        let records = Vec::from_iter(ids.iter().map(|id| Position {
            partition: id.partition,
            offset: id.offset,
            timestamp: id.timestamp,
        }));
        match following.take() {
            Some(following) => self.follow(ids, lines, following),
            // Only a response that is read to its end leaves its connection open.
            None => drop(lines.next().await),
        }
        Ok(Produced {
            records,
            durability: LEAST_DURABILITY,
        })
    }

    /// Whether an older node or a gateway does not know the route, which the lane then remembers.
    pub(super) fn lacks_route(&self, error: &ClientError) -> bool {
        let is_lacking = match error.code() {
            Some(code) => matches!(code, Code::MethodNotAllowed | Code::RouteNotFound),
            None => matches!(error.status(), Some(403..=405 | 501)),
        };
        if is_lacking {
            self.without_route.extend(ROUTE_BACKOFF);
        }
        is_lacking
    }

    /// Refuses what the route would: a topic that the queue is known not to consume.
    pub(super) async fn require_consumed(&self) -> Result<(), ClientError> {
        let queue = self.to.queue.as_ref();
        let Some(queue) = queue.filter(|_| !self.consumed.is_running()) else {
            return Ok(());
        };
        let (topic, call) = (
            &self.to.topic,
            self.client.request(Method::GET, &path(queue, "")),
        );
        let described = timeout(DESCRIBE_TIMEOUT, call.once().json::<Queue>()).await;
        if let Ok(Ok(found)) = described
            && !found.settings.topics.iter().any(|it| it == topic.as_str())
        {
            let detail = format!(
                "queue {queue} does not consume topic {topic}, so the job would never run; name one of the queue's topics"
            );
            return Err(ClientError::Problem {
                what: "submit a job".to_owned(),
                problem: Box::new(Problem::new(Code::InvalidRequest, detail)),
            });
        }
        self.consumed.extend(CONSUMED);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lane::Destination;
    use crate::tests::{json, peer, problem};

    #[tokio::test]
    async fn a_submit_whose_ids_break_off_is_retried_by_the_route_that_the_next_node_has() {
        let published = r#"{"partition":0,"offset":1,"timestamp":2,"durability":"fsync"}"#;
        let (client, seen) = peer(vec![
            json("200 OK", "{\"ids\":["),
            problem(Code::MethodNotAllowed),
            json("200 OK", published),
        ])
        .await;
        let lane = client.lane(Destination {
            topic: "q".parse().unwrap(),
            partition: None,
            queue: Some("q".parse().unwrap()),
        });
        // A busy machine would give up the request that checks this.
        lane.consumed.extend(Duration::from_secs(3600));
        let jobs = client.jobs(&"q".parse().unwrap());
        let id = jobs.submit(&Publish::new("x")).await.unwrap();
        assert_eq!(id.to_string(), "q:0:1:2");
        let expected = [
            "POST /v1/queues/q/jobs?topic=q HTTP/1.1",
            "POST /v1/queues/q/jobs?topic=q HTTP/1.1",
            "POST /v1/topics/q/publish HTTP/1.1",
        ];
        assert_eq!(*seen.lock().unwrap(), expected);
    }
}
