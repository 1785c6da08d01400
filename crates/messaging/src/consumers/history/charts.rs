//! The charts of all groups, or of all queues, of a node. Pure.
//!
//! Every name gets a chart, so no user's names displace another's. That is affordable because a point stores only what
//! has changed: it takes one byte while nothing happens, and about five otherwise.

use std::collections::BTreeMap;

use super::{INTERVAL_MS, MAX_POINTS};
use pilgrimage_core::types::GroupName;

/// A time in milliseconds, and three counts.
pub(super) type Point = (i64, [u64; 3]);
type Row = [i64; 4];

/// No chart is cut to less, which is an idle hour. It is small beside the memory that its group or queue is charged.
const LEAST_BYTES: usize = 512;
/// What a chart takes besides its points: its name, and its place in the map.
const OVERHEAD_BYTES: usize = 384;

/// Each point is a mask of the columns that differ from [`expected`], and then those differences as varints.
#[derive(Debug, Default)]
struct Chart {
    /// The row that precedes the first point.
    base: Row,
    last: Row,
    bytes: Vec<u8>,
}

fn expected([at, a, b, c]: Row) -> Row {
    [at + INTERVAL_MS, a, b, c]
}

/// Takes the row after `before` from the front of `bytes`.
fn read(before: Row, bytes: &mut &[u8]) -> Option<Row> {
    let (mask, mut row) = (*bytes.split_off_first()?, expected(before));
    for (column, value) in row.iter_mut().enumerate() {
        let (mut zigzag, mut shift, mut goes_on) = (0_u64, 0, mask >> column & 1 == 1);
        while goes_on {
            let byte = *bytes.split_off_first()?;
            zigzag |= u64::from(byte & 0x7f) << shift;
            (shift, goes_on) = (shift + 7, 0x7f < byte);
        }
        *value = value.wrapping_add((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
    }
    Some(row)
}

impl Chart {
    fn push(&mut self, (at, counts): Point) {
        let [a, b, c] = counts.map(u64::cast_signed);
        let row = [at, a, b, c];
        if self.bytes.is_empty() {
            self.base = [at - INTERVAL_MS, a, b, c];
            self.last = self.base;
        }
        let (mask, guess) = (self.bytes.len(), expected(self.last));
        self.bytes.push(0);
        for (column, (value, guess)) in row.into_iter().zip(guess).enumerate() {
            let change = value.wrapping_sub(guess);
            let mut zigzag = ((change << 1) ^ (change >> 63)).cast_unsigned();
            self.bytes[mask] |= u8::from(change != 0) << column;
            while zigzag != 0 {
                self.bytes
                    .push((zigzag as u8 & 0x7f) | (u8::from(0x7f < zigzag) << 7));
                zigzag >>= 7;
            }
        }
        self.last = row;
        self.bytes.shrink_to_fit();
    }

    fn points(&self) -> Vec<Point> {
        let (mut row, mut bytes) = (self.base, &self.bytes[..]);
        Vec::from_iter(std::iter::from_fn(|| {
            row = read(row, &mut bytes)?;
            let [at, counts @ ..] = row;
            Some((at, counts.map(i64::cast_unsigned)))
        }))
    }

    /// Drops the points before `since`, and then the oldest until at most so many bytes are left.
    fn cut(&mut self, since: i64, most_bytes: usize) {
        let (mut rest, mut kept) = (&self.bytes[..], self.bytes.len());
        while let Some(row) = read(self.base, &mut rest)
            && (row[0] < since || most_bytes < kept)
        {
            (self.base, kept) = (row, rest.len());
        }
        self.bytes.drain(..self.bytes.len() - kept);
        self.bytes.shrink_to_fit();
    }

    /// Drops the points from `at` on, which a clock that was set back leaves.
    fn rewind(&mut self, at: i64) {
        if at <= self.last[0] {
            let points = std::mem::take(self).points().into_iter();
            points.filter(|it| it.0 < at).for_each(|it| self.push(it));
        }
    }

    fn size(&self) -> usize {
        OVERHEAD_BYTES + self.bytes.len()
    }
}

#[derive(Debug, Default)]
pub(super) struct Charts(BTreeMap<GroupName, Chart>);

impl Charts {
    /// Oldest first.
    pub(super) fn points(&self, name: &GroupName) -> Vec<Point> {
        self.0.get(name).map(Chart::points).unwrap_or_default()
    }

    /// Adds the points of the time `at`, and drops what is outside the hour before it or beyond `budget` bytes.
    pub(super) fn advance(
        &mut self,
        at: i64,
        new: impl Iterator<Item = (GroupName, [u64; 3])>,
        budget: usize,
    ) {
        self.0.retain(|_, chart| {
            chart.rewind(at);
            chart.cut(at - MAX_POINTS as i64 * INTERVAL_MS + 1, usize::MAX);
            !chart.bytes.is_empty()
        });
        for (name, counts) in new {
            self.0.entry(name).or_default().push((at, counts));
        }
        let size: usize = self.0.values().map(Chart::size).sum();
        if budget < size && !self.forget_departed(at, size - budget) {
            self.cut_largest(budget);
        }
    }

    /// Drops charts that got no point at `at`, the shortest first. Returns whether that has freed so many bytes.
    fn forget_departed(&mut self, at: i64, mut bytes: usize) -> bool {
        let departed = self.0.iter().filter(|(_, it)| it.last[0] != at);
        let mut departed = Vec::from_iter(departed.map(|(name, it)| (it.size(), name.clone())));
        departed.sort_unstable();
        departed.into_iter().any(|(size, name)| {
            self.0.remove(&name);
            bytes = bytes.saturating_sub(size);
            bytes == 0
        })
    }

    /// Cuts the largest charts to one size, at which all fit.
    fn cut_largest(&mut self, mut budget: usize) {
        let mut sizes = Vec::from_iter(self.0.values().map(Chart::size));
        sizes.sort_unstable();
        let mut level = usize::MAX;
        for (index, size) in sizes.iter().enumerate() {
            let share = budget / (sizes.len() - index);
            if share < *size {
                level = share;
                break;
            }
            budget -= size;
        }
        let most_bytes = level.saturating_sub(OVERHEAD_BYTES).max(LEAST_BYTES);
        self.0
            .values_mut()
            .for_each(|it| it.cut(i64::MIN, most_bytes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUDGET: usize = 64 * 1024;

    fn name(text: &str) -> GroupName {
        text.parse().unwrap()
    }

    /// Advances to step `n` with this count for each name.
    fn step(charts: &mut Charts, n: i64, counts: &[(String, u64)]) {
        let new = counts.iter().map(|(it, count)| (name(it), [*count; 3]));
        charts.advance(n * INTERVAL_MS, new, BUDGET);
    }

    fn steps(charts: &Charts, of: &str) -> Vec<i64> {
        Vec::from_iter(charts.points(&name(of)).iter().map(|it| it.0 / INTERVAL_MS))
    }

    fn size(charts: &Charts) -> usize {
        charts.0.values().map(Chart::size).sum()
    }

    #[test]
    fn a_chart_returns_exactly_its_points() {
        let points = [
            (10_000, [0, u64::MAX, 127]),
            (20_000, [1 << 63, 0, 191]),
            (30_000, [1 << 63, 0, 191]),
            (90_001, [5, 1 << 40, 0]),
        ];
        let mut chart = Chart::default();
        points.into_iter().for_each(|it| chart.push(it));
        assert_eq!(chart.points(), points);
        chart.cut(25_000, usize::MAX);
        assert_eq!(chart.points(), points[2..]);
    }

    #[test]
    fn points_are_kept_for_an_hour_even_after_their_group_has_moved_away() {
        let (mut charts, one) = (Charts::default(), [("a".to_owned(), 1)]);
        (1..=400).for_each(|n| step(&mut charts, n, &one));
        assert_eq!(steps(&charts, "a"), Vec::from_iter(41..=400));
        // The clock is set back.
        step(&mut charts, 43, &one);
        assert_eq!(steps(&charts, "a"), [41, 42, 43]);
        step(&mut charts, 401, &[]);
        assert_eq!(steps(&charts, "a"), [42, 43]);
        step(&mut charts, 403, &[]);
        assert!(charts.0.is_empty());
    }

    #[test]
    fn busy_queues_beyond_the_budget_shorten_only_the_largest_charts() {
        let mut charts = Charts::default();
        for n in 1..=360 {
            let mut all =
                Vec::from_iter((0..20).map(|it| (format!("bulk-{it}"), (n as u64 % 2) << 40)));
            all.push(("shop".to_owned(), n as u64));
            all.extend((300 < n).then(|| ("late".to_owned(), 0)));
            step(&mut charts, n, &all);
            assert!(size(&charts) <= BUDGET);
        }
        assert_eq!(steps(&charts, "shop"), Vec::from_iter(1..=360));
        assert_eq!(steps(&charts, "late"), Vec::from_iter(301..=360));
        let bulk = steps(&charts, "bulk-0");
        assert!((100..360).contains(&bulk.len()) && bulk.ends_with(&[359, 360]));
    }

    #[test]
    fn groups_that_are_gone_make_room_for_new_ones() {
        let mut charts = Charts::default();
        for n in 1..=10 {
            let mut all = Vec::from_iter((0..100).map(|it| (format!("brief-{n}-{it}"), 0)));
            all.extend((n <= 5).then(|| ("moved".to_owned(), 0)));
            step(&mut charts, n, &all);
            assert!(size(&charts) <= BUDGET);
        }
        assert_eq!(steps(&charts, "moved"), [1, 2, 3, 4, 5]);
        assert_eq!(steps(&charts, "brief-10-0"), [10]);
    }
}
