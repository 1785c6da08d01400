//! Decides which key goes next, and whether its limits let it.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;

use pilgrimage_core::types::Priority;

use super::lanes::{Lane, Lanes, Location, Precedence};
use super::priorities::PREFERRED;
use super::queue_limits::QueueLimits;
use super::spent::{ShortKey, Spent, shorten};
use super::{Fairness, Holdings, KeyLimit, KeyRate};
use crate::queue::{Key, MessageId, Moment, Slot};

/// A key with a message takes as much memory as this many parked messages.
pub(crate) const KEY_WEIGHT: usize = 4;
/// Rates are kept in nanoseconds of the monotonic clock, because a millisecond may allow many deliveries.
const NS_PER_MS: u64 = 1_000_000;
pub(super) const BURST_NS: u64 = KeyRate::BURST.as_nanos() as u64;
/// The most that a consumer can report as spent. Its report may be about an earlier rate, or about requests that it
/// will never make.
const REPORTED_BURSTS: u64 = 4;
/// Spent rates are swept so often in an interval, but at most once in the given time.
const SWEEPS: u64 = 16;
const SWEEP_MS: u64 = 1_000;

/// A key's position in line: the lowest goes next. Within a round, keys go in the order of the log, which keeps reads
/// close together.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    in_flight: u32,
    round: u64,
    is_spread: bool,
    location: Location,
    key: Key,
}

/// How far the search for one reservation has come in the lines of the preferred priorities, and in that of all keys.
#[derive(Default)]
pub(super) struct Search {
    /// How many lines it has passed, and its position in the next.
    passed: usize,
    from: Rank,
    /// The last priority to search, if not all.
    pub(super) lowest: Option<Priority>,
    /// Whether the queue is full, so that keys with many unfinished deliveries get only their retries.
    pub(super) is_full: bool,
}

/// What a key waits for, which says where [`Turns`] lists it.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
enum Wait {
    /// For a message, or for the end of a delivery, a reservation or a rest.
    #[default]
    Unlisted,
    Consumer,
    Rate,
}

#[derive(Debug, Clone, Copy, Default, PartialEq)]
struct KeyState {
    lane: Lane,
    reserved: u32,
    locked: u32,
    /// Its messages that are snoozed for the whole key.
    resting: u32,
    /// The round in which it has its next turn.
    round: u64,
    /// When its deliveries so far would end if they were evenly spaced.
    spent_until_ns: u64,
    wait: Wait,
}

impl KeyState {
    fn in_flight(&self) -> u32 {
        self.locked + self.reserved
    }

    /// Its entries in the line, and among the throttled keys.
    fn listing(&self, key: Key) -> (Option<Rank>, Option<(u64, Key)>) {
        let Lane {
            is_spread,
            location,
            ..
        } = self.lane;
        let rank = Rank {
            in_flight: self.in_flight(),
            round: self.round,
            is_spread,
            location,
            key,
        };
        (
            (self.wait == Wait::Consumer).then_some(rank),
            (self.wait == Wait::Rate).then_some((self.spent_until_ns, key)),
        )
    }
}

/// The limits at one time. Messages without a key have none.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
struct Limits {
    concurrency: u32,
    interval_ns: u64,
    now_ns: u64,
}

impl Limits {
    /// The one check by which a key gets a slot, beside those that it has.
    fn has_slot(self, key: Key, taken: u32) -> bool {
        key.is_none() || taken < self.concurrency
    }

    /// When a key that has spent its rate until this time may have a delivery.
    fn allowed_ns(self, spent_until_ns: u64) -> u64 {
        spent_until_ns.saturating_sub(BURST_NS.saturating_sub(self.interval_ns))
    }

    fn after_a_burst_ns(self) -> u64 {
        self.now_ns + self.interval_ns.max(BURST_NS)
    }

    /// What forbids a delivery besides the reserved ones.
    fn reached(self, key: Key, state: &KeyState) -> Option<KeyLimit> {
        key?;
        if 0 < state.resting {
            return Some(KeyLimit::Rest);
        }
        let spent =
            state.spent_until_ns.max(self.now_ns) + u64::from(state.reserved) * self.interval_ns;
        match self.has_slot(key, state.in_flight()) {
            true => (self.now_ns < self.allowed_ns(spent)).then_some(KeyLimit::Rate),
            false => Some(KeyLimit::Concurrency),
        }
    }

    fn wait(self, key: Key, state: &KeyState) -> Wait {
        match self.reached(key, state) {
            _ if state.lane.len == 0 => Wait::Unlisted,
            None => Wait::Consumer,
            Some(KeyLimit::Rate) if state.reserved == 0 => Wait::Rate,
            Some(_) => Wait::Unlisted,
        }
    }
}

fn moment(ns: u64) -> Moment {
    Moment(ns.div_ceil(NS_PER_MS))
}

fn nanos(time: Moment) -> u64 {
    time.0.saturating_mul(NS_PER_MS)
}

fn replace<T: Ord>(all: &mut BTreeSet<T>, old: Option<T>, new: Option<T>) {
    if old != new {
        if let Some(old) = old {
            all.remove(&old);
        }
        all.extend(new);
    }
}

/// The keys that have a due message or a delivery. Messages without a key share one turn.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Turns {
    limits: Limits,
    /// The latest round that has begun. A key joins the next one, when it is new and after each turn.
    round: u64,
    keys: HashMap<Key, KeyState>,
    lanes: Lanes,
    /// These messages are in no lane.
    reserved: BTreeMap<MessageId, Key>,
    line: BTreeSet<Rank>,
    /// For each preferred priority, the keys of the line that have such a message.
    preferred_lines: [BTreeSet<Rank>; PREFERRED.len()],
    pub(crate) holdings: Holdings,
    queue: QueueLimits,
    /// The rests of all keys.
    resting: usize,
    throttled: BTreeSet<(u64, Key)>,
    spent: Spent,
    /// Until when an earlier coordinator may have spent the rate of any key.
    all_spent_until_ns: u64,
}

impl Turns {
    /// Starts over with these limits, and without locks or rests. Keys keep their lanes, and what they have spent of a rate.
    pub(crate) fn restart(&mut self, fairness: Fairness, now: Moment) {
        self.limits = Limits {
            concurrency: fairness.key_concurrency.map_or(u32::MAX, u32::from),
            interval_ns: fairness
                .key_rate
                .map_or(0, |it| it.interval().as_nanos() as u64),
            now_ns: nanos(now),
        };
        // A higher rate takes effect at once.
        let latest = fairness
            .key_rate
            .map_or(0, |_| self.limits.after_a_burst_ns());
        self.spent.sweep(now, moment(latest));
        self.all_spent_until_ns = self.all_spent_until_ns.min(latest);
        self.queue.restart(fairness, self.limits.now_ns);
        (self.resting, self.holdings) = Default::default();
        self.update_all(|it| {
            (it.locked, it.resting) = (0, 0);
            it.spent_until_ns = it.spent_until_ns.min(latest);
        });
    }

    pub(crate) fn clear_lanes(&mut self) {
        self.update_all(|it| (it.lane, it.reserved) = Default::default());
        self.lanes = Lanes::new(std::mem::take(&mut self.lanes.preferred));
        self.reserved.clear();
    }

    /// Takes in the preferred topics. Returns whether they are new, in which case the lanes are empty.
    pub(super) fn set_preferred(&mut self, topics: BTreeMap<u32, Priority>) -> bool {
        let are_new = self.lanes.preferred != topics;
        if are_new {
            self.clear_lanes();
            self.lanes.preferred = topics;
        }
        are_new
    }

    /// Their priorities, by their numbers.
    pub(super) fn preferred(&self) -> &BTreeMap<u32, Priority> {
        &self.lanes.preferred
    }

    /// The messages of a preferred priority in all lanes.
    pub(super) fn waiting_at(&self, priority: Priority) -> usize {
        self.lanes.preferred_len[priority as usize]
    }

    /// Whether one of those waits for nothing of its own key.
    pub(super) fn has_line_at(&self, priority: Priority) -> bool {
        !self.preferred_lines[priority as usize].is_empty()
    }

    pub(super) fn spend_burst_of_all(&mut self) {
        let until = self.limits.after_a_burst_ns();
        self.all_spent_until_ns = until;
        self.update_all(|it| it.spent_until_ns = until);
    }

    /// Takes over until when keys have spent their rate.
    pub(super) fn inherit(&mut self, spent: impl Iterator<Item = (ShortKey, Moment)>) {
        spent.for_each(|(key, until)| self.spent.insert(key, until));
        for hash in Vec::from_iter(self.keys.keys().flatten().copied()) {
            if let Some(until) = self.spent.take(shorten(hash)) {
                self.update(Some(hash), |it, _| it.spent_until_ns = nanos(until));
            }
        }
    }

    fn state(&self, key: Key) -> KeyState {
        self.keys.get(&key).copied().unwrap_or_else(|| {
            let spent = key.and_then(|it| self.spent.get(shorten(it)));
            KeyState {
                spent_until_ns: spent.map_or(self.all_spent_until_ns, nanos),
                ..KeyState::default()
            }
        })
    }

    /// What keeps the key from its next delivery.
    pub(crate) fn limit(&self, key: Key) -> Option<KeyLimit> {
        let own = self.limits.reached(key, &self.state(key));
        own.or_else(|| self.queue_limit())
    }

    /// What keeps all keys from a delivery besides the reserved ones.
    pub(crate) fn queue_limit(&self) -> Option<KeyLimit> {
        let reserved = self.reserved.len() as u32;
        self.queue.reached(reserved, reserved, self.limits.now_ns)
    }

    /// Changes a key's state, and lists it where it then belongs.
    fn update(&mut self, key: Key, change: impl FnOnce(&mut KeyState, &mut Lanes)) {
        let mut entry = match self.keys.entry(key) {
            Entry::Occupied(entry) => entry,
            Entry::Vacant(entry) => {
                let spent = key.and_then(|it| self.spent.take(shorten(it)));
                entry.insert_entry(KeyState {
                    round: self.round + 1,
                    spent_until_ns: spent.map_or(self.all_spent_until_ns, nanos),
                    ..KeyState::default()
                })
            }
        };
        let state = entry.get_mut();
        let (before, lane_before) = (state.listing(key), state.lane);
        change(state, &mut self.lanes);
        state.wait = self.limits.wait(key, state);
        let after = state.listing(key);
        replace(&mut self.line, before.0, after.0);
        replace(&mut self.throttled, before.1, after.1);
        if !self.lanes.preferred.is_empty() {
            for (line, priority) in self.preferred_lines.iter_mut().zip(PREFERRED) {
                let old = before.0.filter(|_| lane_before.has(priority));
                replace(line, old, after.0.filter(|_| state.lane.has(priority)));
            }
        }
        if state.lane.len == 0 && state.in_flight() == 0 && state.resting == 0 {
            let until = entry.remove().spent_until_ns;
            if let Some(hash) = key.filter(|_| self.limits.now_ns < until) {
                self.spent.insert(shorten(hash), moment(until));
            }
        }
    }

    fn update_all(&mut self, change: impl Fn(&mut KeyState)) {
        for key in Vec::from_iter(self.keys.keys().copied()) {
            self.update(key, |it, _| change(it));
        }
    }

    pub(crate) fn on_time(&mut self, now: Moment) {
        self.limits.now_ns = nanos(now);
        if self.next_sweep() <= now {
            self.spent.sweep(now, Moment::NEVER);
        }
        if 4 * self.keys.len() + 256 < self.keys.capacity() {
            self.keys.shrink_to_fit();
        }
        while let Some(&(spent, key)) = self.throttled.first()
            && self.limits.allowed_ns(spent) <= self.limits.now_ns
        {
            self.update(key, |_, _| {});
        }
    }

    /// The message can be delivered, and is not in its lane.
    pub(crate) fn on_ready(&mut self, key: Key, id: MessageId, precedence: Precedence) {
        let returned = u32::from(self.reserved.remove(&id).is_some());
        self.update(key, |it, lanes| {
            it.reserved -= returned;
            lanes.insert(key, &mut it.lane, id, precedence);
        });
    }

    /// Lets the key have another turn in the present round.
    pub(crate) fn return_turn(&mut self, key: Key) {
        self.advance_turn(key, self.round);
    }

    /// The round in which a message of this key has its turn, or has had it if it is reserved.
    pub(crate) fn round_of(&self, key: Key, id: MessageId) -> u64 {
        match self.is_reserved(id) {
            true => self.round,
            false => self.state(key).round,
        }
    }

    pub(crate) fn is_reserved(&self, id: MessageId) -> bool {
        self.reserved.contains_key(&id)
    }

    /// Lets the key have its next turn in this round at the latest.
    pub(crate) fn advance_turn(&mut self, key: Key, round: u64) {
        self.update(key, |it, _| it.round = it.round.min(round));
    }

    /// The message is neither in its lane nor reserved any more.
    pub(crate) fn on_unready(&mut self, key: Key, id: MessageId) {
        match self.reserved.remove(&id) {
            Some(key) => self.update(key, |it, _| it.reserved -= 1),
            None => self.update(key, |it, lanes| lanes.remove(key, &mut it.lane, id)),
        }
    }

    pub(crate) fn on_locked(&mut self, key: Key) {
        self.queue.locked += 1;
        self.update(key, |it, _| it.locked += 1);
    }

    pub(crate) fn on_unlocked(&mut self, key: Key) {
        self.queue.locked -= 1;
        self.update(key, |it, _| it.locked -= 1);
    }

    pub(crate) fn on_rest(&mut self, key: Key) {
        self.resting += 1;
        self.update(key, |it, _| it.resting += 1);
    }

    pub(crate) fn on_rested(&mut self, key: Key) {
        self.resting -= 1;
        self.update(key, |it, _| it.resting -= 1);
    }

    pub(crate) fn first_reserved(
        &self,
        slot: Slot,
        offsets: &Range<u64>,
    ) -> Option<(MessageId, Key)> {
        let mut reserved = self
            .reserved
            .range(slot.message(offsets.start)..slot.message(offsets.end));
        reserved.next().map(|(id, key)| (*id, *key))
    }

    /// Reserves the next message in a partition that `is_open`, of the highest priority that has one.
    pub(super) fn reserve_next(
        &mut self,
        search: &mut Search,
        is_open: &dyn Fn(Slot) -> bool,
    ) -> Option<MessageId> {
        if self.queue_limit().is_some() {
            return None;
        }
        let (rank, lane, id) = loop {
            let (from, is_full) = (&mut search.from, search.is_full);
            let Some(&priority) = PREFERRED.get(search.passed) else {
                break self.find_next(&self.line, from, is_full, is_open)?;
            };
            let is_own = |slot| self.lanes.preference(slot) == Some(priority) && is_open(slot);
            match self.find_next(&self.preferred_lines[search.passed], from, is_full, &is_own) {
                Some(next) => break next,
                None if search.lowest == Some(priority) => return None,
                None => (search.passed, search.from) = (search.passed + 1, Rank::default()),
            }
        };
        self.round = self.round.max(rank.round);
        self.reserve_from(rank.key, lane, id);
        Some(id)
    }

    /// The first key of a line that has a message in a partition that `is_open`. It goes on `from` the key of the last call.
    fn find_next(
        &self,
        line: &BTreeSet<Rank>,
        from: &mut Rank,
        is_full: bool,
        is_open: &dyn Fn(Slot) -> bool,
    ) -> Option<(Rank, Lane, MessageId)> {
        let mut rest = line.range(*from..);
        loop {
            *from = *rest.next()?;
            let state = self.keys.get(&from.key)?;
            let mut lane = state.lane;
            let has_many = is_full && self.holdings.has_many(from.key, state.reserved);
            let chosen = match has_many {
                true => self.lanes.choose_retry(from.key, &mut lane, is_open),
                false => self.lanes.choose(from.key, &mut lane, is_open),
            };
            if let Some(id) = chosen {
                return Some((*from, lane, id));
            }
            // All the keys of a closed partition are passed at once.
            if !from.is_spread && !has_many {
                (from.location, from.key) = (from.location.next_region(), None);
                rest = line.range(*from..);
            }
        }
    }

    /// Reserves a message of the key's lane out of turn.
    pub(super) fn reserve(&mut self, key: Key, id: MessageId) {
        self.reserve_from(key, self.state(key).lane, id);
    }

    fn reserve_from(&mut self, key: Key, lane: Lane, id: MessageId) {
        let round = self.round + 1;
        self.reserved.insert(id, key);
        self.update(key, |it, lanes| {
            (it.lane, it.round) = (lane, round);
            it.reserved += 1;
            lanes.remove(key, &mut it.lane, id);
        });
    }

    /// Whether the key may have another lock. `unlocked` more were granted to it, and `all_unlocked` to all keys, and
    /// are not locked yet.
    pub(crate) fn has_slot(&self, key: Key, unlocked: u32, all_unlocked: u32) -> bool {
        self.limits.has_slot(key, self.state(key).locked + unlocked)
            && self.queue.has_slot(all_unlocked)
    }

    /// Spends the rates on a delivery, unless a limit forbids it. The numbers are as above.
    pub(crate) fn try_deliver(&mut self, key: Key, unlocked: u32, all_unlocked: u32) -> bool {
        let (mut state, limits) = (self.state(key), self.limits);
        (state.locked, state.reserved) = (state.locked + unlocked, 0);
        let is_allowed = limits.reached(key, &state).is_none()
            && self.queue.try_deliver(all_unlocked, limits.now_ns);
        if is_allowed && key.is_some() && 0 < limits.interval_ns {
            let spent = state.spent_until_ns.max(limits.now_ns) + limits.interval_ns;
            self.update(key, |it, _| it.spent_until_ns = spent);
        }
        is_allowed
    }

    /// Replaces what the key has spent of its rate, and returns by how many milliseconds that has grown.
    pub(super) fn set_spent(&mut self, key: Key, ms: u64) -> u64 {
        let Limits {
            interval_ns,
            now_ns,
            ..
        } = self.limits;
        if key.is_none() || interval_ns == 0 {
            return 0;
        }
        let most = REPORTED_BURSTS * interval_ns.max(BURST_NS);
        let (before, after) = (
            self.state(key).spent_until_ns,
            now_ns + ms.saturating_mul(NS_PER_MS).min(most),
        );
        self.update(key, |it, _| it.spent_until_ns = after);
        after.saturating_sub(before.max(now_ns)) / NS_PER_MS
    }

    pub(crate) fn has_limits(&self) -> bool {
        self.limits.concurrency < u32::MAX
            || 0 < self.limits.interval_ns
            || 0 < self.resting
            || self.queue.has_limits()
    }

    /// How many messages the limits of their keys keep in their lanes for the next second, and the limit that stops the
    /// longest lane now.
    pub(crate) fn held_by_keys(
        &self,
        rate: Option<KeyRate>,
        are_all_busy: bool,
    ) -> (u64, Option<KeyLimit>) {
        let (mut held, mut longest) = (0, (0, None));
        for (key, state) in self.keys.iter().filter(|(key, _)| key.is_some()) {
            let limit = self.limits.reached(*key, state);
            let slots = self.limits.concurrency.saturating_sub(state.in_flight());
            let busy = u64::from(if are_all_busy { state.locked } else { 0 });
            let is_spent = self.limits.now_ns + 1_000 * NS_PER_MS < state.spent_until_ns;
            let allowed = match 0 < state.resting || is_spent {
                true => 0,
                false => rate
                    .map_or(u64::MAX, |it| it.headroom(busy))
                    .min(slots.into()),
            };
            held += u64::from(state.lane.len).saturating_sub(allowed);
            if limit.is_some() && longest.0 < state.lane.len {
                longest = (state.lane.len, limit);
            }
        }
        (held, longest.1)
    }

    /// Whether a key waits only for a consumer.
    pub(crate) fn has_line(&self) -> bool {
        !self.line.is_empty() && self.queue_limit().is_none()
    }

    /// The same in a full queue.
    pub(crate) fn has_line_when_full(&self) -> bool {
        let may_go = |rank: &Rank| {
            let state = self.state(rank.key);
            0 < state.lane.retries || !self.holdings.has_many(rank.key, state.reserved)
        };
        self.has_line() && self.line.iter().any(may_go)
    }

    /// When the rates next allow a key that waits.
    pub(crate) fn next_allowed(&self) -> Option<Moment> {
        if self.queue_limit() == Some(KeyLimit::QueueRate) {
            return Some(moment(
                self.queue
                    .allowed_ns(self.reserved.len() as u32, self.limits.now_ns),
            ));
        }
        Some(moment(self.limits.allowed_ns(self.throttled.first()?.0)))
    }

    /// When it next forgets spent rates.
    pub(crate) fn next_sweep(&self) -> Moment {
        self.spent.swept_at + SWEEP_MS.max(self.limits.interval_ns / NS_PER_MS / SWEEPS)
    }

    /// The messages in the key's lane; none if the key has no delivery either.
    pub(crate) fn lane_len(&self, key: Key) -> Option<usize> {
        Some(self.keys.get(&key)?.lane.len as usize)
    }

    /// Whether the key's lane is empty, or has nothing of this preferred partition's priority.
    pub(crate) fn begins_lane(&self, key: Key, slot: Slot) -> bool {
        (self.keys.get(&key)).is_none_or(|it| !self.lanes.has_like(&it.lane, slot))
    }

    /// Each key with a lane, one of its records, and the length of the lane.
    pub(super) fn lanes(&self) -> impl Iterator<Item = (Key, MessageId, u32)> {
        let waiting = self.keys.iter().filter(|(_, it)| 0 < it.lane.len);
        waiting.map(|(key, it)| (*key, self.lanes.id(it.lane.location), it.lane.len))
    }

    /// The messages in all lanes.
    pub(crate) fn waiting(&self) -> usize {
        self.lanes.len()
    }

    pub(crate) fn reserved(&self) -> usize {
        self.reserved.len()
    }

    /// The keys that have a message.
    pub(crate) fn active_keys(&self) -> usize {
        self.keys.len()
    }

    /// The keys that are remembered for their rate alone.
    pub(crate) fn spent_keys(&self) -> usize {
        self.spent.len()
    }

    /// Compares it with the queue's due, locked and resting messages.
    #[cfg(test)]
    pub(crate) fn assert_matches(
        &self,
        mut due: BTreeSet<(Key, MessageId)>,
        locked: &[Key],
        resting: &[Key],
    ) {
        assert_eq!(
            (self.queue.locked as usize, self.resting),
            (locked.len(), resting.len())
        );
        due.retain(|(_, id)| !self.reserved.contains_key(id));
        assert_eq!(due.len(), self.lanes.len());
        for (key, state) in &self.keys {
            assert_eq!(state.lane.len as usize, self.lanes.of_key(*key).count());
            for priority in PREFERRED {
                let mut ids = self.lanes.of_key(*key);
                let has = ids.any(|it| self.lanes.preference(it.slot) == Some(priority));
                assert_eq!(state.lane.has(priority), has);
            }
            assert_eq!(
                state.resting as usize,
                resting.iter().filter(|it| *it == key).count()
            );
            assert!(self.lanes.of_key(*key).all(|id| due.remove(&(*key, id))));
            assert_eq!(
                state.locked as usize,
                locked.iter().filter(|it| *it == key).count()
            );
            assert_eq!(
                state.reserved as usize,
                self.reserved.values().filter(|it| *it == key).count()
            );
        }
        assert!(due.is_empty() && locked.iter().all(|key| self.keys.contains_key(key)));
        for (line, priority) in self.preferred_lines.iter().zip(PREFERRED) {
            let keys = self.keys.iter().filter(|(_, it)| it.lane.has(priority));
            let ranks = keys.filter_map(|(key, it)| it.listing(*key).0);
            assert_eq!(*line, ranks.collect());
            let ids = self.keys.keys().flat_map(|key| self.lanes.of_key(*key));
            let own = ids.filter(|it| self.lanes.preference(it.slot) == Some(priority));
            assert_eq!(self.waiting_at(priority), own.count());
        }
        assert_eq!(
            self.line,
            self.keys
                .iter()
                .filter_map(|(key, it)| it.listing(*key).0)
                .collect()
        );
    }
}
