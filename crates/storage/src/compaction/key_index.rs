//! The latest offset of each key, in bounded memory. Whole keys are stored, so hash collisions lose nothing.

use std::hash::BuildHasher;

use foldhash::fast::RandomState;

use crate::segment::u32_at;
use pilgrimage_core::types::Offset;

/// Bits of a slot that hold its entry's position plus one. The others hold part of the hash.
const POSITION_BITS: u32 = 26;
const POSITION_MASK: u32 = (1 << POSITION_BITS) - 1;
/// The greatest memory budget: 64 MiB.
pub const INDEX_BYTES: usize = 1 << POSITION_BITS;
/// Bytes before an entry's key: the offset relative to the base (4) and the key's length (3).
const ENTRY_HEADER: usize = 7;
const MIN_SLOTS: usize = 16;

/// A hash table with linear probing, whose slots point into one buffer of entries.
pub(super) struct KeyIndex<S = RandomState> {
    base: Offset,
    budget: usize,
    hasher: S,
    /// 0 is a free slot. The length is a power of two.
    slots: Vec<u32>,
    entries: Vec<u8>,
    keys: usize,
    /// One bit for each offset from `base` on, set if a later record has its key. Saves a lookup for each.
    superseded: Vec<u8>,
}

impl<S: BuildHasher + Default> KeyIndex<S> {
    /// An index of at most `budget` bytes. Offsets must be inserted in order.
    pub(super) fn new(budget: usize) -> Self {
        let budget = budget.min(INDEX_BYTES);
        Self {
            base: Offset::ZERO,
            budget,
            hasher: S::default(),
            slots: vec![0; MIN_SLOTS],
            // Untouched pages cost no memory, and growing would briefly need twice as much.
            entries: Vec::with_capacity(budget),
            keys: 0,
            superseded: Vec::new(),
        }
    }

    /// Records the latest offset of `key`. Returns false if the index is full; an empty one never is.
    pub(super) fn insert(&mut self, key: &[u8], offset: Offset) -> bool {
        if self.keys == 0 {
            self.base = offset;
        }
        let Ok(delta) = u32::try_from(offset.0 - self.base.0) else {
            return false;
        };
        let (mut slot, tag) = match self.find(key) {
            Ok(at) => {
                let old = u32_at(&self.entries, at) as usize;
                let len = self.superseded.len().max(old / 8 + 1);
                if self.budget < 4 * self.slots.len() + self.entries.len() + len {
                    return false;
                }
                self.superseded.resize(len, 0);
                self.superseded[old / 8] |= 1 << (old % 8);
                self.entries[at..at + 4].copy_from_slice(&delta.to_le_bytes());
                return true;
            }
            Err(free) => free,
        };
        let grows = self.slots.len() / 4 * 3 <= self.keys;
        let slots = self.slots.len() << u32::from(grows);
        let at = self.entries.len();
        let bytes = 4 * slots + self.superseded.len() + at + ENTRY_HEADER + key.len();
        if self.budget < bytes && self.keys != 0 {
            return false;
        }
        if grows {
            self.rebuild(slots);
            slot = self.find(key).err().map_or(slot, |(slot, _)| slot);
        }
        self.slots[slot] = tag | (at as u32 + 1);
        self.entries.extend_from_slice(&delta.to_le_bytes());
        (self.entries).extend_from_slice(&(key.len() as u32).to_le_bytes()[..3]);
        self.entries.extend_from_slice(key);
        self.keys += 1;
        true
    }

    /// The first offset that was inserted.
    pub(super) fn base(&self) -> Offset {
        self.base
    }

    /// Whether a later record has the key of the one at `offset`, which was inserted or lies before all that were.
    pub(super) fn supersedes(&self, key: &[u8], offset: Offset) -> bool {
        let Some(delta) = offset.0.checked_sub(self.base.0) else {
            return self.find(key).is_ok();
        };
        let byte = self.superseded.get((delta / 8) as usize);
        byte.is_some_and(|byte| byte & (1 << (delta % 8)) != 0)
    }

    /// As [`supersedes`](Self::supersedes), for a record that was not inserted.
    pub(super) fn has_later(&self, key: &[u8], offset: Offset) -> bool {
        let latest = |at| self.base.0 + u64::from(u32_at(&self.entries, at));
        self.find(key).is_ok_and(|at| offset.0 < latest(at))
    }

    /// Loads the slots of `keys` into the CPU's cache. In a tight loop the cache misses overlap.
    pub(super) fn prefetch<'a>(&self, keys: impl Iterator<Item = &'a [u8]>) {
        let homes: Vec<usize> = keys.map(|key| self.home(key).0).collect();
        std::hint::black_box(homes.iter().fold(0, |sum, home| sum ^ self.slots[*home]));
    }

    fn key_at(&self, at: usize) -> &[u8] {
        let len = (u32_at(&self.entries, at + 3) >> 8) as usize;
        &self.entries[at + ENTRY_HEADER..][..len]
    }

    /// The first slot to try for `key`, and its tag.
    fn home(&self, key: &[u8]) -> (usize, u32) {
        let hash = self.hasher.hash_one(key);
        let tag = (hash >> 32) as u32 & !POSITION_MASK;
        (hash as usize & (self.slots.len() - 1), tag)
    }

    /// The position of the key's entry, or else a free slot and the tag for it.
    fn find(&self, key: &[u8]) -> Result<usize, (usize, u32)> {
        let (mut slot, tag) = self.home(key);
        loop {
            let value = self.slots[slot];
            let Some(at) = ((value & POSITION_MASK) as usize).checked_sub(1) else {
                return Err((slot, tag));
            };
            if value & !POSITION_MASK == tag && self.key_at(at) == key {
                return Ok(at);
            }
            slot = (slot + 1) & (self.slots.len() - 1);
        }
    }

    fn rebuild(&mut self, slots: usize) {
        // Frees the old table first, to stay within the budget.
        self.slots = Vec::new();
        self.slots.resize(slots, 0);
        let mut at = 0;
        while at < self.entries.len() {
            let key = self.key_at(at);
            let ((mut slot, tag), len) = (self.home(key), key.len());
            while self.slots[slot] != 0 {
                slot = (slot + 1) & (slots - 1);
            }
            self.slots[slot] = tag | (at as u32 + 1);
            at += ENTRY_HEADER + len;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::hash::{BuildHasherDefault, Hasher};

    use super::*;

    #[derive(Default)]
    struct Constant;

    impl Hasher for Constant {
        fn finish(&self) -> u64 {
            u64::MAX
        }

        fn write(&mut self, _: &[u8]) {}
    }

    #[test]
    fn keys_with_the_same_hash_stay_apart() {
        let mut index = KeyIndex::<BuildHasherDefault<Constant>>::new(INDEX_BYTES);
        let key = |n: u64| "k".repeat(n as usize % 100);
        assert!((50..200).all(|n| index.insert(key(n).as_bytes(), Offset(n))));
        for n in 100..200 {
            assert!(!index.supersedes(key(n).as_bytes(), Offset(n)));
            assert!(index.supersedes(key(n).as_bytes(), Offset(n - 100)));
        }
        assert!(!index.supersedes(b"other", Offset(0)));
    }

    #[test]
    fn a_full_index_stays_within_its_budget_and_still_updates_its_keys() {
        let mut index: KeyIndex = KeyIndex::new(10_000);
        let full = (0..).find(|n: &u64| !index.insert(&n.to_le_bytes(), Offset(*n)));
        assert!(300 < full.unwrap());
        assert!(4 * index.slots.len() + index.entries.len() <= 10_000);
        index.budget += 1;
        assert!(index.insert(&[0; 8], Offset(5_000)));
        assert!(!index.insert(&[0; 8], Offset(1 << 32)));
        assert!(index.supersedes(&[0; 8], Offset(0)) && !index.supersedes(&[0; 8], Offset(5_000)));
    }
}
