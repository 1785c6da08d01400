//! A consumer of a queue: takes messages, has them worked on, and says what became of each.

use std::convert::Infallible;
use std::fmt::Display;
use std::time::{Duration, Instant};

use futures_util::FutureExt;

use super::acknowledgements::Acknowledgements;
use super::{Client, ClientError};
use pilgrimage_api::v1::{AcquireRequest, Message};
use pilgrimage_core::tasks::worker::{self, Pipeline, QueueWorker, Verdicts};
use pilgrimage_core::tasks::{Verdict, under_lock};
use pilgrimage_core::types::GroupName;

/// The longest wait of an acquire with verdicts, and the shortest lock whose verdicts it takes. They leave time to send
/// the verdicts to another node if this one hangs.
const EXCHANGE_WAIT_MAX: Duration = Duration::from_secs(2);
pub(super) const EXCHANGE_LOCK_MIN: Duration = Duration::from_secs(10);

/// Takes messages of a queue. What it has when it dies comes again, to whoever asks.
#[derive(Debug)]
pub struct Worker {
    client: Client,
    queue: GroupName,
    request: AcquireRequest,
    is_pipelined: bool,
    pipeline: Pipeline<String>,
}

impl Client {
    /// A consumer of the queue; one that does not exist is made with the topic of its name.
    pub fn worker(&self, queue: GroupName) -> Worker {
        Worker {
            client: self.clone(),
            queue,
            request: AcquireRequest::default(),
            is_pipelined: false,
            pipeline: Pipeline::default(),
        }
    }
}

impl Worker {
    /// The request for messages, to be changed: how long the lock is, which topics a new queue has.
    pub fn request(&mut self) -> &mut AcquireRequest {
        &mut self.request
    }

    /// Lets each call leave its last verdicts to the next one, which sends them with its acquire. A job then takes one
    /// request and one flush instead of two. Make the next call at once, or [`flush`](Self::flush): until then, those
    /// messages stay in flight without renewals. A call counts them as finished, and [`lost`](Self::lost) corrects that.
    #[must_use]
    pub fn pipelined(mut self) -> Self {
        self.is_pipelined = true;
        self
    }

    /// How many of the messages that a [`pipelined`](Self::pipelined) worker has counted had lost their locks.
    pub fn lost(&self) -> usize {
        self.pipeline.lost
    }

    /// Sends the verdicts that a [`pipelined`](Self::pipelined) worker has left. Call it before you drop the worker,
    /// also after a call was cancelled.
    ///
    /// # Errors
    /// See [`ClientError`]. What could not be acknowledged comes again.
    pub async fn flush(&mut self) -> Result<(), ClientError> {
        worker::flush(self).await
    }

    /// Waits up to `wait` for messages, at most `at_once`, and has `work` done for all of them at the
    /// same time. Each is acknowledged as soon as its work ends; the locks of the others are renewed
    /// as often as it takes. Answers how many messages there were and are no longer this consumer's.
    ///
    /// Work that blocks the thread keeps the locks from being renewed. If this future is dropped, the messages come
    /// again when their locks end, and the delivery counts: to end in order, let it finish.
    ///
    /// If `work` panics, its message is released. The panic continues once the other messages are finished.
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
        worker::try_each(self, at_once, wait, work).await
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
        let messages = self.acquire(at_once.max(1), wait).await?;
        let Some(lock) = messages.iter().map(Self::lock).min() else {
            return Ok(0);
        };
        let tokens = messages.iter().map(|message| message.token.clone());
        let all = vec![(tokens.collect::<Vec<_>>(), work(messages).map(Ok))];
        let acknowledge = |told| self.acknowledge(for_each_token(told), lock);
        let working = under_lock(all, lock, self.keeps_last(lock), |work| work, acknowledge);
        let (finished, unsent) = working.await?;
        (self.pipeline.unsent, self.pipeline.lock) = (for_each_token(unsent), lock);
        // A page has one verdict, so all its messages are unsent or none.
        Ok(finished.max(self.pipeline.unsent.len()))
    }

    /// Sends the unsent verdicts with an acquire, or without one if that fails.
    async fn exchange(&mut self, wait: Duration) -> Result<Vec<Message>, ClientError> {
        self.request.wait = Some(span(wait));
        let verdicts = Acknowledgements::new(self.pipeline.unsent.clone(), self.pipeline.lock);
        let exchanging = verdicts.send_with(
            &self.client,
            &self.queue,
            &self.request,
            wait,
            self.pipeline.lock,
        );
        let Ok(exchanged) = exchanging.await else {
            return self.flush().await.map(|()| Vec::new());
        };
        self.pipeline.unsent.clear();
        self.pipeline.lost += exchanged.lost.len();
        Ok(exchanged.messages)
    }
}

#[doc(hidden)]
impl QueueWorker for Worker {
    type Message = Message;
    type Token = String;
    type Error = ClientError;

    async fn acquire(
        &mut self,
        max: usize,
        mut wait: Duration,
    ) -> Result<Vec<Message>, ClientError> {
        self.request.max = Some(max);
        let mut messages = Vec::new();
        if !self.pipeline.unsent.is_empty() {
            let (began, lost) = (Instant::now(), self.pipeline.lost);
            messages = self.exchange(wait.min(EXCHANGE_WAIT_MAX)).await?;
            wait = match self.pipeline.lost == lost {
                true => wait.saturating_sub(began.elapsed()),
                false => Duration::ZERO,
            };
        }
        // Also without a wait, because this returns the error of an acquire that has failed after its verdicts.
        if messages.is_empty() {
            self.request.wait = Some(span(wait));
            let acquired = self.client.acquire(&self.queue, &self.request, wait);
            messages = acquired.await?.messages;
        }
        Ok(messages)
    }

    async fn acknowledge(
        &self,
        told: Verdicts<String>,
        lock: Duration,
    ) -> Result<usize, ClientError> {
        let mut ended = Vec::new();
        for (token, handled) in &told {
            if handled.is_some() {
                ended.push(token.clone());
            }
        }
        let request = Acknowledgements::new(told, lock);
        let told = request.send(&self.client, &self.queue, lock).await?;
        ended.retain(|token| !told.lost.contains(token));
        Ok(ended.len())
    }

    fn token(message: &Message) -> String {
        message.token.clone()
    }

    fn lock(message: &Message) -> Duration {
        Duration::from_millis(message.lock_ms)
    }

    fn keeps_last(&self, lock: Duration) -> bool {
        self.is_pipelined && EXCHANGE_LOCK_MIN <= lock
    }

    fn pipeline(&mut self) -> &mut Pipeline<String> {
        &mut self.pipeline
    }
}

fn for_each_token(pages: Verdicts<Vec<String>>) -> Verdicts<String> {
    let each = pages.into_iter().flat_map(|(tokens, verdict)| {
        let tokens = tokens.into_iter();
        tokens.map(move |token| (token, verdict.clone()))
    });
    each.collect()
}

/// A duration as the API takes it.
pub(super) fn span(span: Duration) -> String {
    format!("{}ms", span.as_millis())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{json, peer, problem};
    use pilgrimage_core::types::Code;

    #[tokio::test]
    async fn a_pipelined_worker_counts_lost_locks_and_acknowledges_separately_after_a_refusal() {
        let message = r#"{"token":"t","attempt":1,"lock_ms":30000,"topic":"q","partition":0,"offset":0,"timestamp":1}"#;
        let acquired = |more: &str| json("200 OK", &format!(r#"{{{more}"messages":[{message}]}}"#));
        let acknowledged = || json("200 OK", r#"{"acknowledged":1,"lost":[]}"#);
        let (routes, responses): (Vec<_>, Vec<_>) = [
            ("acquire", acquired("")),
            ("acquire", acquired(r#""acknowledged":0,"lost":["t"],"#)),
            ("acquire", problem(Code::InvalidBody)),
            ("acknowledge", acknowledged()),
            ("acquire", acquired("")),
            ("acknowledge", acknowledged()),
        ]
        .into_iter()
        .unzip();
        let (client, seen) = peer(responses).await;
        let mut worker = client.worker("q".parse().unwrap()).pipelined();
        for lost in [0, 1, 1] {
            let done = worker
                .each(1, Duration::ZERO, |_| async { Verdict::Accept })
                .await;
            assert_eq!((done.unwrap(), worker.lost()), (1, lost));
        }
        worker.flush().await.unwrap();
        let lines = routes
            .iter()
            .map(|it| format!("POST /v1/queues/q/{it} HTTP/1.1"));
        assert_eq!(*seen.lock().unwrap(), Vec::from_iter(lines));
    }
}
