//! The latest jumps of cluster time, by which a node tells how old a timestamp really is (PROTOCOL C8).

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::types::Timestamp;

/// How many jumps are remembered.
const KEPT: usize = 8;
/// How far the times of two nodes differ.
const SKEW_MS: i64 = 2_000;
/// How long leaders may alternate between the times before and after a jump.
const ADOPTION_MS: i64 = 60_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Jump {
    from: Timestamp,
    to: Timestamp,
}

/// The jumps of a running cluster, in either direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Jumps {
    /// The latest first.
    made: [Option<Jump>; KEPT],
    /// One that other nodes may have made already.
    announced: Option<Jump>,
}

impl Jumps {
    /// Whether the time has never jumped, and is not about to.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Notes a jump that is about to be made.
    pub fn announce(&mut self, from: Timestamp, to: Timestamp) {
        self.announced = Some(Jump { from, to });
    }

    /// Notes that no jump is about to be made.
    pub fn withdraw(&mut self) {
        self.announced = None;
    }

    /// Notes a jump, and forgets the oldest if there is no room.
    pub fn push(&mut self, from: Timestamp, to: Timestamp) {
        self.made.rotate_right(1);
        (self.made[0], self.announced) = (Some(Jump { from, to }), None);
    }

    /// Whether `time` was stamped before or during a jump, and really no more than `ms` ago.
    pub fn is_recent(&self, time: Timestamp, now: Timestamp, ms: i64) -> bool {
        let (jumps, now) = self.with_announced(now);
        let is_near = |jump: Jump| time.0.abs_diff(jump.to.0) <= ADOPTION_MS.unsigned_abs();
        let seems_recent = (-ADOPTION_MS..=ms).contains(&now.0.saturating_sub(time.0));
        (seems_recent && jumps.made[0].is_some_and(is_near))
            || jumps.former_times(now, ms).any(|it| it.contains(&time.0))
    }

    /// Whether `time` may have been stamped before a jump back.
    pub(super) fn fell_after(&self, time: Timestamp) -> bool {
        let mut falls = self.made.iter().flatten().filter(|it| it.to < it.from);
        falls.any(|it| time.0 <= it.from.0.saturating_add(ADOPTION_MS))
    }

    /// The earliest time that was stamped within the last `ms` that have really passed.
    pub fn ago(&self, now: Timestamp, ms: i64) -> Timestamp {
        let (jumps, now) = self.with_announced(now);
        let starts = jumps.former_times(now, ms).map(|it| *it.start());
        Timestamp(starts.fold(now.0.saturating_sub(ms), i64::min))
    }

    /// The jumps and the time of a node that has made the announced jump.
    fn with_announced(mut self, now: Timestamp) -> (Self, Timestamp) {
        let since = |jump: &Jump| now.0.saturating_sub(jump.from.0);
        let is_current = |jump: &Jump| (-SKEW_MS..=ADOPTION_MS).contains(&since(jump));
        let Some(jump) = self.announced.filter(is_current) else {
            return (self, now);
        };
        let later = Timestamp(jump.to.0.saturating_add(since(&jump)));
        self.push(now, later);
        (self, later)
    }

    /// The times that the cluster went through within the last `ms`, before each of its jumps.
    fn former_times(&self, now: Timestamp, ms: i64) -> impl Iterator<Item = RangeInclusive<i64>> {
        // `now` may have been read just before a jump.
        let is_later = move |it: &&Jump| now.0 < it.to.0.saturating_sub(SKEW_MS);
        let mut jumps = self.made.iter().flatten().skip_while(is_later).peekable();
        let (mut end, mut left) = (now.0, ms);
        std::iter::from_fn(move || {
            let jump = jumps.next()?;
            left = left.saturating_sub(end.saturating_sub(jump.to.0).max(0));
            end = jump.from.0;
            let begun = jumps.peek().map(|it| it.to.0.saturating_sub(SKEW_MS));
            let start = end.saturating_sub(left).max(begun.unwrap_or(i64::MIN));
            (0 <= left).then_some(start..=end.saturating_add(ADOPTION_MS))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: i64 = 60_000;

    fn at(minutes: i64) -> Timestamp {
        Timestamp(minutes * MINUTE)
    }

    fn recent(moves: &[(i64, i64)], now: i64) -> Vec<i64> {
        let mut jumps = Jumps::default();
        for (from, to) in moves {
            jumps.push(at(*from), at(*to));
        }
        recent_by(jumps, now)
    }

    /// The minutes from before or during the jumps that are at most five minutes old.
    fn recent_by(jumps: Jumps, now: i64) -> Vec<i64> {
        let is_recent = |it: &i64| jumps.is_recent(at(*it), at(now), 5 * MINUTE);
        let minutes = Vec::from_iter((0..2_000).filter(is_recent));
        let earliest = minutes.iter().fold(now - 5, |a, b| a.min(*b));
        let ago = jumps.ago(at(now), 5 * MINUTE);
        assert_eq!((ago.0 + SKEW_MS) / MINUTE, earliest);
        minutes
    }

    #[test]
    fn only_the_time_that_has_passed_counts() {
        assert_eq!(recent(&[], 100), [0; 0]);
        let once = recent(&[(100, 900)], 903);
        assert_eq!(once, [98, 99, 100, 101, 899, 900, 901]);
        assert_eq!(recent(&[(100, 900)], 907), [0; 0]);
        assert_eq!(recent(&[(100, 900)], 100), [0; 0]);
        let twice = recent(&[(100, 500), (501, 900)], 903);
        assert_eq!(twice, [99, 100, 101, 500, 501, 502, 899, 900, 901]);
    }

    #[test]
    fn a_corrected_jump_makes_nothing_younger_that_it_has_passed_over() {
        let behind = recent(&[(900, 100), (101, 901)], 904);
        assert_eq!(behind, [100, 101, 102, 899, 900, 901, 902]);
        let ahead = recent(&[(100, 900), (901, 101)], 104);
        assert_eq!(ahead, [99, 100, 101, 102, 900, 901, 902]);
    }

    #[test]
    fn an_announced_jump_counts_as_made_until_it_is_withdrawn_or_overdue() {
        let mut jumps = Jumps::default();
        jumps.announce(at(100), at(900));
        assert_eq!(recent_by(jumps, 100), recent(&[(100, 900)], 900));
        assert_eq!(recent_by(jumps, 102), [0; 0]);
        jumps.withdraw();
        assert_eq!(recent_by(jumps, 100), [0; 0]);
    }
}
