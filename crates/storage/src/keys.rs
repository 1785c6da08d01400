//! Idempotency keys in the logs of a node, for all partitions of a topic at once.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};

use foldhash::fast::RandomState;
use hashbrown::HashTable;

use super::encryption::KeySource;
use super::log::PartitionLog;
use pilgrimage_account::Meter;
use pilgrimage_core::producer::{EXPIRE_KEYS_MS, Producers};
use pilgrimage_core::record::{Key, Mark};
use pilgrimage_core::tuning;
use pilgrimage_core::types::{Timestamp, TopicId};

/// How many keys are known across partitions.
const KEYS: usize = 100_000;
static CAPACITY: LazyLock<usize> = LazyLock::new(|| tuning::chosen("recent_keys", KEYS));
/// An entry, with its group and its part of the index.
const KEY_BYTES: usize = size_of::<Sent>() + 16;
/// Topics fall into this many groups by the random end of their ids, which bounds the memory of their counts.
const GROUPS: u64 = 4096;

/// What was sent under the last idempotency keys, whichever partitions of a topic took it. Each log
/// remembers its own keys for longer; only here it shows that a key was used for records of another
/// partition.
#[derive(Default)]
pub struct KnownKeys {
    sent: Mutex<Ring>,
    /// Fingerprints that come from an encrypted log are masked.
    key_source: Option<Arc<dyn KeySource>>,
}

/// A key in a topic.
type Id = [u8; 16];

fn id_of(topic: TopicId, key: &Key) -> Id {
    // The hash is already uniform.
    (u128::from_le_bytes(key.hash) ^ topic.0.as_u128()).to_le_bytes()
}

#[derive(Clone, Copy)]
struct Sent {
    id: Id,
    fingerprint: [u8; 16],
    arrived: Timestamp,
}

/// Up to [`KEYS`] keys. A new one overwrites the next in the ring, but spares the topics that have few.
#[derive(Default)]
struct Ring {
    entries: Vec<Sent>,
    /// The group of each entry's topic, and the number of entries of each group that has some.
    groups: Vec<u16>,
    counts: HashMap<u16, u32, RandomState>,
    next_slot: usize,
    slots: HashTable<u32>,
    hasher: RandomState,
}

impl Ring {
    fn get(&self, id: Id) -> Option<Sent> {
        let has_id = |slot: &u32| self.entries[*slot as usize].id == id;
        let slot = self.slots.find(self.hasher.hash_one(id), has_id)?;
        Some(self.entries[*slot as usize])
    }

    /// Whether the entry is still valid, and its group has at most half of an equal share. At most half of all entries do.
    fn is_spared(&self, slot: usize, now: Timestamp) -> bool {
        let count = self
            .groups
            .get(slot)
            .and_then(|group| self.counts.get(group));
        count.is_some_and(|count| 2 * *count as usize * self.counts.len() <= *CAPACITY)
            && now.0.saturating_sub(self.entries[slot].arrived.0) <= EXPIRE_KEYS_MS
    }

    /// Counts the slot for `topic`, and no longer for the topic of the entry that it had.
    fn assign(&mut self, slot: usize, topic: TopicId) {
        let group = (topic.0.as_u64_pair().1 % GROUPS) as u16;
        *self.counts.entry(group).or_default() += 1;
        let Some(before) = self
            .groups
            .get_mut(slot)
            .map(|it| std::mem::replace(it, group))
        else {
            self.groups.reserve_exact(*CAPACITY - slot);
            return self.groups.push(group);
        };
        let count = self.counts.entry(before).or_insert(1);
        *count -= 1;
        if *count == 0 {
            self.counts.remove(&before);
        }
    }

    fn insert(&mut self, topic: TopicId, sent: Sent) {
        // A request is noted once for each partition that it wrote to.
        let is_same = |it: Sent| (it.fingerprint, it.arrived) == (sent.fingerprint, sent.arrived);
        if self.get(sent.id).is_some_and(is_same) {
            return;
        }
        let mut slot = self.next_slot;
        while self.is_spared(slot, sent.arrived) {
            slot = (slot + 1) % *CAPACITY;
        }
        self.assign(slot, topic);
        self.next_slot = (slot + 1) % *CAPACITY;
        if let Some(oldest) = self.entries.get_mut(slot) {
            let hash = self.hasher.hash_one(std::mem::replace(oldest, sent).id);
            if let Ok(indexed) = self.slots.find_entry(hash, |it| *it as usize == slot) {
                indexed.remove();
            }
        } else {
            self.entries.reserve_exact(*CAPACITY - slot);
            self.entries.push(sent);
        }
        let id_at = |slot: &u32| self.entries[*slot as usize].id;
        let hash_at = |slot: &u32| self.hasher.hash_one(id_at(slot));
        let hash = self.hasher.hash_one(sent.id);
        let indexed = self.slots.entry(hash, |it| id_at(it) == sent.id, hash_at);
        indexed.insert(slot as u32);
    }
}

impl Meter for KnownKeys {
    fn size(&self) -> usize {
        *CAPACITY * KEY_BYTES
    }

    fn used(&self) -> usize {
        self.sent().entries.len() * KEY_BYTES
    }
}

impl KnownKeys {
    /// An empty set that also compares the fingerprints of encrypted logs.
    pub fn with_key_source(source: Arc<dyn KeySource>) -> Self {
        Self {
            key_source: Some(source),
            ..Self::default()
        }
    }

    fn sent(&self) -> MutexGuard<'_, Ring> {
        self.sent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether something else was sent under the key, to any partition of the topic.
    pub fn is_reused(&self, topic: TopicId, key: &Key) -> bool {
        let known = self.sent().get(id_of(topic, key));
        known.is_some_and(|sent| {
            let age = key.arrived.0.saturating_sub(sent.arrived.0);
            !key.is_of_same_request(&sent.fingerprint)
                && age <= EXPIRE_KEYS_MS
                && !self.may_be_masked(topic, key, &sent.fingerprint)
        })
    }

    /// Whether `fingerprint` may be the masked one of `key`. Without the data key, the partition's leader decides.
    fn may_be_masked(&self, topic: TopicId, key: &Key, fingerprint: &[u8; 16]) -> bool {
        let source = self.key_source.as_ref();
        source
            .filter(|source| source.is_enabled())
            .is_some_and(|source| {
                let masked = source.mask_key(topic).ok().map(|mask| mask.mask_key(*key));
                masked.is_none_or(|masked| masked.is_of_same_request(fingerprint))
            })
    }

    /// This was appended under the key, or may have been.
    pub fn note(&self, topic: TopicId, key: &Key) {
        self.sent().insert(
            topic,
            Sent {
                id: id_of(topic, key),
                fingerprint: key.fingerprint,
                arrived: key.arrived,
            },
        );
    }
}

impl PartitionLog {
    /// From now on the keys of batches that are appended or copied are noted in `known`; those that
    /// are in the log already, with the next call of [`PartitionLog::producers`].
    pub fn share_keys(&mut self, known: Arc<KnownKeys>) {
        self.marks.known = Some(known);
    }

    /// Notes those that are remembered.
    pub(super) fn note_known(&self, state: &Producers) {
        if let Some(known) = &self.marks.known {
            let topic = self.place().topic_id;
            state.keys().for_each(|key| known.note(topic, &key));
        }
    }

    pub(super) fn note_keys(&self, marks: &[(usize, Mark)]) {
        if let Some(known) = &self.marks.known {
            let keys = marks.iter().filter_map(|(_, mark)| mark.key.as_ref());
            keys.for_each(|key| known.note(self.place().topic_id, key));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_topic_replaces_the_keys_of_a_quiet_one_only_after_they_expire() {
        let known = KnownKeys::default();
        let [quiet, busy] = [1, 2].map(|id| TopicId(uuid::Uuid::from_u128(id)));
        let key = |number: usize, request, time| Key {
            hash: ((number as u128) << 8).to_le_bytes(),
            fingerprint: [request; 16],
            arrived: Timestamp(time),
        };
        (0..KEYS / 2).for_each(|number| known.note(quiet, &key(number, 1, 0)));
        for (time, expected) in [(1, KEYS / 4..KEYS / 2), (EXPIRE_KEYS_MS + 1, 0..0)] {
            (0..2 * KEYS).for_each(|number| known.note(busy, &key(number, 1, time)));
            let left = (0..KEYS).filter(|number| known.is_reused(quiet, &key(*number, 2, 0)));
            assert!(left.eq(expected), "at {time}");
        }
    }

    #[test]
    fn the_newest_keys_are_known_within_the_memory_that_is_charged() {
        let (known, topic) = (KnownKeys::default(), TopicId(uuid::Uuid::nil()));
        let key = |number: usize, request| Key {
            hash: (number as u128).to_le_bytes(),
            fingerprint: [request; 16],
            arrived: Timestamp(1),
        };
        for number in 0..3 * KEYS {
            known.note(topic, &key(number, 1));
            known.note(topic, &key(number, 1));
        }
        let reused = (0..3 * KEYS).filter(|number| known.is_reused(topic, &key(*number, 2)));
        assert!(reused.eq(2 * KEYS..3 * KEYS));
        assert!(!known.is_reused(topic, &key(2 * KEYS, 1)));
        assert!(!known.is_reused(TopicId(uuid::Uuid::max()), &key(2 * KEYS, 2)));

        // A key that is used again outlasts its first entry.
        known.note(topic, &key(2 * KEYS + 1, 2));
        known.note(topic, &key(0, 1));
        assert!(known.is_reused(topic, &key(2 * KEYS + 1, 1)));

        let (charged, ring) = (known.used(), known.sent());
        assert!(
            ring.entries.capacity() * size_of::<Sent>()
                + ring.groups.capacity() * size_of::<u16>()
                + ring.slots.allocation_size()
                <= charged
        );
    }
}
