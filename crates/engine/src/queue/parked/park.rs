//! Decides which new messages are parked.

use std::collections::BTreeSet;

use super::budget::STATE_WEIGHT;
use super::{Claim, ParkingBudget, Waiting};
use crate::queue::fair::{KEY_WEIGHT, Turns};
use crate::queue::state::partition::SharePartition;
use crate::queue::{Key, Queue, Slot};

/// The most bytes that the parked messages of a queue take in its stored state, which must fit into one batch.
const STORED_BYTES: usize = 8 * 1024 * 1024;
/// The most that they and its spent rates take together.
const STORED_WITH_RATES_BYTES: usize = 12 * 1024 * 1024;

/// How far a fair queue may exceed both to read ahead, so that its retries do not hide newer keys from it.
const STORED_AHEAD_BYTES: usize = 512 * 1024;

/// Collects the messages that one read parks.
#[derive(Debug, Default)]
pub(crate) struct Parker {
    /// How many more can be parked.
    pub(crate) room: usize,
    /// How many a fair queue may park although they are due.
    room_ahead: usize,
    /// How much it may borrow beyond either, and how much it has borrowed.
    room_on_loan: usize,
    borrowed: usize,
    /// How many more are tracked instead: of those that wait, and of those that have no delay.
    pub(crate) to_track: usize,
    to_track_undelayed: usize,
    messages: Vec<Waiting>,
    /// Their keys, which only a queue with `key_ordered` needs.
    keys: Option<BTreeSet<Key>>,
}

impl Parker {
    /// Parks the message if the queue tracks enough others. One without a delay has an allowance of its own, so that
    /// it need not wait behind millions that are overdue.
    pub(crate) fn offer(&mut self, message: Waiting, is_undelayed: bool) -> bool {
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
    pub(crate) fn park(&mut self, message: Waiting) -> bool {
        // Where keys are ordered, no message can stay in the log while those behind it are read.
        let fits = 0 < self.room || (self.keys.is_some() && self.borrow(1));
        if fits {
            self.push(message);
        }
        fits
    }

    /// The same for a due message of a fair queue.
    pub(crate) fn park_ahead(&mut self, message: Waiting, has_new_key: bool) -> bool {
        let weight = 1 + KEY_WEIGHT * usize::from(has_new_key);
        match self.room_ahead.checked_sub(weight) {
            Some(left) => self.room_ahead = left,
            None if self.borrow(weight) => {}
            None => return false,
        }
        self.push(message);
        true
    }

    fn borrow(&mut self, weight: usize) -> bool {
        let fits = self.borrowed + weight <= self.room_on_loan;
        self.borrowed += usize::from(fits) * weight;
        fits
    }

    fn push(&mut self, message: Waiting) {
        self.room = self.room.saturating_sub(1);
        if let Some(keys) = &mut self.keys {
            keys.insert(message.key);
        }
        self.messages.push(message);
    }

    /// Whether a message of this key is parked, by this read or an earlier one.
    pub(crate) fn has_key(&self, share: &SharePartition, key: Key) -> bool {
        key.is_some()
            && (self.keys.as_ref().is_some_and(|it| it.contains(&key))
                || share.parked.index.first_of(key).is_some())
    }

    pub(crate) fn len(&self) -> usize {
        self.messages.len()
    }

    /// Charges the loan to the queue's claim, and returns the messages by offset.
    pub(crate) fn finish(mut self, claim: Option<&mut Claim>) -> Vec<Waiting> {
        if let Some(claim) = claim.filter(|_| 0 < self.borrowed) {
            claim.borrow(self.borrowed);
        }
        self.messages.sort_unstable_by_key(|it| it.offset);
        self.messages
    }
}

impl Queue {
    /// Lets the queue park messages within this budget.
    pub fn allow_parking(&mut self, budget: &ParkingBudget) {
        if self.agenda.claim.is_none() {
            self.agenda.claim = Some(Claim::new(budget));
            for slot in self.agenda.parked.clone() {
                self.settle(slot);
            }
        }
        self.update_claim();
    }

    /// Whether any of its messages is parked.
    pub fn has_parked(&self) -> bool {
        !self.agenda.parked.is_empty()
    }

    pub(crate) fn shares_with_parked(&self) -> impl Iterator<Item = (Slot, &SharePartition)> {
        let slots = self.agenda.parked.iter();
        slots.filter_map(|slot| Some((*slot, self.share(*slot)?)))
    }

    pub(crate) fn update_claim(&mut self) {
        let weight = |it: &SharePartition| {
            let states = (STATE_WEIGHT - 1) * it.states.entries().len();
            it.parked.offsets.len() + states + it.notes.newer.len()
        };
        let keys = self.agenda.turns.as_ref().map_or(0, Turns::active_keys);
        let parked: usize = self.shares_with_parked().map(|it| weight(it.1)).sum();
        let terms = self.terms_weight();
        if let Some(claim) = &mut self.agenda.claim {
            claim.hold(parked + KEY_WEIGHT * keys + terms + self.agenda.errors.weight());
            claim.track(self.agenda.messages);
            // It leaves as much to the others as its keys take.
            self.agenda.budgeted_keys = keys.midpoint(claim.room(false) / KEY_WEIGHT);
        }
        self.charge_rates();
    }

    fn stored_parked_bytes(&self) -> usize {
        let bytes =
            |it: &SharePartition| it.parked.offsets.stored_bytes() + it.states.stored_bytes();
        self.shares_with_parked()
            .map(|(_, share)| bytes(share))
            .sum()
    }

    /// Whether the stored state has room for more spent rates.
    pub(crate) fn can_store_rates(&self) -> bool {
        self.stored_parked_bytes() + self.rate_log.stored_bytes() < STORED_WITH_RATES_BYTES
    }

    /// The queue's claim, while its stored state has room, or exceeds it by less than `extra_bytes`.
    fn claim_for_parking(&self, extra_bytes: usize) -> Option<&Claim> {
        let most =
            STORED_BYTES.min(STORED_WITH_RATES_BYTES.saturating_sub(self.rate_log.stored_bytes()));
        let claim = self.agenda.claim.as_ref();
        claim.filter(|_| self.stored_parked_bytes() < most + extra_bytes)
    }

    /// As [`Claim::room`], while the stored state has room too.
    pub(super) fn parking_room(&self, in_place_of_tracked: bool) -> usize {
        self.claim_for_parking(0)
            .map_or(0, |it| it.room(in_place_of_tracked))
    }

    fn claim_for_reading_ahead(&self) -> Option<&Claim> {
        self.agenda.turns.as_ref()?;
        self.claim_for_parking(STORED_AHEAD_BYTES)
    }

    /// As [`Claim::room_on_loan`], for a fair queue.
    pub(super) fn room_on_loan(&self) -> usize {
        self.claim_for_reading_ahead()
            .map_or(0, Claim::room_on_loan)
    }

    pub(crate) fn has_room_ahead(&self) -> bool {
        self.claim_for_reading_ahead()
            .is_some_and(|it| it.has_room_ahead(self.agenda.weight_ahead()))
    }

    /// The parker for a read of this partition.
    pub(crate) fn parker(&self, slot: Slot) -> Parker {
        let (Some(claim), Some(share)) = (&self.agenda.claim, self.share(slot)) else {
            return Parker::default();
        };
        let (tracked, threshold) = (self.agenda.messages, claim.budget.threshold);
        let spare = self.agenda.easy_limit().saturating_sub(tracked);
        let to_track = threshold.saturating_sub(tracked).min(spare);
        let undelayed = self.per_partition(2 * threshold);
        let undelayed = undelayed.saturating_sub(share.live.undelayed.len());
        let ahead = self.claim_for_reading_ahead();
        Parker {
            room: self.parking_room(false),
            room_ahead: ahead.map_or(0, |it| it.room_ahead(self.agenda.weight_ahead())),
            room_on_loan: ahead.map_or(0, Claim::room_on_loan),
            to_track: to_track.min(claim.room_to_track()),
            to_track_undelayed: to_track.max(undelayed.min(spare)),
            keys: self.settings.key_ordered.then(BTreeSet::new),
            ..Parker::default()
        }
    }
}
