//! A worker for long jobs: keeps its slots filled, and shuts down without spending deliveries.

use std::any::Any;
use std::fmt::{Debug, Display};
use std::future::ready;
use std::pin::pin;
use std::time::{Duration, Instant};

use futures_util::future::Either;
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::acquire::{Delivery, JobAcquire};
use super::attempt::{StackOf, Unsettled};
use super::places::{Acquire, Places};
use super::{JobOutcome, Jobs, RunningJob, attempt, span};
use crate::ClientError;
use crate::acknowledgements::Acknowledgements;
use crate::stream::Comeback;
use pilgrimage_api::v1::{AcquireRequest, RefusedResult};
use pilgrimage_core::types::Code;

/// The wait of an acquire. A shutdown awaits its response, because the jobs in it would otherwise lose a delivery.
const ACQUIRE_WAIT: Duration = Duration::from_secs(2);
const DEFAULT_GRACE: Duration = Duration::from_secs(20);
/// How long the last requests may take after the grace period.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs a handler for the jobs of a queue. Made by [`Jobs::worker`].
#[derive(Debug, Clone)]
#[must_use]
pub struct JobWorker {
    pub(super) jobs: Jobs,
    pub(super) timeout: Duration,
    pub(super) at_once: usize,
    grace: Duration,
    lock: Option<Duration>,
}

/// How far a worker's shutdown has come.
#[derive(Default)]
pub(super) struct Shutdown {
    pub(super) begun: CancellationToken,
    pub(super) grace_over: CancellationToken,
}

/// The jobs of an acquire, and the results that it has carried in vain.
type Response = Result<(Vec<Delivery>, Vec<RefusedResult>), ClientError>;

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
    ///
    /// The node ends the delivery even if the worker hangs. Handlers may block the thread in turn,
    /// so it waits for this limit times [`at_once`](Self::at_once), plus five seconds, if that is within seven days.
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
    /// lost. Its error releases the job and becomes the job's `last_error`. A job whose handler has succeeded is
    /// done, and has a `result_error` if its result cannot be stored. A handler that blocks the thread holds up the others, and all renewals.
    ///
    /// # Errors
    /// A refusal that every job would meet, such as `forbidden`, or a cluster that stays unreachable for the client's
    /// `patience`. The worker first shuts down as usual. It acquires no job if it may not store results.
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
        self.work(shutdown, handler, |_| None).await
    }

    /// As [`run`](Self::run), and the `Debug` form of a handler's error becomes the job's `stack`. That of an `anyhow`
    /// error has its causes and its backtrace. It needs the rights of `last_error`.
    ///
    /// # Errors
    /// As [`run`](Self::run).
    ///
    /// # Panics
    /// As [`run`](Self::run).
    pub async fn run_with_stacks<W, E>(
        &self,
        shutdown: impl Future,
        handler: impl Fn(RunningJob) -> W,
    ) -> Result<(), ClientError>
    where
        W: Future<Output = Result<JobOutcome, E>>,
        E: Display + Debug,
    {
        self.work(shutdown, handler, |error| Some(format!("{error:?}")))
            .await
    }

    async fn work<W, E>(
        &self,
        shutdown: impl Future,
        handler: impl Fn(RunningJob) -> W,
        stack_of: StackOf<E>,
    ) -> Result<(), ClientError>
    where
        W: Future<Output = Result<JobOutcome, E>>,
        E: Display,
    {
        let phase = Shutdown::default();
        let mut overdue = pin!(self.shut_down(shutdown, &phase));
        let (mut running, mut acquiring) = (FuturesUnordered::new(), FuturesUnordered::new());
        let mut places = Places::new(self.at_once, Instant::now());
        let start = |job| Either::Left(attempt::run(self, &phase, &handler, stack_of, job));
        let settle = |job| Either::Right(attempt::settle(self, &phase, job));
        let (mut is_first, mut has_news, mut fault) = (true, true, None);
        while has_news || !acquiring.is_empty() || !running.is_empty() {
            let step = tokio::select! {
                biased;
                () = &mut overdue => {
                    let what = format!("shut down the worker of queue {}", self.jobs.queue);
                    let after = SHUTDOWN_TIMEOUT;
                    fault.get_or_insert(Fault::Error(ClientError::Timeout { what, after }));
                    break;
                }
                Some((acquire, response)) = acquiring.next() => {
                    has_news = true;
                    let (messages, unsettled, outcome) = on_response(&mut places, acquire, response);
                    running.extend(unsettled.into_iter().map(settle));
                    running.extend(messages.into_iter().map(start));
                    outcome
                }
                Some(ran) = running.next() => {
                    has_news = true;
                    Result::map(ran, |ending| places.gather(ending))
                }
                // It comes last, so that jobs that end together share an acquire.
                () = ready(()), if has_news => {
                    has_news = false;
                    let stops = phase.begun.is_cancelled();
                    let uncarried = places.uncarried(running.len(), stops, Instant::now());
                    running.extend(uncarried.into_iter().map(settle));
                    while !stops && let Some(acquire) = places.plan(running.len()) {
                        acquiring.push(self.send(acquire, is_first, &phase));
                        is_first = false;
                    }
                    Ok(())
                }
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

    /// Sends an acquire, and gives it back with its response.
    async fn send(
        &self,
        acquire: Acquire,
        is_first: bool,
        phase: &Shutdown,
    ) -> (Acquire, Response) {
        let wait = if acquire.waits {
            ACQUIRE_WAIT
        } else {
            Duration::ZERO
        };
        let request = AcquireRequest {
            max: Some(acquire.places),
            lock: self.lock.map(span),
            wait: Some(span(wait)),
            ..AcquireRequest::default()
        };
        let mut endings = Acknowledgements::default();
        let mut shortest_lock = Duration::MAX;
        for ending in &acquire.endings {
            ending.add_to(&mut endings);
            shortest_lock = shortest_lock.min(ending.lock);
        }
        let Jobs { client, queue, .. } = &self.jobs;
        let response = if acquire.endings.is_empty() {
            let acquired = self.acquire(&request, is_first, phase).await;
            acquired.map(|jobs| (jobs, Vec::new()))
        } else {
            let request = JobAcquire::new(self, &request);
            let exchanged = endings
                .send_with(client, queue, &request, wait, shortest_lock)
                .await;
            exchanged.map(|it| {
                (
                    request.deliveries(it.messages, &it.last_attempts),
                    it.refused,
                )
            })
        };
        (acquire, response)
    }

    /// An acquire without endings. The first one only checks that results can be stored, and returns no job.
    async fn acquire(
        &self,
        request: &AcquireRequest,
        is_first: bool,
        phase: &Shutdown,
    ) -> Result<Vec<Delivery>, ClientError> {
        let (Jobs { client, queue, .. }, mut comeback) = (&self.jobs, Comeback::new());
        while !phase.begun.is_cancelled() {
            let tried = if is_first {
                self.jobs.check().await.map(|()| Vec::new())
            } else {
                let request = JobAcquire::new(self, request);
                let acquired = client.send_acquire(queue, &request, ACQUIRE_WAIT).await;
                acquired.map(|it| request.deliveries(it.messages, &it.last_attempts))
            };
            let error = match tried {
                Ok(messages) => return Ok(messages),
                Err(error) => error.naming_version(&[Code::InvalidBody]),
            };
            let backoff = comeback.outlast(error, client);
            phase.begun.run_until_cancelled(backoff).await.transpose()?;
        }
        Ok(Vec::new())
    }
}

/// The new jobs, the endings that the acquire has not settled, and whether the worker can go on.
fn on_response(
    places: &mut Places,
    mut acquire: Acquire,
    response: Response,
) -> (Vec<Delivery>, Vec<Unsettled>, Result<(), Fault>) {
    places.on_response(&acquire);
    match response {
        Ok((messages, refused)) => {
            let is_refused = |job: &Unsettled| refused.iter().any(|it| it.token == job.token);
            acquire.endings.retain(is_refused);
            (messages, acquire.endings, Ok(()))
        }
        Err(error) if acquire.endings.is_empty() => {
            (Vec::new(), Vec::new(), Err(Fault::Error(error)))
        }
        Err(_) => {
            places.on_failure(Instant::now());
            (Vec::new(), acquire.endings, Ok(()))
        }
    }
}
