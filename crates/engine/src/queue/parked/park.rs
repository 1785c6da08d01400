//! Decides which new messages are parked.

use std::collections::BTreeSet;

use super::budget::STATE_WEIGHT;
use super::{Claim, ParkingBudget, Waiting};
use crate::queue::share::Share;
use crate::queue::{Key, Queue, Slot};

/// The most bytes that the parked messages of a queue take in its stored state, which must fit into one batch.
const STORED_BYTES: usize = 8 * 1024 * 1024;

/// Collects the messages that one read parks.
#[derive(Debug, Default)]
pub(in crate::queue) struct Parker {
    /// How many more can be parked.
    room: usize,
    /// How many more are tracked instead: of those that wait, and of those that have no delay.
    to_track: usize,
    to_track_undelayed: usize,
    messages: Vec<Waiting>,
    keys: BTreeSet<Key>,
}

impl Parker {
    /// Parks the message if the queue tracks enough others. One without a delay has an allowance of its own, so that
    /// it need not wait behind millions that are overdue.
    pub(in crate::queue) fn offer(&mut self, message: Waiting, is_undelayed: bool) -> bool {
        let to_track = match is_undelayed {
            true => &mut self.to_track_undelayed,
            false => &mut self.to_track,
        };
        if 0 < *to_track {
            *to_track -= 1;
            return false;
        }
        self.park(message)
    }

    /// Parks the message if there is room.
    pub(in crate::queue) fn park(&mut self, message: Waiting) -> bool {
        if self.room == 0 {
            return false;
        }
        self.room -= 1;
        self.keys.insert(message.key);
        self.messages.push(message);
        true
    }

    /// Whether a message of this key is parked, by this read or an earlier one.
    pub(in crate::queue) fn has_key(&self, share: &Share, key: Key) -> bool {
        key.is_some() && (self.keys.contains(&key) || share.parked.index.first_of(key).is_some())
    }

    pub(in crate::queue) fn len(&self) -> usize {
        self.messages.len()
    }

    /// The messages by offset.
    pub(in crate::queue) fn finish(mut self) -> Vec<Waiting> {
        self.messages.sort_unstable_by_key(|it| it.offset);
        self.messages
    }
}

impl Queue {
    /// Lets the queue park messages within this budget. From cluster level 5.
    pub fn allow_parking(&mut self, budget: &ParkingBudget) {
        self.agenda.claim.get_or_insert_with(|| Claim::new(budget));
        self.update_claim();
    }

    /// Whether any of its messages is parked.
    pub fn has_parked(&self) -> bool {
        !self.agenda.parked.is_empty()
    }

    pub(super) fn shares_with_parked(&self) -> impl Iterator<Item = (Slot, &Share)> {
        let slots = self.agenda.parked.iter();
        slots.filter_map(|slot| Some((*slot, self.share(*slot)?)))
    }

    pub(in crate::queue) fn update_claim(&mut self) {
        let shares = self.shares_with_parked();
        let weight =
            |it: &Share| it.parked.offsets.len() + STATE_WEIGHT * it.states.entries().len();
        let messages = shares.map(|(_, share)| weight(share)).sum();
        if let Some(claim) = &mut self.agenda.claim {
            claim.hold(messages);
        }
    }

    /// How many more messages the queue can park.
    pub(super) fn parking_room(&self) -> usize {
        let shares = self.shares_with_parked();
        let bytes = |it: &Share| it.parked.offsets.stored_bytes() + it.states.stored_bytes();
        let stored: usize = shares.map(|(_, share)| bytes(share)).sum();
        let claim = self.agenda.claim.as_ref().filter(|_| stored < STORED_BYTES);
        claim.map_or(0, Claim::room)
    }

    /// The parker for a read of this partition.
    pub(in crate::queue) fn parker(&self, slot: Slot) -> Parker {
        let (Some(claim), Some(share)) = (&self.agenda.claim, self.share(slot)) else {
            return Parker::default();
        };
        let to_track = claim.budget.threshold.saturating_sub(self.agenda.messages);
        let undelayed = self.per_partition(2 * claim.budget.threshold);
        Parker {
            room: self.parking_room(),
            to_track,
            to_track_undelayed: to_track.max(undelayed.saturating_sub(share.live.undelayed.len())),
            ..Parker::default()
        }
    }
}
