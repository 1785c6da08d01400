//! First attempts that come after their repetition (PROTOCOL P6).
//!
//! Whoever repeats a request whose topic has grown asks the partitions of before whether they have it,
//! and appends it elsewhere if they do not. Should the first attempt come here after all, it must not be
//! appended as well.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::AppendError;
use super::job::Waiting;
use pilgrimage_account::Meter;
use pilgrimage_core::record::{Key, Mark, hash_key};
use pilgrimage_core::tuning;
use pilgrimage_core::types::memory::MemoryPlan;
use pilgrimage_core::types::{Offset, Timestamp, TopicPartition};
use pilgrimage_storage::deduplication::LogId;

/// No log ends here: an append that expects it is a question, answered with what was appended before.
pub const ASKS: Offset = Offset(u64::MAX);
/// The same; and what is not there now is not to come any more.
pub const FORBIDS: Offset = Offset(u64::MAX - 1);
/// The same; and what was forbidden may come.
pub const ALLOWS: Offset = Offset(u64::MAX - 3);
/// What was forbidden has come.
pub(super) const OVERTAKEN: Offset = Offset(u64::MAX - 2);
/// Longer than any request is on its way.
const LASTS: Duration = Duration::from_secs(120);
/// The entries of one partition without a memory limit.
const MOST: usize = 65_536;
/// An entry in both collections.
const ENTRY_BYTES: usize = 88;

/// The hash of a log, a key and what was sent under it.
type Id = [u8; 16];

/// What was forbidden lately. Under a memory limit all partitions share one. When it is full, the oldest entry
/// gives way to a time: every request that has been under way since then is refused, and its retry looks again.
#[derive(Debug)]
pub(crate) struct Forbidden {
    most: usize,
    entries: Mutex<Entries>,
}

#[derive(Debug, Default)]
struct Entries {
    all: BTreeSet<Id>,
    /// In the order of the questions, each with the time at which its retry arrived.
    asked: VecDeque<(Instant, Timestamp, Id)>,
    /// When the last dropped entry would have expired, and the latest arrival among the dropped ones.
    dropped: Option<(Instant, Timestamp)>,
}

impl Forbidden {
    fn new(most: usize) -> Arc<Self> {
        let entries = Entries::default().into();
        Arc::new(Self { most, entries })
    }

    /// The one that the partitions of a node share; none without a memory limit.
    pub(crate) fn within(plan: MemoryPlan) -> Option<Arc<Self>> {
        let most = plan.overtaken_keys(ENTRY_BYTES)?;
        Some(Self::new(tuning::chosen("overtaken_keys", most)))
    }

    /// The entries that have not expired, with room for one more.
    fn at(&self, now: Instant) -> MutexGuard<'_, Entries> {
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        while let Some(&(at, arrived, id)) = entries.asked.front()
            && (self.most <= entries.asked.len() || at + LASTS < now)
        {
            entries.all.remove(&id);
            entries.asked.pop_front();
            let latest = entries.dropped.map_or(arrived, |it| arrived.max(it.1));
            entries.dropped = Some((at + LASTS, latest));
        }
        entries.dropped.take_if(|(until, _)| *until < now);
        if entries.asked.is_empty() {
            entries.asked.shrink_to_fit();
        }
        entries
    }
}

impl Entries {
    /// Whether the entry that forbids this request may have been dropped. An original arrives before its retry.
    fn may_have_dropped(&self, key: &Key) -> bool {
        self.dropped
            .is_some_and(|(_, latest)| key.arrived <= latest)
    }

    fn forbid(&mut self, id: Id, arrived: Timestamp, now: Instant) {
        if self.all.insert(id) {
            self.asked.push_back((now, arrived, id));
        }
    }
}

impl Meter for Forbidden {
    fn size(&self) -> usize {
        self.most * ENTRY_BYTES
    }

    fn used(&self) -> usize {
        self.at(Instant::now()).asked.len() * ENTRY_BYTES
    }
}

/// What one partition has forbidden. A new leader knows nothing of it.
#[derive(Debug)]
pub(super) struct Sought {
    log: LogId,
    forbidden: Arc<Forbidden>,
    /// When its last entry expires. Without any, appends take no lock.
    until: Option<Instant>,
    /// The widest spread among its entries. No request over more partitions was forbidden.
    widest: u32,
}

/// See [`Key::fingerprint`].
fn spread(key: &Key) -> u32 {
    (u128::from_le_bytes(key.fingerprint) >> 96) as u32
}

impl Sought {
    pub(super) fn new(log: LogId, shared: Option<Arc<Forbidden>>) -> Self {
        Self {
            log,
            forbidden: shared.unwrap_or_else(|| Forbidden::new(MOST)),
            until: None,
            widest: 0,
        }
    }

    fn id(&self, key: &Key) -> Id {
        let (topic, partition) = self.log;
        let partition = u128::from(partition.0).to_le_bytes();
        hash_key([*topic.0.as_bytes(), partition, key.hash, key.fingerprint].as_flattened())
    }

    /// Takes note of what is forbidden: a request that comes all the same is answered if it was appended
    /// before, and refused if not.
    pub(super) fn pass(&mut self, waiting: &mut Waiting, name: &TopicPartition) {
        let request = &waiting.request;
        let (forbids, allows) = (
            request.expected == Some(FORBIDS),
            request.expected == Some(ALLOWS),
        );
        if request.expected == Some(ASKS) || (!forbids && self.until.is_none()) {
            return;
        }
        let now = Instant::now();
        self.until = match forbids {
            true => Some(now + LASTS),
            false => self.until.filter(|until| now <= *until),
        };
        let mut entries = self.forbidden.at(now);
        for index in 0..request.batches.len() {
            let Some(Mark {
                key: Some(key),
                part_of,
                ..
            }) = waiting.sent_mark(index)
            else {
                continue;
            };
            let id = self.id(&key);
            if allows {
                entries.all.remove(&id);
            } else if forbids {
                self.widest = self.widest.max(spread(&key));
                entries.forbid(id, key.arrived, now);
            } else if entries.all.contains(&id) {
                waiting.request.expected = Some(OVERTAKEN);
            } else if part_of.is_none()
                && spread(&key) <= self.widest
                && entries.may_have_dropped(&key)
            {
                let partition = name.clone();
                waiting.refused = Some(AppendError::MayBeDuplicate { partition });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_core::types::{Partition, TopicId};

    #[test]
    fn partitions_share_one_bound_and_a_dropped_entry_still_stops_its_original() {
        let (shared, now) = (Forbidden::new(3), Instant::now());
        let key = Key {
            hash: [1; 16],
            fingerprint: [2; 16],
            arrived: Timestamp(0),
        };
        let ids = [0, 1, 2, 3].map(|partition| {
            let log = (TopicId(uuid::Uuid::nil()), Partition(partition));
            let sought = Sought::new(log, Some(shared.clone()));
            sought
                .forbidden
                .at(now)
                .forbid(sought.id(&key), key.arrived, now);
            sought.id(&key)
        });
        assert_eq!(
            ids.map(|id| shared.at(now).all.contains(&id)),
            [false, false, true, true]
        );
        let later = Key {
            arrived: Timestamp(1),
            ..key
        };
        assert_eq!(
            [key, later].map(|it| shared.at(now + LASTS).may_have_dropped(&it)),
            [true, false]
        );
        assert!(!shared.at(now + 2 * LASTS).may_have_dropped(&key));
        assert_eq!(shared.at(now + 2 * LASTS).asked.capacity(), 0);
    }
}
