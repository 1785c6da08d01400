//! *Runs*: consecutive messages of one key that a consumer gets together, as from a FIFO queue of SQS (PROTOCOL Q18).

use pilgrimage_core::types::Timestamp;

use crate::queue::state::agenda::{Look, LookKind};
use crate::queue::state::partition::SharePartition;
use crate::queue::{Key, Moment, Queue, Reservation};

/// The most messages in a reservation with runs, as in SQS.
const RUN_MAX: usize = 10;

impl Queue {
    /// As [`reserve`](Self::reserve), and with `key_ordered` a message comes with the next ones of its key.
    pub fn reserve_runs(&mut self, max: usize, now: u64, wall: Timestamp) -> Option<Reservation> {
        let now = Moment(now);
        if !self.settings.key_ordered || self.latest_per_key {
            return self.reserve(max, now.0, wall);
        }
        let max = max.min(RUN_MAX);
        let mut looks = Vec::new();
        for look in self.choose_looks(max, now, wall) {
            let share = self.share(look.slot).filter(|_| look.is_tracked());
            let followers = share.map_or_else(Vec::new, |share| {
                let firsts = share.open.range(look.offsets.clone());
                Vec::from_iter(firsts.flat_map(|(first, entry)| share.followers(entry.key, *first)))
            });
            // Runs come before the other messages, until the reservation has enough.
            let known = looks
                .iter()
                .filter(|look: &&Look| look.is_tracked())
                .count();
            let (slot, room) = (look.slot, max.saturating_sub(known + 1));
            looks.push(look);
            looks.extend(followers.into_iter().take(room).map(|offset| Look {
                slot,
                offsets: offset..offset + 1,
                kind: LookKind::Tracked,
            }));
        }
        let reservation = self.reservation(looks, max, now)?;
        self.agenda.reservations.get_mut(&reservation.id)?.has_runs = true;
        Some(reservation)
    }
}

impl SharePartition {
    /// The tracked messages that can be in a run with this one.
    pub(crate) fn followers(&self, key: Key, offset: u64) -> impl Iterator<Item = u64> {
        let later = self.live.keys.range((key, offset + 1)..=(key, u64::MAX));
        later.map(|(_, offset)| *offset).take(RUN_MAX - 1)
    }

    /// The tracked message of this key that comes just before `offset`.
    pub(crate) fn predecessor(&self, key: Key, offset: u64) -> Option<u64> {
        let mut earlier = self.live.keys.range((key, 0)..(key, offset));
        earlier.next_back().map(|(_, offset)| *offset)
    }
}
