//! The embedded consumer of a queue.

use std::convert::Infallible;
use std::fmt::Display;
use std::time::Duration;

use futures_util::FutureExt;

use crate::GroupError;
use crate::{Acquire, Broker, From, Message};
use pilgrimage_core::tasks::worker::{self, Pipeline, QueueWorker, Verdicts};
use pilgrimage_core::tasks::{Verdict, retry_while_locked};
use pilgrimage_core::types::GroupName;
use pilgrimage_engine::queue::{Action, Settings, Token};

/// Takes messages of a queue. What it has when it dies comes again, to whoever asks.
#[derive(Debug)]
pub struct Worker {
    broker: Broker,
    queue: GroupName,
    request: Acquire,
    is_pipelined: bool,
    pipeline: Pipeline<Token>,
}

impl Broker {
    /// A consumer of the queue; one that does not exist is made with the topic of its name.
    pub fn worker(&self, queue: GroupName) -> Worker {
        let settings = Settings::of(&queue);
        Worker {
            broker: self.clone(),
            queue,
            request: Acquire {
                max: 1,
                lock: None,
                wait: Duration::ZERO,
                make: Some((settings, From::Earliest)),
            },
            is_pipelined: false,
            pipeline: Pipeline::default(),
        }
    }
}

impl Worker {
    /// The request for messages, to be changed: how long the lock is, what a new queue is like.
    pub fn request(&mut self) -> &mut Acquire {
        &mut self.request
    }

    /// Lets each call leave its last verdicts to the next one, which sends them with its acquire. A job then takes one
    /// flush instead of two. Make the next call at once, or [`flush`](Self::flush): until then, those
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
    /// See [`GroupError`]. What could not be acknowledged comes again.
    pub async fn flush(&mut self) -> Result<(), GroupError> {
        worker::flush(self).await
    }

    /// Waits up to `wait` for messages, at most `at_once`, and has `work` done for all of them at the
    /// same time. Each is acknowledged as soon as its work ends; the locks of the others are renewed as
    /// often as it takes. Answers how many messages there were and are no longer this consumer's.
    ///
    /// Work that blocks the thread keeps the locks from being renewed. If this future is dropped, the messages come
    /// again when their locks end, and the delivery counts: to end in order, let it finish.
    ///
    /// If `work` panics, its message is released. The panic continues once the other messages are finished.
    ///
    /// # Errors
    /// See [`GroupError`], once all work has ended. What could not be acknowledged comes again.
    pub async fn each<W>(
        &mut self,
        at_once: usize,
        wait: Duration,
        work: impl Fn(Message) -> W,
    ) -> Result<usize, GroupError>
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
    ) -> Result<usize, GroupError>
    where
        W: Future<Output = Result<Verdict, E>>,
        E: Display,
    {
        worker::try_each(self, at_once, wait, work).await
    }

    async fn actions(&self, told: Verdicts<Token>, lock: Duration) -> Vec<(Token, Action)> {
        let settings = match told.iter().any(|(_, it)| matches!(it, Some(Err(_)))) {
            // If this fails, the message dies without its reason, but the others are still acknowledged.
            true => self
                .broker
                .features
                .queues
                .queue_settings(&self.queue)
                .await
                .ok(),
            false => None,
        };
        let actions = told.into_iter().map(|(token, verdict)| {
            let action = match verdict {
                None => Action::Renew {
                    lock_ms: u32::try_from(lock.as_millis()).unwrap_or(u32::MAX),
                },
                Some(Ok(Verdict::Accept)) => Action::Accept,
                Some(Ok(Verdict::Release(pause))) => Action::Release {
                    delay_ms: pause.map(|pause| pause.as_millis() as u64),
                },
                Some(Ok(Verdict::Reject(reason))) => Action::Reject { reason },
                Some(Err(error)) => match &settings {
                    Some(settings) => settings.release(token, None, &error),
                    None => Action::Release { delay_ms: None },
                },
            };
            (token, action)
        });
        actions.collect()
    }
}

#[doc(hidden)]
impl QueueWorker for Worker {
    type Message = Message;
    type Token = Token;
    type Error = GroupError;

    async fn acquire(&mut self, max: usize, wait: Duration) -> Result<Vec<Message>, GroupError> {
        (self.request.max, self.request.wait) = (max, wait);
        if !self.pipeline.unsent.is_empty() {
            let actions = self
                .actions(self.pipeline.unsent.clone(), self.pipeline.lock)
                .await;
            let (deliveries, stop) = (
                &self.broker.features.deliveries,
                self.broker.node().tasks().stopping(),
            );
            let exchanged = deliveries
                .exchange(&self.queue, actions, &self.request, &stop)
                .await;
            if let Ok(exchanged) = exchanged {
                self.pipeline.unsent.clear();
                self.pipeline.lost += exchanged.results.iter().filter(|it| it.is_err()).count();
                return Ok(exchanged.acquired?.0);
            }
            self.flush().await?;
        }
        self.broker.acquire(&self.queue, &self.request).await
    }

    async fn acknowledge(
        &self,
        told: Verdicts<Token>,
        lock: Duration,
    ) -> Result<usize, GroupError> {
        let ended: Vec<bool> = told.iter().map(|(_, verdict)| verdict.is_some()).collect();
        let actions = self.actions(told, lock).await;
        let is_retryable =
            |error: &GroupError| error.code().retryable() && !self.broker.node().is_closing();
        let acknowledge = || self.broker.acknowledge(&self.queue, actions.clone());
        let answers = retry_while_locked(lock, is_retryable, acknowledge).await?;
        let counted = answers.into_iter().zip(ended);
        Ok(counted
            .filter(|(answer, ended)| *ended && answer.is_ok())
            .count())
    }

    fn token(message: &Message) -> Token {
        message.token
    }

    fn lock(message: &Message) -> Duration {
        message.lock
    }

    fn keeps_last(&self, _: Duration) -> bool {
        self.is_pipelined
    }

    fn pipeline(&mut self) -> &mut Pipeline<Token> {
        &mut self.pipeline
    }
}
