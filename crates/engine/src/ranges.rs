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
    pub(crate) fn from(start: u64) -> Self {
        let mut all = Self::default();
        all.insert(start..u64::MAX);
        all
    }

    pub(crate) fn insert(&mut self, range: Range<u64>) {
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
    pub(crate) fn remove(&mut self, range: Range<u64>) -> u64 {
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

    /// Whether the offset is in the set.
    pub fn contains(&self, offset: u64) -> bool {
        let at = self.0.partition_point(|known| known.end <= offset);
        self.0.get(at).is_some_and(|known| known.start <= offset)
    }

    /// Whether removing the offset would make two ranges of one.
    pub(crate) fn is_split_by(&self, offset: u64) -> bool {
        let around = offset.saturating_sub(1)..offset.saturating_add(2);
        let first = self.within(around).next();
        first.is_some_and(|range| length(&range) == 3)
    }

    /// The parts that lie within `range`.
    pub fn within(&self, range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let first = self.0.partition_point(|known| known.end <= range.start);
        let parts = self.0[first..].iter();
        let parts = parts.map(move |known| known.start.max(range.start)..known.end.min(range.end));
        parts.take_while(|part| !part.is_empty())
    }

    pub(crate) fn first(&self) -> Option<&Range<u64>> {
        self.0.first()
    }

    pub(crate) fn last(&self) -> Option<&Range<u64>> {
        self.0.last()
    }

    /// The last range that begins below `end`, cut off there.
    pub(crate) fn last_below(&self, end: u64) -> Option<Range<u64>> {
        let below = &self.0[..self.0.partition_point(|known| known.start < end)];
        below.last().map(|it| it.start..it.end.min(end))
    }

    /// The range that begins there.
    pub(crate) fn beginning_at(&self, start: u64) -> Option<&Range<u64>> {
        let at = self.0.partition_point(|known| known.start < start);
        self.0.get(at).filter(|known| known.start == start)
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &Range<u64>> {
        self.0.iter()
    }

    /// Number of offsets.
    pub(crate) fn len(&self) -> u64 {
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
