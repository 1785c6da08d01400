//! How old a log's segments are, also if a wrong clock stamped them (PROTOCOL C7).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::log::{LONG_AGO, PartitionLog};
use super::reader::LogReader;
use super::segment::Segment;
use pilgrimage_core::types::Timestamp;

/// How far the last append time must be ahead for the next one to fall. Leaders' clocks differ by less.
const FALL_MS: i64 = 10_000;

/// For each sealed segment, a time that is not before its last append.
///
/// That is the time of the append, unless it is unknown or in the future. Such a segment is no younger than the
/// later ones, and than the moment when this process first found it so.
pub(super) fn last_appends(segments: &[Arc<Segment>], now: Timestamp) -> Vec<Timestamp> {
    let mut later = now;
    let pairs = segments.iter().zip(segments.iter().skip(1)).rev();
    let times = pairs.map(|(sealed, next)| {
        let stamped = next.header.as_ref().map(|header| header.prev_append_time);
        later = match stamped.filter(|time| LONG_AGO < *time && *time <= now) {
            Some(time) => time,
            None => later.min(*sealed.undated_since.get_or_init(|| now)),
        };
        later
    });
    let mut times: Vec<_> = times.collect();
    times.reverse();
    times
}

impl PartitionLog {
    /// The append time that a batch gets when it is appended at `now`.
    pub fn append_time(&self, now: Timestamp) -> Timestamp {
        let last = self.tail.append_time;
        match self.times_may_fall && now.0.saturating_add(FALL_MS) < last.0 {
            true => now,
            false => last.max(now),
        }
    }

    /// Lets append times return to the present after a clock was ahead. The caller must trust the present time.
    pub fn let_times_fall(&mut self, may_fall: bool) {
        self.times_may_fall = may_fall;
    }
}

impl LogReader {
    /// The time of the last append, if it is known.
    pub fn last_append_time(&self) -> Option<Timestamp> {
        let last = Timestamp(self.shared.last_append.load(Ordering::Relaxed));
        Some(last).filter(|time| 0 < time.0)
    }

    /// The time from which retention counts for the oldest records; none without records.
    pub fn oldest_segment_time(&self) -> Option<Timestamp> {
        let (start, segments) = (self.log_start(), self.shared.segments.load());
        match segments.iter().find(|segment| start < segment.base) {
            Some(next) => next.header.as_ref().map(|header| header.prev_append_time),
            None => self.last_append_time().filter(|_| start < self.log_end()),
        }
    }
}
