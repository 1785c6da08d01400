//! Decides which key goes next, and whether its limits let it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

use super::{Fairness, KeyLimit, KeyRate};
use crate::queue::{Key, MessageId, Moment, Slot};

/// Rates are kept in nanoseconds of the monotonic clock, because a millisecond may allow many deliveries.
const NS_PER_MS: u64 = 1_000_000;
const BURST_NS: u64 = KeyRate::BURST.as_nanos() as u64;
/// The most that a consumer can report as spent. Its report may be about an earlier rate, or about requests that it
/// will never make.
const REPORTED_BURSTS: u64 = 4;

/// A key's place in line: the lowest goes next.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    in_flight: u32,
    turn: u64,
    key: Key,
}

/// What a key waits for, which says where [`Turns`] lists it.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
enum Wait {
    /// For a message, or for the end of a delivery.
    #[default]
    Unlisted,
    Consumer {
        in_flight: u32,
    },
    Rate(Moment),
    /// It has no message, and is remembered only until its rate would allow one.
    Expiry(Moment),
}

#[derive(Debug, Clone, Copy, Default, PartialEq)]
struct KeyState {
    waiting: u32,
    reserved: u32,
    locked: u32,
    /// The messages that have left its lane since that was refilled.
    served: u32,
    /// As in a partition, a message that falls due joins the round after this one.
    round: u64,
    turn: u64,
    /// When its deliveries so far would end if they were evenly spaced.
    spent_until_ns: u64,
    wait: Wait,
}

/// The keys that have a due message, a delivery or a spent rate. Messages without a key share one turn, and no limit.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Turns {
    concurrency: u32,
    interval_ns: u64,
    now: Moment,
    next_turn: u64,
    keys: BTreeMap<Key, KeyState>,
    /// The ready messages of all partitions, by key and round.
    lanes: BTreeSet<(Key, u64, MessageId)>,
    reserved: BTreeSet<MessageId>,
    line: BTreeSet<Rank>,
    throttled: BTreeSet<(Moment, Key)>,
    expiring: BTreeSet<(Moment, Key)>,
    /// The keys whose lanes have room for their overflow, if they have any.
    pub(super) to_refill: BTreeSet<Key>,
}

impl Turns {
    /// Starts without messages, and keeps what keys have spent of their rate `before`.
    pub(crate) fn new(fairness: Fairness, before: Option<Self>, now: Moment) -> Self {
        let mut turns = Self {
            concurrency: fairness.key_concurrency.map_or(u32::MAX, u32::from),
            interval_ns: fairness
                .key_rate
                .map_or(0, |it| it.interval().as_nanos() as u64),
            now,
            ..Self::default()
        };
        // A higher rate takes effect at once.
        let latest = turns.now_ns() + turns.interval_ns.max(BURST_NS);
        let before = before.filter(|_| fairness.key_rate.is_some());
        for (key, old) in before.into_iter().flat_map(|it| it.keys) {
            turns.update(key, |it| it.spent_until_ns = old.spent_until_ns.min(latest));
        }
        turns
    }

    fn now_ns(&self) -> u64 {
        self.now.0.saturating_mul(NS_PER_MS)
    }

    fn state(&self, key: Key) -> KeyState {
        self.keys.get(&key).copied().unwrap_or_default()
    }

    /// When its rate allows a delivery besides the reserved ones.
    fn allowed_at(&self, state: &KeyState) -> Moment {
        let spent = state.spent_until_ns.max(self.now_ns());
        let next = spent + u64::from(state.reserved) * self.interval_ns;
        let early = BURST_NS.saturating_sub(self.interval_ns);
        Moment(next.saturating_sub(early).div_ceil(NS_PER_MS))
    }

    fn limit_in(&self, key: Key, state: &KeyState) -> Option<KeyLimit> {
        key?;
        match self.concurrency <= state.locked + state.reserved {
            true => Some(KeyLimit::Concurrency),
            false => (self.now < self.allowed_at(state)).then_some(KeyLimit::Rate),
        }
    }

    /// What keeps the key from its next delivery.
    pub(crate) fn limit(&self, key: Key) -> Option<KeyLimit> {
        self.limit_in(key, &self.state(key))
    }

    /// Changes a key's state, and lists it where it then belongs.
    fn update(&mut self, key: Key, change: impl FnOnce(&mut KeyState)) {
        self.next_turn += 1;
        let mut state = self.keys.get(&key).copied().unwrap_or(KeyState {
            turn: self.next_turn,
            ..KeyState::default()
        });
        self.list(key, &state, false);
        change(&mut state);
        let in_flight = state.locked + state.reserved;
        state.wait = match (state.waiting, self.limit_in(key, &state)) {
            (0, _) if in_flight == 0 && state.spent_until_ns <= self.now_ns() => {
                self.keys.remove(&key);
                return;
            }
            (0, _) if in_flight == 0 => {
                Wait::Expiry(Moment(state.spent_until_ns.div_ceil(NS_PER_MS)))
            }
            (0, _) | (_, Some(KeyLimit::Concurrency)) => Wait::Unlisted,
            (_, Some(KeyLimit::Rate)) => Wait::Rate(self.allowed_at(&state)),
            (_, None) => Wait::Consumer { in_flight },
        };
        self.list(key, &state, true);
        self.keys.insert(key, state);
    }

    fn list(&mut self, key: Key, state: &KeyState, is_listed: bool) {
        fn set<T: Ord>(all: &mut BTreeSet<T>, item: T, is_listed: bool) {
            match is_listed {
                true => all.insert(item),
                false => all.remove(&item),
            };
        }
        let turn = state.turn;
        match state.wait {
            Wait::Unlisted => {}
            Wait::Consumer { in_flight } => set(
                &mut self.line,
                Rank {
                    in_flight,
                    turn,
                    key,
                },
                is_listed,
            ),
            Wait::Rate(until) => set(&mut self.throttled, (until, key), is_listed),
            Wait::Expiry(at) => set(&mut self.expiring, (at, key), is_listed),
        }
    }

    pub(crate) fn on_time(&mut self, now: Moment) {
        self.now = now;
        while let Some(&(at, key)) = self
            .throttled
            .first()
            .into_iter()
            .chain(self.expiring.first())
            .min()
            && at <= now
        {
            self.update(key, |_| {});
        }
    }

    /// The message can be delivered. One that comes back from a reservation `keeps_round`.
    pub(crate) fn on_ready(&mut self, key: Key, id: MessageId, keeps_round: bool) {
        self.on_returned(key, id);
        let round = self.state(key).round;
        if !(round..=round + 1).any(|round| self.lanes.contains(&(key, round, id))) {
            self.lanes
                .insert((key, round + u64::from(!keeps_round), id));
            self.update(key, |it| it.waiting += 1);
        }
    }

    /// The message is no longer reserved.
    pub(crate) fn on_returned(&mut self, key: Key, id: MessageId) {
        if self.reserved.remove(&id) {
            self.update(key, |it| it.reserved -= 1);
        }
    }

    /// The message is neither ready nor reserved any more.
    pub(crate) fn on_unready(&mut self, key: Key, id: MessageId) {
        self.on_returned(key, id);
        self.leave_lane(key, id, |_| {});
    }

    fn leave_lane(&mut self, key: Key, id: MessageId, change: impl FnOnce(&mut KeyState)) {
        let state = self.state(key);
        let mut rounds = state.round..=state.round + 1;
        if !rounds.any(|round| self.lanes.remove(&(key, round, id))) {
            return;
        }
        let (waiting, mut served) = (state.waiting - 1, state.served + 1);
        // The lane is half empty, or its retries have all had a turn.
        if waiting <= served {
            self.to_refill.insert(key);
            served = 0;
        }
        self.update(key, |it| {
            (it.waiting, it.served) = (waiting, served);
            change(it);
        });
    }

    pub(crate) fn on_locked(&mut self, key: Key) {
        self.update(key, |it| it.locked += 1);
    }

    pub(crate) fn on_unlocked(&mut self, key: Key) {
        self.update(key, |it| it.locked -= 1);
    }

    /// The first message of the key in a partition that `is_open`, with its round.
    fn first_of(&self, key: Key, is_open: impl Fn(Slot) -> bool) -> Option<(u64, MessageId)> {
        let mut from = (key, 0, Slot::default().message(0));
        loop {
            let &(_, round, id) = self.lanes.range(from..).next().filter(|it| it.0 == key)?;
            if is_open(id.slot) {
                return Some((round, id));
            }
            from = (key, round, id.slot.message(u64::MAX));
        }
    }

    /// Reserves the next message in a partition that `is_open`. The search goes on `after` the key of the last call.
    pub(crate) fn reserve_next(
        &mut self,
        after: &mut Option<Rank>,
        is_open: impl Fn(Slot) -> bool,
    ) -> Option<MessageId> {
        let mut line = self
            .line
            .range((after.map_or(Unbounded, Excluded), Unbounded));
        let (rank, (_, id)) = line.find_map(|it| Some((*it, self.first_of(it.key, &is_open)?)))?;
        let ((round, _), turn) = (self.first_of(rank.key, |_| true)?, self.next_turn + 1);
        *after = Some(rank);
        self.reserved.insert(id);
        self.leave_lane(rank.key, id, |it| {
            (it.round, it.turn) = (round, turn);
            it.reserved += 1;
        });
        Some(id)
    }

    /// Spends the key's rate on a delivery, unless a limit forbids it. `unlocked` more have begun, and are not locked yet.
    pub(crate) fn try_deliver(&mut self, key: Key, unlocked: u32) -> bool {
        let mut state = self.state(key);
        (state.locked, state.reserved) = (state.locked + unlocked, 0);
        let is_allowed = self.limit_in(key, &state).is_none();
        if is_allowed && key.is_some() && 0 < self.interval_ns {
            let spent = state.spent_until_ns.max(self.now_ns()) + self.interval_ns;
            self.update(key, |it| it.spent_until_ns = spent);
        }
        is_allowed
    }

    /// Replaces what the key has spent of its rate.
    pub(super) fn set_spent(&mut self, key: Key, ms: u64) {
        if key.is_some() && 0 < self.interval_ns {
            let most = REPORTED_BURSTS * self.interval_ns.max(BURST_NS);
            let spent = self.now_ns() + ms.saturating_mul(NS_PER_MS).min(most);
            self.update(key, |it| it.spent_until_ns = spent);
        }
    }

    /// Whether a key waits only for a consumer.
    pub(crate) fn has_line(&self) -> bool {
        !self.line.is_empty()
    }

    /// When the rate next allows a key that waits.
    pub(crate) fn next_allowed(&self) -> Option<Moment> {
        self.throttled.first().map(|(until, _)| *until)
    }

    /// If `most` keys are remembered for their rate alone, when the first is forgotten. Deliveries wait for that.
    pub(crate) fn saturated_until(&self, most: usize) -> Option<Moment> {
        let first = self
            .expiring
            .first()
            .filter(|_| most <= self.expiring.len());
        first.map(|(at, _)| *at)
    }

    pub(crate) fn lane_len(&self, key: Key) -> usize {
        self.state(key).waiting as usize
    }

    /// The messages in all lanes.
    pub(crate) fn waiting(&self) -> usize {
        self.lanes.len()
    }

    /// The keys that have a message.
    pub(crate) fn active_keys(&self) -> usize {
        self.keys.len() - self.expiring.len()
    }

    /// Its memory, counted in parked messages.
    pub(crate) fn weight(&self) -> usize {
        5 * self.keys.len() + 2 * self.lanes.len()
    }

    /// Compares it with the queue's ready and locked messages.
    #[cfg(test)]
    pub(crate) fn assert_matches(&self, ready: &BTreeSet<(Key, MessageId)>, locked: &[Key]) {
        assert_eq!(*ready, self.lanes.iter().map(|it| (it.0, it.2)).collect());
        for (key, state) in &self.keys {
            assert_eq!(
                state.waiting as usize,
                ready.iter().filter(|it| it.0 == *key).count()
            );
            assert_eq!(
                state.locked as usize,
                locked.iter().filter(|it| *it == key).count()
            );
        }
        assert!(locked.iter().all(|key| self.keys.contains_key(key)));
        let reserved: u32 = self.keys.values().map(|it| it.reserved).sum();
        assert_eq!(reserved as usize, self.reserved.len());
    }
}
