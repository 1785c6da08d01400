//! Counts what the logs of a node remember for deduplication, and keeps their pages on disk (PROTOCOL P8).

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use super::disk::Disk;
use super::key_pages::KeyPages;
use super::transactions::FirstOpen;
use pilgrimage_account::{Gauge, Meter};
use pilgrimage_core::producer::jumps::Jumps;
use pilgrimage_core::producer::memory::{Capacity, Host, Kind, PAGE_BYTES, Protection, Slot};
use pilgrimage_core::types::{Offset, Partition, Timestamp, TopicId};

/// A state of a steady size varies by less than this, because its last page is in memory until it is full.
const SLACK_BYTES: usize = 4 * PAGE_BYTES;

/// A log.
pub type LogId = (TopicId, Partition);

/// A log may have further states for a moment, as during a compaction. Those have higher numbers than its own.
type StateId = (LogId, u64);

/// The memory for deduplication, which all logs of a node share.
pub struct DeduplicationMemory {
    gauge: Gauge,
    available: AtomicUsize,
    transactions: Gauge,
    pub(super) capacity: Capacity,
    pages: KeyPages,
    clock: Box<dyn Fn() -> Timestamp + Send + Sync>,
    jumps: OnceLock<Box<dyn Fn() -> Jumps + Send + Sync>>,
    next_number: AtomicU64,
    counts: Mutex<Counts>,
}

impl std::fmt::Debug for DeduplicationMemory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.gauge.fmt(f)
    }
}

#[derive(Debug, Default)]
struct Counts {
    /// The bytes of each state.
    states: BTreeMap<StateId, usize>,
    /// Their sums, for the topics that have any.
    topics: BTreeMap<TopicId, usize>,
    forgotten: BTreeMap<Kind, Timestamp>,
}

impl Counts {
    fn exchange_in_topic(&mut self, topic: TopicId, old: usize, new: usize) {
        let sum = self.topics.remove(&topic).unwrap_or(0) + new - old;
        self.topics.extend((sum != 0).then_some((topic, sum)));
    }

    /// Whether `budget` would suffice if no topic had more than this one.
    fn is_within_share(&self, topic: TopicId, budget: usize) -> bool {
        let own = self.topics.get(&topic).copied().unwrap_or(0);
        self.topics.values().map(|it| own.min(*it)).sum::<usize>() <= budget
    }
}

impl DeduplicationMemory {
    /// With a budget of `bytes`, and a temporary file in `dir`.
    pub fn new(
        bytes: usize,
        capacity: Capacity,
        disk: Arc<dyn Disk>,
        dir: &Path,
        clock: impl Fn() -> Timestamp + Send + Sync + 'static,
    ) -> Arc<Self> {
        let gauge = Gauge::new(bytes);
        Arc::new(Self {
            pages: KeyPages::new(disk, dir.join("idempotency-keys.tmp"), gauge.clone()),
            gauge,
            available: bytes.into(),
            transactions: Gauge::new(bytes),
            capacity,
            clock: Box::new(clock),
            jumps: OnceLock::new(),
            next_number: AtomicU64::new(0),
            counts: Mutex::default(),
        })
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// See [`Capacity::idle_id_bytes`].
    pub fn idle_id_bytes(&self) -> usize {
        self.capacity.idle_id_bytes
    }

    /// Its part of the node's account.
    pub fn gauge(&self) -> &Gauge {
        &self.gauge
    }

    /// What ended transactions alone take of it, including those of coordinators that are still loading.
    pub fn transactions(&self) -> &Gauge {
        &self.transactions
    }

    /// The time by which entries count as young.
    pub fn now(&self) -> Timestamp {
        (self.clock)()
    }

    /// Lets logs tell how old their entries are after that time has jumped. Only the first call counts.
    pub fn follow_jumps(&self, jumps: impl Fn() -> Jumps + Send + Sync + 'static) {
        self.jumps.get_or_init(|| Box::new(jumps));
    }

    /// What is protected now, in a log whose oldest open transaction starts there.
    pub(super) fn protection(&self, open_transaction: Option<Offset>) -> Protection {
        Protection {
            // In this order, so that the jumps include the one that led to the time.
            now: self.now(),
            jumps: self.jumps.get().map(|jumps| jumps()).unwrap_or_default(),
            open_transaction,
        }
    }

    /// Sets how much of the budget the node's objects leave to it.
    pub fn set_available(&self, bytes: usize) {
        self.available.store(bytes, Ordering::Relaxed);
    }

    /// How much of the budget the node's objects leave to it.
    pub fn available(&self) -> usize {
        self.available.load(Ordering::Relaxed)
    }

    /// Whether the node has a memory limit.
    pub fn is_limited(&self) -> bool {
        self.gauge.size() < usize::MAX
    }

    /// Moves bytes to the temporary file.
    pub fn spill(self: &Arc<Self>, bytes: &[u8]) -> Spilled {
        Spilled {
            memory: self.clone(),
            slots: bytes
                .chunks(PAGE_BYTES)
                .map(|it| self.pages.write(it))
                .collect(),
        }
    }

    /// The bytes of each log.
    pub fn logs(&self) -> BTreeMap<LogId, usize> {
        let mut logs = BTreeMap::new();
        for ((log, _), bytes) in &self.counts().states {
            logs.entry(*log).or_insert(*bytes);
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

    pub(super) fn host(self: &Arc<Self>, log: LogId, first_open: FirstOpen) -> Arc<dyn Host> {
        Arc::new(StateHost {
            memory: self.clone(),
            id: (log, self.next_number.fetch_add(1, Ordering::Relaxed)),
            first_open,
            has_failed: AtomicBool::new(false),
        })
    }
}

/// Bytes in the temporary file, which are freed with this value.
#[derive(Debug)]
pub struct Spilled {
    memory: Arc<DeduplicationMemory>,
    slots: Box<[Slot]>,
}

impl Spilled {
    /// None if the disk has failed.
    pub fn read(&self) -> Option<Vec<u8>> {
        let mut bytes = Vec::with_capacity(self.slots.len() * PAGE_BYTES);
        for slot in &self.slots {
            bytes.extend_from_slice(&self.memory.pages.read(*slot)?);
        }
        Some(bytes)
    }

    /// What it keeps in memory.
    pub fn heap_bytes(&self) -> usize {
        size_of_val(&*self.slots)
    }
}

impl Drop for Spilled {
    fn drop(&mut self) {
        self.slots.iter().for_each(|it| self.memory.pages.free(*it));
    }
}

/// The host of one state. Its entry in the counts ends with it.
#[derive(Debug)]
struct StateHost {
    memory: Arc<DeduplicationMemory>,
    id: StateId,
    first_open: FirstOpen,
    has_failed: AtomicBool,
}

impl Drop for StateHost {
    fn drop(&mut self) {
        let (mut counts, ((topic, _), _)) = (self.memory.counts(), self.id);
        let before = counts.states.remove(&self.id).unwrap_or(0);
        counts.exchange_in_topic(topic, before, 0);
        self.memory.gauge.exchange(before, 0);
    }
}

impl Host for StateHost {
    fn store(&self, page: &[u8]) -> Slot {
        self.memory.pages.write(page)
    }

    fn read(&self, slot: Slot) -> Option<Vec<u8>> {
        let page = self.memory.pages.read(slot);
        self.has_failed.fetch_or(page.is_none(), Ordering::Relaxed);
        page
    }

    fn free(&self, slot: Slot) {
        self.memory.pages.free(slot);
    }

    fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    fn capacity(&self) -> Capacity {
        self.memory.capacity
    }

    fn protection(&self) -> Protection {
        self.memory.protection(self.first_open.get())
    }

    /// The node shrinks the largest logs in the background. Only when that is a quarter behind does a large state of a
    /// large topic stop growing by itself.
    fn charge(&self, bytes: usize) -> Option<usize> {
        let (gauge, mut counts) = (&self.memory.gauge, self.memory.counts());
        let before = counts.states.insert(self.id, bytes).unwrap_or(0);
        let ((topic, _), _) = self.id;
        counts.exchange_in_topic(topic, before, bytes);
        gauge.exchange(before, bytes);
        let assured = gauge.size() / 8 / counts.states.len() + SLACK_BYTES;
        let kept = before.next_multiple_of(SLACK_BYTES).max(assured);
        let is_behind = gauge.size() < gauge.used() / 5 * 4;
        (is_behind && kept < bytes && !counts.is_within_share(topic, gauge.size())).then_some(kept)
    }

    fn is_copy(&self) -> bool {
        let counts = self.memory.counts();
        counts
            .states
            .range((self.id.0, 0)..self.id)
            .next()
            .is_some()
    }

    fn note_forgotten(&self, kind: Kind, through: Timestamp) {
        self.memory.note_forgotten(kind, through);
    }
}
