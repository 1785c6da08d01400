//! Idempotency keys in the logs of a node, for all partitions of a topic at once.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use foldhash::fast::RandomState;
use quick_cache::UnitWeighter;
use quick_cache::sync::{Cache, DefaultLifecycle};

use super::encryption::KeySource;
use super::log::PartitionLog;
use pilgrimage_account::Meter;
use pilgrimage_core::producer::{EXPIRE_KEYS_MS, Producers};
use pilgrimage_core::record::{Key, Mark};
use pilgrimage_core::types::memory::MemoryPlan;
use pilgrimage_core::types::{Timestamp, TopicId};

/// How many keys are known across partitions.
const KEYS: usize = 100_000;
/// An entry, with its part of the index and of the hashes that the cache keeps of evicted entries.
const KEY_BYTES: usize = 128;

/// What was sent under the last idempotency keys, whichever partitions of a topic took it. Each log
/// remembers its own keys for longer; only here it shows that a key was used for records of another
/// partition.
pub struct KnownKeys {
    sent: Cache<(TopicId, [u8; 16]), Sent, UnitWeighter, RandomState>,
    /// Fingerprints that come from an encrypted log are masked. The source is only read, and the released type is
    /// unwind safe.
    key_source: Option<AssertUnwindSafe<Arc<dyn KeySource>>>,
}

/// The fingerprint of a request, and when it arrived.
type Sent = ([u8; 16], Timestamp);

impl Default for KnownKeys {
    fn default() -> Self {
        Self::within(MemoryPlan::default())
    }
}

impl Meter for KnownKeys {
    fn size(&self) -> usize {
        self.sent.capacity() as usize * KEY_BYTES
    }

    fn used(&self) -> usize {
        self.sent.len() * KEY_BYTES
    }
}

impl KnownKeys {
    fn within(plan: MemoryPlan) -> Self {
        let keys = plan.recent_keys(KEY_BYTES).map_or(KEYS, |it| it.min(KEYS));
        let sent = Cache::with(
            keys,
            keys as u64,
            UnitWeighter,
            RandomState::default(),
            DefaultLifecycle::default(),
        );
        Self {
            sent,
            key_source: None,
        }
    }

    #[doc(hidden)]
    pub fn with_key_source(source: Arc<dyn KeySource>, plan: MemoryPlan) -> Self {
        Self {
            key_source: Some(AssertUnwindSafe(source)),
            ..Self::within(plan)
        }
    }

    /// Whether something else was sent under the key, to any partition of the topic.
    pub fn is_reused(&self, topic: TopicId, key: &Key) -> bool {
        let known = self.sent.get(&(topic, key.hash));
        known.is_some_and(|(fingerprint, at)| {
            let age = key.arrived.0.saturating_sub(at.0);
            !key.is_of_same_request(&fingerprint)
                && age <= EXPIRE_KEYS_MS
                && !self.may_be_masked(topic, key, &fingerprint)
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
        let sent = (key.fingerprint, key.arrived);
        self.sent.insert((topic, key.hash), sent);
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
    fn known_keys_stay_within_their_part_of_the_limit() {
        let known = KnownKeys::within(MemoryPlan::new(Some(192 << 20)).unwrap());
        for number in 0..40_000_u128 {
            let key = Key {
                hash: number.to_le_bytes(),
                fingerprint: [1; 16],
                arrived: Timestamp(1),
            };
            known.note(TopicId(uuid::Uuid::nil()), &key);
        }
        assert_eq!(known.size(), 3 << 20);
        assert!((known.size() / 2..=known.size()).contains(&known.used()));
    }
}
