//! Submits jobs by the route that also streams their endings.

use bytes::Bytes;
use reqwest::header::CONTENT_TYPE;
use reqwest::{Method, Response};
use tokio::time::Instant;

use super::Lane;
use super::batch::{Attempt, LEAST_DURABILITY};
use super::lines::Lines;
use super::waits::{Following, SHORT_WAIT};
use crate::queues::path;
use crate::worker::span;
use crate::{Call, ClientError, Failed, unexpected};
use pilgrimage_api::v1::{Position, Produced, Published};
use pilgrimage_core::types::{Code, GroupName};

impl Lane {
    /// Submits one encoded record in a request of its own.
    pub(super) async fn submit_alone(
        &self,
        queue: &GroupName,
        job: &[u8],
        key: Option<String>,
    ) -> Result<Published, ClientError> {
        let (mut call, mut following) = self.submission(queue, job, key);
        loop {
            let (what, again) = (call.what.clone(), call.once_more());
            let sent = call.send().await;
            let response = sent
                .map_err(|it| it.naming_version(&[Code::MethodNotAllowed, Code::RouteNotFound]))?;
            let error = match self.read_ids(what, response, 1, &mut following).await {
                Ok(mut produced) => {
                    return Ok(Published {
                        position: produced.records.pop(),
                        durability: produced.durability,
                    });
                }
                Err(error) => error,
            };
            match again.filter(|it| error.worth_repeating(true) && Instant::now() < it.resend_until)
            {
                Some(again) => call = again,
                None => return Err(error),
            }
        }
    }

    /// One attempt of a batch.
    pub(super) async fn submit_batch(
        &self,
        queue: &GroupName,
        records: &[u8],
        count: usize,
        attempt: &Attempt,
    ) -> Result<Produced, Failed> {
        let (call, mut following) = self.submission(queue, records, None);
        let call = attempt.mark(call);
        let what = call.what.clone();
        let response = call.attempt().await?;
        Ok(self.read_ids(what, response, count, &mut following).await?)
    }

    fn submission(
        &self,
        queue: &GroupName,
        records: &[u8],
        key: Option<String>,
    ) -> (Call<'_>, Option<Following>) {
        let (client, following) = (&self.client, self.waits.following());
        let body = Bytes::from([&b"{\"jobs\":["[..], records, &b"]}"[..]].concat());
        let call = client.request(Method::POST, &path(queue, "/jobs"));
        let mut call = call.under(key).with(|it| {
            let it = it.query(&[match self.to.priority {
                Some(priority) => ("priority", priority),
                None => ("topic", self.to.topic.as_str()),
            }]);
            let it = client.with_records(client.coding.on_write(it), body);
            it.header(CONTENT_TYPE, "application/json")
        });
        if following.is_some() {
            call = call.with(|it| it.query(&[("wait", span(SHORT_WAIT))]));
            call = call.waiting(SHORT_WAIT);
        }
        (call, following)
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
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Publish;
    use crate::tests::{json, peer, problem};

    #[tokio::test]
    async fn a_submit_whose_ids_break_off_is_retried() {
        let responses = ["{\"ids\":[", "{\"ids\":[\"q:0:1:2\"]}\n"];
        let (client, seen) = peer(responses.map(|it| json("200 OK", it)).into()).await;
        let jobs = client.jobs(&"q".parse().unwrap());
        let id = jobs.submit(&Publish::new("x")).await.unwrap();
        assert_eq!(id.to_string(), "q:0:1:2");
        let expected = ["POST /v1/queues/q/jobs?topic=q HTTP/1.1"; 2];
        assert_eq!(*seen.lock().unwrap(), expected);
    }

    #[tokio::test]
    async fn a_submit_to_an_older_node_names_the_needed_version() {
        for code in [Code::MethodNotAllowed, Code::RouteNotFound] {
            let (client, _) = peer(vec![problem(code)]).await;
            let jobs = client.jobs(&"q".parse().unwrap());
            let error = jobs.submit(&Publish::new("x")).await.unwrap_err();
            assert!(error.to_string().contains("0.8.0 or later"), "{error}");
        }
    }
}
