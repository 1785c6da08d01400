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
use crate::worker::{Acknowledgements, Handled};
use crate::{ClientError, unexpected};
use pilgrimage_api::v1::{JobId, Message};
use pilgrimage_core::tasks::{Panics, Verdict, retry_while_locked, under_lock};
use pilgrimage_core::types::Code;

/// A renewal is how a worker learns of a cancellation, so even a long lock is renewed this often.
const RENEWAL_INTERVAL_MAX: Duration = Duration::from_secs(2);

/// What is left to tell the queue.
enum Ending {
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

/// Runs one acquired job to its acknowledgement.
pub(super) async fn run<W, E>(
    worker: &JobWorker,
    shutdown: &Shutdown,
    handler: &impl Fn(RunningJob) -> W,
    message: Message,
) -> Result<(), Fault>
where
    W: Future<Output = Result<JobOutcome, E>>,
    E: Display,
{
    let invalid = |_| Fault::Error(unexpected("acquire", 200, b"a message's topic is invalid"));
    let mut attempt = Attempt {
        worker,
        shutdown,
        id: JobId::try_from(&message).map_err(invalid)?,
        token: message.token.clone(),
        lock: Duration::from_millis(message.lock_ms),
        lost: CancellationToken::new(),
        panics: Panics::default(),
        fatal: OnceLock::new(),
    };
    let acknowledged = under_lock(
        vec![((), message)],
        // It renews after each third of this.
        attempt.lock.min(3 * RENEWAL_INTERVAL_MAX),
        false,
        |message| attempt.work(handler, message),
        |mut told| attempt.acknowledge(told.pop().and_then(|((), ending)| ending)),
    );
    // After an outage, the job comes again when its lock ends.
    let refusal = acknowledged.await.err().filter(|it| !it.retryable());
    match (attempt.panics.first(), attempt.fatal.take().or(refusal)) {
        (Some(panic), _) => Err(Fault::Panic(panic)),
        (None, Some(error)) => Err(Fault::Error(error)),
        (None, None) => Ok(()),
    }
}

impl Attempt<'_> {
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
        if let Err(error) = reporting.await {
            return self.failed("progress", error);
        }
        Ending::Handled(match handled {
            Ok(Ok(JobOutcome::Done(result))) => return self.store(&result).await,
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
        let (token, lock) = (self.token.clone(), self.lock);
        let request = match ending {
            Some(Ending::Stored) => return Ok(1),
            Some(Ending::Snoozed { delay, whole_key }) => {
                Acknowledgements::snoozing(token, delay, whole_key)
            }
            Some(Ending::Handled(it)) => Acknowledgements::new(vec![(token, Some(it))], lock),
            None => Acknowledgements::new(vec![(token, None)], lock),
        };
        let Jobs { client, queue } = &self.worker.jobs;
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
