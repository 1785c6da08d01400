//! Which records of one partition match which subscribers.
//!
//! Subscribers that are up to date share one position, the *head*, so a record touches only those that it may match.
//! The others catch up in a sweep, which takes along every subscriber that it passes. Those whose comparisons cost
//! too much are set apart, and catch up in [slices](Slice).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use super::Subscriber;
use super::key_index::KeyIndex;
use super::slice::{Compared, Filters, Slice};
use pilgrimage_core::record::{RedrivenCopy, StoredRecord};
use pilgrimage_core::tuning::threshold;
use pilgrimage_core::types::{Partition, TopicId};
use pilgrimage_engine::queue::{ParkingBudget, Restart, Stretch, key_hint};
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
pub(super) const READ_BYTES: usize = 256 * 1024;
/// The bytes that one read may cost all filters without an anchor together.
const COMPARED_BYTES: usize = 8 * 1024 * 1024;
/// What a chunk pays for in the router's task: comparisons, and bytes that they read. Each of its records adds
/// `RECORD_COMPARISONS`, and its size up to `INLINE_BYTES`.
const INLINE_COMPARISONS: usize = 16 * 1024;
const RECORD_COMPARISONS: usize = 8;
const INLINE_BYTES: usize = 32 * 1024;
/// A chunk is cut short once its records have led to so many subscribers.
const VISITS: usize = 64 * 1024;
/// The most subscribers in one slice.
const SLICE_SUBSCRIBERS: usize = 1024;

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
    /// It waits for a slice.
    Apart,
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

/// What is left for comparisons in the router's task.
struct Allowance {
    comparisons: usize,
    bytes: usize,
}

impl Allowance {
    fn new() -> Self {
        Self {
            comparisons: threshold("router_comparisons", 1, INLINE_COMPARISONS),
            bytes: threshold("router_inline_bytes", 1, INLINE_BYTES),
        }
    }

    fn earn(&mut self, size: usize) {
        self.comparisons += threshold("router_comparisons", 1, RECORD_COMPARISONS);
        self.bytes += size.min(threshold("router_inline_bytes", 1, INLINE_BYTES));
    }

    /// Pays for comparing a record of this size, if enough is left.
    fn spend(&mut self, filter: &Filter, size: usize) -> bool {
        let bytes = if filter.reads_values() { size } else { 0 };
        let is_enough = 0 < self.comparisons && bytes <= self.bytes;
        if is_enough {
            self.comparisons -= 1;
            self.bytes -= bytes;
        }
        is_enough
    }
}

/// Why a subscriber must read a record.
#[derive(Clone, Copy)]
enum Reason {
    Matches,
    /// It is excluded, but may replace a message.
    Replaces,
}

/// One subscriber in this partition. `matches` and `replacing` are complete from `start` to its position.
struct Lane {
    filters: Filters,
    /// That of the restart with which it has joined.
    round: u64,
    state: State,
    start: u64,
    /// Its position, unless it is live and the head is further.
    next: u64,
    matches: Vec<Range<u64>>,
    replacing: Vec<Range<u64>>,
    /// The excluded offsets at the start of what was taken last.
    taken: Range<u64>,
}

impl Lane {
    /// The hashes of its filters' anchors.
    fn anchors(&self) -> BTreeSet<Option<u32>> {
        let earlier = self.filters.earlier.iter().map(|(_, filter)| filter);
        let filters = earlier.chain([&self.filters.current]);
        let anchors = filters.flat_map(|it| it.anchors());
        anchors.map(|it| it.map(crc32c::crc32c)).collect()
    }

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

    /// Whether the record at `offset`, in a chunk from `start` on, is still to be compared.
    fn awaits(&self, start: u64, offset: u64, head: Option<u64>) -> bool {
        self.is_reading() && (start..=offset).contains(&self.position(head))
    }

    fn has_matched(&self, offset: u64) -> bool {
        self.matches.last().is_some_and(|it| offset < it.end)
    }

    fn ranges(&self) -> usize {
        self.matches.len() + self.replacing.len()
    }

    /// Adds offsets, or stops before them if it has too many.
    fn add(
        &mut self,
        (id, reason): (Id, Reason),
        offsets: Range<u64>,
        behind: &mut BTreeSet<(u64, Id)>,
        waiting: &mut Waiting,
    ) {
        let is_full = match waiting.ranges < waiting.max_ranges {
            true => threshold("router_matches", 1, MATCHES) <= self.ranges(),
            false => threshold("router_few_matches", 1, FEW_MATCHES) <= self.ranges(),
        };
        let list = match reason {
            Reason::Matches => &mut self.matches,
            Reason::Replaces => &mut self.replacing,
        };
        match list.last_mut() {
            Some(last) if offsets.start <= last.end => last.end = last.end.max(offsets.end),
            _ if is_full => {
                behind.remove(&(self.next, id));
                (self.state, self.next) = (State::Full, offsets.start);
            }
            _ => {
                list.push(offsets);
                waiting.ranges += 1;
            }
        }
    }
}

pub(super) struct Table {
    topic: TopicId,
    /// None until a read has reached the end of the log.
    head: Option<u64>,
    lanes: BTreeMap<Id, Lane>,
    /// The subscribers by the hashes of their filters' anchors.
    anchors: BTreeSet<(Option<u32>, Id)>,
    unanchored: usize,
    keys: KeyIndex,
    /// The subscribers that are behind, by position.
    behind: BTreeSet<(u64, Id)>,
    /// The same for those that are apart.
    apart: BTreeSet<(u64, Id)>,
    /// Those that were set apart since the router last asked.
    newly_apart: Vec<Id>,
    /// Where the sweep continues, and how many reads it has had.
    sweep: (u64, u32),
    waiting: Waiting,
}

impl Table {
    pub(super) fn new(topic: TopicId, budget: &ParkingBudget) -> Self {
        Self {
            topic,
            head: None,
            lanes: BTreeMap::new(),
            anchors: BTreeSet::new(),
            unanchored: 0,
            keys: KeyIndex::new(budget),
            behind: BTreeSet::new(),
            apart: BTreeSet::new(),
            newly_apart: Vec::new(),
            sweep: (0, 0),
            waiting: Waiting::default(),
        }
    }

    pub(super) fn head(&self) -> Option<u64> {
        self.head
    }

    pub(super) fn subscribers(&self) -> impl Iterator<Item = Id> {
        self.lanes.keys().copied()
    }

    /// Whether a subscriber has `latest_per_key`.
    pub(super) fn has_reminders(&self) -> bool {
        !self.keys.is_empty()
    }

    /// Starts a subscriber with its `earlier` filters in this partition, also if it was here before.
    pub(super) fn join(
        &mut self,
        id: Id,
        subscriber: &Subscriber,
        earlier: Vec<(u64, Arc<Filter>)>,
        restart: &Restart,
    ) {
        let offset = restart.at.offset.0;
        self.leave(id);
        if subscriber.latest_per_key {
            self.keys.set(id, restart.keys.as_deref());
        }
        let lane = Lane {
            filters: Filters {
                queue: subscriber.queue.clone(),
                current: subscriber.filter.clone(),
                earlier,
            },
            round: restart.round,
            state: State::Behind,
            start: offset,
            next: offset,
            matches: Vec::new(),
            replacing: Vec::new(),
            taken: offset..offset,
        };
        for anchor in lane.anchors() {
            self.anchors.insert((anchor, id));
            self.unanchored += usize::from(anchor.is_none());
        }
        self.lanes.insert(id, lane);
        self.drop_passed_filters(id);
        self.resume(id, offset);
    }

    /// Forgets the filters whose records the subscriber has taken, so that their anchors cost nothing more.
    fn drop_passed_filters(&mut self, id: Id) {
        let Some(lane) = self
            .lanes
            .get_mut(&id)
            .filter(|it| !it.filters.earlier.is_empty())
        else {
            return;
        };
        let before = lane.anchors();
        lane.filters.earlier.retain(|(end, _)| lane.start < *end);
        let unused = &before - &lane.anchors();
        self.remove_anchors(id, unused);
    }

    fn remove_anchors(&mut self, id: Id, anchors: BTreeSet<Option<u32>>) {
        for anchor in anchors {
            self.anchors.remove(&(anchor, id));
            self.unanchored -= usize::from(anchor.is_none());
        }
    }

    pub(super) fn leave(&mut self, id: Id) {
        if let Some(lane) = self.lanes.remove(&id) {
            self.remove_anchors(id, lane.anchors());
            self.keys.remove(id);
            self.waiting.ranges -= lane.ranges();
            self.behind.remove(&(lane.next, id));
            self.apart.remove(&(lane.next, id));
        }
    }

    /// Compares no further records for a subscriber. It can still take what was found.
    pub(super) fn freeze(&mut self, id: Id) {
        if let Some(lane) = self.lanes.get_mut(&id) {
            self.behind.remove(&(lane.next, id));
            self.apart.remove(&(lane.next, id));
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
            reads if reads < threshold("sweep_reads", 1, SWEEP_READS) && !has_failed => {
                (end, reads)
            }
            _ => (end + 1, 0),
        };
    }

    /// How much to read at once, so that routing it takes little time.
    pub(super) fn read_bytes(&self) -> usize {
        (COMPARED_BYTES / self.unanchored.max(1)).min(threshold(
            "router_read_bytes",
            512,
            READ_BYTES,
        ))
    }

    /// Sets the memory for waiting matches. Beyond it, subscribers fall behind, and a sweep finds their matches later.
    pub(super) fn limit(&mut self, bytes: usize) {
        self.waiting.max_ranges = threshold("router_ranges", 2, bytes / RANGE_BYTES);
    }

    /// Advances the subscribers whose position is in the chunk, and returns those that have something to do.
    /// It may cut the chunk short.
    pub(super) fn distribute(&mut self, chunk: &mut Chunk) -> BTreeSet<Id> {
        let start = chunk.offsets.start;
        if self.head.is_some_and(|head| head < start) {
            return BTreeSet::new();
        }
        let mut matched = BTreeSet::new();
        match &chunk.records {
            Some(records) => {
                if let Some(end) = self.compare(start, records, &mut matched) {
                    (chunk.offsets.end, chunk.is_last) = (end, false);
                }
            }
            None => matched = self.add_to_all(chunk.offsets.clone()),
        }
        let end = chunk.offsets.end;
        let is_first_end = self.head.is_none() && chunk.is_last;
        if self.head.is_some() || is_first_end {
            self.head = self.head.max(Some(end));
        }
        let until = if is_first_end { u64::MAX } else { end };
        let passed = Vec::from_iter(self.behind.range((start, 0)..(until, 0)).copied());
        for (offset, id) in passed {
            self.resume(id, offset.max(end));
            // Their deliveries wait until they have caught up.
            if self.keys.contains(id) && self.lanes[&id].state == State::Live {
                matched.insert(id);
            }
        }
        matched
    }

    /// Returns the offset at which it has stopped, unless it has reached the end.
    fn compare(
        &mut self,
        start: u64,
        records: &[StoredRecord],
        matched: &mut BTreeSet<Id>,
    ) -> Option<u64> {
        let (mut allowance, mut visits, decoded) = (Allowance::new(), 0, Decoded::default());
        for StoredRecord { offset, record, .. } in records {
            let (offset, key, size) = (offset.0, record.key.as_deref(), record.size());
            if threshold("router_visits", 1, VISITS) <= visits {
                return Some(offset);
            }
            allowance.earn(size);
            let hint = key.filter(|_| self.has_reminders()).map(key_hint);
            let values = record.headers.iter().map(|(_, value)| &value[..]);
            let texts = key.into_iter().chain(values);
            let (behind, waiting) = (&mut self.behind, &mut self.waiting);
            let anchors = texts.map(|it| Some(crc32c::crc32c(it))).chain([None]);
            let anchored = anchors.flat_map(|it| self.anchors.range((it, 0)..=(it, Id::MAX)));
            // A redriven letter has matched before, perhaps a filter that is gone.
            let owners =
                RedrivenCopy::of_record(self.topic, record).map_or_else(Vec::new, |copy| {
                    let lanes = self
                        .lanes
                        .iter()
                        .filter(|(_, it)| copy.is_for(&it.filters.queue));
                    lanes.map(|(id, _)| *id).collect()
                });
            for id in anchored.map(|(_, id)| id).chain(&owners) {
                visits += 1;
                let lane = self.lanes.get_mut(id);
                let is_due =
                    |it: &Lane| it.awaits(start, offset, self.head) && !it.has_matched(offset);
                let Some(lane) = lane.filter(|it| is_due(it)) else {
                    continue;
                };
                let filter = lane.filters.at(offset);
                if !allowance.spend(filter, size) {
                    behind.remove(&(lane.next, *id));
                    (lane.state, lane.next) = (State::Apart, offset);
                    self.apart.insert((offset, *id));
                    self.newly_apart.push(*id);
                } else if owners.contains(id) || filter.lets_through(record, &decoded) {
                    lane.add((*id, Reason::Matches), offset..offset + 1, behind, waiting);
                    if let Some(hint) = hint {
                        self.keys.add(*id, hint);
                    }
                    matched.insert(*id);
                }
            }
            for id in hint.into_iter().flat_map(|hint| self.keys.holders(hint)) {
                visits += 1;
                if let Some(lane) = self.lanes.get_mut(&id)
                    && lane.awaits(start, offset, self.head)
                    && !lane.has_matched(offset)
                {
                    lane.add((id, Reason::Replaces), offset..offset + 1, behind, waiting);
                    matched.insert(id);
                }
            }
        }
        None
    }

    /// The subscribers that were set apart since the last call.
    pub(super) fn take_newly_apart(&mut self) -> Vec<Id> {
        std::mem::take(&mut self.newly_apart)
    }

    /// Where a subscriber is, if it is apart.
    pub(super) fn apart_at(&self, id: Id) -> Option<u64> {
        let lane = self.lanes.get(&id)?;
        (lane.state == State::Apart).then_some(lane.next)
    }

    /// The slice for the turn of `first`. Others that are apart within these offsets use the time that it leaves.
    pub(super) fn slice(&self, first: Id, offsets: &Range<u64>) -> Slice {
        let own = self.apart_at(first).filter(|at| offsets.contains(at));
        let others = self.apart.range((offsets.start, 0)..(offsets.end, 0));
        let others = others.copied().filter(|(_, id)| *id != first);
        let all = own.map(|at| (at, first)).into_iter().chain(others);
        let all = all.map(|(at, id)| (id, at, self.lanes[&id].filters.clone()));
        Slice {
            topic: self.topic,
            subscribers: all.take(SLICE_SUBSCRIBERS).collect(),
        }
    }

    /// Advances a subscriber by what a slice has found in the chunk, and returns whether it has something to do.
    pub(super) fn advance(&mut self, compared: &Compared, chunk: &Chunk) -> bool {
        let (id, Range { start, end }) = (compared.id, compared.offsets.clone());
        let is_current = |it: &Lane| (it.state, it.next) == (State::Apart, start);
        let Some(lane) = self.lanes.get_mut(&id).filter(|it| is_current(it)) else {
            return false;
        };
        self.apart.remove(&(start, id));
        let (behind, waiting, has_keys) =
            (&mut self.behind, &mut self.waiting, self.keys.contains(id));
        if chunk.records.is_none() {
            lane.add((id, Reason::Matches), start..end, behind, waiting);
            if has_keys {
                self.keys.set(id, None);
            }
        }
        let mut matches = compared.matches.iter().peekable();
        let records = chunk.records.iter().flatten();
        for StoredRecord { offset, record, .. } in
            records.filter(|it| (start..end).contains(&it.offset.0))
        {
            let hint = record.key.as_deref().filter(|_| has_keys).map(key_hint);
            let reason = match matches.next_if_eq(&&offset.0) {
                Some(_) => Reason::Matches,
                None if hint.is_some_and(|hint| self.keys.holds(id, hint)) => Reason::Replaces,
                None => continue,
            };
            lane.add((id, reason), offset.0..offset.0 + 1, behind, waiting);
            if let Some(hint) = hint {
                self.keys.add(id, hint);
            }
            if lane.state == State::Full {
                break;
            }
        }
        let has_matches = 0 < lane.ranges();
        if lane.state == State::Full {
            return true;
        }
        let is_inside = end < chunk.offsets.end;
        if self.head.map_or(is_inside, |head| end < head) {
            lane.next = end;
            self.apart.insert((end, id));
            return has_matches;
        }
        self.resume(id, end);
        // With keys, its deliveries have waited until it caught up.
        has_matches || has_keys
    }

    fn add_to_all(&mut self, offsets: Range<u64>) -> BTreeSet<Id> {
        let mut matched = BTreeSet::new();
        for (id, lane) in &mut self.lanes {
            let position = lane.position(self.head);
            if lane.is_reading() && offsets.contains(&position) {
                let (behind, waiting) = (&mut self.behind, &mut self.waiting);
                lane.add(
                    (*id, Reason::Matches),
                    position..offsets.end,
                    behind,
                    waiting,
                );
                // Its queue may yet read records here, whose keys are unknown.
                if self.keys.contains(*id) {
                    self.keys.set(*id, None);
                }
                matched.insert(*id);
            }
        }
        matched
    }

    pub(super) fn has_matches(&self, id: Id) -> bool {
        self.lanes.get(&id).is_some_and(|it| 0 < it.ranges())
    }

    /// Whether the subscriber has yet to take offsets from before a change of its filter.
    pub(super) fn has_earlier_filters(&self, id: Id) -> bool {
        (self.lanes.get(&id)).is_some_and(|it| !it.filters.earlier.is_empty())
    }

    /// The subscriber's next stretch. If it `takes`, that has all offsets that were compared since the last one.
    pub(super) fn stretch(
        &mut self,
        id: Id,
        (topic, partition): (TopicId, Partition),
        takes: bool,
    ) -> Option<Stretch> {
        let lane = self.lanes.get_mut(&id)?;
        let (start, position) = (lane.start, lane.position(self.head));
        let (mut matches, mut replacing) = (Vec::new(), Vec::new());
        if takes {
            (lane.taken, lane.start) = (lane.first_excluded(self.head), position);
            self.waiting.ranges -= lane.ranges();
            matches = std::mem::take(&mut lane.matches);
            replacing = std::mem::take(&mut lane.replacing);
            if lane.state == State::Full {
                self.resume(id, position);
            }
            self.drop_passed_filters(id);
        }
        let lane = self.lanes.get(&id)?;
        let waiting = lane
            .matches
            .first()
            .into_iter()
            .chain(lane.replacing.first());
        let clear_to = waiting.map(|it| it.start).fold(position, u64::min);
        Some(Stretch {
            topic,
            partition,
            round: lane.round,
            offsets: start..lane.start,
            matches,
            replacing,
            clear_to: (!matches!(lane.state, State::Behind | State::Apart)).then_some(clear_to),
        })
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
mod tests;
