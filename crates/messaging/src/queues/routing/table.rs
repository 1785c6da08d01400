//! Which records of one partition match which subscribers.
//!
//! Subscribers that are up to date share one position, the *head*, so a record touches only those that it may match.
//! The others catch up in a sweep, which takes along every subscriber that it passes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use pilgrimage_core::record::StoredRecord;
use pilgrimage_render::Decoded;
use pilgrimage_render::filter::Filter;

pub(super) type Id = u64;

/// The most ranges of matches that wait for one subscriber.
const MATCHES: usize = 256;
/// The same while the table's memory for them is spent.
const FEW_MATCHES: usize = 4;
/// The memory of a range, with the unused capacity of its vector.
const RANGE_BYTES: usize = 2 * size_of::<Range<u64>>();
/// Reads in a row for one sweep, before subscribers further ahead get their turn.
const SWEEP_READS: u32 = 16;
const READ_BYTES: usize = 256 * 1024;
/// The bytes that one read may cost all filters without an anchor together.
const COMPARED_BYTES: usize = 8 * 1024 * 1024;

/// What one read has found.
pub(super) struct Chunk {
    pub(super) offsets: Range<u64>,
    /// None if the records were deleted or are corrupt. Each queue must then count them as expired.
    pub(super) records: Option<Vec<StoredRecord>>,
    /// Whether it reaches the end of what readers may see.
    pub(super) is_last: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// It moves with the head.
    Live,
    Behind,
    /// It waits until its matches are taken.
    Full,
    /// Its filter is outdated.
    Frozen,
}

/// The ranges of matches that wait in all lanes.
#[derive(Default)]
struct Waiting {
    ranges: usize,
    max_ranges: usize,
}

/// One subscriber in this partition. `matches` has every match from `start` to its position.
struct Lane {
    filter: Arc<Filter>,
    state: State,
    start: u64,
    /// Its position, unless it is live and the head is further.
    next: u64,
    matches: Vec<Range<u64>>,
    /// The excluded offsets at the start of what was taken last.
    taken: Range<u64>,
}

impl Lane {
    fn position(&self, head: Option<u64>) -> u64 {
        match self.state {
            State::Live => self.next.max(head.unwrap_or(0)),
            _ => self.next,
        }
    }

    fn is_reading(&self) -> bool {
        matches!(self.state, State::Live | State::Behind)
    }

    fn first_excluded(&self, head: Option<u64>) -> Range<u64> {
        let first = self.matches.first();
        self.start..first.map_or(self.position(head), |it| it.start)
    }

    /// Adds matches, or stops before them if it has too many.
    fn add(
        &mut self,
        id: Id,
        offsets: Range<u64>,
        behind: &mut BTreeSet<(u64, Id)>,
        waiting: &mut Waiting,
    ) {
        let is_full = match waiting.ranges < waiting.max_ranges {
            true => MATCHES <= self.matches.len(),
            false => FEW_MATCHES <= self.matches.len(),
        };
        match self.matches.last_mut() {
            Some(last) if offsets.start <= last.end => last.end = last.end.max(offsets.end),
            _ if is_full => {
                behind.remove(&(self.next, id));
                (self.state, self.next) = (State::Full, offsets.start);
            }
            _ => {
                self.matches.push(offsets);
                waiting.ranges += 1;
            }
        }
    }
}

fn anchor_of(filter: &Filter) -> Option<u32> {
    filter.anchor().map(crc32c::crc32c)
}

#[derive(Default)]
pub(super) struct Table {
    /// None until a read has reached the end of the log.
    head: Option<u64>,
    lanes: BTreeMap<Id, Lane>,
    /// The subscribers by the hash of their filter's anchor.
    anchors: BTreeSet<(Option<u32>, Id)>,
    unanchored: usize,
    /// The subscribers that are behind, by position.
    behind: BTreeSet<(u64, Id)>,
    /// Where the sweep continues, and how many reads it has had.
    sweep: (u64, u32),
    waiting: Waiting,
}

impl Table {
    pub(super) fn head(&self) -> Option<u64> {
        self.head
    }

    pub(super) fn subscribers(&self) -> impl Iterator<Item = Id> {
        self.lanes.keys().copied()
    }

    /// Starts a subscriber at `offset`, also if it was here before.
    pub(super) fn join(&mut self, id: Id, filter: &Arc<Filter>, offset: u64) {
        self.leave(id);
        let anchor = anchor_of(filter);
        self.anchors.insert((anchor, id));
        self.unanchored += usize::from(anchor.is_none());
        let lane = Lane {
            filter: filter.clone(),
            state: State::Behind,
            start: offset,
            next: offset,
            matches: Vec::new(),
            taken: offset..offset,
        };
        self.lanes.insert(id, lane);
        self.resume(id, offset);
    }

    pub(super) fn leave(&mut self, id: Id) {
        if let Some(lane) = self.lanes.remove(&id) {
            let anchor = anchor_of(&lane.filter);
            self.anchors.remove(&(anchor, id));
            self.unanchored -= usize::from(anchor.is_none());
            self.waiting.ranges -= lane.matches.len();
            self.behind.remove(&(lane.next, id));
        }
    }

    /// Compares no further records for a subscriber. It can still take what was found.
    pub(super) fn freeze(&mut self, id: Id) {
        if let Some(lane) = self.lanes.get_mut(&id) {
            self.behind.remove(&(lane.next, id));
            (lane.next, lane.state) = (lane.position(self.head), State::Frozen);
        }
    }

    fn resume(&mut self, id: Id, offset: u64) {
        let Some(lane) = self.lanes.get_mut(&id) else {
            return;
        };
        self.behind.remove(&(lane.next, id));
        lane.next = offset;
        if self.head.is_some_and(|head| head <= offset) {
            lane.state = State::Live;
        } else {
            lane.state = State::Behind;
            self.behind.insert((offset, id));
        }
    }

    /// Where to read next for the subscribers that are behind, if there are any.
    pub(super) fn next_sweep(&self) -> Option<u64> {
        let ahead = self.behind.range((self.sweep.0, 0)..).next();
        ahead.or(self.behind.first()).map(|(offset, _)| *offset)
    }

    /// Notes where a sweep's read has ended. After a failure, subscribers further ahead go first.
    pub(super) fn swept(&mut self, end: u64, has_failed: bool) {
        self.sweep = match self.sweep.1 + 1 {
            reads if reads < SWEEP_READS && !has_failed => (end, reads),
            _ => (end + 1, 0),
        };
    }

    /// How much to read at once, so that routing it takes little time.
    pub(super) fn read_bytes(&self) -> usize {
        (COMPARED_BYTES / self.unanchored.max(1)).min(READ_BYTES)
    }

    /// Sets the memory for waiting matches. Beyond it, subscribers fall behind, and a sweep finds their matches later.
    pub(super) fn limit(&mut self, bytes: usize) {
        self.waiting.max_ranges = bytes / RANGE_BYTES;
    }

    /// Advances the subscribers whose position is in the chunk, and returns those that it matches.
    pub(super) fn distribute(&mut self, chunk: &Chunk) -> BTreeSet<Id> {
        let Range { start, end } = chunk.offsets;
        if self.head.is_some_and(|head| head < start) {
            return BTreeSet::new();
        }
        let matched = match &chunk.records {
            Some(records) => self.compare(start, records),
            None => self.add_to_all(start..end),
        };
        let is_first_end = self.head.is_none() && chunk.is_last;
        if self.head.is_some() || is_first_end {
            self.head = self.head.max(Some(end));
        }
        let until = if is_first_end { u64::MAX } else { end };
        let passed = Vec::from_iter(self.behind.range((start, 0)..(until, 0)).copied());
        for (offset, id) in passed {
            self.resume(id, offset.max(end));
        }
        matched
    }

    fn compare(&mut self, start: u64, records: &[StoredRecord]) -> BTreeSet<Id> {
        let (mut matched, decoded) = (BTreeSet::new(), Decoded::default());
        for StoredRecord { offset, record, .. } in records {
            let values = record.headers.iter().map(|(_, value)| &value[..]);
            let texts = record.key.as_deref().into_iter().chain(values);
            for anchor in texts.map(|it| Some(crc32c::crc32c(it))).chain([None]) {
                for (_, id) in self.anchors.range((anchor, 0)..=(anchor, Id::MAX)) {
                    if let Some(lane) = self.lanes.get_mut(id)
                        && lane.is_reading()
                        && (start..=offset.0).contains(&lane.position(self.head))
                        && lane.filter.lets_through(record, &decoded)
                    {
                        lane.add(
                            *id,
                            offset.0..offset.0 + 1,
                            &mut self.behind,
                            &mut self.waiting,
                        );
                        matched.insert(*id);
                    }
                }
            }
        }
        matched
    }

    fn add_to_all(&mut self, offsets: Range<u64>) -> BTreeSet<Id> {
        let mut matched = BTreeSet::new();
        for (id, lane) in &mut self.lanes {
            let position = lane.position(self.head);
            if lane.is_reading() && offsets.contains(&position) {
                lane.add(
                    *id,
                    position..offsets.end,
                    &mut self.behind,
                    &mut self.waiting,
                );
                matched.insert(*id);
            }
        }
        matched
    }

    pub(super) fn has_matches(&self, id: Id) -> bool {
        self.lanes.get(&id).is_some_and(|it| !it.matches.is_empty())
    }

    /// Where the offsets begin that the subscriber has not taken.
    pub(super) fn start_of(&self, id: Id) -> Option<u64> {
        Some(self.lanes.get(&id)?.start)
    }

    /// Returns the offsets that were compared since the last call, and their matches.
    pub(super) fn take(&mut self, id: Id) -> Option<(Range<u64>, Vec<Range<u64>>)> {
        let lane = self.lanes.get_mut(&id)?;
        let offsets = lane.start..lane.position(self.head);
        (lane.taken, lane.start) = (lane.first_excluded(self.head), offsets.end);
        let matches = std::mem::take(&mut lane.matches);
        self.waiting.ranges -= matches.len();
        if lane.state == State::Full {
            self.resume(id, offsets.end);
        }
        Some((offsets, matches))
    }

    /// The offsets before the subscriber's next match. The same of what it took last, because the description of its
    /// queue may be older than that.
    pub(super) fn excluded(&self, id: Id) -> impl Iterator<Item = Range<u64>> {
        let lane = self.lanes.get(&id).into_iter();
        lane.flat_map(|it| [it.taken.clone(), it.first_excluded(self.head)])
            .filter(|range| !range.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_core::record::Record;
    use pilgrimage_core::types::{Offset, Timestamp};

    fn record(offset: u64) -> StoredRecord {
        let record = Record::text(format!("v{}", offset % 5))
            .with_key(format!("k{}", offset % 3))
            .with_header("tenant", format!("k{}", offset % 7));
        StoredRecord {
            offset: Offset(offset),
            timestamp: Timestamp(0),
            record,
        }
    }

    fn chunk(offsets: Range<u64>, log_end: u64) -> Chunk {
        let offsets = offsets.start..offsets.end.min(log_end);
        Chunk {
            records: Some(offsets.clone().map(record).collect()),
            is_last: offsets.end == log_end,
            offsets,
        }
    }

    fn by_key(key: &'static str) -> Arc<Filter> {
        Arc::new(Filter::parse(Some(key.into()), None, None).unwrap())
    }

    #[test]
    fn every_subscriber_gets_exactly_its_matches_wherever_it_joins_and_however_late_it_takes_them()
    {
        let filters = [
            by_key("k0"),
            by_key("other"),
            Arc::new(Filter::parse(None, Some(b"Tenant:k1"), None).unwrap()),
            Arc::new(Filter::default().containing(Some("v2"))),
        ];
        for seed in 1..=10_u64 {
            let mut state = seed;
            let mut random = |below: u64| {
                state = state
                    .wrapping_mul(6_364_136_223_846_793_005)
                    .wrapping_add(1);
                (state >> 33) % below
            };
            let (mut table, mut log_end) = (Table::default(), 1_500);
            let max_ranges = if seed.is_multiple_of(2) { 400 } else { 10_000 };
            table.limit(max_ranges * RANGE_BYTES);
            // Where each has joined, where it is, and what it has got.
            let mut all: BTreeMap<Id, (u64, u64, Vec<u64>)> = BTreeMap::new();
            for step in 0..600 {
                let (id, is_draining) = (random(8), 300 <= step);
                match random(8) {
                    0 if !is_draining => {
                        let offset = random(log_end + 1);
                        table.join(id, &filters[id as usize % 4], offset);
                        all.insert(id, (offset, offset, Vec::new()));
                    }
                    1 if !is_draining => log_end += random(100),
                    2 | 3 => {
                        if let Some(head) = table.head() {
                            table.distribute(&chunk(head..head + 1 + random(400), log_end));
                        }
                    }
                    _ => {
                        if let Some(from) = table.next_sweep() {
                            let read = chunk(from..from + 1 + random(900), log_end);
                            table.distribute(&read);
                            table.swept(read.offsets.end, false);
                        }
                    }
                }
                let ranges: usize = table.lanes.values().map(|it| it.matches.len()).sum();
                assert_eq!(ranges, table.waiting.ranges);
                assert!(ranges <= max_ranges + 8 * FEW_MATCHES);
                for (id, (_, position, got)) in &mut all {
                    if is_draining || random(40) == 0 {
                        let (offsets, matches) = table.take(*id).unwrap();
                        assert_eq!(offsets.start, *position);
                        assert!(matches.len() <= MATCHES);
                        *position = offsets.end;
                        got.extend(matches.into_iter().flatten());
                    }
                }
            }
            for (id, (joined, position, got)) in all {
                let filter = &filters[id as usize % 4];
                let expected = (joined..log_end)
                    .filter(|at| filter.lets_through(&record(*at).record, &Decoded::default()));
                assert_eq!((position, got), (log_end, expected.collect()), "{seed}");
            }
        }
    }

    #[test]
    fn a_frozen_subscriber_excludes_no_later_record() {
        let mut table = Table::default();
        table.join(1, &by_key("other"), 0);
        table.distribute(&chunk(0..10, 10));
        table.freeze(1);
        table.distribute(&chunk(10..20, 20));
        assert_eq!(table.take(1), Some((0..10, Vec::new())));
        assert_eq!(table.take(1), Some((10..10, Vec::new())));
    }

    #[test]
    fn deleted_records_count_as_matches() {
        let mut table = Table::default();
        table.join(1, &by_key("other"), 4);
        let deleted = Chunk {
            records: None,
            ..chunk(2..10, 20)
        };
        assert_eq!(table.distribute(&deleted), [1].into());
        let (offsets, matches) = table.take(1).unwrap();
        assert_eq!((&offsets, matches.first()), (&(4..10), Some(&(4..10))));
    }
}
