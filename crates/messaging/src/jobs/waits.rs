//! The memory of the callers that wait for jobs.

use super::JobError;
use crate::budget::{Budget, Budgets, Share};

/// What a request takes in the table of watchers, besides its jobs.
const REQUEST_BYTES: usize = 768;
/// About the memory of one stream of HTTP/2.
const STREAM_BYTES: usize = 16 * 1024;
/// Waits leave one of this many parts of the streams to workers.
const WORKER_PARTS: usize = 16;

pub(crate) struct Waits {
    key_readers: Budget,
    streams: Option<Budget>,
}

impl Waits {
    pub(crate) fn new(budgets: &Budgets) -> Self {
        Self {
            key_readers: budgets.key_readers.clone(),
            streams: budgets.streams.clone(),
        }
    }

    /// Charges the caller for a wait. Under a memory limit, one for many jobs counts as several streams, because it
    /// takes the place of many requests.
    pub(super) fn take(&self, bytes: usize) -> Result<Share, JobError> {
        let taken = match self.streams.as_ref().filter(|_| STREAM_BYTES <= bytes) {
            Some(streams) => {
                let (count, spare) = (bytes.div_ceil(STREAM_BYTES), streams.size() / WORKER_PARTS);
                let taken = streams.of_caller().try_take(count + spare);
                taken.map(|mut it| it.split(count))
            }
            None => self.key_readers.of_caller().try_take(REQUEST_BYTES + bytes),
        };
        taken.map_err(|_| JobError::TooManyWaits)
    }

    /// The caller's budget for the results that it has not taken yet.
    pub(super) fn for_results(&self) -> Budget {
        self.key_readers.of_caller()
    }
}
