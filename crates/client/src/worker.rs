//! A consumer of a queue: takes messages, has them worked on, and says what became of each.

use std::convert::Infallible;
use std::fmt::Display;
use std::time::Duration;

use futures_util::{FutureExt, TryFutureExt};
use serde::Serialize;

use super::{Client, ClientError};
use pilgrimage_api::v1::{
    AcknowledgeRequest, AcquireRequest, Message, Reject, ReleaseWithReason, Renew,
};
use pilgrimage_core::tasks::{Verdict, retry_while_locked, under_lock};
use pilgrimage_core::types::{GroupName, limits};

/// Longest pause before the next delivery.
const DELAY_MAX: Duration = Duration::from_millis(limits::QUEUE_DELAY_MS_MAX);

/// The verdict of a handler, or the text of its error.
type Handled = Result<Verdict, String>;

/// Takes messages of a queue. What it has when it dies comes again, to whoever asks.
#[derive(Debug)]
pub struct Worker {
    client: Client,
    queue: GroupName,
    request: AcquireRequest,
}

impl Client {
    /// A consumer of the queue; one that does not exist is made with the topic of its name.
    pub fn worker(&self, queue: GroupName) -> Worker {
        Worker {
            client: self.clone(),
            queue,
            request: AcquireRequest::default(),
        }
    }
}

impl Worker {
    /// The request for messages, to be changed: how long the lock is, which topics a new queue has.
    pub fn request(&mut self) -> &mut AcquireRequest {
        &mut self.request
    }

    /// Waits up to `wait` for messages, at most `at_once`, and has `work` done for all of them at the
    /// same time. Each is acknowledged as soon as its work ends; the locks of the others are renewed
    /// as often as it takes. Answers how many messages there were and are no longer this consumer's.
    ///
    /// Work that blocks the thread keeps the locks from being renewed. If this future is dropped, the messages come
    /// again when their locks end, and the delivery counts: to end in order, let it finish.
    ///
    /// # Errors
    /// Any [`ClientError`], once all work has ended. What could not be acknowledged comes again.
    pub async fn each<W>(
        &mut self,
        at_once: usize,
        wait: Duration,
        work: impl Fn(Message) -> W,
    ) -> Result<usize, ClientError>
    where
        W: Future<Output = Verdict>,
    {
        let work = |message| work(message).map(Ok::<_, Infallible>);
        self.try_each(at_once, wait, work).await
    }

    /// As [`each`](Self::each), with work that can fail. An error releases the message for a retry after the queue's
    /// backoff. If that was its last delivery, the error is the reason of its dead letter.
    ///
    /// # Errors
    /// As [`each`](Self::each). The errors of `work` are not returned.
    pub async fn try_each<W, E>(
        &mut self,
        at_once: usize,
        wait: Duration,
        work: impl Fn(Message) -> W,
    ) -> Result<usize, ClientError>
    where
        W: Future<Output = Result<Verdict, E>>,
        E: Display,
    {
        // The alternate form includes the causes of an `anyhow` error.
        let work = |message| work(message).map_err(|error| format!("{error:#}"));
        let Some((messages, lock)) = self.take(at_once, wait).await? else {
            return Ok(0);
        };
        let messages = messages.into_iter();
        let messages = messages.map(|message| (message.token.clone(), message));
        let acknowledge = |told| self.acknowledge(told, lock);
        under_lock(messages.collect(), lock, work, acknowledge).await
    }

    /// As [`each`](Self::each), with `work` that is given all messages at once, in their order, and whose
    /// verdict is on all of them.
    ///
    /// # Errors
    /// As [`each`](Self::each).
    pub async fn page<W>(
        &mut self,
        at_once: usize,
        wait: Duration,
        work: impl FnOnce(Vec<Message>) -> W,
    ) -> Result<usize, ClientError>
    where
        W: Future<Output = Verdict>,
    {
        let Some((messages, lock)) = self.take(at_once, wait).await? else {
            return Ok(0);
        };
        let tokens = messages.iter().map(|message| message.token.clone());
        let all = vec![(tokens.collect::<Vec<_>>(), work(messages).map(Ok))];
        let acknowledge = |told: Vec<(Vec<String>, Option<Handled>)>| {
            let each = told.into_iter().flat_map(|(tokens, verdict)| {
                let tokens = tokens.into_iter();
                tokens.map(move |token| (token, verdict.clone()))
            });
            self.acknowledge(each.collect(), lock)
        };
        under_lock(all, lock, |work| work, acknowledge).await
    }

    /// Messages, and the shortest lock on any of them; none if there are none.
    async fn take(
        &mut self,
        at_once: usize,
        wait: Duration,
    ) -> Result<Option<(Vec<Message>, Duration)>, ClientError> {
        self.request.max = Some(at_once.max(1));
        self.request.wait = Some(format!("{}ms", wait.as_millis()));
        let acquired = self.client.acquire(&self.queue, &self.request, wait);
        let messages = acquired.await?.messages;
        let lock = messages.iter().map(|message| message.lock_ms).min();
        Ok(lock.map(|lock| (messages, Duration::from_millis(lock))))
    }

    async fn acknowledge(
        &self,
        told: Vec<(String, Option<Handled>)>,
        lock: Duration,
    ) -> Result<usize, ClientError> {
        let span = |span: Duration| format!("{}ms", span.as_millis());
        // What is out of bounds would be refused, and all the others with it.
        let shortened = |mut reason: String| {
            reason.truncate(reason.floor_char_boundary(limits::QUEUE_REASON_BYTES));
            reason
        };
        let (mut request, mut ended) = (Acknowledgements::default(), Vec::new());
        for (token, handled) in told {
            if handled.is_some() {
                ended.push(token.clone());
            }
            match handled {
                None => request.others.renew.push(Renew {
                    token,
                    lock: span(lock),
                }),
                Some(Ok(Verdict::Accept)) => request.others.accept.push(token),
                Some(Ok(Verdict::Release(pause))) => {
                    let mut release = ReleaseWithReason::from(token);
                    release.delay = pause.map(|pause| span(pause.min(DELAY_MAX)));
                    request.release.push(release);
                }
                Some(Ok(Verdict::Reject(reason))) => {
                    let reason = shortened(reason);
                    request.others.reject.push(Reject { token, reason });
                }
                Some(Err(error)) => {
                    let mut release = ReleaseWithReason::from(token);
                    release.reason = Some(shortened(error));
                    request.release.push(release);
                }
            }
        }
        let client = self.client.within(lock / 3);
        let acknowledge = || client.send_acknowledgements(&self.queue, &request);
        let told = retry_while_locked(lock, ClientError::retryable, acknowledge).await?;
        ended.retain(|token| !told.lost.contains(token));
        Ok(ended.len())
    }
}

/// An `AcknowledgeRequest` whose releases can have reasons.
#[derive(Default, Serialize)]
struct Acknowledgements {
    /// It has no releases.
    #[serde(flatten)]
    others: AcknowledgeRequest,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    release: Vec<ReleaseWithReason>,
}
