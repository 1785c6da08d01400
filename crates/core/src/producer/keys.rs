//! The idempotency keys of a partition, in the order of the log.
//!
//! Entries are kept in pages, and a [`Host`] may move full pages to disk. Memory then has only four bytes of each key's
//! hash, and an index. A new key needs no read, and a retry needs one.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::hash::BuildHasher;
use std::sync::{Arc, LazyLock};

use foldhash::fast::RandomState;
use hashbrown::HashTable;

use super::cold_keys::{Pointer, Unindexed};
use super::memory::{Host, PAGE_BYTES};
use super::pages::StoredPages;
use super::snapshot::{KEY_BYTES, put_key, take_key};
use super::state::Keyed;
use crate::types::memory::cost;

pub(super) type Hash = [u8; 16];

const PAGE_KEYS: usize = PAGE_BYTES / KEY_BYTES;

#[derive(Debug, Clone)]
enum Entries {
    Loaded(Vec<u8>),
    Stored(StoredPages),
}

#[derive(Debug, Clone)]
struct Page {
    tags: [u32; PAGE_KEYS],
    entries: Entries,
}

impl Page {
    /// Empty if it cannot be read, which its host then reports.
    fn read(&self) -> Cow<'_, [u8]> {
        match &self.entries {
            Entries::Loaded(bytes) => bytes.into(),
            Entries::Stored(stored) => stored.read(0).into(),
        }
    }
}

/// Entries by position. The first and the last page are always in memory.
#[derive(Debug, Clone, Default)]
struct Pages {
    all: VecDeque<Page>,
    /// The serial number of the entry at position 0. Serial numbers wrap around.
    first_serial: u32,
}

impl Pages {
    fn serial(&self, position: usize) -> u32 {
        self.first_serial.wrapping_add(position as u32)
    }

    fn position(&self, serial: u32) -> usize {
        serial.wrapping_sub(self.first_serial) as usize
    }

    fn tag(&self, position: usize) -> u32 {
        self.all[position / PAGE_KEYS].tags[position % PAGE_KEYS]
    }

    fn bucket(&self, serial: u32) -> u64 {
        bucket(self.tag(self.position(serial)))
    }

    fn entry(&self, position: usize) -> Option<(Hash, Keyed)> {
        let page = self.all.get(position / PAGE_KEYS)?.read();
        take_key(page.get(position % PAGE_KEYS * KEY_BYTES..)?)
    }
}

/// Four bytes that stand for a key. They are seeded, so that a client cannot choose keys whose tags collide.
pub(super) fn tag_of(hash: &Hash) -> u32 {
    static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::default);
    HASHER.hash_one(hash) as u32
}

/// The index takes its bits from both ends of a hash.
fn bucket(tag: u32) -> u64 {
    u64::from(tag) << 32 | u64::from(tag)
}

#[derive(Debug, Clone, Default)]
pub(super) struct Keys {
    pages: Pages,
    /// The positions of the oldest entry, and of the next one.
    start: usize,
    end: usize,
    /// The serial numbers of the entries. One that a later use of its key has replaced is missing.
    index: HashTable<u32>,
    stored_pages: usize,
}

impl Keys {
    pub(super) fn len(&self) -> usize {
        self.index.len()
    }

    /// About the bytes that it has in memory.
    pub(super) fn memory(&self) -> usize {
        let loaded = self.end - self.stored_pages * PAGE_KEYS;
        (self.end - self.start) * cost::IDEMPOTENCY_KEY + loaded * KEY_BYTES
    }

    pub(super) fn get(&self, hash: &Hash) -> Option<Keyed> {
        self.find(hash).map(|(_, keyed)| keyed)
    }

    fn find(&self, hash: &Hash) -> Option<(usize, Keyed)> {
        let tag = tag_of(hash);
        let positions = self
            .index
            .iter_hash(bucket(tag))
            .map(|it| self.pages.position(*it));
        positions
            .filter(|it| self.pages.tag(*it) == tag)
            .find_map(|position| {
                let (found, keyed) = self.pages.entry(position)?;
                (found == *hash).then_some((position, keyed))
            })
    }

    pub(super) fn oldest(&self) -> Option<Keyed> {
        Some(self.pages.entry(self.start)?.1)
    }

    pub(super) fn newest(&self) -> Option<Keyed> {
        Some(self.pages.entry(self.end.checked_sub(1)?)?.1)
    }

    /// All entries, the oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Hash, Keyed)> {
        self.pages
            .all
            .iter()
            .enumerate()
            .flat_map(move |(number, page)| {
                let bytes = page.read();
                let current = (0..bytes.len() / KEY_BYTES)
                    .filter(move |at| self.is_current(number * PAGE_KEYS + at));
                current.filter_map(move |at| take_key(&bytes[at * KEY_BYTES..]))
            })
    }

    fn is_current(&self, position: usize) -> bool {
        let serial = self.pages.serial(position);
        self.index
            .find(self.pages.bucket(serial), |it| *it == serial)
            .is_some()
    }

    /// Adds the newest entry. Returns whether it replaces an earlier one, as when a deduplicating key has expired behind
    /// an older key that has not.
    pub(super) fn push(
        &mut self,
        hash: &Hash,
        keyed: &Keyed,
        host: Option<&Arc<dyn Host>>,
    ) -> bool {
        let replaced = self.find(hash).map(|(position, _)| self.remove(position));
        if 2 * (self.len() + PAGE_KEYS) < self.end {
            // Most entries have been replaced.
            for (hash, keyed) in std::mem::take(self).iter() {
                self.append(&hash, &keyed, host);
            }
        }
        self.append(hash, keyed, host);
        replaced.is_some()
    }

    fn append(&mut self, hash: &Hash, keyed: &Keyed, host: Option<&Arc<dyn Host>>) {
        if self.index.len() == self.index.capacity() {
            self.resize();
        }
        let (at, tag) = (self.end % PAGE_KEYS, tag_of(hash));
        if at == 0 {
            self.begin_page(host);
        }
        if let Some(Page {
            tags,
            entries: Entries::Loaded(bytes),
        }) = self.pages.all.back_mut()
        {
            tags[at] = tag;
            put_key(bytes, hash, keyed);
        }
        let pages = &self.pages;
        self.index
            .insert_unique(bucket(tag), pages.serial(self.end), |it| pages.bucket(*it));
        self.end += 1;
    }

    fn begin_page(&mut self, host: Option<&Arc<dyn Host>>) {
        let all = &mut self.pages.all;
        if let Some(full) = all.iter_mut().skip(1).next_back()
            && let Some(host) = host
        {
            let mut stored = StoredPages::new(host, 1);
            stored.push(&full.read());
            full.entries = Entries::Stored(stored);
            self.stored_pages += 1;
        }
        if all.len() == all.capacity() {
            all.reserve_exact(all.len() / 4 + 1);
        }
        // Most partitions never fill their first page.
        let capacity = if all.is_empty() { 0 } else { PAGE_BYTES };
        all.push_back(Page {
            tags: [0; PAGE_KEYS],
            entries: Entries::Loaded(Vec::with_capacity(capacity)),
        });
    }

    /// Takes all entries out, with all their pages on disk.
    pub(super) fn offload(&mut self, host: &Arc<dyn Host>) -> Option<Unindexed> {
        let (oldest, newest) = (self.oldest()?, self.newest()?);
        let Self {
            pages: taken,
            start,
            end,
            ..
        } = std::mem::take(self);
        let pointers = (start..end)
            .map(|it| Pointer::new(taken.tag(it), it / PAGE_KEYS))
            .collect();
        let (mut pages, mut removed) = (StoredPages::new(host, taken.all.len()), start * KEY_BYTES);
        for page in taken.all {
            match page.entries {
                Entries::Loaded(bytes) => pages.push(&bytes[std::mem::take(&mut removed)..]),
                Entries::Stored(stored) => pages.append(stored),
            }
        }
        Some(Unindexed {
            pages,
            pointers,
            oldest,
            newest,
        })
    }

    pub(super) fn remove_oldest(&mut self) {
        if self.len() != 0 {
            self.remove(self.start);
        }
    }

    fn remove(&mut self, position: usize) {
        let serial = self.pages.serial(position);
        if let Ok(entry) = self
            .index
            .find_entry(self.pages.bucket(serial), |it| *it == serial)
        {
            entry.remove();
        }
        if self.index.is_empty() {
            *self = Self::default();
            return;
        }
        while !self.is_current(self.start) {
            self.start += 1;
            if self.start == PAGE_KEYS {
                self.drop_first_page();
            }
        }
    }

    fn drop_first_page(&mut self) {
        self.pages.all.pop_front();
        self.pages.first_serial = self.pages.serial(PAGE_KEYS);
        (self.start, self.end) = (0, self.end - PAGE_KEYS);
        if let Some(first) = self.pages.all.front_mut()
            && let Cow::Owned(bytes) = first.read()
        {
            first.entries = Entries::Loaded(bytes);
            self.stored_pages -= 1;
        }
        if self.pages.all.len() < self.pages.all.capacity() / 3 * 2 {
            self.pages.all.shrink_to_fit();
            self.resize();
        }
    }

    /// Fits the index to its entries. By itself it would double once removed entries have used up its free buckets.
    fn resize(&mut self) {
        let (pages, capacity) = (&self.pages, self.len() + self.len() / 8 + 1);
        for serial in std::mem::replace(&mut self.index, HashTable::with_capacity(capacity)) {
            self.index
                .insert_unique(pages.bucket(serial), serial, |it| pages.bucket(*it));
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::producer::state::Place;
    use crate::producer::tests::hosted::InMemory;
    use crate::types::{Offset, Timestamp};

    proptest! {
        #![proptest_config(ProptestConfig { cases: 24, rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn it_is_a_list_without_duplicates(
            distinct in 1..=255_u8,
            removals in 0..6_u8,
            steps in prop::collection::vec((any::<u8>(), 0..10_u8), 0..1500),
        ) {
            let (mut keys, mut list) = (Keys::default(), VecDeque::<(Hash, Keyed)>::new());
            let host: Arc<dyn Host> = Arc::new(InMemory::default());
            keys.pages.first_serial = u32::MAX - 40;
            for ((key, action), at) in steps.into_iter().zip(0..) {
                // The first key is never used again, so replaced entries pile up behind it.
                let hash = [if at == 0 { 255 } else { key % distinct }; 16];
                let known = list.iter().position(|(it, _)| *it == hash);
                prop_assert_eq!(keys.get(&hash), known.map(|it| list[it].1));
                if action < removals {
                    keys.remove_oldest();
                    list.pop_front();
                } else {
                    let place = Place { offset: Offset(7), count: 1, append_time: Timestamp(at), arrived: Timestamp(3) };
                    let keyed = Keyed { fingerprint: [key; 16], at, place };
                    keys.push(&hash, &keyed, Some(&host));
                    list.retain(|(it, _)| *it != hash);
                    list.push_back((hash, keyed));
                    prop_assert!(keys.end <= 2 * (list.len() + PAGE_KEYS));
                }
                prop_assert_eq!(keys.oldest(), list.front().map(|it| it.1));
                prop_assert_eq!(keys.newest(), list.back().map(|it| it.1));
            }
            prop_assert_eq!(VecDeque::from_iter(keys.iter()), list);
        }
    }
}
