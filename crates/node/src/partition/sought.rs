//! First attempts that come after their repetition (PROTOCOL P6).
//!
//! Whoever repeats a request whose topic has grown asks the partitions of before whether they have it,
//! and appends it elsewhere if they do not. Should the first attempt come here after all, it must not be
//! appended as well.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::job::Waiting;
use pilgrimage_account::Meter;
use pilgrimage_core::record::{Key, hash_key};
use pilgrimage_core::types::Offset;
use pilgrimage_core::types::memory::MemoryPlan;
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
const ENTRY_BYTES: usize = 80;

/// The hash of a log, a key and what was sent under it.
type Id = [u8; 16];

/// What was forbidden lately. Under a memory limit all partitions share one, so that the oldest of all go first.
#[derive(Debug)]
pub(crate) struct Forbidden {
    most: usize,
    entries: Mutex<Entries>,
}

#[derive(Debug, Default)]
struct Entries {
    all: BTreeSet<Id>,
    /// In the order of the questions.
    asked: VecDeque<(Instant, Id)>,
    /// The time of the newest entry that was dropped.
    dropped_through: Option<Instant>,
}

impl Forbidden {
    fn new(most: usize) -> Arc<Self> {
        let entries = Entries::default().into();
        Arc::new(Self { most, entries })
    }

    /// The one that the partitions of a node share; none without a memory limit.
    pub(crate) fn within(plan: MemoryPlan) -> Option<Arc<Self>> {
        plan.overtaken_keys(ENTRY_BYTES).map(Self::new)
    }

    /// How far back all entries are known, and how far they should be, if some were dropped early.
    pub(crate) fn shortened_window(&self, now: Instant) -> Option<(Duration, Duration)> {
        let length = now.duration_since(self.at(now).dropped_through?);
        (length < LASTS).then_some((length, LASTS))
    }

    /// The entries that have not expired, with room for one more.
    fn at(&self, now: Instant) -> MutexGuard<'_, Entries> {
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        while let Some(&(at, id)) = entries.asked.front()
            && (self.most <= entries.asked.len() || at + LASTS < now)
        {
            entries.all.remove(&id);
            entries.asked.pop_front();
            entries.dropped_through = Some(at);
        }
        if entries.asked.is_empty() {
            entries.asked.shrink_to_fit();
        }
        entries
    }
}

impl Entries {
    fn forbid(&mut self, id: Id, now: Instant) {
        if self.all.insert(id) {
            self.asked.push_back((now, id));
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
}

impl Sought {
    pub(super) fn new(log: LogId, shared: Option<Arc<Forbidden>>) -> Self {
        Self {
            log,
            forbidden: shared.unwrap_or_else(|| Forbidden::new(MOST)),
            until: None,
        }
    }

    fn id(&self, key: &Key) -> Id {
        let (topic, partition) = self.log;
        let partition = u128::from(partition.0).to_le_bytes();
        hash_key([*topic.0.as_bytes(), partition, key.hash, key.fingerprint].as_flattened())
    }

    /// Takes note of what is forbidden: a request that comes all the same is answered if it was appended
    /// before, and refused if not.
    pub(super) fn pass(&mut self, waiting: &mut Waiting) {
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
            let Some(key) = waiting.sent_mark(index).and_then(|mark| mark.key) else {
                continue;
            };
            let id = self.id(&key);
            if allows {
                entries.all.remove(&id);
            } else if forbids {
                entries.forbid(id, now);
            } else if entries.all.contains(&id) {
                waiting.request.expected = Some(OVERTAKEN);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_core::types::{Partition, Timestamp, TopicId};

    #[test]
    fn partitions_share_one_bound_and_the_oldest_entries_go_first() {
        let (shared, now) = (Forbidden::new(3), Instant::now());
        let key = Key {
            hash: [1; 16],
            fingerprint: [2; 16],
            arrived: Timestamp(0),
        };
        let ids = [0, 1, 2, 3].map(|partition| {
            let log = (TopicId(uuid::Uuid::nil()), Partition(partition));
            let sought = Sought::new(log, Some(shared.clone()));
            sought.forbidden.at(now).forbid(sought.id(&key), now);
            sought.id(&key)
        });
        assert_eq!(
            ids.map(|id| shared.at(now).all.contains(&id)),
            [false, false, true, true]
        );
        assert_eq!(
            shared.shortened_window(now + LASTS / 2),
            Some((LASTS / 2, LASTS))
        );
        assert_eq!(shared.shortened_window(now + 2 * LASTS), None);
        assert_eq!(shared.at(now + 2 * LASTS).asked.capacity(), 0);
    }
}
