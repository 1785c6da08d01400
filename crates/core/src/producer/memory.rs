//! Keeps what a node remembers for deduplication within its memory limit (PROTOCOL P8).
//!
//! [`Producers`] is a released type, so what only our other crates do with it is in functions.

use std::fmt::Debug;
use std::panic::RefUnwindSafe;
use std::sync::Arc;

pub use super::snapshot::{read, write};

use super::state::{EXPIRE_KEYS_MS, EXPIRE_PRODUCERS_MS};
use super::{Draft, Producers};
use crate::types::Timestamp;
use crate::types::memory::cost;

/// The bytes of a page of idempotency keys.
pub const PAGE_BYTES: usize = 30 * super::snapshot::KEY_BYTES;
/// A state is charged after so many batches, because that takes a lock of the whole node.
const CHARGE_INTERVAL: u8 = 8;

/// What a table holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The idempotency keys of a partition.
    Keys,
    /// The sequence numbers of a partition's producers.
    Producers,
    /// The keys of the transactions that have ended at a coordinator.
    Transactions,
}

impl Kind {
    /// Its name in reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Keys => "idempotency_keys",
            Self::Producers => "producers",
            Self::Transactions => "transaction_keys",
        }
    }

    /// How long its entries are kept if there is room.
    pub const fn full_window_ms(self) -> i64 {
        match self {
            Self::Keys | Self::Transactions => EXPIRE_KEYS_MS,
            Self::Producers => EXPIRE_PRODUCERS_MS,
        }
    }
}

/// The memory of one table, and the times of its first and last entries.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[allow(missing_docs, reason = "exported only to our other crates")]
pub struct Extent {
    pub bytes: usize,
    pub oldest: Timestamp,
    pub newest: Timestamp,
}

/// Which of its oldest entries a table is to forget.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Eviction {
    /// It stops once it has freed so much.
    pub bytes: usize,
    /// It stops at the first entry after this time.
    pub through: Timestamp,
    /// A later entry is from a clock that was ahead, and counts as old.
    pub latest_plausible: Timestamp,
}

impl Eviction {
    /// Whether an entry of this time is to go.
    pub fn covers(&self, time: Timestamp) -> bool {
        time <= self.through || self.latest_plausible < time
    }

    /// What each table must forget so that the oldest `excess` bytes of all are freed. It assumes that a table's entries
    /// are spread evenly over its time. Where they are not, less is freed, and the next plan continues.
    pub fn plan(tables: &[Extent], excess: usize, latest_plausible: Timestamp) -> Vec<Self> {
        let bytes_through = |table: &Extent, through: i64| {
            let (oldest, newest) = (table.oldest.0, table.newest.min(latest_plausible).0);
            if latest_plausible < table.oldest {
                return table.bytes;
            }
            let span = (newest - oldest).max(0) + 1;
            let covered = (through - oldest + 1).clamp(0, span);
            (table.bytes as u128 * covered as u128).div_ceil(span as u128) as usize
        };
        let (mut low, mut high) = (0, latest_plausible.0);
        while low < high {
            let middle = low.midpoint(high);
            match excess <= tables.iter().map(|it| bytes_through(it, middle)).sum() {
                true => high = middle,
                false => low = middle + 1,
            }
        }
        let mut left = excess;
        let evictions = tables.iter().map(|table| {
            let bytes = bytes_through(table, low).min(left);
            left -= bytes;
            Self {
                bytes,
                through: Timestamp(low),
                latest_plausible,
            }
        });
        evictions.collect()
    }
}

/// A page on disk, which is freed when this is dropped.
pub trait StoredPage: Debug + Send + Sync + RefUnwindSafe {
    /// Its bytes; none if the disk has failed.
    fn read(&self) -> Option<Vec<u8>>;
}

/// What a node with a memory limit provides to one state.
pub trait Host: Debug + Send + Sync + RefUnwindSafe {
    /// Moves a page to disk; none if it has to stay in memory.
    fn store(&self, page: &[u8]) -> Option<Arc<dyn StoredPage>>;
    /// Notes the size of the state, and returns what it must forget at once, if anything.
    fn charge(&self, keys: Extent, producers: Extent) -> Option<Eviction>;
    /// Notes that entries up to this time were forgotten for lack of memory.
    fn note_forgotten(&self, kind: Kind, through: Timestamp);
    /// Whether a page could not be read, so that a known key may have been taken for a new one.
    fn has_failed(&self) -> bool;
}

/// A state's host, which is no part of its value.
#[derive(Debug, Clone, Default)]
pub(super) struct Hosting {
    pub(super) host: Option<Arc<dyn Host>>,
    uncharged: u8,
}

impl PartialEq for Hosting {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Hosting {}

/// Gives the state a host, unless it has one.
pub fn attach(state: &mut Producers, host: impl FnOnce() -> Option<Arc<dyn Host>>) {
    if state.hosting.host.is_none() {
        state.hosting.host = host();
    }
}

/// See [`Host::has_failed`]. Such a state must be read from the log again.
pub fn has_failed(state: &Producers) -> bool {
    state
        .hosting
        .host
        .as_ref()
        .is_some_and(|it| it.has_failed())
}

/// The same as a result.
///
/// # Errors
/// If it has failed.
pub fn check(state: &Producers) -> std::io::Result<()> {
    match has_failed(state) {
        true => Err(std::io::Error::other(
            "a page of idempotency keys cannot be read",
        )),
        false => Ok(()),
    }
}

/// The same for the verdicts of a draft.
pub fn is_unreliable(draft: &Draft<'_>) -> bool {
    has_failed(draft.base)
}

/// Forgets the oldest keys or producers.
pub fn evict(state: &mut Producers, kind: Kind, eviction: Eviction) {
    let (mut left, mut through) = (state.extent(kind), None);
    let kept = left.bytes.saturating_sub(eviction.bytes);
    while kept < left.bytes && eviction.covers(left.oldest) {
        match kind {
            Kind::Keys => state.keys.remove_oldest(),
            Kind::Producers => state.forget_producer(),
            Kind::Transactions => break,
        }
        through = Some(left.oldest)
            .filter(|it| *it <= eviction.through)
            .or(through);
        left = state.extent(kind);
    }
    if let Some(host) = &state.hosting.host {
        host.charge(state.extent(Kind::Keys), state.extent(Kind::Producers));
        through
            .into_iter()
            .for_each(|it| host.note_forgotten(kind, it));
    }
}

impl Producers {
    fn extent(&self, kind: Kind) -> Extent {
        let (bytes, ends) = match kind {
            Kind::Keys => (
                self.keys.memory(),
                [self.keys.oldest(), self.keys.newest()].map(|it| Some(it?.place)),
            ),
            Kind::Producers => (
                self.producers.len() * cost::PRODUCER,
                [self.heard.first_key_value(), self.heard.last_key_value()]
                    .map(|it| Some(self.producers.get(it?.1)?.recent.back()?.place)),
            ),
            Kind::Transactions => (0, [None; 2]),
        };
        let [oldest, newest] = ends.map(|it| it.map_or(Timestamp(0), |it| it.append_time));
        Extent {
            bytes,
            oldest,
            newest,
        }
    }

    /// To be called after each new entry. A log that is being read grows faster than the node evicts, so it may have to
    /// forget its own oldest entries.
    pub(super) fn charge(&mut self) {
        self.hosting.uncharged = (self.hosting.uncharged + 1) % CHARGE_INTERVAL;
        let Some(host) = self
            .hosting
            .host
            .as_ref()
            .filter(|_| self.hosting.uncharged == 0)
        else {
            return;
        };
        let (keys, producers) = (self.extent(Kind::Keys), self.extent(Kind::Producers));
        if let Some(eviction) = host.charge(keys, producers) {
            let larger = if keys.bytes < producers.bytes {
                Kind::Producers
            } else {
                Kind::Keys
            };
            evict(self, larger, eviction);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_entries_of_all_tables_go_first() {
        let plan = |tables: &[(usize, i64, i64)], excess| {
            let extent = |&(bytes, oldest, newest)| Extent {
                bytes,
                oldest: Timestamp(oldest),
                newest: Timestamp(newest),
            };
            let plan = Eviction::plan(
                &Vec::from_iter(tables.iter().map(extent)),
                excess,
                Timestamp(1000),
            );
            (
                plan[0].through.0,
                Vec::from_iter(plan.iter().map(|it| it.bytes)),
            )
        };
        let (idle, steady, burst) = ((100, 1, 100), (900, 51, 950), (5000, 900, 900));
        assert_eq!(plan(&[burst, steady, idle], 40), (40, vec![0, 0, 40]));
        assert_eq!(plan(&[burst, steady, idle], 250), (200, vec![0, 150, 100]));
        assert_eq!(plan(&[burst], 10), (900, vec![10]));
        let from_a_wrong_clock = (300, 9000, 990);
        assert_eq!(plan(&[steady, from_a_wrong_clock], 50), (0, vec![0, 50]));
    }
}
