//! Lets a queue with `key_ordered` deliver new messages while it rebuilds its index (PROTOCOL Q22).
//!
//! The queue knows the offsets of its parked messages, but not yet their keys. So the consumer looks up where the
//! earlier records of a new message's key are, and the message goes out if none of those is parked.

use pilgrimage_core::types::Offset;
use serde::{Deserialize, Serialize};

use crate::queue::state::agenda::{Look, LookKind};
use crate::queue::state::partition::SharePartition;
use crate::queue::state::transition::PartitionEditor;
use crate::queue::{Outcome, Queue, Reservation, Status};

/// The newest records of a key that come before a read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyHistory {
    /// The index of the read in its reservation.
    pub read: usize,
    /// As in a [`Candidate`](crate::queue::Candidate).
    pub key: u64,
    /// In ascending order.
    pub offsets: Vec<Offset>,
    /// Below this offset, the key may have further records.
    pub searched_from: Offset,
}

impl Queue {
    /// Takes in the histories that a reservation asks for. Call it before [`acquire`](Self::acquire).
    pub fn learn_histories(&mut self, reservation: &Reservation, histories: &[KeyHistory]) {
        let verdicts = Vec::from_iter(histories.iter().filter_map(|history| {
            let read = reservation.reads.get(history.read)?;
            let slot = self.slot(read.topic, read.partition)?;
            Some((
                (slot, history.key),
                self.share(slot)?.may_be_parked(history),
            ))
        }));
        if let Some(reserved) = self.reserved(reservation) {
            reserved.may_be_parked.extend(verdicts);
        }
    }

    /// The indexes of the looks that need the histories of their keys.
    pub(crate) fn looks_needing_histories(&mut self, looks: &[Look]) -> Vec<usize> {
        let new = (0..looks.len()).filter(|index| looks[*index].kind == LookKind::New);
        new.filter(|index| self.edit_reserved(&looks[*index]).lacks_parked_keys())
            .collect()
    }
}

impl SharePartition {
    fn may_be_parked(&self, history: &KeyHistory) -> bool {
        for offset in history.offsets.iter().rev().map(|it| it.0) {
            if self.parked.offsets.contains(offset) {
                return true;
            }
            // No message is tracked or delivered behind one that is parked by its offset alone.
            if self.open.contains_key(&offset)
                || self.status_without_entry(offset) == Status::Ended(Outcome::Accepted)
            {
                return false;
            }
        }
        let first = self.parked.first_from(0);
        first.is_some_and(|first| first < history.searched_from.0)
    }
}

impl PartitionEditor<'_> {
    /// Whether a new message may have to wait behind a parked one that is not indexed.
    pub(crate) fn lacks_parked_keys(&self) -> bool {
        self.is_indexed_in_order() && self.share.parked.lacks_index()
    }

    pub(super) fn can_use_histories(&self) -> bool {
        self.agenda.stores_parking() && !self.share.live.needs_index
    }
}
