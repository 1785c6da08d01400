//! Sets of offsets that mostly follow one another.

use std::ops::Range;

use serde::{Deserialize, Serialize};

/// A set of offsets: ascending half-open ranges that do not touch. Written as
/// `[start, end, start, end, ...]`, where a range that never ends lacks the last number.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(from = "Vec<u64>", into = "Vec<u64>")]
pub struct Ranges(Vec<Range<u64>>);

impl Ranges {
    /// Every offset from `start` on.
    pub(super) fn from(start: u64) -> Self {
        let mut all = Self::default();
        all.insert(start..u64::MAX);
        all
    }

    pub(super) fn insert(&mut self, range: Range<u64>) {
        if range.is_empty() {
            return;
        }
        let first = self.0.partition_point(|known| known.end < range.start);
        let last = self.0.partition_point(|known| known.start <= range.end);
        let touched = &self.0[first..last];
        let start = touched.first().map_or(u64::MAX, |known| known.start);
        let end = touched.last().map_or(0, |known| known.end);
        let whole = range.start.min(start)..range.end.max(end);
        self.0.splice(first..last, [whole]);
    }

    /// Returns how many offsets of the range were there.
    pub(super) fn remove(&mut self, range: Range<u64>) -> u64 {
        let first = self.0.partition_point(|known| known.end <= range.start);
        let last = self.0.partition_point(|known| known.start < range.end);
        if range.is_empty() || last <= first {
            return 0;
        }
        let touched = &self.0[first..last];
        let before = touched[0].start..range.start;
        let after = range.end..touched[touched.len() - 1].end;
        let there: u64 = touched.iter().map(length).sum();
        let left = [before, after].into_iter().filter(|part| !part.is_empty());
        let left: Vec<Range<u64>> = left.collect();
        let removed = there - left.iter().map(length).sum::<u64>();
        self.0.splice(first..last, left);
        removed
    }

    pub(super) fn contains(&self, offset: u64) -> bool {
        let at = self.0.partition_point(|known| known.end <= offset);
        self.0.get(at).is_some_and(|known| known.start <= offset)
    }

    pub(super) fn first(&self) -> Option<&Range<u64>> {
        self.0.first()
    }

    pub(super) fn last(&self) -> Option<&Range<u64>> {
        self.0.last()
    }

    /// The range that begins there.
    pub(super) fn beginning_at(&self, start: u64) -> Option<&Range<u64>> {
        let at = self.0.partition_point(|known| known.start < start);
        self.0.get(at).filter(|known| known.start == start)
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &Range<u64>> {
        self.0.iter()
    }

    /// Number of offsets.
    pub(super) fn len(&self) -> u64 {
        self.0.iter().map(length).sum()
    }
}

fn length(range: &Range<u64>) -> u64 {
    range.end - range.start
}

impl From<Ranges> for Vec<u64> {
    fn from(ranges: Ranges) -> Self {
        let bounds = ranges.0.into_iter();
        let mut bounds: Self = bounds.flat_map(|range| [range.start, range.end]).collect();
        bounds.pop_if(|end| *end == u64::MAX);
        bounds
    }
}

impl From<Vec<u64>> for Ranges {
    fn from(bounds: Vec<u64>) -> Self {
        let mut ranges = Self::default();
        for pair in bounds.chunks(2) {
            ranges.insert(pair[0]..pair.get(1).copied().unwrap_or(u64::MAX));
        }
        ranges
    }
}
