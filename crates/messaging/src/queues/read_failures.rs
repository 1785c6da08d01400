//! Reports the reads for queues that have failed, each of which pauses a partition for a second.

use std::sync::atomic::{AtomicI64, Ordering};

use crate::FetchError;
use pilgrimage_core::telemetry::QUEUE_READ_FAILURES;
use pilgrimage_core::types::{GroupName, Timestamp};

/// One leaderless partition fails the reads of all its queues, so the log gets one line in this many milliseconds.
const LOG_INTERVAL_MS: i64 = 10_000;

#[derive(Default)]
pub(super) struct ReadFailures {
    logged_interval: AtomicI64,
}

impl ReadFailures {
    /// Whether a read has failed in this interval or the one before.
    pub(super) fn has_recent(&self, now: Timestamp) -> bool {
        now.0 / LOG_INTERVAL_MS <= self.logged_interval.load(Ordering::Relaxed) + 1
    }

    pub(super) fn report(&self, queue: &GroupName, error: &FetchError, now: Timestamp) {
        metrics::counter!(QUEUE_READ_FAILURES).increment(1);
        let interval = now.0 / LOG_INTERVAL_MS;
        if self.logged_interval.swap(interval, Ordering::Relaxed) != interval {
            tracing::warn!(%queue, %error, "cannot read a queue's messages; retrying in a second");
        }
    }
}
