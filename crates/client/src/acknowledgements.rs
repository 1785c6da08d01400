//! What a worker tells its queue, in a request of its own or with an acquire.

use std::time::Duration;

use reqwest::Method;
use serde::Serialize;

use super::queues::path;
use super::worker::span;
use super::{Client, ClientError};
use pilgrimage_api::v1::{
    AcknowledgeRequest, Acknowledged, Acquired, JobCompletion, Reject, Release, Renew, Snooze,
};
use pilgrimage_core::tasks::worker::Handled;
use pilgrimage_core::tasks::{Verdict, retry_while_locked};
use pilgrimage_core::types::{GroupName, limits};

/// Longest pause before the next delivery.
const DELAY_MAX: Duration = Duration::from_millis(limits::QUEUE_DELAY_MS_MAX);
/// As much of a stack trace as a node keeps.
pub(super) const STACK_BYTES: usize = 8 * 1024;

/// An [`AcknowledgeRequest`] that a worker puts together.
#[derive(Default, Serialize)]
pub(super) struct Acknowledgements(AcknowledgeRequest);

/// An `AcquireRequest` that borrows its acknowledgements, which the worker keeps for a retry.
#[derive(Serialize)]
struct Exchange<'a, A> {
    #[serde(flatten)]
    acquire: &'a A,
    acknowledge: &'a Acknowledgements,
}

impl Acknowledgements {
    /// Tokens without a verdict are renewed.
    pub(super) fn new(told: Vec<(String, Option<Handled>)>, lock: Duration) -> Self {
        let mut request = Self::default();
        for (token, handled) in told {
            match handled {
                Some(handled) => request.add_verdict(token, handled),
                None => request.add_renewal(token, lock, None),
            }
        }
        request
    }

    pub(super) fn add_verdict(&mut self, token: String, handled: Handled) {
        match handled {
            Ok(Verdict::Accept) => self.0.accept.push(token),
            Ok(Verdict::Release(pause)) => {
                let mut release = Release::from(token);
                release.delay = pause.map(|pause| span(pause.min(DELAY_MAX)));
                self.0.release.push(release);
            }
            Ok(Verdict::Reject(reason)) => {
                let reason = shortened(reason);
                self.0.reject.push(Reject {
                    token,
                    reason,
                    stack: None,
                });
            }
            Err(error) => self.add_failure(token, error, None),
        }
    }

    pub(super) fn add_failure(&mut self, token: String, reason: String, stack: Option<String>) {
        let mut release = Release::from(token);
        (release.reason, release.stack) = (Some(shortened(reason)), stack.map(without_middle));
        self.0.release.push(release);
    }

    pub(super) fn add_renewal(&mut self, token: String, lock: Duration, timeout: Option<Duration>) {
        let (lock, timeout) = (span(lock), timeout.map(span));
        self.0.renew.push(Renew {
            token,
            lock,
            timeout,
        });
    }

    pub(super) fn add_snooze(&mut self, token: String, delay: Duration, whole_key: bool) {
        let mut snooze = Snooze::from(token);
        (snooze.delay, snooze.whole_key) = (Some(span(delay.min(DELAY_MAX))), whole_key);
        self.0.snooze.push(snooze);
    }

    pub(super) fn add_result(&mut self, result: JobCompletion) {
        self.0.complete.push(result);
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
        acquire: &(impl Serialize + Sync),
        wait: Duration,
        lock: Duration,
    ) -> Result<Acquired, ClientError> {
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

/// A reason that is out of bounds would be refused, and all the others with it.
pub(super) fn shortened(mut reason: String) -> String {
    reason.truncate(reason.floor_char_boundary(limits::QUEUE_REASON_BYTES));
    reason
}

/// Keeps the beginning and the end of a long stack trace, because either may name the cause.
fn without_middle(mut stack: String) -> String {
    const GAP: &str = "\n...\n";
    if STACK_BYTES < stack.len() {
        let half = (STACK_BYTES - GAP.len()) / 2;
        let middle = stack.floor_char_boundary(half)..stack.ceil_char_boundary(stack.len() - half);
        stack.replace_range(middle, GAP);
    }
    stack
}
