//! Keeps what a node remembers for deduplication within its memory limit, without forgetting what a retry
//! may need (PROTOCOL P8).

use std::fmt::Debug;
use std::sync::Arc;

pub use super::snapshot::{Capacity, Omitted, read, write};

use super::draft::{SEQUENCES, distance};
use super::jumps::Jumps;
use super::omission::Omission;
use super::state::{EXPIRE_KEYS_MS, EXPIRE_PRODUCERS_MS, Keyed, Place};
use super::{Draft, Producers};
use crate::record::Mark;
use crate::types::memory::cost;
use crate::types::{Offset, Timestamp, limits};

/// How long a retry is recognised under any traffic. It is twice librdkafka's delivery timeout, and twice SQS's window.
pub const MINIMUM_MS: i64 = 10 * 60_000;
/// How far the clock of another leader may be ahead.
const CLOCK_TOLERANCE_MS: i64 = 60_000;
/// An append time that is further ahead of the node's time follows a jump of which the node has not heard yet.
const UNHEARD_JUMP_MS: i64 = 5_000;
/// Fewer keys are not worth a run on disk.
const SMALLEST_RUN: usize = 12;
/// The most bytes of a page.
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
    /// The keys of the transactions that have ended at a coordinator. Only 0.6.0 has shortened their window.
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

/// Which entries must not be forgotten: the young ones, and the producers of open Kafka transactions.
#[derive(Debug, Clone, Copy)]
pub struct Protection {
    /// The node's time.
    pub now: Timestamp,
    /// How that has jumped.
    pub jumps: Jumps,
    /// Where the log's oldest open transaction starts.
    pub open_transaction: Option<Offset>,
}

impl Protection {
    pub(super) fn covers(&self, kind: Kind, place: &Place) -> bool {
        let may_be_open = self
            .open_transaction
            .is_some_and(|first| first <= place.offset);
        self.is_young(place.append_time) || (kind == Kind::Producers && may_be_open)
    }

    /// Whether an entry of this time is within the minimum. One from a clock that was far ahead counts as old.
    pub fn is_young(&self, time: Timestamp) -> bool {
        self.seems_within(time, MINIMUM_MS) || self.jumps.is_recent(time, self.now, MINIMUM_MS)
    }

    fn seems_within(&self, time: Timestamp, ms: i64) -> bool {
        (-CLOCK_TOLERANCE_MS..=ms).contains(&self.now.0.saturating_sub(time.0))
    }
}

/// Where a host has a page, and its checksum.
#[derive(Debug, Clone, Copy)]
#[allow(missing_docs, reason = "exported only to our other crates")]
pub struct Slot {
    pub number: u32,
    pub crc: u32,
}

/// What a node provides to one state. A state without a host forgets its oldest entries beyond the [`Capacity`].
pub trait Host: Debug + Send + Sync {
    /// Moves a page to disk.
    fn store(&self, page: &[u8]) -> Slot;
    /// The bytes of a page; none if the disk has failed.
    fn read(&self, slot: Slot) -> Option<Vec<u8>>;
    /// Deletes a page.
    fn free(&self, slot: Slot);
    /// Whether a page could not be read, so that a known key may have been taken for a new one.
    fn has_failed(&self) -> bool;
    /// See [`Capacity`].
    fn capacity(&self) -> Capacity;
    /// What is protected now.
    fn protection(&self) -> Protection;
    /// Notes the bytes of the state, and returns to how many it must shrink at once, if it must.
    fn charge(&self, bytes: usize) -> Option<usize>;
    /// Whether this is a further state of its log, as during a compaction. That must keep all that the log knows.
    fn is_copy(&self) -> bool;
    /// Notes that entries up to this time were forgotten for lack of memory.
    fn note_forgotten(&self, kind: Kind, through: Timestamp);
}

/// A state's host, which is no part of its value.
#[derive(Debug, Clone, Default)]
pub(super) struct Hosting {
    pub(super) host: Option<Arc<dyn Host>>,
    pub(super) capacity: Capacity,
    uncharged: u8,
}

impl Hosting {
    /// Whether only a jump of the clocks makes a key older than `life_ms`, in a log whose last batch is from `time`.
    pub(super) fn spares(&self, key: &Keyed, life_ms: i64, time: Timestamp) -> bool {
        self.host.as_ref().is_some_and(|host| {
            let (node, stamped) = (host.protection(), key.place.append_time);
            let is_unheard = UNHEARD_JUMP_MS < time.0.saturating_sub(node.now.0);
            node.jumps.is_recent(stamped, node.now, life_ms)
                || (is_unheard && node.seems_within(stamped, life_ms.min(MINIMUM_MS)))
        })
    }

    /// Whether a key is older than `life_ms` by the time since a jump back, which a log counts only from its next batch on.
    pub(super) fn has_outlived_jump(&self, key: &Keyed, life_ms: i64) -> bool {
        self.host.as_ref().is_some_and(|host| {
            let (node, stamped) = (host.protection(), key.place.append_time);
            node.jumps.fell_after(stamped)
                && !node.seems_within(stamped, life_ms)
                && !node.jumps.is_recent(stamped, node.now, life_ms)
        })
    }
}

/// Gives the state a host, unless it has one.
pub fn attach(state: &mut Producers, host: impl FnOnce() -> Option<Arc<dyn Host>>) {
    if state.hosting.host.is_none()
        && let Some(host) = host()
    {
        state.hosting.capacity = host.capacity();
        state.hosting.host = Some(host);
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

/// Whether a batch that the draft has not found could be a retry of something that a snapshot has left out.
pub fn may_be_omitted(draft: &Draft<'_>, mark: &Mark) -> bool {
    let Some(host) = &draft.base.hosting.host else {
        return false;
    };
    let is_omitted = |kind, id| {
        let mut omissions = draft.base.omissions.iter();
        omissions.any(|it| it.kind == kind && it.is_needed(host.protection()) && it.may_contain(id))
    };
    if mark
        .key
        .is_some_and(|it| is_omitted(Kind::Keys, u128::from_le_bytes(it.hash)))
    {
        return true;
    }
    let Some(stamp) = mark
        .producer
        .filter(|it| is_omitted(Kind::Producers, it.id.into()))
    else {
        return false;
    };
    // A producer that the snapshot has left out may have come back with its later batches only.
    draft.producer(stamp.id).is_none_or(|known| {
        known.epoch == stamp.epoch
            && SEQUENCES / 2 < distance(known.recent[0].base_sequence, stamp.base_sequence)
    })
}

/// Whether a snapshot of the state may leave entries out, unless it is extended.
pub fn fills_snapshot(state: &Producers) -> bool {
    let ((producers, keys), most) = (state.len(), state.hosting.capacity);
    most.producers <= producers || most.keys <= keys || !state.omissions.is_empty()
}

/// Shrinks the state's memory to about `bytes`. What is protected moves to disk, and other entries may be forgotten.
pub fn shrink(state: &mut Producers, bytes: usize) {
    let Some(host) = state.hosting.host.clone() else {
        return;
    };
    state.shrink_tables(&host, bytes);
    // The rest is for new entries.
    let cold_bytes = bytes - bytes / 4;
    state.cold_keys.shrink_filters(cold_bytes);
    if let Some(cold) = state
        .cold_producers
        .as_ref()
        .filter(|it| cold_bytes < it.memory())
    {
        let (most, protection) = (cold.len / 2, host.protection());
        let through = state.offload_producers(&host, protection, most);
        note_forgotten(&*host, Kind::Producers, through, protection);
    }
    host.charge(state.memory());
}

/// Frees the entries on disk that have expired. It goes by the node's time too, since a log's own stops with its appends.
pub fn expire_cold(state: &mut Producers) {
    let has_cold = state.cold_producers.is_some()
        || !state.cold_keys.is_empty()
        || !state.omissions.is_empty();
    let Some(host) = state.hosting.host.clone().filter(|_| has_cold) else {
        return;
    };
    let (protection, most) = (host.protection(), state.hosting.capacity);
    state.omissions.retain(|it| it.is_needed(protection));
    while let Some((len, newest)) = state.cold_keys.oldest_run()
        && !protection.covers(Kind::Keys, &newest.place)
        && (limits::KEYS_PER_PARTITION <= state.len().1 - len
            || state.has_outlived(&newest, EXPIRE_KEYS_MS, state.age.ms))
    {
        state.cold_keys.remove_oldest_run();
    }
    if let Some(cold) = &state.cold_producers
        && most.producers < cold.len
        && !protection.covers(Kind::Producers, &cold.newest)
    {
        state.offload_producers(&host, protection, most.producers);
    }
    host.charge(state.memory());
}

fn note_forgotten(host: &dyn Host, kind: Kind, through: Option<Timestamp>, protection: Protection) {
    if let Some(through) = through.filter(|it| *it <= protection.now) {
        host.note_forgotten(kind, through);
    }
}

impl Producers {
    pub(super) fn memory(&self) -> usize {
        let cold =
            self.cold_producers.as_ref().map_or(0, |it| it.memory()) + self.cold_keys.memory();
        let filters: usize = self.omissions.iter().map(Omission::memory).sum();
        self.producers.len() * cost::PRODUCER + self.keys.memory() + cold + filters
    }

    /// To be called after each new entry. A log that is being read grows faster than the node has it shrink, so it may
    /// have to do that by itself.
    pub(super) fn bound(&mut self) {
        if self.hosting.capacity.producers < self.producers.len() {
            self.bound_producers();
        }
        if self.hosting.capacity.keys < self.keys.len() {
            match self.hosting.host.clone() {
                Some(host) => self.offload_keys(&host),
                None => self.keys.remove_oldest(),
            }
        }
        self.hosting.uncharged = (self.hosting.uncharged + 1) % CHARGE_INTERVAL;
        if self.hosting.uncharged == 0
            && let Some(host) = self.hosting.host.clone()
            && let Some(bytes) = host.charge(self.memory())
        {
            self.shrink_tables(&host, bytes);
            host.charge(self.memory());
        }
    }

    fn bound_producers(&mut self) {
        let Some(host) = self.hosting.host.clone() else {
            return self.forget_producer();
        };
        let protection = host.protection();
        let oldest = self
            .heard
            .values()
            .next()
            .and_then(|id| self.producers.get(id));
        // Forgetting a producer in memory would expose its outdated entry on disk.
        if self.cold_producers.is_some()
            || oldest.is_some_and(|it| protection.covers(Kind::Producers, &it.last()))
        {
            self.offload_producers(&host, protection, self.hosting.capacity.producers);
        } else {
            self.forget_producer();
        }
    }

    fn offload_keys(&mut self, host: &Arc<dyn Host>) {
        if let Some(keys) = self.keys.offload(host) {
            self.cold_keys.push(keys, host);
        }
    }

    fn shrink_tables(&mut self, host: &Arc<dyn Host>, bytes: usize) {
        let protection = host.protection();
        if bytes < self.memory() && bytes / 4 < self.producers.len() * cost::PRODUCER {
            self.offload_producers(host, protection, self.hosting.capacity.producers);
        }
        if !host.is_copy() {
            let through = self.forget_old_keys(bytes, protection);
            note_forgotten(&**host, Kind::Keys, through, protection);
        }
        if bytes < self.memory() && SMALLEST_RUN <= self.keys.len() {
            self.offload_keys(host);
        }
    }

    /// Returns the time of the last key that it has forgotten.
    fn forget_old_keys(&mut self, bytes: usize, protection: Protection) -> Option<Timestamp> {
        let mut through = None;
        while bytes < self.memory()
            && let Some(next) = self
                .cold_keys
                .oldest_run()
                .map(|it| it.1)
                .or_else(|| self.keys.oldest())
            && !protection.covers(Kind::Keys, &next.place)
        {
            match self.cold_keys.is_empty() {
                true => self.keys.remove_oldest(),
                false => self.cold_keys.remove_oldest_run(),
            }
            through = Some(next.place.append_time);
        }
        through
    }
}
