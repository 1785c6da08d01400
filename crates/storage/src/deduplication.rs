//! Counts what the logs of a node with a memory limit remember for deduplication (PROTOCOL P8).

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::disk::Disk;
use super::key_pages::{KeyPages, Slot};
use pilgrimage_account::{Gauge, Meter};
use pilgrimage_core::producer::memory::{Eviction, Extent, Host, Kind, PAGE_BYTES, StoredPage};
use pilgrimage_core::types::{Partition, Timestamp, TopicId};

/// Clients may still be retrying an entry of this age.
const RECENT_MS: i64 = 10 * 60_000;
/// A state of a steady size varies by less than this, because its last page is in memory until it is full.
const SLACK_BYTES: usize = 4 * PAGE_BYTES;

/// A log.
pub type LogId = (TopicId, Partition);

/// A log may have further states for a moment, as during a compaction. Those have higher numbers than its own.
type StateId = (LogId, u64);

/// The memory for deduplication, which all logs of a node share.
#[derive(Debug)]
pub struct DeduplicationMemory {
    gauge: Gauge,
    transactions: Gauge,
    pages: KeyPages,
    next_number: AtomicU64,
    counts: Mutex<Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    /// The keys and the producers of each state.
    states: BTreeMap<StateId, [Extent; 2]>,
    forgotten: BTreeMap<Kind, Timestamp>,
    now: Timestamp,
}

impl Counts {
    /// The size of the log's own state, if this is a further one.
    fn original_of(&self, id: StateId) -> Option<usize> {
        let (_, extents) = self.states.range((id.0, 0)..id).next()?;
        Some(bytes_of(Some(*extents)))
    }
}

fn bytes_of(extents: Option<[Extent; 2]>) -> usize {
    extents.iter().flatten().map(|it| it.bytes).sum()
}

impl DeduplicationMemory {
    /// With room for `bytes`, and a temporary file in `dir`.
    pub fn new(bytes: usize, disk: Arc<dyn Disk>, dir: &Path) -> Arc<Self> {
        Arc::new(Self {
            gauge: Gauge::new(bytes),
            transactions: Gauge::new(bytes),
            pages: KeyPages::new(disk, dir.join("idempotency-keys.tmp")),
            next_number: AtomicU64::new(0),
            counts: Mutex::default(),
        })
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Its part of the node's account.
    pub fn gauge(&self) -> &Gauge {
        &self.gauge
    }

    /// What ended transactions alone take of it, including those of coordinators that are still loading.
    pub fn transactions(&self) -> &Gauge {
        &self.transactions
    }

    /// Sets the time by which entries count as recent.
    pub fn set_time(&self, now: Timestamp) {
        self.counts().now = now;
    }

    /// The keys and the producers of each log.
    pub fn logs(&self) -> BTreeMap<LogId, [Extent; 2]> {
        let mut logs = BTreeMap::new();
        for ((log, _), extents) in &self.counts().states {
            logs.entry(*log).or_insert(*extents);
        }
        logs
    }

    /// Notes that entries up to this time were forgotten for lack of memory.
    pub fn note_forgotten(&self, kind: Kind, through: Timestamp) {
        let mut counts = self.counts();
        let known = counts.forgotten.entry(kind).or_insert(through);
        *known = through.max(*known);
    }

    /// The time of the newest entry that each kind has forgotten for lack of memory.
    pub fn forgotten(&self) -> BTreeMap<Kind, Timestamp> {
        self.counts().forgotten.clone()
    }

    /// For how many milliseconds back everything is known, of each kind that has had to forget more than its old entries.
    pub fn shortened_windows(&self, now: Timestamp) -> Vec<(Kind, u64)> {
        let forgotten = &mut self.counts().forgotten;
        forgotten.retain(|kind, through| {
            // The clock may have been set back.
            *through = now.min(*through);
            now.0 - through.0 < kind.full_window_ms()
        });
        forgotten
            .iter()
            .map(|(kind, through)| (*kind, now.0.abs_diff(through.0)))
            .collect()
    }

    pub(super) fn host(self: &Arc<Self>, log: LogId) -> Arc<dyn Host> {
        Arc::new(StateHost(Arc::new(State {
            memory: self.clone(),
            id: (log, self.next_number.fetch_add(1, Ordering::Relaxed)),
            has_failed: AtomicBool::new(false),
        })))
    }
}

/// One state's entry in the counts, which ends with the state.
#[derive(Debug)]
struct State {
    memory: Arc<DeduplicationMemory>,
    id: StateId,
    has_failed: AtomicBool,
}

impl Drop for State {
    fn drop(&mut self) {
        let before = self.memory.counts().states.remove(&self.id);
        self.memory.gauge.exchange(bytes_of(before), 0);
    }
}

#[derive(Debug)]
struct StateHost(Arc<State>);

impl Host for StateHost {
    fn store(&self, page: &[u8]) -> Option<Arc<dyn StoredPage>> {
        let slot = self.0.memory.pages.write(page)?;
        Some(Arc::new(Page(self.0.clone(), slot)))
    }

    /// The node evicts the oldest entries of all logs in the background. Only when that is a quarter behind does a large
    /// state stop growing, and only at twice the budget does it forget recent entries for that.
    fn charge(&self, keys: Extent, producers: Extent) -> Option<Eviction> {
        let (gauge, mut counts) = (&self.0.memory.gauge, self.0.memory.counts());
        let before = bytes_of(counts.states.insert(self.0.id, [keys, producers]));
        let bytes = keys.bytes + producers.bytes;
        gauge.exchange(before, bytes);
        let through = match gauge.used() {
            used if used <= gauge.size() / 4 * 5 => return None,
            used if used <= gauge.size() * 2 => Timestamp(counts.now.0 - RECENT_MS),
            _ => Timestamp(i64::MAX),
        };
        // A copy must have all that its log still knows.
        let needed = counts
            .original_of(self.0.id)
            .unwrap_or(gauge.size() / 8 / counts.states.len());
        let kept = before
            .next_multiple_of(SLACK_BYTES)
            .max(needed + SLACK_BYTES);
        Some(Eviction {
            bytes: bytes.checked_sub(kept)?,
            through,
            latest_plausible: Timestamp(i64::MAX),
        })
    }

    fn note_forgotten(&self, kind: Kind, through: Timestamp) {
        let is_copy = self.0.memory.counts().original_of(self.0.id).is_some();
        if !is_copy {
            self.0.memory.note_forgotten(kind, through);
        }
    }

    fn has_failed(&self) -> bool {
        self.0.has_failed.load(Ordering::Relaxed)
    }
}

#[derive(Debug)]
struct Page(Arc<State>, Slot);

impl StoredPage for Page {
    fn read(&self) -> Option<Vec<u8>> {
        let page = self.0.memory.pages.read(self.1);
        self.0
            .has_failed
            .fetch_or(page.is_none(), Ordering::Relaxed);
        page
    }
}

impl Drop for Page {
    fn drop(&mut self) {
        self.0.memory.pages.free(self.1);
    }
}
