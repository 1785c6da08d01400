//! One delivery of a job: runs its handler under the lock, and tells the queue how it has ended.

use std::fmt::Display;
use std::pin::pin;
use std::sync::OnceLock;
use std::time::Duration;

use futures_util::TryFutureExt;
use serde_json::value::RawValue;
use tokio_util::sync::CancellationToken;

use super::worker::{Fault, Shutdown};
use super::{JobOutcome, JobWorker, Jobs, RunningJob, progress};
use crate::acknowledgements::Acknowledgements;
use crate::worker::{EXCHANGE_LOCK_MIN, Handled};
use crate::{ClientError, unexpected};
use pilgrimage_api::v1::{JobCompletionFields, JobId, Message};
use pilgrimage_core::tasks::{Panics, Verdict, retry_while_locked, under_lock};
use pilgrimage_core::types::{Code, limits};

/// A renewal is how a worker learns of a cancellation, so even a long lock is renewed this often.
const RENEWAL_INTERVAL_MAX: Duration = Duration::from_secs(2);
/// A larger result has a request of its own.
const CARRIED_RESULT_BYTES: usize = 256 * 1024;
/// The most that an ending takes in a request, besides its result or reason.
const ENDING_BYTES: usize = 512;

/// What is left to tell the queue.
#[derive(Clone)]
enum Ending {
    Result {
        value: Box<RawValue>,
        has_progress: bool,
    },
    /// The stored result has accepted the job.
    Stored,
    Handled(Handled),
    Snoozed {
        delay: Duration,
        whole_key: bool,
    },
}

/// A cancelled job keeps its slot until it is released.
const LOST: Ending = Ending::Handled(Ok(Verdict::Release(None)));
const INTERRUPTED: Ending = Ending::Snoozed {
    delay: Duration::ZERO,
    whole_key: false,
};

/// A job whose handler has ended. Nothing renews its lock, which is long enough for an acquire to carry its ending.
pub(super) struct Unsettled {
    id: JobId,
    pub(super) token: String,
    pub(super) lock: Duration,
    ending: Ending,
}

/// The ending that is left for an acquire.
pub(super) type Ran = Result<Option<Unsettled>, Fault>;

impl Unsettled {
    pub(super) fn is_result(&self) -> bool {
        matches!(self.ending, Ending::Result { .. })
    }

    /// The most that it adds to a request.
    pub(super) fn bytes(&self) -> usize {
        let text = match &self.ending {
            Ending::Result { value, .. } => value.get().len(),
            // An escape has six bytes.
            Ending::Handled(Err(reason) | Ok(Verdict::Reject(reason))) => {
                6 * reason.len().min(limits::QUEUE_REASON_BYTES)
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
                request.add_result(
                    JobCompletionFields {
                        token,
                        id,
                        value,
                        has_progress,
                    }
                    .into(),
                );
            }
            Self::Stored => {}
            Self::Handled(handled) => request.add_verdict(token, handled),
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
    lost: CancellationToken,
    panics: Panics,
    /// A refusal that the following jobs would meet too.
    fatal: OnceLock<ClientError>,
}

/// Runs one acquired job, and acknowledges it unless an acquire can do that.
pub(super) async fn run<W, E>(
    worker: &JobWorker,
    shutdown: &Shutdown,
    handler: &impl Fn(RunningJob) -> W,
    message: Message,
) -> Ran
where
    W: Future<Output = Result<JobOutcome, E>>,
    E: Display,
{
    let invalid = |_| Fault::Error(unexpected("acquire", 200, b"a message's topic is invalid"));
    let id = JobId::try_from(&message).map_err(invalid)?;
    let (token, lock) = (
        message.token.clone(),
        Duration::from_millis(message.lock_ms),
    );
    let mut attempt = Attempt::new(worker, shutdown, id, token, lock);
    let worked = under_lock(
        vec![((), message)],
        attempt.renewed_within(),
        attempt.can_be_carried(),
        |message| attempt.work(handler, message),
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
    let mut attempt = Attempt::new(worker, shutdown, job.id, job.token, job.lock);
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
    ) -> Self {
        Self {
            worker,
            shutdown,
            id,
            token,
            lock,
            lost: CancellationToken::new(),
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

    async fn work<W, E>(&self, handler: &impl Fn(RunningJob) -> W, message: Message) -> Ending
    where
        W: Future<Output = Result<JobOutcome, E>>,
        E: Display,
    {
        if self.shutdown.begun.is_cancelled() {
            return INTERRUPTED;
        }
        let (reporter, reports) = progress::buffer();
        let job = RunningJob {
            id: self.id.clone(),
            message,
            reporter: reporter.clone(),
        };
        let mut reporting = pin!(reports.send(&self.worker.jobs, &self.id, &self.token));
        let timeout = self.worker.timeout;
        let handled = tokio::select! {
            biased;
            () = self.lost.cancelled() => return LOST,
            Err(error) = &mut reporting => return self.failed("progress", error),
            handled = tokio::time::timeout(timeout, self.handle(handler, job)) => handled,
            () = self.shutdown.grace_over.cancelled() => return INTERRUPTED,
        };
        // A job's events end with the job, so its progress must be stored first.
        reporter.finish();
        let has_progress = match reporting.await {
            Ok(has_progress) => has_progress,
            Err(error) => return self.failed("progress", error),
        };
        Ending::Handled(match handled {
            Ok(Ok(JobOutcome::Done(value))) => {
                return match self.can_be_carried() && value.get().len() <= CARRIED_RESULT_BYTES {
                    true => Ending::Result {
                        value,
                        has_progress,
                    },
                    false => self.store(&value).await,
                };
            }
            Ok(Ok(JobOutcome::Snooze { delay, whole_key })) => {
                return Ending::Snoozed { delay, whole_key };
            }
            Ok(Ok(JobOutcome::Retry(delay))) => Ok(Verdict::Release(delay)),
            Ok(Ok(JobOutcome::Reject(reason))) => Ok(Verdict::Reject(reason)),
            Ok(Err(reason)) => Err(reason),
            Err(_) => Err(format!(
                "the handler exceeded its time limit of {timeout:?}"
            )),
        })
    }

    /// The handler's outcome, or the text of its error or panic.
    async fn handle<W, E>(
        &self,
        handler: &impl Fn(RunningJob) -> W,
        job: RunningJob,
    ) -> Result<JobOutcome, String>
    where
        W: Future<Output = Result<JobOutcome, E>>,
        E: Display,
    {
        // `Panics` passes on only a verdict, which cannot hold a result.
        let outcome = OnceLock::new();
        let keep = |it: JobOutcome| {
            let _ = outcome.set(it);
            Verdict::Accept
        };
        let work = |job: RunningJob| handler(job).map_ok(keep);
        self.panics.catch(&work, job).await?;
        Ok(outcome.into_inner().unwrap_or(JobOutcome::Retry(None)))
    }

    async fn store_if_result(&self, ending: Ending) -> Ending {
        match ending {
            Ending::Result { value, .. } => self.store(&value).await,
            other => other,
        }
    }

    async fn store(&self, result: &RawValue) -> Ending {
        let jobs = &self.worker.jobs;
        let store = || jobs.store_result(&self.id, &self.token, result);
        let patience = jobs.client.options.patience;
        match retry_while_locked(patience, ClientError::retryable, store).await {
            Ok(()) => Ending::Stored,
            Err(error)
                if matches!(error.code(), Some(Code::InvalidRecord))
                    || error.status() == Some(413) =>
            {
                Ending::Handled(Ok(Verdict::Reject(reason("result", &error))))
            }
            Err(error) => self.failed("result", error),
        }
    }

    /// The ending of a job whose progress or result could not be stored.
    fn failed(&self, what: &str, error: ClientError) -> Ending {
        if error.code() == Some(Code::LockLost) {
            return LOST;
        }
        // The job is not at fault, and must outlast any number of restarts of such a worker.
        if matches!(error.status(), Some(401 | 403)) || error.code() == Some(Code::TopicNotFound) {
            let _ = self.fatal.set(error);
            return INTERRUPTED;
        }
        let reason = reason(what, &error);
        // Such a node may be too old to snooze the job.
        if matches!(error.code(), Some(Code::Conflict | Code::RouteNotFound)) {
            let _ = self.fatal.set(error);
        }
        Ending::Handled(Err(reason))
    }

    /// Sends the ending, or without one a renewal.
    async fn acknowledge(&self, ending: Option<Ending>) -> Result<usize, ClientError> {
        let (mut request, lock) = (Acknowledgements::default(), self.lock);
        match ending {
            Some(Ending::Stored) => return Ok(1),
            Some(ending) => ending.add_to(&mut request, &self.id, &self.token),
            None => request = Acknowledgements::new(vec![(self.token.clone(), None)], lock),
        }
        let Jobs { client, queue, .. } = &self.worker.jobs;
        let sent = request.send(client, queue, lock).await;
        // An error is either final, or has lasted as long as the lock.
        if !sent.as_ref().is_ok_and(|it| it.lost.is_empty()) {
            self.lost.cancel();
        }
        sent.map(|it| it.acknowledged)
    }
}

fn reason(what: &str, error: &ClientError) -> String {
    match error {
        ClientError::Problem { problem, .. } => format!("cannot store the {what}: {problem}"),
        other => format!("cannot store the {what}: {other}"),
    }
}
