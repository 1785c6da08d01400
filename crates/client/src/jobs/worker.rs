//! A worker for long jobs: keeps its slots filled, and shuts down without spending deliveries.

use std::any::Any;
use std::fmt::Display;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::OptionFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use serde::Serialize;
use serde::de::{DeserializeOwned, Error};
use serde_json::value::{RawValue, to_raw_value};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::progress::Reporter;
use super::{Jobs, attempt, span};
use crate::ClientError;
use crate::stream::Comeback;
use pilgrimage_api::v1::{AcquireRequest, JobId, Message};
use pilgrimage_core::types::limits;

/// The wait of an acquire. A shutdown awaits its response, because the jobs in it would otherwise lose a delivery.
const ACQUIRE_WAIT: Duration = Duration::from_secs(2);
const DEFAULT_GRACE: Duration = Duration::from_secs(20);
/// How long the last requests may take after the grace period.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// What a handler has made of its job.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum JobOutcome {
    /// The job is done, and has this result. [`JobOutcome::result`] builds it.
    Done(Box<RawValue>),
    /// The delivery has failed. The next follows after this delay, or else after the queue's backoff.
    Retry(Option<Duration>),
    /// The job becomes a dead letter with this reason.
    Reject(String),
    /// The job is put off without spending a delivery.
    Snooze {
        /// The delay before its next delivery.
        delay: Duration,
        /// Whether the other jobs of its key wait too. That needs a fair queue.
        whole_key: bool,
    },
}

impl JobOutcome {
    /// The job is done, with this value as its result.
    ///
    /// # Errors
    /// [`ClientError::Encode`] if the value cannot be written as JSON.
    pub fn result(value: &(impl Serialize + ?Sized)) -> Result<Self, ClientError> {
        Ok(Self::Done(to_raw_value(value)?))
    }
}

/// A job in the hands of its handler.
#[derive(Debug)]
#[non_exhaustive]
pub struct RunningJob {
    /// Its id.
    pub id: JobId,
    /// Its record, and the number of this attempt.
    pub message: Message,
    pub(super) reporter: Reporter,
}

impl RunningJob {
    /// Its value. One that was submitted as text is a string.
    ///
    /// # Errors
    /// If the value is no `T`, or is binary.
    pub fn value<T: DeserializeOwned>(&self) -> Result<T, serde_json::Error> {
        match &self.message.record.value {
            Some(value) => serde_json::from_str(value.get()),
            None if self.message.record.value_base64.is_some() => {
                Err(Error::custom("the job's value is neither JSON nor text"))
            }
            None => serde_json::from_str("null"),
        }
    }

    /// Reports a value to those who follow the job. It is sent in the background, and the call waits only while 1 MiB
    /// is unsent. If the node refuses a value, the handler is dropped and the job released with that reason.
    ///
    /// # Errors
    /// [`ClientError::Encode`] if the value cannot be written as JSON.
    pub async fn progress(&self, value: &(impl Serialize + ?Sized)) -> Result<(), ClientError> {
        let value = to_raw_value(value)?;
        self.reporter.report(value).await;
        Ok(())
    }
}

/// Runs a handler for the jobs of a queue. Made by [`Jobs::worker`].
#[derive(Debug, Clone)]
#[must_use]
pub struct JobWorker {
    pub(super) jobs: Jobs,
    pub(super) timeout: Duration,
    at_once: usize,
    grace: Duration,
    lock: Option<Duration>,
}

/// How far a worker's shutdown has come.
#[derive(Default)]
pub(super) struct Shutdown {
    pub(super) begun: CancellationToken,
    pub(super) grace_over: CancellationToken,
}

/// What ends a worker before its shutdown.
pub(super) enum Fault {
    Error(ClientError),
    Panic(Box<dyn Any + Send>),
}

impl Jobs {
    /// A worker of the queue. A missing queue is created with the topic of its name.
    pub fn worker(&self) -> JobWorker {
        JobWorker {
            jobs: self.clone(),
            timeout: Duration::MAX,
            at_once: 1,
            grace: DEFAULT_GRACE,
            lock: None,
        }
    }
}

impl JobWorker {
    /// How many jobs it runs at the same time: at least one, which is the default.
    pub fn at_once(mut self, jobs: usize) -> Self {
        self.at_once = jobs.max(1);
        self
    }

    /// The time limit of a handler, after which it is dropped and its delivery has failed. By default there is none.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// How long handlers may continue after the shutdown has begun; by default 20 seconds.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace = grace;
        self
    }

    /// How long its jobs stay locked if the worker dies; by default the queue's `lock`.
    pub fn lock(mut self, lock: Duration) -> Self {
        self.lock = Some(lock);
        self
    }

    /// Runs `handler` for each job until `shutdown` completes. It then waits for the grace period at most, drops the
    /// remaining handlers and snoozes their jobs.
    ///
    /// Locks are renewed at least every two seconds. A handler is dropped when its job is cancelled or its lock is
    /// lost. Its error releases the job and becomes the job's `last_error`. A result that is too large rejects it.
    /// A handler that blocks the thread holds up the others, and all renewals.
    ///
    /// # Errors
    /// A refusal that every job would meet, such as `forbidden`, or a cluster that stays unreachable for the client's
    /// `patience`. The worker first shuts down as usual. It acquires no job if it may not store results, or if the cluster
    /// has no jobs yet: that is `route_not_found` from a node of version 0.6.0 or earlier, and `conflict` below level 8.
    ///
    /// # Panics
    /// If a handler panics, its job is released, and the panic continues after such a shutdown.
    pub async fn run<W, E>(
        &self,
        shutdown: impl Future,
        handler: impl Fn(RunningJob) -> W,
    ) -> Result<(), ClientError>
    where
        W: Future<Output = Result<JobOutcome, E>>,
        E: Display,
    {
        let phase = Shutdown::default();
        let mut overdue = pin!(self.shut_down(shutdown, &phase));
        let (mut running, mut acquiring, mut fault) = (FuturesUnordered::new(), None, None);
        let mut is_first = true;
        loop {
            let free = self.at_once.saturating_sub(running.len());
            if acquiring.is_none() && 0 < free && !phase.begun.is_cancelled() {
                acquiring = Some(Box::pin(self.acquire(free, is_first, &phase)));
                is_first = false;
            }
            if acquiring.is_none() && running.is_empty() {
                break;
            }
            let step = tokio::select! {
                biased;
                () = &mut overdue => {
                    let what = format!("shut down the worker of queue {}", self.jobs.queue);
                    let after = SHUTDOWN_TIMEOUT;
                    fault.get_or_insert(Fault::Error(ClientError::Timeout { what, after }));
                    break;
                }
                Some(acquired) = OptionFuture::from(acquiring.as_mut()) => {
                    acquiring = None;
                    let start = |message| attempt::run(self, &phase, &handler, message);
                    let started = acquired.map(|all| running.extend(all.into_iter().map(start)));
                    started.map_err(Fault::Error)
                }
                Some(ended) = running.next() => ended,
            };
            if let Err(new) = step {
                phase.begun.cancel();
                if fault.is_none() || matches!(new, Fault::Panic(_)) {
                    fault = Some(new);
                }
            }
        }
        match fault {
            None => Ok(()),
            Some(Fault::Error(error)) => Err(error),
            Some(Fault::Panic(panic)) => std::panic::resume_unwind(panic),
        }
    }

    /// Moves through the phases of the shutdown, and returns when it is overdue.
    async fn shut_down(&self, requested: impl Future, phase: &Shutdown) {
        let requested = async {
            requested.await;
        };
        phase.begun.run_until_cancelled(requested).await;
        phase.begun.cancel();
        sleep(self.grace).await;
        phase.grace_over.cancel();
        sleep(SHUTDOWN_TIMEOUT).await;
    }

    /// The first call only checks that results can be stored, and returns no job.
    async fn acquire(
        &self,
        free: usize,
        is_first: bool,
        phase: &Shutdown,
    ) -> Result<Vec<Message>, ClientError> {
        let request = AcquireRequest {
            max: Some(free.min(limits::QUEUE_ACQUIRE_MAX)),
            lock: self.lock.map(span),
            wait: Some(span(ACQUIRE_WAIT)),
            topics: None,
        };
        let (Jobs { client, queue }, mut comeback) = (&self.jobs, Comeback::new());
        while !phase.begun.is_cancelled() {
            let tried = if is_first {
                self.jobs.check().await.map(|()| Vec::new())
            } else {
                let acquired = client.acquire(queue, &request, ACQUIRE_WAIT).await;
                acquired.map(|it| it.messages)
            };
            let error = match tried {
                Ok(messages) => return Ok(messages),
                Err(error) => error,
            };
            let backoff = comeback.outlast(error, client);
            phase.begun.run_until_cancelled(backoff).await.transpose()?;
        }
        Ok(Vec::new())
    }
}
