//! *Parked* messages: those that wait for their time or their key, of which a queue stores only the offsets
//! (PROTOCOL Q17).
//!
//! A queue with many tracked messages parks further ones that must wait, and tracks each again when it can be delivered.
//! One that is nearly full also parks those that it tracks, whatever they wait for.
//!
//! Invariant: with `key_ordered`, the parked messages of a key come after its tracked ones. With `latest_per_key`, a key
//! has at most one indexed message, and then no tracked one that can still be delivered.

mod budget;
mod index;
mod key_history;
mod notes;
mod offsets;
mod park;
mod rebuild;
mod sorted;
mod states;
#[cfg(test)]
mod tests;
mod unpark;

pub use budget::{Claim, ParkingBudget};
pub(super) use budget::{MESSAGE_BYTES, overdraft};
pub(super) use index::Waiting;
pub use key_history::KeyHistory;
pub(super) use notes::Notes;
pub(super) use park::Parker;
pub(super) use sorted::SortedSet;
pub(super) use states::States;

use std::ops::Range;

use serde::{Deserialize, Serialize};

use self::index::{Hold, Index};
use self::offsets::OffsetSet;
use super::Key;
use super::state::agenda::Agenda;
use super::state::partition::SharePartition;
use super::state::transition::PartitionEditor;

/// The parked messages of one partition. The index has a subset of the offsets.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Parked {
    pub(super) offsets: OffsetSet,
    #[serde(skip)]
    pub(super) index: Index,
}

impl Parked {
    pub(super) fn is_empty(&self) -> bool {
        self.offsets.is_empty()
    }

    pub(super) fn first_from(&self, start: u64) -> Option<u64> {
        self.offsets.within(start..u64::MAX).next()
    }

    /// Whether the due times and keys of some messages have yet to be read.
    pub(super) fn lacks_index(&self) -> bool {
        self.index.len() < self.offsets.len()
    }

    /// Removes the messages from `end` on.
    pub(super) fn cut(&mut self, end: u64) {
        for offset in Vec::from_iter(self.offsets.within(end..u64::MAX))
            .into_iter()
            .rev()
        {
            self.offsets.remove(offset);
            self.index.remove(offset);
        }
    }
}

impl SharePartition {
    /// The first `most` ranges from `start` on that are parked, or unseen and not cancelled.
    pub(super) fn untracked(&self, start: u64, most: usize) -> Vec<Range<u64>> {
        let parked = self.parked.offsets.within(start..u64::MAX).take(most);
        let mut ranges = Vec::from_iter(parked.map(|offset| offset..offset + 1));
        let mut unseen = self.unseen.clone();
        for cancelled in self.cancelled.offsets.within(start..u64::MAX) {
            unseen.remove(cancelled);
        }
        ranges.extend(unseen.within(start..u64::MAX).take(most));
        ranges.sort_by_key(|range| range.start);
        ranges.truncate(most);
        ranges
    }

    /// With `latest_per_key`, whether scans wait for the index.
    pub(super) fn scans_await_index(&self, agenda: &Agenda) -> bool {
        self.parked.lacks_index() && (self.live.needs_index || !agenda.stores_parking())
    }

    /// With `key_ordered`, whether a tracked message has this key.
    fn tracks_key(&self, key: Key) -> bool {
        !self.is_first_of_key(u64::MAX, key)
    }
}

impl PartitionEditor<'_> {
    /// The fold of [`Step::Parked`](super::Step::Parked).
    pub(super) fn park(&mut self, offsets: Range<u64>) {
        self.share.see(offsets.clone());
        for offset in offsets {
            self.remove(offset);
            self.share.parked.offsets.insert(offset);
        }
    }

    /// Takes a message out of the index and its lane, and returns its key if it was indexed.
    pub(super) fn unindex(&mut self, offset: u64) -> Option<Key> {
        let (key, was_lined_up) = self.share.parked.index.remove(offset)?;
        if let Some(turns) = self.agenda.turns.as_mut().filter(|_| was_lined_up) {
            turns.on_unready(key, self.slot.message(offset));
        }
        Some(key)
    }

    /// Removes the parked messages in `range`, and returns their keys as far as they are known.
    pub(super) fn remove_parked(&mut self, range: Range<u64>) -> Vec<Key> {
        let offsets = Vec::from_iter(self.share.parked.offsets.within(range));
        // From the end, so that little memory moves.
        let keys = offsets.into_iter().rev().map(|offset| {
            self.share.parked.offsets.remove(offset);
            self.unindex(offset).flatten()
        });
        keys.collect()
    }

    /// Finishes the parked messages in `range`, and returns their number.
    pub(super) fn finish_parked(&mut self, range: Range<u64>) -> u64 {
        let keys = self.remove_parked(range);
        for key in &keys {
            self.unblock_parked(*key);
        }
        keys.len() as u64
    }

    /// Lets the first parked message of a key fall due, unless a tracked one comes before it.
    pub(super) fn unblock_parked(&mut self, key: Key) {
        if self.settings.key_ordered && !self.share.tracks_key(key) {
            self.share.parked.index.unblock(key);
        }
    }

    /// Adds a parked message to the index. The earlier ones of its key must be there.
    pub(super) fn index_parked(&mut self, message: Waiting) {
        if self.can_line_up(message) {
            if self
                .share
                .parked
                .index
                .insert(message, Hold::LinedUp, false)
            {
                self.join_lane(message, false);
            }
            return;
        }
        let (share, key) = (&*self.share, message.key);
        let is_blocked = self.settings.key_ordered
            && (share.tracks_key(key) || share.parked.index.first_of(key).is_some());
        self.index_waiting(message, is_blocked);
    }

    fn index_waiting(&mut self, message: Waiting, is_blocked: bool) {
        let (hold, by_key) = (
            if is_blocked {
                Hold::Blocked
            } else {
                Hold::None
            },
            self.has_key_mode(),
        );
        self.share.parked.index.insert(message, hold, by_key);
    }
}
