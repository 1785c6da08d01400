//! Compacts a coordinator's log: it snapshots the subjects whose last snapshot is old, and trims what precedes them all.

use super::Subject;
use super::state::{Entry, State};
use crate::partition::PartitionHandle;
use pilgrimage_core::tuning::{self, RarePath, threshold};
use pilgrimage_core::types::Offset;

/// A log with more records is compacted.
const LOG_RECORDS: u64 = 20_000;
/// So is one with more bytes, because decided transactions hold their records.
const LOG_BYTES: u64 = 256 * 1024 * 1024;
/// The groups and queues that one step snapshots. Ended transactions count for less.
const SNAPSHOTS_PER_STEP: usize = 64;

#[derive(Default)]
pub(super) struct Compactor {
    /// The size of the log after its last trim, which may be large by itself.
    trimmed_bytes: u64,
}

impl Compactor {
    /// Trims the log, or returns the snapshots that will allow it. No append may be in flight, because its snapshots
    /// would still count as old.
    pub(super) async fn step(
        &mut self,
        log: &PartitionHandle,
        state: &State,
    ) -> Vec<(Subject, Entry)> {
        if log.is_kept() {
            return Vec::new();
        }
        let reader = log.reader().clone();
        let (start, end) = (reader.log_start(), reader.high_watermark());
        // The snapshots must be the smaller part of the log.
        let mut most = threshold("coordinator_log_records", 16, LOG_RECORDS)
            .max(4 * state.subjects.len() as u64);
        if end.0 - start.0 < most {
            if reader.stats().bytes < LOG_BYTES.max(2 * self.trimmed_bytes) {
                return Vec::new();
            }
            most = end.0 - start.0;
        }
        let needed = state.oldest_snapshot().unwrap_or(end);
        if start.0 + most / 2 < needed.0 {
            // The next step retries a trim that fails.
            let _ = log.trim(needed).await;
            tuning::report(RarePath::CoordinatorTrim, || start < reader.log_start());
            self.trimmed_bytes = reader.stats().bytes;
            return Vec::new();
        }
        let count = threshold("coordinator_rewritten", 1, SNAPSHOTS_PER_STEP);
        let snapshots = state.snapshot_older(Offset(end.0 - most / 4), count);
        tuning::report(RarePath::CoordinatorRewrite, || !snapshots.is_empty());
        snapshots
    }
}
