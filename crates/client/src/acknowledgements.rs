//! What a worker tells its queue, in a request of its own or with an acquire.

use std::time::Duration;

use reqwest::Method;
use serde::{Deserialize, Serialize};

use super::queues::path;
use super::worker::{Handled, span};
use super::{Client, ClientError};
use pilgrimage_api::v1::{
    AcknowledgeRequest, Acknowledged, AcquireRequest, JobCompletion, Message, RefusedResult,
    Reject, ReleaseWithReason, Renew, Snooze,
};
use pilgrimage_core::tasks::{Verdict, retry_while_locked};
use pilgrimage_core::types::{GroupName, limits};

/// Longest pause before the next delivery.
const DELAY_MAX: Duration = Duration::from_millis(limits::QUEUE_DELAY_MS_MAX);

/// An `AcknowledgeRequest` with snoozes and results, whose releases can have reasons.
#[derive(Default, Serialize)]
pub(super) struct Acknowledgements {
    /// It has no releases.
    #[serde(flatten)]
    others: AcknowledgeRequest,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    release: Vec<ReleaseWithReason>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    snooze: Vec<Snooze>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    complete: Vec<JobCompletion>,
}

/// An `AcquireRequest` with acknowledgements.
#[derive(Serialize)]
struct Exchange<'a> {
    #[serde(flatten)]
    acquire: &'a AcquireRequest,
    acknowledge: &'a Acknowledgements,
}

#[derive(Deserialize)]
pub(super) struct Exchanged {
    pub(super) lost: Vec<String>,
    #[serde(default)]
    pub(super) refused: Vec<RefusedResult>,
    pub(super) messages: Vec<Message>,
}

impl Acknowledgements {
    /// Tokens without a verdict are renewed.
    pub(super) fn new(told: Vec<(String, Option<Handled>)>, lock: Duration) -> Self {
        let mut request = Self::default();
        for (token, handled) in told {
            match handled {
                Some(handled) => request.add_verdict(token, handled),
                None => request.others.renew.push(Renew {
                    token,
                    lock: span(lock),
                }),
            }
        }
        request
    }

    pub(super) fn add_verdict(&mut self, token: String, handled: Handled) {
        // What is out of bounds would be refused, and all the others with it.
        let shortened = |mut reason: String| {
            reason.truncate(reason.floor_char_boundary(limits::QUEUE_REASON_BYTES));
            reason
        };
        match handled {
            Ok(Verdict::Accept) => self.others.accept.push(token),
            Ok(Verdict::Release(pause)) => {
                let mut release = ReleaseWithReason::from(token);
                release.delay = pause.map(|pause| span(pause.min(DELAY_MAX)));
                self.release.push(release);
            }
            Ok(Verdict::Reject(reason)) => {
                let reason = shortened(reason);
                self.others.reject.push(Reject { token, reason });
            }
            Err(error) => {
                let mut release = ReleaseWithReason::from(token);
                release.reason = Some(shortened(error));
                self.release.push(release);
            }
        }
    }

    pub(super) fn add_snooze(&mut self, token: String, delay: Duration, whole_key: bool) {
        let mut snooze = Snooze::from(token);
        (snooze.delay, snooze.whole_key) = (Some(span(delay.min(DELAY_MAX))), whole_key);
        self.snooze.push(snooze);
    }

    pub(super) fn add_result(&mut self, result: JobCompletion) {
        self.complete.push(result);
    }

    /// Sends them, and retries for as long as the lock lasts.
    pub(super) async fn send(
        &self,
        client: &Client,
        queue: &GroupName,
        lock: Duration,
    ) -> Result<Acknowledged, ClientError> {
        let client = client.within(lock / 3);
        let acknowledge = || client.send_acknowledgements(queue, self);
        retry_while_locked(lock, ClientError::retryable, acknowledge).await
    }

    /// Sends them once, with an acquire that waits for `wait`. A failure leaves time to send them again within the lock.
    pub(super) async fn send_with(
        &self,
        client: &Client,
        queue: &GroupName,
        acquire: &AcquireRequest,
        wait: Duration,
        lock: Duration,
    ) -> Result<Exchanged, ClientError> {
        let request = Exchange {
            acquire,
            acknowledge: self,
        };
        let client = client.within(lock / 3);
        client
            .request(Method::POST, &path(queue, "/acquire"))
            .with(|call| client.with_value_options(call).json(&request))
            .waiting(wait)
            .once()
            .json()
            .await
    }
}
