//! Compacts a coordinator's log: it snapshots the subjects whose last snapshot is old, and trims what precedes them all.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Subject;
use super::state::{Entry, State};
use crate::partition::PartitionHandle;
use crate::space::Space;
use pilgrimage_core::record::Header;
use pilgrimage_core::tuning::{self, RarePath, threshold};
use pilgrimage_core::types::{Offset, Timestamp, limits};

/// A log with more records is compacted.
const LOG_RECORDS: u64 = 20_000;
/// So is one with more bytes, because decided transactions hold their records. The limit falls with the free space.
const LOG_BYTES_MAX: u64 = 256 * 1024 * 1024;
const LOG_BYTES_MIN: u64 = 256 * 1024;
/// So is one with an older record, so that those records do not long outlast their deletion from their topics.
const LOG_AGE_MS: i64 = 24 * 3_600_000;
/// The groups and queues that one step snapshots. Ended transactions count for less.
const SNAPSHOTS_PER_STEP: usize = 64;

/// Decides when a log is compacted for its size. Pure.
#[derive(Default)]
struct SizeRule {
    /// The least size of the log since its last compaction. The state may be large by itself.
    compacted_bytes: u64,
    /// The bytes of transactions' records since that compaction began. That size may include them, but they are no state.
    passing_bytes: u64,
}

impl SizeRule {
    /// Whether to compact a log of so many bytes now, on a disk with so many free.
    fn begins(&mut self, bytes: u64, free: u64, is_idle: bool) -> bool {
        self.compacted_bytes = self.compacted_bytes.min(bytes);
        // All logs together take at most a quarter as much as is free.
        let share = free / 4 / u64::from(limits::GROUPS_PARTITIONS);
        let has_doubled = 2 * self.compacted_bytes <= bytes;
        let begins = share.clamp(LOG_BYTES_MIN, LOG_BYTES_MAX) <= bytes
            // Snapshots that do not fit would end the leadership.
            && LOG_BYTES_MIN <= free
            && (has_doubled || is_idle && bytes / 4 < self.passing_bytes);
        if begins {
            (self.compacted_bytes, self.passing_bytes) = (bytes, 0);
        }
        begins
    }
}

pub(super) struct Compactor {
    space: Arc<Space>,
    size: SizeRule,
    /// While it compacts for the log's size or age, the offset before which everything goes.
    goal: Option<Offset>,
    /// The log's end at the last step.
    end: Offset,
    /// The log's start when it was last read, and the append time there.
    oldest: Option<(Offset, Timestamp)>,
}

impl Compactor {
    pub(super) fn new(space: Arc<Space>) -> Self {
        Self {
            space,
            size: SizeRule::default(),
            goal: None,
            end: Offset::ZERO,
            oldest: None,
        }
    }

    /// Gives up the present compaction, whose snapshots may be what has failed.
    pub(super) fn step_down(&mut self) {
        self.goal = None;
    }

    /// Whether the log's first record is older than its limit at the time `now`.
    async fn is_old(&mut self, log: &PartitionHandle, now: Timestamp) -> bool {
        let start = log.reader().log_start();
        if self.oldest.is_none_or(|(at, _)| at != start) {
            let batch = log.read(start, 1).await.unwrap_or_default();
            self.oldest = Header::parse(&batch).ok().map(|it| (start, it.append_time));
        }
        (self.oldest).is_some_and(|(_, time)| LOG_AGE_MS < now.0.saturating_sub(time.0))
    }

    /// Trims the log, or returns the snapshots that will allow it. No append may be in flight, because its snapshots
    /// would still count as old. Transactions have added `passing_bytes` since the last step.
    pub(super) async fn step(
        &mut self,
        log: &PartitionHandle,
        state: &State,
        passing_bytes: u64,
        deletes_by: Option<Timestamp>,
    ) -> Vec<(Subject, Entry)> {
        if log.is_kept() {
            return Vec::new();
        }
        let reader = log.reader().clone();
        let (start, end) = (reader.log_start(), reader.high_watermark());
        let is_idle = std::mem::replace(&mut self.end, end) == end && state.open().next().is_none();
        let free = self.space.free.load(Ordering::Relaxed);
        if self.goal.is_none() && self.size.begins(reader.stats().bytes, free, is_idle) {
            self.goal = Some(end);
        }
        // Only now, because they may be appended behind that goal.
        self.size.passing_bytes += passing_bytes;
        if self.goal.is_none()
            && start < end
            && LOG_BYTES_MIN <= free
            && let Some(now) = deletes_by
            && self.is_old(log, now).await
        {
            self.goal = Some(end);
        }
        // The snapshots must be the smaller part of the log.
        let most = threshold("coordinator_log_records", 16, LOG_RECORDS)
            .max(4 * state.subjects.len() as u64);
        let (trims_from, older_than) = match self.goal {
            Some(goal) => (goal, goal),
            None if end.0 - start.0 < most => return Vec::new(),
            None => (Offset(start.0 + most / 2 + 1), Offset(end.0 - most / 4)),
        };
        let needed = state.oldest_snapshot().unwrap_or(end);
        if trims_from <= needed {
            // The next step retries a trim that fails.
            if log.trim(needed).await.is_ok() && self.goal.take().is_some() {
                self.size.compacted_bytes = reader.stats().bytes;
            }
            tuning::report(RarePath::CoordinatorTrim, || start < reader.log_start());
            return Vec::new();
        }
        let count = threshold("coordinator_rewritten", 1, SNAPSHOTS_PER_STEP);
        let snapshots = state.snapshot_older(older_than, count);
        tuning::report(RarePath::CoordinatorRewrite, || !snapshots.is_empty());
        snapshots
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1024 * 1024;

    #[test]
    fn the_size_of_a_log_follows_the_free_space() {
        for (bytes, free, begins) in [
            (255 * MIB, 100_000 * MIB, false),
            (256 * MIB, 100_000 * MIB, true),
            (2 * MIB, 192 * MIB, false),
            (3 * MIB, 192 * MIB, true),
            (MIB / 8, MIB, false),
            (3 * MIB, 0, false),
        ] {
            assert_eq!(
                SizeRule::default().begins(bytes, free, false),
                begins,
                "{bytes} of {free}"
            );
        }
    }

    #[test]
    fn a_large_state_is_written_again_only_after_the_log_has_doubled() {
        let mut rule = SizeRule::default();
        let steps = [(50, false), (50, true), (99, true), (100, false)];
        let begun = steps.map(|(size, is_idle)| rule.begins(size * MIB, 64 * MIB, is_idle));
        assert_eq!(begun, [true, false, false, true]);
    }

    #[test]
    fn an_idle_log_is_compacted_once_if_much_of_it_has_only_passed_through() {
        for (passing, begins) in [(13, true), (12, false)] {
            let mut rule = SizeRule::default();
            assert!(rule.begins(50 * MIB, 64 * MIB, false));
            rule.passing_bytes += passing * MIB;
            let begun = [false, true, true].map(|is_idle| rule.begins(50 * MIB, 64 * MIB, is_idle));
            assert_eq!(begun, [false, begins, false]);
        }
    }
}
