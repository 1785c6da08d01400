//! The parked messages of a fair queue that are due, and wait for room in their key's lane.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::ops::Range;

use super::sorted::SortedSet;
use crate::queue::Key;

#[derive(Debug, Clone, PartialEq, Default)]
struct OfKey {
    length: usize,
    /// The highest offset so far.
    last: u64,
    /// As in the index: retries that come back must not starve higher offsets.
    sweep: Range<u64>,
}

#[derive(Debug, Clone, PartialEq, Default)]
pub(super) struct Overflow {
    /// The hash of each key, or 0, and the offset.
    messages: SortedSet<[u64; 2]>,
    keys: BTreeMap<Key, OfKey>,
}

fn item(key: Key, offset: u64) -> [u64; 2] {
    [key.map_or(0, NonZeroU64::get), offset]
}

impl Overflow {
    pub(super) fn insert(&mut self, key: Key, offset: u64) {
        self.messages.insert(item(key, offset));
        let of_key = self.keys.entry(key).or_default();
        (of_key.length, of_key.last) = (of_key.length + 1, of_key.last.max(offset));
    }

    /// Removes a blocked message, which is here if its key is.
    pub(super) fn remove(&mut self, key: Key, offset: u64) {
        if let Some(of_key) = self.keys.get_mut(&key) {
            self.messages.remove(item(key, offset));
            of_key.length -= 1;
            if of_key.length == 0 {
                self.keys.remove(&key);
            }
        }
    }

    pub(super) fn len_of(&self, key: Key) -> usize {
        self.keys.get(&key).map_or(0, |it| it.length)
    }

    /// Each key with the offset of one of its records, and its number of messages.
    pub(super) fn keys(&self) -> impl ExactSizeIterator<Item = (Key, u64, usize)> {
        self.keys.iter().map(|(key, it)| (*key, it.last, it.length))
    }

    /// The offsets of the key's next messages.
    pub(super) fn pick(&mut self, key: Key, most: usize) -> Vec<u64> {
        let Some(of_key) = self.keys.get_mut(&key) else {
            return Vec::new();
        };
        for sweep in [of_key.sweep.clone(), 0..of_key.last + 1] {
            let messages = self.messages.starting_at(item(key, sweep.start));
            let messages = messages.take_while(|it| *it < item(key, sweep.end));
            let offsets = Vec::from_iter(messages.take(most).map(|[_, offset]| offset));
            if let Some(last) = offsets.last() {
                of_key.sweep = last + 1..sweep.end;
                return offsets;
            }
        }
        Vec::new()
    }
}
