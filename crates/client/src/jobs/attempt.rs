//! One delivery of a job: runs its handler under the lock, and tells the queue how it has ended.

use std::convert::Infallible;
use std::fmt::Display;
use std::pin::pin;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use serde_json::value::RawValue;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::acquire::Delivery;
use super::deadline::Deadline;
use super::worker::{Fault, Shutdown};
use super::{JobOutcome, JobWorker, Jobs, RunningJob, StopReason, progress};
use crate::acknowledgements::{Acknowledgements, STACK_BYTES, shortened};
use crate::worker::EXCHANGE_LOCK_MIN;
use crate::{ClientError, unexpected};
use pilgrimage_api::v1::{JobCompletion, JobId, SpawnedJob};
use pilgrimage_core::tasks::{Panics, Verdict, retry_while_locked, under_lock};
use pilgrimage_core::types::{Code, limits};

/// A renewal is how a worker learns of a cancellation, so even a long lock is renewed this often.
const RENEWAL_INTERVAL_MAX: Duration = Duration::from_secs(2);
/// A larger result has a request of its own.
const CARRIED_RESULT_BYTES: usize = 256 * 1024;
/// The most that an ending takes in a request, besides its result or reason.
const ENDING_BYTES: usize = 512;
/// How long a handler stays suspended while its worker finds out why the lock is lost.
const CAUSE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a result is retried after the grace period, which leaves time to accept its job without it.
const LAST_RETRIES: Duration = Duration::from_secs(5);

/// Gives the stack trace of a handler's error.
pub(super) type StackOf<E> = fn(&E) -> Option<String>;

/// What is left to tell the queue.
#[derive(Clone)]
enum Ending {
    Result {
        value: Box<RawValue>,
        has_progress: bool,
    },
    /// The stored result or spawn has accepted the job.
    Stored,
    Handled(Verdict),
    Failed {
        reason: String,
        stack: Option<String>,
    },
    Snoozed {
        delay: Duration,
        whole_key: bool,
    },
}

/// A cancelled job keeps its slot until it is released.
const LOST: Ending = Ending::Handled(Verdict::Release(None));
const ACCEPTED: Ending = Ending::Handled(Verdict::Accept);
const INTERRUPTED: Ending = Ending::Snoozed {
    delay: Duration::ZERO,
    whole_key: false,
};

/// A job whose handler has ended. Nothing renews its lock, which is long enough for an acquire to carry its ending.
pub(super) struct Unsettled {
    id: JobId,
    pub(super) token: String,
    pub(super) lock: Duration,
    timeout: Option<Duration>,
    ending: Ending,
}

/// The ending that is left for an acquire.
pub(super) type Ran = Result<Option<Unsettled>, Fault>;

impl Unsettled {
    /// The most that it adds to a request.
    pub(super) fn bytes(&self) -> usize {
        // An escape has six bytes.
        let escaped = |text: &str, max: usize| 6 * text.len().min(max);
        let text = match &self.ending {
            Ending::Result { value, .. } => value.get().len(),
            Ending::Handled(Verdict::Reject(reason)) => escaped(reason, limits::QUEUE_REASON_BYTES),
            Ending::Failed { reason, stack } => {
                escaped(reason, limits::QUEUE_REASON_BYTES)
                    + escaped(stack.as_deref().unwrap_or_default(), STACK_BYTES)
            }
            _ => 0,
        };
        ENDING_BYTES + text
    }

    pub(super) fn add_to(&self, request: &mut Acknowledgements) {
        self.ending.clone().add_to(request, &self.id, &self.token);
    }
}

impl Ending {
    fn add_to(self, request: &mut Acknowledgements, id: &JobId, token: &str) {
        let token = token.to_owned();
        match self {
            Self::Result {
                value,
                has_progress,
            } => {
                let id = id.clone();
                request.add_result(JobCompletion {
                    token,
                    id,
                    value: Some(value),
                    error: None,
                    has_progress,
                });
            }
            Self::Stored => {}
            Self::Handled(verdict) => request.add_verdict(token, Ok(verdict)),
            Self::Failed { reason, stack } => request.add_failure(token, reason, stack),
            Self::Snoozed { delay, whole_key } => request.add_snooze(token, delay, whole_key),
        }
    }
}

struct Attempt<'a> {
    worker: &'a JobWorker,
    shutdown: &'a Shutdown,
    id: JobId,
    token: String,
    lock: Duration,
    deadline: Deadline,
    lost: CancellationToken,
    /// Why the lock is lost, if the node has said so.
    cause: OnceLock<StopReason>,
    panics: Panics,
    /// A refusal that the following jobs would meet too.
    fatal: OnceLock<ClientError>,
}

/// Runs one acquired job, and acknowledges it unless an acquire can do that.
pub(super) async fn run<W, E>(
    worker: &JobWorker,
    shutdown: &Shutdown,
    handler: &impl Fn(RunningJob) -> W,
    stack_of: StackOf<E>,
    delivery: Delivery,
) -> Ran
where
    W: Future<Output = Result<JobOutcome, E>>,
    E: Display,
{
    let invalid = |_| Fault::Error(unexpected("acquire", 200, b"a message's topic is invalid"));
    let message = &delivery.message;
    let id = JobId::try_from(message).map_err(invalid)?;
    let (token, lock) = (
        message.token.clone(),
        Duration::from_millis(message.lock_ms),
    );
    let deadline = Deadline::running(delivery.timeout, delivery.requested, Instant::now());
    let mut attempt = Attempt::new(worker, shutdown, id, token, lock, deadline);
    let worked = under_lock(
        vec![((), delivery)],
        attempt.renewed_within(),
        attempt.can_be_carried(),
        |delivery| attempt.work(handler, stack_of, delivery),
        |mut told| attempt.acknowledge(told.pop().and_then(|((), ending)| ending)),
    );
    let (left, error) = match worked.await {
        Ok((_, mut left)) => (left.pop().and_then(|((), ending)| ending), None),
        Err(error) => (None, Some(error)),
    };
    let fault = attempt.fault(error);
    let left = left.filter(|it| !matches!(it, Ending::Stored));
    let left = left.map(|ending| Unsettled {
        id: attempt.id,
        token: attempt.token,
        lock,
        timeout: attempt.deadline.timeout,
        ending,
    });
    let Some(fault) = fault else {
        return Ok(left);
    };
    // The worker is about to stop, and must not acquire another job.
    if let Some(left) = left {
        let _ = settle(worker, shutdown, left).await;
    }
    Err(fault)
}

/// Tells the queue an ending in requests of its own, which also show why an acquire's result was refused.
pub(super) async fn settle(worker: &JobWorker, shutdown: &Shutdown, job: Unsettled) -> Ran {
    let deadline = Deadline::storing(job.timeout);
    let mut attempt = Attempt::new(worker, shutdown, job.id, job.token, job.lock, deadline);
    let acknowledged = under_lock(
        vec![((), job.ending)],
        attempt.renewed_within(),
        false,
        |ending| attempt.store_if_result(ending),
        |mut told| attempt.acknowledge(told.pop().and_then(|((), ending)| ending)),
    );
    let error = acknowledged.await.err();
    attempt.fault(error).map_or(Ok(None), Err)
}

impl<'a> Attempt<'a> {
    fn new(
        worker: &'a JobWorker,
        shutdown: &'a Shutdown,
        id: JobId,
        token: String,
        lock: Duration,
        deadline: Deadline,
    ) -> Self {
        Self {
            worker,
            shutdown,
            id,
            token,
            lock,
            deadline,
            lost: CancellationToken::new(),
            cause: OnceLock::new(),
            panics: Panics::default(),
            fatal: OnceLock::new(),
        }
    }

    /// The lock is renewed after each third of this.
    fn renewed_within(&self) -> Duration {
        self.lock.min(3 * RENEWAL_INTERVAL_MAX)
    }

    fn can_be_carried(&self) -> bool {
        EXCHANGE_LOCK_MIN <= self.lock
    }

    /// Why the worker must stop, after an acknowledgement with this error.
    fn fault(&mut self, error: Option<ClientError>) -> Option<Fault> {
        // After an outage, the job comes again when its lock ends.
        let refusal = self.fatal.take().or(error.filter(|it| !it.retryable()));
        let panic = self.panics.first().map(Fault::Panic);
        panic.or(refusal.map(Fault::Error))
    }

    async fn work<W, E>(
        &self,
        handler: &impl Fn(RunningJob) -> W,
        stack_of: StackOf<E>,
        delivery: Delivery,
    ) -> Ending
    where
        W: Future<Output = Result<JobOutcome, E>>,
        E: Display,
    {
        if self.shutdown.begun.is_cancelled() {
            return INTERRUPTED;
        }
        let (reporter, reports) = progress::buffer();
        let (stop, stopped) = watch::channel(None);
        let job = RunningJob {
            id: self.id.clone(),
            message: delivery.message,
            is_last_attempt: Some(delivery.is_last_attempt),
            reporter: reporter.clone(),
            stop: stopped,
        };
        let mut reporting = pin!(reports.send(&self.worker.jobs, &self.id, &self.token));
        let limit = self.worker.timeout;
        let stop = move |reason: StopReason, ending: Ending| {
            stop.send_replace(Some(reason));
            ending
        };
        let handled = {
            // It outlives the `select!`, so that its destructors see why it was stopped.
            let handling = pin!(self.handle(handler, stack_of, job));
            tokio::select! {
                biased;
                () = self.lost.cancelled() => return stop(self.loss(), LOST),
                Err(error) = &mut reporting => {
                    let reason = self.stop_reason(error.code()).await;
                    return stop(reason, self.progress_failed(error));
                }
                handled = timeout(limit, handling) => handled.unwrap_or_else(|_| {
                    let reason = format!("the handler exceeded its time limit of {limit:?}");
                    Err(stop(StopReason::Timeout, Ending::Failed { reason, stack: None }))
                }),
                () = self.shutdown.grace_over.cancelled() => {
                    return stop(StopReason::Shutdown, INTERRUPTED);
                }
            }
        };
        drop(stop);
        self.deadline.on_handler_end();
        // A job's events end with the job, so its progress must be stored first.
        reporter.finish();
        let has_succeeded = matches!(
            handled,
            Ok(JobOutcome::Done(_) | JobOutcome::DoneWithoutResult(_) | JobOutcome::Spawn { .. })
        );
        let has_progress = match reporting.await {
            Ok(has_progress) => has_progress,
            Err(error) if has_succeeded && error.code() != Some(Code::LockLost) => {
                tracing::warn!(job = %self.id, %error, "cannot store the last progress of a job");
                true
            }
            Err(error) => return self.progress_failed(error),
        };
        match handled {
            Ok(JobOutcome::Done(value)) => {
                match self.can_be_carried() && value.get().len() <= CARRIED_RESULT_BYTES {
                    true => Ending::Result {
                        value,
                        has_progress,
                    },
                    false => self.store(value).await,
                }
            }
            Ok(JobOutcome::DoneWithoutResult(reason)) => self.store_error(reason).await,
            Ok(JobOutcome::Spawn { children, then }) => {
                Box::pin(self.spawn(&children, &then)).await
            }
            Ok(JobOutcome::Snooze { delay, whole_key }) => Ending::Snoozed { delay, whole_key },
            Ok(JobOutcome::Retry(delay)) => Ending::Handled(Verdict::Release(delay)),
            Ok(JobOutcome::Reject(reason)) => Ending::Handled(Verdict::Reject(reason)),
            Err(failure) => failure,
        }
    }

    /// The handler's outcome, or the failure that its error or panic is.
    async fn handle<W, E>(
        &self,
        handler: &impl Fn(RunningJob) -> W,
        stack_of: StackOf<E>,
        job: RunningJob,
    ) -> Result<JobOutcome, Ending>
    where
        W: Future<Output = Result<JobOutcome, E>>,
        E: Display,
    {
        // `Panics` passes on only a verdict or a text, which cannot hold a result or a stack trace.
        let kept = OnceLock::new();
        let keep = &kept;
        let work = |job: RunningJob| async move {
            let handled = handler(job).await.map_err(|error| Ending::Failed {
                // The alternate form includes the causes of an `anyhow` error.
                reason: format!("{error:#}"),
                stack: stack_of(&error),
            });
            let _ = keep.set(handled);
            Ok::<_, Infallible>(Verdict::Accept)
        };
        let caught = self.panics.catch(&work, job).await;
        caught.map_err(|reason| Ending::Failed {
            reason,
            stack: None,
        })?;
        kept.into_inner().unwrap_or(Ok(JobOutcome::Retry(None)))
    }

    fn loss(&self) -> StopReason {
        self.cause.get().copied().unwrap_or(StopReason::LockLost)
    }

    /// Why the handler is stopped after its progress has failed with this code.
    async fn stop_reason(&self, code: Option<Code>) -> StopReason {
        if code != Some(Code::LockLost) {
            return StopReason::ProgressFailed;
        }
        // Only the response to a renewal names the cause.
        let _ = timeout(CAUSE_TIMEOUT, self.acknowledge(None)).await;
        self.loss()
    }

    async fn store_if_result(&self, ending: Ending) -> Ending {
        match ending {
            Ending::Result { value, .. } => self.store(value).await,
            other => other,
        }
    }

    /// Whatever becomes of the result, the job is done, because running it again would repeat its effects.
    async fn store(&self, result: Box<RawValue>) -> Ending {
        match self.finish(Ok(result)).await {
            Ok(()) => Ending::Stored,
            Err(error) if refuses_value(&error) => self.store_error(reason("result", &error)).await,
            Err(error) => self.accept_despite(error),
        }
    }

    async fn store_error(&self, reason: String) -> Ending {
        tracing::warn!(job = %self.id, reason, "a job is done without its result");
        match self.finish(Err(shortened(reason))).await {
            Ok(()) => Ending::Stored,
            // Below cluster level 10, a node stores no reason.
            Err(error) if refuses_value(&error) || error.code() == Some(Code::Conflict) => ACCEPTED,
            Err(error) => self.accept_despite(error),
        }
    }

    async fn finish(&self, result: Result<Box<RawValue>, String>) -> Result<(), ClientError> {
        let finish = || {
            self.worker
                .jobs
                .finish(&self.id, &self.token, result.clone())
        };
        self.persist("result", finish).await
    }

    /// Unlike a result, children are the job's work, so it is not done without them.
    async fn spawn(&self, children: &[SpawnedJob], then: &SpawnedJob) -> Ending {
        let spawn = || {
            self.worker
                .jobs
                .spawn(&self.id, &self.token, children, then)
        };
        let Err(error) = self.persist("children", spawn).await else {
            return Ending::Stored;
        };
        if error.code() == Some(Code::LockLost) {
            LOST
        } else if is_outage(&error) || matches!(error, ClientError::Timeout { .. }) {
            INTERRUPTED
        } else {
            Ending::Handled(Verdict::Reject(reason("children", &error)))
        }
    }

    /// Retries for the client's patience, and then for as long as the lock is renewed, unless the worker must end.
    async fn persist<F>(&self, what: &str, send: impl Fn() -> F) -> Result<(), ClientError>
    where
        F: Future<Output = Result<(), ClientError>>,
    {
        let (jobs, began) = (&self.worker.jobs, Instant::now());
        let goes_on = |error: &ClientError| {
            is_outage(error)
                && (!self.lost.is_cancelled() || began.elapsed() < jobs.client.options.patience)
        };
        let longest = Duration::from_millis(limits::QUEUE_DELAY_MS_MAX);
        tokio::select! {
            finished = retry_while_locked(longest, goes_on, send) => finished,
            () = self.shutdown.grace_over.cancelled().then(|()| sleep(LAST_RETRIES)) => {
                let what = format!("store the {what} of job {}", self.id);
                Err(ClientError::Timeout { what, after: began.elapsed() })
            }
        }
    }

    /// The ending of a job that has succeeded, and for which nothing could be stored.
    fn accept_despite(&self, error: ClientError) -> Ending {
        if error.code() == Some(Code::LockLost) {
            return LOST;
        }
        tracing::warn!(job = %self.id, %error, "a job is done without its result");
        // The following jobs would lose their results too.
        if !is_outage(&error)
            && !matches!(error, ClientError::Timeout { .. })
            && error.code() != Some(Code::RecordNotFound)
        {
            let _ = self.fatal.set(error);
        }
        ACCEPTED
    }

    /// The ending of a job whose progress could not be stored.
    fn progress_failed(&self, error: ClientError) -> Ending {
        if error.code() == Some(Code::LockLost) {
            return LOST;
        }
        // The job is not at fault, and must outlast any number of restarts of such a worker.
        if matches!(error.status(), Some(401 | 403))
            || matches!(error.code(), Some(Code::TopicNotFound | Code::Conflict))
        {
            let _ = self.fatal.set(error);
            return INTERRUPTED;
        }
        Ending::Failed {
            reason: reason("progress", &error),
            stack: None,
        }
    }

    /// Sends the ending, or without one a renewal.
    async fn acknowledge(&self, ending: Option<Ending>) -> Result<usize, ClientError> {
        let (mut request, lock) = (Acknowledgements::default(), self.lock);
        match ending {
            Some(Ending::Stored) => return Ok(1),
            Some(ending) => ending.add_to(&mut request, &self.id, &self.token),
            None => request.add_renewal(
                self.token.clone(),
                lock,
                self.deadline.moved(Instant::now()),
            ),
        }
        let Jobs { client, queue, .. } = &self.worker.jobs;
        let sent = request.send(client, queue, lock).await;
        let _ = match &sent {
            Ok(it) if !it.cancelled.is_empty() => self.cause.set(StopReason::Cancelled),
            Ok(it) if !it.timed_out.is_empty() => self.cause.set(StopReason::Timeout),
            _ => Ok(()),
        };
        // An error is either final, or has lasted as long as the lock.
        if !sent.as_ref().is_ok_and(|it| it.lost.is_empty()) {
            self.lost.cancel();
        }
        sent.map(|it| it.acknowledged)
    }
}

/// An offline partition counts too, because a result is worth waiting for its operator.
fn is_outage(error: &ClientError) -> bool {
    error.retryable() || error.status() == Some(503)
}

/// Whether the refusal concerns only this value.
fn refuses_value(error: &ClientError) -> bool {
    matches!(error.code(), Some(Code::InvalidRecord | Code::InvalidBody))
        || error.status() == Some(413)
}

fn reason(what: &str, error: &ClientError) -> String {
    match error {
        ClientError::Problem { problem, .. } => format!("cannot store the {what}: {problem}"),
        other => format!("cannot store the {what}: {other}"),
    }
}
