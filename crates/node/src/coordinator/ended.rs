//! The transactions that have ended, which are kept only so that a retry has no further effect.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::num::NonZeroU64;

use hashbrown::HashTable;

use super::encoded::Encoded;
use super::fold::Kept;
use pilgrimage_account::{Charge, Gauge, Meter};
use pilgrimage_core::producer::memory::is_young;
use pilgrimage_core::types::memory::cost;
use pilgrimage_core::types::{Offset, Timestamp};

/// A coordinator may load one of so many parts of the budget, however much the others have.
const ASSURED_PARTS: usize = 32;
/// The least by which the queue of slots grows.
const SPARE_SLOTS: usize = 16;

#[derive(Debug)]
struct Slot {
    key: u128,
    /// The offset after [`Kept::whole`], which needs no tag.
    after_whole: Option<NonZeroU64>,
    encoded: Encoded,
}

impl Slot {
    fn whole(&self) -> Option<Offset> {
        self.after_whole.map(|it| Offset(it.get() - 1))
    }
}

/// A queue whose slots have consecutive numbers, which wrap around. The first slot is never vacant.
#[derive(Debug, Default)]
struct Slots {
    queue: VecDeque<Option<Slot>>,
    first: u32,
}

impl Slots {
    fn get(&self, number: u32) -> Option<&Slot> {
        self.queue
            .get(number.wrapping_sub(self.first) as usize)?
            .as_ref()
    }

    fn get_mut(&mut self, number: u32) -> Option<&mut Option<Slot>> {
        self.queue.get_mut(number.wrapping_sub(self.first) as usize)
    }

    fn key(&self, number: u32) -> Option<u128> {
        self.get(number).map(|slot| slot.key)
    }

    fn push(&mut self, slot: Slot) -> u32 {
        let len = self.queue.len();
        if len == self.queue.capacity() {
            // Doubling would leave up to half of the memory unused.
            self.queue.reserve_exact(len / 8 + SPARE_SLOTS);
        }
        self.queue.push_back(Some(slot));
        self.first.wrapping_add(len as u32)
    }

    fn take(&mut self, number: u32) -> Option<Slot> {
        let slot = self.get_mut(number)?.take();
        while self.queue.front().is_some_and(Option::is_none) {
            self.queue.pop_front();
            self.first = self.first.wrapping_add(1);
        }
        slot
    }
}

/// The ended transactions of one coordinator, the oldest first. [`cost::TRANSACTION`] follows from this layout.
#[derive(Debug, Default)]
pub(super) struct Ended {
    slots: Slots,
    by_key: HashTable<u32>,
    hasher: RandomState,
    by_whole: BTreeMap<Offset, u32>,
    bytes: usize,
    /// None without a memory limit.
    charge: Option<Charge>,
    loaded_at: Timestamp,
    /// The bytes after the last check of [`fit`](Self::fit).
    fitted_bytes: usize,
    /// The time of the newest transaction that [`fit`](Self::fit) has dropped.
    pub(super) dropped_through: Option<Timestamp>,
}

impl Ended {
    /// An empty one that shares a gauge with the node's other coordinators, and is loaded at the given time.
    pub(super) fn within(limit: Option<(&Gauge, Timestamp)>) -> Self {
        Self {
            charge: limit.map(|(gauge, _)| Charge::new(gauge, 0)),
            loaded_at: limit.map(|(_, now)| now).unwrap_or_default(),
            ..Self::default()
        }
    }

    pub(super) fn is_limited(&self) -> bool {
        self.charge.is_some()
    }

    pub(super) fn len(&self) -> usize {
        self.by_key.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The keys, and when they were decided.
    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = (u128, Timestamp)> {
        let slots = self.slots.queue.iter().flatten();
        slots.map(|slot| (slot.key, slot.encoded.decided_at))
    }

    pub(super) fn oldest(&self) -> Option<(u128, Timestamp)> {
        self.iter().next()
    }

    /// The keys, in the order of their records in the log.
    pub(super) fn wholes(&self) -> impl Iterator<Item = (Offset, u128)> {
        let wholes = self.by_whole.iter();
        wholes.filter_map(|(at, number)| Some((*at, self.slots.key(*number)?)))
    }

    fn find(&self, key: u128) -> Option<u32> {
        let hash = self.hasher.hash_one(Some(key));
        self.by_key
            .find(hash, |it| self.slots.key(*it) == Some(key))
            .copied()
    }

    pub(super) fn get(&self, key: u128) -> Option<Kept> {
        let slot = self.slots.get(self.find(key)?)?;
        slot.encoded.decode(slot.whole())
    }

    /// Adds a transaction whose key is not here.
    pub(super) fn push(&mut self, key: u128, encoded: Encoded, whole: Option<Offset>) {
        self.set_bytes(self.bytes + cost::TRANSACTION + encoded.heap_bytes());
        let after_whole = whole.and_then(|it| NonZeroU64::new(it.0 + 1));
        let number = self.slots.push(Slot {
            key,
            after_whole,
            encoded,
        });
        self.index(number);
    }

    fn index(&mut self, number: u32) {
        let hash = |number: &u32| self.hasher.hash_one(self.slots.key(*number));
        self.by_key.insert_unique(hash(&number), number, hash);
        if let Some(whole) = self.slots.get(number).and_then(Slot::whole) {
            self.by_whole.insert(whole, number);
        }
    }

    pub(super) fn set_whole(&mut self, key: u128, at: Offset) {
        if let Some(number) = self.find(key)
            && let Some(Some(slot)) = self.slots.get_mut(number)
        {
            if let Some(before) = slot.whole() {
                self.by_whole.remove(&before);
            }
            slot.after_whole = NonZeroU64::new(at.0 + 1);
            self.by_whole.insert(at, number);
        }
    }

    /// Removes a transaction, and returns the offset of its record.
    pub(super) fn remove(&mut self, key: u128) -> Option<Offset> {
        let hash = self.hasher.hash_one(Some(key));
        let entry = self
            .by_key
            .find_entry(hash, |it| self.slots.key(*it) == Some(key));
        let (number, _) = entry.ok()?.remove();
        let slot = self.slots.take(number)?;
        if let Some(whole) = slot.whole() {
            self.by_whole.remove(&whole);
        }
        self.set_bytes(self.bytes - cost::TRANSACTION - slot.encoded.heap_bytes());
        if self.len() / 3 * 4 + 2 * SPARE_SLOTS < self.slots.queue.capacity() {
            self.compact();
        }
        slot.whole()
    }

    fn set_bytes(&mut self, bytes: usize) {
        self.bytes = bytes;
        if let Some(charge) = &mut self.charge {
            charge.set(bytes);
        }
    }

    /// Frees the vacant slots, and numbers the others again.
    fn compact(&mut self) {
        self.slots.queue.retain(Option::is_some);
        self.slots.queue.shrink_to_fit();
        self.slots.first = 0;
        self.by_whole.clear();
        self.by_key = HashTable::with_capacity(self.slots.queue.len());
        for number in 0..self.slots.queue.len() {
            self.index(number as u32);
        }
    }

    /// Orders the transactions by age. Neither the table nor a log with rewritten states has that order.
    pub(super) fn sort(&mut self) {
        let slots = self.slots.queue.make_contiguous();
        slots.sort_unstable_by_key(|slot| slot.as_ref().map(|it| it.encoded.decided_at));
        self.compact();
    }

    /// Bounds a coordinator that is loading, from which the node cannot evict yet. While transactions alone exceed the
    /// budget by a quarter, it drops as much of its oldest as it has added, unless they are young.
    pub(super) fn fit(&mut self) {
        let Some(gauge) = self.charge.as_ref().map(Charge::gauge) else {
            return;
        };
        let kept = self.fitted_bytes.max(gauge.size() / ASSURED_PARTS);
        // Sorting is worth it only for many at once.
        if self.bytes <= kept + kept / 8 {
            return;
        }
        if gauge.size() / 4 * 5 < gauge.used() {
            self.sort();
            while kept < self.bytes
                && let Some((key, time)) = self.oldest()
                && !is_young(time, self.loaded_at)
            {
                self.remove(key);
                self.dropped_through = self.dropped_through.max(Some(time));
            }
        }
        self.fitted_bytes = self.bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::Held;
    use crate::coordinator::encoded::tests::ordinary;

    const EACH: usize = 152;

    /// Its key, its time and its offset are all `number`.
    fn push(ended: &mut Ended, number: u32) {
        let encoded = Encoded::of(&Held::Transaction(ordinary(number.into()))).unwrap();
        ended.push(number.into(), encoded, Some(Offset(number.into())));
    }

    #[test]
    fn the_charge_follows_the_layout_while_transactions_come_and_go() {
        // A B-tree that is filled in order takes 28 bytes for each of these entries.
        let check = |ended: &Ended| {
            let queue = ended.slots.queue.capacity() * size_of::<Option<Slot>>();
            let each = (queue + ended.by_key.allocation_size()) / ended.len() + 28;
            assert!(each.abs_diff(cost::TRANSACTION) <= 24, "{each}");
            assert_eq!(ended.bytes(), ended.len() * EACH);
        };
        let mut ended = Ended::default();
        (0..5_000).for_each(|number| push(&mut ended, number));
        for number in 5_000..20_000 {
            push(&mut ended, number);
            ended.remove(u128::from(number - 5_000));
            check(&ended);
        }
        for key in 15_001..19_500 {
            ended.remove(key);
            check(&ended);
        }
    }

    #[test]
    fn transactions_are_found_after_removals_and_when_their_numbers_wrap() {
        let mut ended = Ended::default();
        ended.slots.first = u32::MAX - 20;
        (0..300).for_each(|number| push(&mut ended, number));
        for number in (0..300_u64).filter(|it| it % 100 != 50) {
            assert_eq!(ended.remove(number.into()), Some(Offset(number)));
            assert_eq!(ended.get(number.into()), None);
        }
        ended.set_whole(50, Offset(900));
        let wholes = [(Offset(150), 150), (Offset(250), 250), (Offset(900), 50)];
        assert_eq!(Vec::from_iter(ended.wholes()), wholes);
        assert_eq!(ended.oldest(), Some((50, Timestamp(50))));
        let (held, whole) = (Held::Transaction(ordinary(50)), Some(Offset(900)));
        assert_eq!(ended.get(50), Some(Kept { held, whole }));
    }

    #[test]
    fn a_coordinator_loads_every_young_transaction() {
        let mut ended = Ended::within(Some((&Gauge::new(10 * EACH), Timestamp(500))));
        for number in 0..500 {
            push(&mut ended, number);
            ended.fit();
        }
        assert_eq!((ended.len(), ended.dropped_through), (500, None));
    }

    #[test]
    fn coordinators_load_all_that_fits_and_otherwise_their_newest() {
        let gauge = Gauge::new(1_000 * EACH);
        let load = |count: u32| {
            let mut ended = Ended::within(Some((&gauge, Timestamp(1 << 50))));
            for number in 0..count {
                push(&mut ended, number * 7_919 % count);
                ended.fit();
                assert!(gauge.used() < 2 * gauge.size());
            }
            ended
        };
        assert_eq!(load(1_000).len(), 1_000);
        for ended in [3_000; 16].map(load) {
            let first = ended.dropped_through.unwrap().0 as u128 + 1;
            assert!(first <= 2_970, "{first}");
            assert!((first..3_000).all(|key| ended.get(key).is_some()));
        }
        assert_eq!(gauge.used(), 0);
    }
}
