//! What a queue knows of one partition.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::ops::Range;

use pilgrimage_core::types::Timestamp;
use serde::{Deserialize, Serialize};

use crate::queue::bytes::{ends, runs};
use crate::queue::delivery::acquire::Choice;
use crate::queue::delivery::ready::Ready;
use crate::queue::endings::cancelled::Cancelled;
use crate::queue::endings::outcomes::{Outcome, Outcomes};
use crate::queue::endings::replay::Replay;
use crate::queue::filters::stretches::Filtered;
use crate::queue::jobs::{History, Snoozes};
use crate::queue::parked::{Notes, Parked, States};
use crate::queue::terms::PartitionTerms;
use crate::queue::{Cause, Key, Lapse, Moment, Ranges, Step};

/// One partition as one queue consumes it (KIP-932 calls it a share-partition).
///
/// A message is in one place: `unseen`, `parked`, `open`, `dying`; or it is finished, which needs no memory.
/// All below the lowest of the four is done.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct SharePartition {
    /// That of the queue when this partition began, or began anew. Tokens have [`Self::generation_at`].
    #[serde(rename = "g")]
    pub(crate) generation: u64,
    /// What nobody has looked at: all from some offset on, and what concurrent reads have left out.
    #[serde(rename = "u")]
    pub(crate) unseen: Ranges,
    /// Messages that were delivered or put off, and are not finished.
    #[serde(
        rename = "o",
        default,
        skip_serializing_if = "BTreeMap::is_empty",
        with = "runs"
    )]
    pub(crate) open: BTreeMap<u64, Entry>,
    /// Dead messages whose copy is not in the dead-letter topic yet.
    #[serde(rename = "d", default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) dying: BTreeMap<u64, Dying>,
    /// The outcome and last attempt of the highest offsets that were not accepted at their first delivery. They tell
    /// which acknowledgement may be repeated.
    #[serde(
        rename = "e",
        default,
        skip_serializing_if = "BTreeMap::is_empty",
        with = "ends"
    )]
    pub(crate) ends: BTreeMap<u64, (Outcome, u32)>,
    /// Messages that died, and are not dying any more.
    #[serde(rename = "x", default, skip_serializing_if = "is_zero")]
    pub(crate) dead: u64,
    /// Messages that the log lost before they were finished.
    #[serde(rename = "l", default, skip_serializing_if = "is_zero")]
    pub(crate) expired: u64,
    /// Open messages that a newer record replaced while they were in flight. They are not delivered again.
    #[serde(rename = "r", default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) replaced: BTreeSet<u64>,
    /// With `latest_per_key`, the open messages that are redriven dead letters.
    #[serde(rename = "v", default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) redriven: BTreeSet<u64>,
    #[serde(rename = "c", default, skip_serializing_if = "Cancelled::is_empty")]
    pub(crate) cancelled: Cancelled,
    #[serde(rename = "p", default, skip_serializing_if = "Parked::is_empty")]
    pub(crate) parked: Parked,
    /// Of those parked messages whose state the log does not tell.
    #[serde(rename = "s", default, skip_serializing_if = "States::is_empty")]
    pub(crate) states: States,
    #[serde(rename = "n", default, skip_serializing_if = "Notes::is_empty")]
    pub(crate) notes: Notes,
    #[serde(rename = "t", default, skip_serializing_if = "Option::is_none")]
    pub(crate) outcomes: Option<Outcomes>,
    /// In the order of their offsets, which is also that of their generations.
    #[serde(rename = "y", default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) replays: Vec<Replay>,
    /// The offsets from which tokens have the generation of a start, with that generation. Both rise. From cluster level 10.
    #[serde(rename = "st", default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) starts: Vec<(u64, u64)>,
    /// Where messages from before the queue was fair may lack their keys. It is not empty.
    #[serde(rename = "k", default, skip_serializing_if = "Option::is_none")]
    pub(crate) unread_keys: Option<Range<u64>>,
    /// Open messages that were cancelled while they were in flight. They are not delivered again.
    #[serde(rename = "i", default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) interrupted: BTreeSet<u64>,
    #[serde(rename = "h", default, skip_serializing_if = "History::is_empty")]
    pub(crate) history: History,
    #[serde(skip)]
    pub(crate) live: Live,
}

/// What follows from the durable part, or concerns this coordinator only.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Live {
    /// What is unseen and not reserved.
    pub(crate) free: Ranges,
    /// Up to where the log can be read, if anybody has said so.
    pub(crate) end: Option<u64>,
    /// How far the consumer has compared the records with its filter.
    pub(crate) filtered: Option<Filtered>,
    /// What may be delivered again now.
    pub(crate) ready: Ready,
    /// Those of them that are new and had no delay.
    pub(crate) undelayed: BTreeSet<u64>,
    /// The unfinished messages of each key.
    pub(crate) keys: BTreeSet<(Key, u64)>,
    /// With `latest_per_key`, the offset of each key's latest unfinished message.
    pub(crate) latest: Option<BTreeMap<Key, u64>>,
    /// The key hashes that are older than the salt. Their messages are not parked, because an index has salted ones.
    pub(crate) unsalted: BTreeSet<Key>,
    /// Whether the last scan stopped short of the end of the log.
    pub(crate) is_scanning: bool,
    /// Up to where a full queue has compared unseen records with its open messages.
    pub(crate) scanned_ahead: u64,
    /// Messages that those records replaced while they were in flight. A new coordinator finds them again.
    pub(crate) replaced_ahead: BTreeSet<u64>,
    /// Due messages that a hidden record may replace. They wait until a scan gets further.
    pub(crate) in_doubt: BTreeSet<u64>,
    /// Number of leases that are not over.
    pub(crate) leased: usize,
    /// Number of reservations of unseen messages.
    pub(crate) looking: usize,
    /// Number of reads for the index of parked messages.
    pub(crate) indexing: usize,
    /// Whether a read has found something that must wait for that index.
    pub(crate) needs_index: bool,
    /// Its log could not be read: nobody is sent there before that time.
    pub(crate) alone_until: Moment,
    /// How many messages to look at beyond those wanted: the last look found that many that have to
    /// wait.
    pub(crate) ahead: u32,
    /// In a fair queue, from where the log may lack further messages.
    pub(crate) missing_from: Option<u64>,
    pub(crate) terms: PartitionTerms,
}

impl Live {
    /// The ready message whose turn it is.
    pub(crate) fn next_ready(&mut self) -> Option<u64> {
        let mut promoted = self.terms.promoted.iter().copied();
        (promoted.find(|it| self.ready.contains(*it))).or_else(|| self.ready.first())
    }

    pub(crate) fn reserve_if_ready(&mut self, offset: u64) {
        if self.ready.contains(offset) {
            self.ready.reserve(offset);
            self.undelayed.remove(&offset);
        }
    }
}

/// A message that is not finished.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Entry {
    /// Number of deliveries.
    pub(crate) attempt: u32,
    pub(crate) key: Key,
    pub(crate) stage: Stage,
    pub(crate) snoozes: Snoozes,
}

/// Who has an unfinished message, or what it waits for.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) enum Stage {
    /// A consumer has it, or had it and has let the time pass.
    #[serde(rename = "l")]
    Leased {
        /// What a new coordinator grants: at least what is left of the lock.
        #[serde(rename = "m")]
        lock_ms: u32,
        /// How long after `since` the delivery ends at the latest.
        #[serde(rename = "o", default, skip_serializing_if = "Option::is_none")]
        timeout_ms: Option<NonZeroU32>,
        #[serde(skip)]
        until: Moment,
        /// When this delivery began, or this coordinator took over.
        #[serde(skip)]
        since: Moment,
    },
    /// A transaction decides what becomes of it.
    #[serde(rename = "h")]
    Held,
    /// It was given back and waits a while.
    #[serde(rename = "r")]
    Released {
        #[serde(skip)]
        since: Moment,
    },
    /// It was given back for a time that its consumer chose. It is measured by the monotonic clock: a
    /// wall clock that was wrong for a moment must not keep the message for years. A new coordinator
    /// has only `at` to tell what is left, which is `delay_ms` at most.
    #[serde(rename = "p")]
    Paused {
        #[serde(rename = "m")]
        delay_ms: u64,
        #[serde(rename = "t")]
        at: Timestamp,
        #[serde(skip)]
        until: Moment,
    },
    /// It waits for a time of the wall clock, and for those of its key that stand before it.
    #[serde(rename = "d")]
    Kept {
        #[serde(rename = "t")]
        at: Timestamp,
    },
}

impl Entry {
    /// The deliveries that count towards `max_deliveries` and the backoff.
    pub(crate) fn counted(&self) -> u32 {
        self.attempt.saturating_sub(self.snoozes.count.into())
    }

    pub(crate) fn was_leased(&self) -> bool {
        0 < self.attempt || !matches!(self.stage, Stage::Kept { .. })
    }

    /// The entry without the times of this coordinator's clock.
    pub(crate) fn stored(mut self) -> Self {
        match &mut self.stage {
            Stage::Leased { until, since, .. } => (*until, *since) = (Moment::ZERO, Moment::ZERO),
            Stage::Released { since: time } | Stage::Paused { until: time, .. } => {
                *time = Moment::ZERO;
            }
            Stage::Held | Stage::Kept { .. } => {}
        }
        self
    }
}

impl Stage {
    /// Until when a consumer or a transaction has the message, or had it.
    pub(crate) fn locked_until(self) -> Option<Moment> {
        match self {
            Self::Leased { until, .. } => Some(until),
            Self::Held => Some(Moment::NEVER),
            Self::Released { .. } | Self::Paused { .. } | Self::Kept { .. } => None,
        }
    }
}

/// A dead message whose copy is not in the dead-letter topic yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Dying {
    #[serde(rename = "a")]
    pub(crate) attempt: u32,
    #[serde(rename = "c")]
    pub(crate) cause: Cause,
    /// That of the partition when it died: a reset that leaves it behind does not change its token.
    #[serde(rename = "g", default)]
    pub(crate) generation: u64,
    /// For its letter, because the history may forget the job's times first.
    #[serde(rename = "l", default, skip_serializing_if = "Option::is_none")]
    pub(crate) lapse: Option<Lapse>,
}

impl SharePartition {
    pub(crate) fn new(generation: u64, from: u64) -> Self {
        Self {
            generation,
            unseen: Ranges::from(from),
            open: BTreeMap::new(),
            dying: BTreeMap::new(),
            ends: BTreeMap::new(),
            dead: 0,
            expired: 0,
            replaced: BTreeSet::new(),
            redriven: BTreeSet::new(),
            cancelled: Cancelled::default(),
            parked: Parked::default(),
            states: States::default(),
            notes: Notes::default(),
            outcomes: None,
            replays: Vec::new(),
            starts: Vec::new(),
            unread_keys: None,
            interrupted: BTreeSet::new(),
            history: History::default(),
            live: Live::default(),
        }
    }

    /// A copy of what is stored.
    pub(crate) fn stored(&self) -> Self {
        let mut states = self.states.clone();
        states.values_mut().for_each(|it| *it = it.stored());
        Self {
            generation: self.generation,
            unseen: self.unseen.clone(),
            open: BTreeMap::from_iter(self.open.iter().map(|(at, it)| (*at, it.stored()))),
            dying: self.dying.clone(),
            ends: self.ends.clone(),
            dead: self.dead,
            expired: self.expired,
            replaced: self.replaced.clone(),
            redriven: self.redriven.clone(),
            cancelled: self.cancelled.clone(),
            parked: Parked {
                offsets: self.parked.offsets.clone(),
                ..Parked::default()
            },
            states,
            notes: self.notes.clone(),
            outcomes: self.outcomes.clone(),
            replays: self.replays.clone(),
            starts: self.starts.clone(),
            unread_keys: self.unread_keys.clone(),
            interrupted: self.interrupted.clone(),
            history: self.history.clone(),
            live: Live::default(),
        }
    }

    /// The state of a message that is tracked, or parked with it.
    pub(crate) fn entry(&self, offset: u64) -> Option<&Entry> {
        let parked = || self.states.entries().get(&offset);
        self.open.get(&offset).or_else(parked)
    }

    /// Whether a message ends with its present delivery, because it was replaced or cancelled meanwhile.
    pub(crate) fn is_withdrawn(&self, offset: u64) -> bool {
        self.replaced.contains(&offset) || self.interrupted.contains(&offset)
    }

    /// Takes offsets out of the unseen ones, and returns how many were there.
    pub(crate) fn see(&mut self, offsets: Range<u64>) -> u64 {
        self.live.free.remove(offsets.clone());
        self.unseen.remove(offsets)
    }

    /// A read has found nothing at these offsets.
    pub(crate) fn expire_unseen(&self, offsets: Range<u64>, choice: &mut Choice) {
        if !offsets.is_empty() {
            let missing = self.unseen.within(offsets);
            missing.for_each(|part| choice.step(Step::Expired, part));
        }
    }

    /// The log has lost what it had from `end` on, and has something else there, or will.
    pub(crate) fn cut(&mut self, generation: u64, end: u64) {
        self.generation = generation;
        self.unseen.remove(end..u64::MAX);
        self.unseen.insert(end..u64::MAX);
        self.open.split_off(&end);
        self.dying.split_off(&end);
        self.replaced.split_off(&end);
        self.interrupted.split_off(&end);
        self.redriven.split_off(&end);
        self.ends.split_off(&end);
        self.cancelled.cut(end);
        self.cut_history(end);
        self.parked.cut(end);
        self.unread_keys = self
            .unread_keys
            .take()
            .filter(|it| it.start < end)
            .map(|it| it.start..it.end.min(end));
        self.states.remove(end..u64::MAX);
        self.notes.cut(end);
        self.cut_replays(end);
        if let Some(outcomes) = &mut self.outcomes {
            outcomes.cut(end);
        }
        self.live.end = None;
    }

    /// Everything below is finished.
    pub(crate) fn done(&self) -> u64 {
        let unseen = self.unseen.first().map(|range| range.start);
        let open = self.open.first_key_value().map(|(offset, _)| *offset);
        let dying = self.dying.first_key_value().map(|(offset, _)| *offset);
        let lowest = [unseen, open, dying, self.parked.first_from(0)]
            .into_iter()
            .flatten()
            .min();
        lowest.unwrap_or(u64::MAX)
    }

    /// Whether there may be messages that nobody has looked at or is about to.
    pub(crate) fn has_new(&self) -> bool {
        let end = self.live.end.unwrap_or(u64::MAX);
        let first = self.live.free.first();
        first.is_some_and(|range| range.start < end)
    }

    /// Whether each of these messages is finished or parked, so that a read can pass over it.
    pub(crate) fn is_finished(&self, offsets: Range<u64>) -> bool {
        self.unseen.within(offsets.clone()).next().is_none()
            && self.open.range(offsets).next().is_none()
    }

    /// Where the first free stretch ends, at `limit` at the latest. It leads across finished messages, so that
    /// cancelled ones do not break a backlog into small reads.
    pub(crate) fn free_end(&self, limit: u64) -> u64 {
        let mut free = self.live.free.within(0..limit);
        let mut end = free.next().map_or(limit, |first| first.end);
        for next in free {
            if !self.is_finished(end..next.start) {
                break;
            }
            end = next.end;
        }
        end
    }

    /// Offers those of the offsets to consumers that are still unseen.
    pub(crate) fn free_unseen(&mut self, offsets: Range<u64>) {
        for range in self.unseen.within(offsets) {
            self.live.free.insert(range);
        }
    }

    /// Whether no unfinished message of that key stands before this one.
    pub(crate) fn is_first_of_key(&self, offset: u64, key: Key) -> bool {
        let first = self.live.keys.range((key, 0)..).next();
        key.is_none() || first.is_none_or(|first| (key, offset) <= *first)
    }

    pub(crate) fn bury(&mut self, offset: u64, attempt: u32) {
        self.dead += 1;
        self.history.stacks.remove(&offset);
        self.note(Outcome::Dead, offset);
        self.remember(offset, Outcome::Dead, attempt);
    }

    pub(crate) fn remember(&mut self, offset: u64, outcome: Outcome, attempt: u32) {
        let end = match outcome {
            Outcome::Dead => (outcome, attempt),
            Outcome::Expired => (outcome, 0),
            // A late acceptance does no harm.
            _ => (Outcome::Accepted, attempt),
        };
        if end != (Outcome::Accepted, 1) {
            self.ends.insert(offset, end);
        }
    }

    /// Remembers how messages ended of `most` only.
    pub(crate) fn forget_ends(&mut self, most: usize) {
        while most < self.ends.len() {
            self.ends.pop_first();
        }
    }
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}
