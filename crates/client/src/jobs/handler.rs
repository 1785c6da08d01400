//! What a handler is given, and what it returns.

use std::time::Duration;

use serde::Serialize;
use serde::de::{DeserializeOwned, Error};
use serde_json::value::{RawValue, to_raw_value};
use tokio::sync::watch;

use super::progress::Reporter;
use crate::ClientError;
use pilgrimage_api::v1::{JobId, Message, SpawnedJob};

/// What a handler has made of its job.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum JobOutcome {
    /// The job is done, and has this result. [`JobOutcome::result`] builds it.
    Done(Box<RawValue>),
    /// The job is done, and has this `result_error` in place of a result.
    DoneWithoutResult(String),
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
    /// The job goes on in other jobs, as with [`Jobs::spawn`](super::Jobs::spawn). It is rejected if the node refuses them.
    Spawn {
        /// Up to 100,000 jobs.
        children: Vec<SpawnedJob>,
        /// The job that runs once they have all ended. Its result counts as this job's.
        then: SpawnedJob,
    },
}

impl JobOutcome {
    /// The job is done, with this value as its result, or without one if the value cannot be written as JSON.
    ///
    /// # Errors
    /// Never, because a handler's error would make the job run again. The type lets this call end a handler.
    pub fn result(value: &(impl Serialize + ?Sized)) -> Result<Self, ClientError> {
        Ok(match to_raw_value(value) {
            Ok(value) => Self::Done(value),
            Err(error) => Self::DoneWithoutResult(format!("the result is not JSON: {error}")),
        })
    }
}

/// Why a worker has dropped a handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum StopReason {
    /// The job was cancelled.
    Cancelled,
    /// The handler has reached its time limit.
    Timeout,
    /// The worker is shutting down, and its grace period is over.
    Shutdown,
    /// Another worker may have the job by now.
    LockLost,
    /// The handler's progress could not be stored.
    ProgressFailed,
}

/// A job in the hands of its handler.
#[derive(Debug)]
#[non_exhaustive]
pub struct RunningJob {
    /// Its id.
    pub id: JobId,
    /// Its record, and the number of this attempt.
    pub message: Message,
    /// Whether the job is dead if this attempt fails. It is never `None`.
    pub is_last_attempt: Option<bool>,
    pub(super) reporter: Reporter,
    pub(super) stop: watch::Receiver<Option<StopReason>>,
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

    /// Why the worker has stopped the handler. It is set before the handler is dropped, so a destructor can read it,
    /// and so can a thread that has the job.
    pub fn stop_reason(&self) -> Option<StopReason> {
        *self.stop.borrow()
    }

    /// Waits until the handler has ended, and returns the [`stop_reason`](Self::stop_reason). It is for a task that the
    /// handler spawns, and does not borrow the job.
    pub fn stopped(&self) -> impl Future<Output = Option<StopReason>> + Send + use<> {
        let mut stop = self.stop.clone();
        async move { *stop.wait_for(Option::is_some).await.ok()? }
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
