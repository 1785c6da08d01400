//! The fold of a log over the marks of its batches.

use std::collections::{BTreeMap, VecDeque};

use super::cold_keys::ColdKeys;
use super::cold_producers::ColdProducers;
use super::keys::Keys;
use super::memory::{Hosting, MINIMUM_MS};
use super::omission::Omission;
use crate::record::{Key, Mark};
use crate::types::{Offset, Timestamp, limits};

/// Batches of one producer that are known again (P2).
pub const WINDOW: usize = 16;
/// How long a producer that appends nothing is remembered, by the log's time (P4).
pub const EXPIRE_PRODUCERS_MS: i64 = 7 * 24 * 3_600_000;
/// How long an idempotency key is remembered, by the log's time (P6).
pub const EXPIRE_KEYS_MS: i64 = 24 * 3_600_000;
/// How long an idempotency key is young, by the log's time: longer than clients repeat a request.
pub(super) const YOUNG_KEYS_MS: i64 = MINIMUM_MS;
/// What one step of the log's time counts for at most.
const STEP_MS: i64 = 3_600_000;

/// A batch that is in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) offset: Offset,
    pub(super) count: u32,
    pub(super) append_time: Timestamp,
    /// The time that was given to its records that brought none.
    pub(super) arrived: Timestamp,
}

/// One of a producer's last batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Recent {
    pub(super) base_sequence: u32,
    pub(super) fingerprint: u64,
    pub(super) place: Place,
}

/// A producer; `recent` is never empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Producer {
    pub(super) epoch: u16,
    /// When it was heard last, by the age of the log.
    pub(super) at: i64,
    /// In the order of the log.
    pub(super) recent: VecDeque<Recent>,
}

impl Producer {
    /// The sequence number that comes next.
    pub(super) fn next(&self) -> u32 {
        self.recent
            .back()
            .map_or(0, |last| last.base_sequence.wrapping_add(last.place.count))
    }

    /// Where its last batch is.
    pub(super) fn last(&self) -> Place {
        self.recent[self.recent.len() - 1].place
    }

    /// Takes a batch in: `epoch` is that of the batch.
    pub(super) fn take(&mut self, epoch: u16, at: i64, batch: Recent) {
        if self.epoch != epoch {
            self.epoch = epoch;
            self.recent.clear();
        }
        self.at = at;
        // In this order, or its buffer would double.
        if WINDOW <= self.recent.len() {
            self.recent.pop_front();
        }
        self.recent.push_back(batch);
    }
}

/// A request that bore an idempotency key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Keyed {
    pub(super) fingerprint: [u8; 16],
    pub(super) at: i64,
    pub(super) place: Place,
}

impl Keyed {
    /// How long it is remembered at most.
    pub(super) fn life_ms(&self) -> i64 {
        match self.is_deduplicating() {
            true => 5 * 60_000,
            false => EXPIRE_KEYS_MS,
        }
    }

    /// Whether it is the id of a FIFO message, which its sender may use again once its life is over.
    pub(super) fn is_deduplicating(&self) -> bool {
        self.fingerprint.ends_with(&Key::DEDUPLICATING)
    }
}

/// The time that has passed in a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Age {
    /// Append time of the newest marked batch.
    pub(super) last: Option<Timestamp>,
    /// Milliseconds since the first one, where no step counts for more than an hour.
    pub(super) ms: i64,
}

impl Age {
    /// The age once a batch is appended at `time`.
    pub(super) fn at(&self, time: Timestamp) -> i64 {
        let step = self
            .last
            .map_or(0, |last| time.0.saturating_sub(last.0).clamp(0, STEP_MS));
        self.ms.saturating_add(step)
    }
}

/// What a partition remembers of its producers: the fold of its log up to [`Producers::end`].
#[derive(Debug, Clone)]
pub struct Producers {
    pub(super) end: Offset,
    pub(super) age: Age,
    pub(super) producers: BTreeMap<u64, Producer>,
    /// Who was heard when: the last batch of each producer.
    pub(super) heard: BTreeMap<Offset, u64>,
    pub(super) keys: Keys,
    /// What has moved to disk. An entry above replaces one there.
    pub(super) cold_producers: Option<Box<ColdProducers>>,
    pub(super) cold_keys: ColdKeys,
    /// What may be missing, because the state began with a full snapshot.
    pub(super) omissions: Vec<Omission>,
    pub(super) hosting: Hosting,
}

/// States are equal if their snapshots are.
impl PartialEq for Producers {
    fn eq(&self, other: &Self) -> bool {
        (self.end, self.age) == (other.end, other.age)
            && self.snapshot_producers().1.eq(other.snapshot_producers().1)
            && self.snapshot_keys().1.eq(other.snapshot_keys().1)
    }
}

impl Eq for Producers {}

impl Default for Producers {
    fn default() -> Self {
        Self::at(Offset::ZERO)
    }
}

impl Producers {
    /// What is known of a log that begins at `start`.
    pub fn at(start: Offset) -> Self {
        Self {
            end: start,
            age: Age { last: None, ms: 0 },
            producers: BTreeMap::new(),
            heard: BTreeMap::new(),
            keys: Keys::default(),
            cold_producers: None,
            cold_keys: ColdKeys::default(),
            omissions: Vec::new(),
            hosting: Hosting::default(),
        }
    }

    /// Everything below is taken in.
    pub fn end(&self) -> Offset {
        self.end
    }

    /// Whether nobody is remembered.
    pub fn is_empty(&self) -> bool {
        self.len() == (0, 0)
    }

    /// Number of producers and of idempotency keys that are remembered.
    pub fn len(&self) -> (usize, usize) {
        let cold = self.cold_producers.as_ref().map_or(0, |it| it.len);
        (
            self.producers.len() + cold,
            self.keys.len() + self.cold_keys.len(),
        )
    }

    /// The idempotency keys that are remembered, the oldest first.
    pub fn keys(&self) -> impl Iterator<Item = Key> {
        self.snapshot_keys().1.map(|(hash, keyed)| Key {
            hash,
            fingerprint: keyed.fingerprint,
            arrived: keyed.place.arrived,
        })
    }

    /// The base offsets of the batches that a snapshot refers to, in order.
    pub fn offsets(&self) -> Vec<Offset> {
        let mut offsets = Vec::from_iter(self.snapshot_keys().1.map(|(_, it)| it.place.offset));
        for (_, producer) in self.snapshot_producers().1 {
            offsets.extend(producer.recent.iter().map(|it| it.place.offset));
        }
        offsets.sort_unstable();
        offsets
    }

    /// Each producer with the sequence number of its last record, and when that was appended.
    pub fn latest(&self) -> impl Iterator<Item = (crate::record::Producer, Timestamp)> {
        self.snapshot_producers().1.map(|(id, it)| {
            let last = crate::record::Producer {
                id,
                epoch: it.epoch,
                base_sequence: it.next().wrapping_sub(1),
            };
            (last, it.last().append_time)
        })
    }

    /// Takes in that the log goes on to `end` without a mark.
    pub fn pass(&mut self, end: Offset) {
        self.end = self.end.max(end);
    }

    /// Takes in a batch of the log. One that was taken in before changes nothing.
    pub fn apply(&mut self, mark: &Mark, offset: Offset, append_time: Timestamp) {
        if offset < self.end {
            return;
        }
        self.end = Offset(offset.0.saturating_add(u64::from(mark.count)));
        let at = self.age.at(append_time);
        self.age = Age {
            // Append times fall after a clock was ahead. A rewritten batch may not know its own.
            last: match append_time.0 {
                0 => self.age.last.max(Some(append_time)),
                _ => Some(append_time),
            },
            ms: at,
        };
        self.expire();
        let place = Place {
            offset,
            count: mark.count,
            append_time,
            arrived: mark.arrived,
        };
        if let Some(stamp) = mark.producer {
            let batch = Recent {
                base_sequence: stamp.base_sequence,
                fingerprint: mark.fingerprint,
                place,
            };
            let producer = self.producers.entry(stamp.id).or_insert_with(|| {
                let cold = self.cold_producers.as_ref().and_then(|it| it.get(stamp.id));
                let known = cold.filter(|it| !is_over(at, it.at, EXPIRE_PRODUCERS_MS));
                known.unwrap_or(Producer {
                    epoch: stamp.epoch,
                    at,
                    recent: VecDeque::new(),
                })
            });
            if let Some(last) = producer.recent.back() {
                self.heard.remove(&last.place.offset);
            }
            producer.take(stamp.epoch, at, batch);
            self.heard.insert(offset, stamp.id);
        }
        if let Some(key) = mark.key {
            let keyed = Keyed {
                fingerprint: key.fingerprint,
                at,
                place,
            };
            self.keys
                .push(&key.hash, &keyed, self.hosting.host.as_ref());
            self.expire_keys();
        }
        self.bound();
    }

    fn expire(&mut self) {
        while let Some((_, id)) = self.heard.first_key_value()
            && let Some(oldest) = self.producers.get(id)
            && is_over(self.age.ms, oldest.at, EXPIRE_PRODUCERS_MS)
        {
            self.forget_producer();
        }
        self.expire_keys();
    }

    fn expire_keys(&mut self) {
        while let Some(oldest) = self.keys.oldest() {
            let after = match self.keys.len() {
                keys if keys <= limits::KEYS_PER_PARTITION => EXPIRE_KEYS_MS,
                _ => YOUNG_KEYS_MS,
            };
            if !self.has_outlived(&oldest, after.min(oldest.life_ms()), self.age.ms) {
                return;
            }
            self.keys.remove_oldest();
        }
    }

    pub(super) fn has_outlived(&self, key: &Keyed, life_ms: i64, age: i64) -> bool {
        let time = self.age.last.unwrap_or(key.place.append_time);
        is_over(age, key.at, life_ms) && !self.hosting.spares(key, life_ms, time)
    }

    pub(super) fn forget_producer(&mut self) {
        if let Some((_, id)) = self.heard.pop_first() {
            self.producers.remove(&id);
        }
    }
}

/// Whether what was heard at `at` is forgotten at `now`.
pub(super) fn is_over(now: i64, at: i64, after: i64) -> bool {
    after < now.saturating_sub(at)
}
