//! The due messages of a fair queue by key, in 16 bytes each, and their order within a key.
//!
//! A key's retries alternate with its first deliveries, so neither waits for a backlog of the other. Retries go in
//! rounds, as in a plain queue. First deliveries go by offset, and partitions take turns.

use std::collections::BTreeMap;
use std::num::NonZeroU64;

use pilgrimage_core::types::Priority;

use super::priorities::PREFERRED;
use crate::queue::parked::SortedSet;
use crate::queue::{Key, MessageId, Slot};

/// Where a message goes in its lane.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Precedence {
    FirstDelivery,
    /// It joins the next round, and so cannot overtake another retry twice.
    Retry,
    /// It comes back from a reservation, and keeps its round.
    ReturnedRetry,
}

impl Precedence {
    pub(crate) fn of(is_retry: bool, was_reserved: bool) -> Self {
        match (is_retry, was_reserved) {
            (false, _) => Self::FirstDelivery,
            (true, false) => Self::Retry,
            (true, true) => Self::ReturnedRetry,
        }
    }
}

/// A message's id in half the space. A *region* is a partition with the upper half of an offset.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Location {
    region: u32,
    low: u32,
}

impl Location {
    pub(super) fn next_region(self) -> Self {
        Self {
            region: self.region + 1,
            low: 0,
        }
    }
}

/// A part of a lane.
#[derive(Debug, Clone, Copy, PartialEq)]
enum List {
    First,
    EvenRound,
    OddRound,
}

/// The bits of a [`Location`] in an item. Those above hold its list.
const LOCATION_BITS: u32 = 62;

fn item(key: Key, list: List, at: Location) -> [u64; 2] {
    let location = u64::from(at.region) << 32 | u64::from(at.low);
    [
        key.map_or(0, NonZeroU64::get),
        (list as u64) << LOCATION_BITS | location,
    ]
}

/// What a key knows about its lane.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Lane {
    pub(super) len: u32,
    pub(super) retries: u32,
    /// A bit for each preferred priority of which it has a message.
    priorities: u8,
    /// One of the key's records, usually the next one. If it `is_spread`, the last first delivery.
    pub(super) location: Location,
    /// Whether its messages may be in several regions.
    pub(super) is_spread: bool,
    is_round_odd: bool,
    was_last_a_retry: bool,
}

impl Lane {
    pub(super) fn has(&self, priority: Priority) -> bool {
        self.priorities & 1 << priority as u8 != 0
    }

    /// The current round of retries, and the next.
    fn rounds(&self) -> [List; 2] {
        match self.is_round_odd {
            true => [List::OddRound, List::EvenRound],
            false => [List::EvenRound, List::OddRound],
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Lanes {
    items: SortedSet<[u64; 2]>,
    len: usize,
    /// The first id of each region, and the reverse.
    regions: Vec<MessageId>,
    numbers: BTreeMap<MessageId, u32>,
    /// The priorities of the preferred topics, by their numbers.
    pub(super) preferred: BTreeMap<u32, Priority>,
    /// How many of their messages are in all lanes, and in that of each key. The latter is no part of a [`Lane`], so that
    /// other queues do not pay for it.
    pub(super) preferred_len: [usize; PREFERRED.len()],
    preferred_of: BTreeMap<(Key, Priority), u32>,
}

impl Lanes {
    /// Empty lanes.
    pub(super) fn new(preferred: BTreeMap<u32, Priority>) -> Self {
        Self {
            preferred,
            ..Self::default()
        }
    }

    pub(super) fn preference(&self, slot: Slot) -> Option<Priority> {
        self.preferred.get(&slot.0).copied()
    }

    /// Whether the key has a message of this partition's priority, or any if that is not preferred.
    pub(super) fn has_like(&self, lane: &Lane, slot: Slot) -> bool {
        self.preference(slot)
            .map_or(0 < lane.len, |it| lane.has(it))
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    fn locate(&mut self, id: MessageId) -> Location {
        let (first, low) = (id.slot.message(id.offset.0 >> 32 << 32), id.offset.0 as u32);
        let region = *self.numbers.entry(first).or_insert_with(|| {
            self.regions.push(first);
            self.regions.len() as u32 - 1
        });
        Location { region, low }
    }

    pub(super) fn id(&self, at: Location) -> MessageId {
        let first = self.regions[at.region as usize];
        first.slot.message(first.offset.0 + u64::from(at.low))
    }

    fn list(&self, key: Key, list: List, from: Location) -> impl Iterator<Item = Location> {
        let [hash, start] = item(key, list, Location::default());
        let items = self.items.starting_at(item(key, list, from));
        let items = items.take_while(move |it| *it < [hash, start + (1 << LOCATION_BITS)]);
        items.map(move |[_, it]| Location {
            region: ((it - start) >> 32) as u32,
            low: it as u32,
        })
    }

    /// The message must not be in the lane.
    pub(super) fn insert(
        &mut self,
        key: Key,
        lane: &mut Lane,
        id: MessageId,
        precedence: Precedence,
    ) {
        let (at, [current, next]) = (self.locate(id), lane.rounds());
        let list = match precedence {
            Precedence::FirstDelivery => List::First,
            Precedence::Retry => next,
            Precedence::ReturnedRetry => current,
        };
        let is_new = self.items.insert(item(key, list, at));
        debug_assert!(is_new, "a message lines up once");
        if lane.len == 0 {
            (lane.location, lane.is_spread) = (at, false);
        }
        lane.is_spread |= lane.location.region != at.region;
        if let Some(priority) = self.preference(id.slot) {
            *self.preferred_of.entry((key, priority)).or_default() += 1;
            self.preferred_len[priority as usize] += 1;
            lane.priorities |= 1 << priority as u8;
        }
        lane.retries += u32::from(list != List::First);
        lane.len += 1;
        self.len += 1;
    }

    pub(super) fn remove(&mut self, key: Key, lane: &mut Lane, id: MessageId) {
        let at = self.locate(id);
        let mut lists = [List::First, List::EvenRound, List::OddRound].into_iter();
        if let Some(list) = lists.find(|list| self.items.remove(item(key, *list, at))) {
            if let Some(priority) = self.preference(id.slot) {
                self.preferred_len[priority as usize] -= 1;
                match self.preferred_of.get_mut(&(key, priority)) {
                    Some(count) if 1 < *count => *count -= 1,
                    _ => {
                        self.preferred_of.remove(&(key, priority));
                        lane.priorities &= !(1 << priority as u8);
                    }
                }
            }
            lane.retries -= u32::from(list != List::First);
            lane.len -= 1;
            self.len -= 1;
        }
    }

    /// The first message of a list in a partition that `is_open`, and the one after it.
    fn first_open(
        &self,
        key: Key,
        list: List,
        mut from: Location,
        is_open: &dyn Fn(Slot) -> bool,
    ) -> Option<(Location, Option<Location>)> {
        loop {
            let mut rest = self.list(key, list, from);
            let at = rest.next()?;
            if is_open(self.id(at).slot) {
                return Some((at, rest.next()));
            }
            from = at.next_region();
        }
    }

    /// As [`choose`](Self::choose), among the retries alone.
    pub(super) fn choose_retry(
        &self,
        key: Key,
        lane: &mut Lane,
        is_open: &dyn Fn(Slot) -> bool,
    ) -> Option<MessageId> {
        Some(self.id(self.next_retry(key, lane, is_open)?))
    }

    fn next_retry(
        &self,
        key: Key,
        lane: &mut Lane,
        is_open: &dyn Fn(Slot) -> bool,
    ) -> Option<Location> {
        let start = (0 < lane.retries).then(Location::default)?;
        lane.is_round_odd ^= self.list(key, lane.rounds()[0], start).next().is_none();
        let (at, _) = lane
            .rounds()
            .into_iter()
            .find_map(|list| self.first_open(key, list, start, is_open))?;
        lane.was_last_a_retry = true;
        Some(at)
    }

    fn next_first_delivery(
        &self,
        key: Key,
        lane: &mut Lane,
        is_open: &dyn Fn(Slot) -> bool,
    ) -> Option<Location> {
        let later = lane.is_spread.then(|| lane.location.next_region());
        let mut starts = later.into_iter().chain([Location::default()]);
        let (at, next) =
            starts.find_map(|from| self.first_open(key, List::First, from, is_open))?;
        lane.location = next.filter(|_| !lane.is_spread).unwrap_or(at);
        lane.was_last_a_retry = false;
        Some(at)
    }

    /// Chooses the key's next message among the partitions that are open. The caller must remove it.
    pub(super) fn choose(
        &self,
        key: Key,
        lane: &mut Lane,
        is_open: &dyn Fn(Slot) -> bool,
    ) -> Option<MessageId> {
        let mut choices = [Self::next_retry, Self::next_first_delivery];
        if lane.was_last_a_retry {
            choices.reverse();
        }
        Some(
            self.id(choices
                .iter()
                .find_map(|next| next(self, key, lane, is_open))?),
        )
    }

    #[cfg(test)]
    pub(super) fn of_key(&self, key: Key) -> impl Iterator<Item = MessageId> {
        let lists = [List::First, List::EvenRound, List::OddRound].into_iter();
        lists
            .flat_map(move |list| self.list(key, list, Location::default()))
            .map(|at| self.id(at))
    }
}
